//! Lets all who read an environment read a secret elsewhere too, as references to it demand.

use std::collections::BTreeSet;

use conclave_api::teams::{OutgoingShare, SharedPaths};
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, MountTable, Plan, Reply};
use conclave_kv::Location;
use conclave_kv::unguarded::is_unguarded;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::record::{Environment, Project, Role, Shared};
use super::{generated, policies, unshared};
use crate::actor::Actor;

/// Of one environment.
const SHARED_MAX: usize = 32;

/// The beginning or the end of a share with one environment. A request stores it until it is approved.
#[derive(Clone, Serialize, Deserialize)]
pub struct ShareChange {
    pub shared: Shared,
    pub removes: bool,
    is_by_administrator: bool,
}

impl ShareChange {
    pub(crate) fn new(
        actor: &Actor<'_>,
        project: &Project,
        environment: &str,
        typed: &str,
        removes: bool,
    ) -> Result<Self, Error> {
        let present = &project.environment(environment)?.shared;
        let typed = typed.trim_start_matches('/');
        policies::check_literal(typed)?;
        let shared = if removes {
            let found = present.iter().find(|one| one.shown() == typed).cloned();
            found.ok_or_else(|| {
                Error::invalid(format!("{typed} is not shared with {}", project.folder(environment)))
            })?
        } else {
            shared_at(&Location::find(actor.mounts, typed)?, typed.ends_with('/'))?
        };
        Ok(Self { shared, removes, is_by_administrator: actor.require_administrator("share").is_ok() })
    }

    /// `author_policies`: those that the person who has asked for it has now. Its approver need not maintain the source.
    pub(crate) fn plan<'p>(
        &self,
        ctx: &mut Context<'_>,
        actor: &Actor<'_>,
        (project, environment): (&str, &str),
        author_policies: impl Iterator<Item = &'p str>,
    ) -> Result<Plan, Error> {
        let (mut draft, mut project) = generated::begin(ctx, actor, project)?;
        let mut changed = project.environment(environment)?.clone();
        let typed = self.shared.shown();
        if self.removes {
            changed.shared.remove(&self.shared);
            draft.warnings.extend(unshared::removal_warning(
                ctx,
                actor.mounts,
                (&project, &changed),
                &self.shared,
            )?);
        } else {
            let source = draft
                .step(ctx, &project.path(), |ctx, _, txn| self.check_source(ctx, txn, author_policies))?;
            if source.is_some_and(|source| source.production) && !changed.production {
                self.require_administrator("a production secret with an environment that all members read")?;
                draft.warnings.push(format!(
                    "{typed} is in production, and all members of {} can read it now",
                    project.name
                ));
            }
            if !Location::find(actor.mounts, &typed)?.has_secrets(ctx)? {
                draft.warnings.push(format!("There is no secret at {typed} yet"));
            }
            draft.warnings.extend(unguarded_warning(actor.mounts, &project, environment, &self.shared));
            changed.shared.insert(self.shared.clone());
            if changed.shared.len() > SHARED_MAX {
                return Err(Error::invalid(format!(
                    "at most {SHARED_MAX} paths can be shared with an environment: share a folder"
                )));
            }
        }
        let reply = Reply::of(&SharedPaths { shared: changed.shared.iter().map(Shared::shown).collect() });
        project
            .environments
            .iter_mut()
            .filter(|one| one.name == environment)
            .for_each(|one| one.clone_from(&changed));
        generated::put(ctx, &mut draft, &project)?;
        Ok(draft.finish(reply))
    }

    /// To read a secret is not enough to pass it on. Returns the environment that has it.
    fn check_source<'p>(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        policies: impl Iterator<Item = &'p str>,
    ) -> Result<Option<Environment>, Error> {
        let mut segments = self.shared.path.split('/');
        let name = segments.next().unwrap_or_default();
        let environment = segments.next().unwrap_or_default();
        let found = Project::find(ctx, name)?;
        txn.require(Project::key(ctx.barrier, name), found.as_ref().map_or(0, |found| found.revision));
        let owner = found.map(|found| found.value).filter(|owner| owner.mount == self.shared.mount);
        let source = owner.as_ref().and_then(|owner| owner.environment(environment).ok()).cloned();
        if source.is_none() || owner.and_then(|owner| owner.role_of(policies)) != Some(Role::Maintainer) {
            self.require_administrator("a secret without being a maintainer of its project")?;
        }
        Ok(source)
    }

    fn require_administrator(&self, what: &str) -> Result<(), Error> {
        match self.is_by_administrator {
            true => Ok(()),
            false => {
                Err(Error::refused(format!("permission denied: only an administrator can share {what}")))
            }
        }
    }
}

pub(crate) fn unguarded_warning(
    table: &MountTable,
    project: &Project,
    environment: &str,
    shared: &Shared,
) -> Option<String> {
    let folder = project.folder(environment);
    let path = shared.shown();
    is_unguarded(table, &format!("{}{folder}", project.mount), path.trim_end_matches('/')).then(|| {
        format!("Changes of {path} need no approval, so one person can change what {folder} reads there")
    })
}

pub(crate) fn outgoing(ctx: &Context<'_>, owner: &Project) -> Result<BTreeSet<OutgoingShare>, Error> {
    let folder = format!("{}{}/", owner.mount, owner.name);
    let mut all = BTreeSet::new();
    Project::each(ctx, |other| {
        for one in &other.environments {
            let paths = one.shared.iter().map(Shared::shown).filter(|path| path.starts_with(&folder));
            all.extend(paths.map(|path| OutgoingShare { path, environment: other.folder(&one.name) }));
        }
        Ok(())
    })?;
    Ok(all)
}

/// Shares go by path, so they can be older than an environment, or than its being production.
pub(super) fn earlier_warning(
    ctx: &Context<'_>,
    before: Option<&Project>,
    after: &Project,
) -> Result<Option<String>, Error> {
    let is_new = |one: &&Environment| {
        let old = before.and_then(|before| before.environment(&one.name).ok());
        old.is_none_or(|old| one.production && !old.production)
    };
    let all = outgoing(ctx, after)?;
    Ok(after.environments.iter().filter(is_new).find_map(|one| {
        let folder = format!("{}{}", after.mount, after.folder(&one.name));
        let overlaps = |path: &str| is_at_or_below(path, &folder) || is_at_or_below(&folder, path);
        let OutgoingShare { path, environment } =
            all.iter().find(|one| overlaps(one.path.trim_end_matches('/')))?;
        Some(format!(
            "{path} is still shared with {environment}: 'conclave project show {}' lists all that is shared",
            after.name
        ))
    }))
}

fn shared_at(location: &Location<'_>, is_folder: bool) -> Result<Shared, Error> {
    let path = location.path.as_ref().filter(|_| location.mount.is_versioned());
    let path =
        path.ok_or_else(|| Error::invalid("name a secret or a folder in a mount that keeps versions"))?;
    Ok(Shared {
        mount: location.mount.path().to_owned(),
        path: [path.as_str(), if is_folder { "/" } else { "" }].concat(),
    })
}
