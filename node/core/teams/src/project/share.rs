//! Lets all who read an environment read a secret elsewhere too, as references to it demand.

use std::collections::BTreeSet;

use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_kv::Location;
use conclave_proto::log::Txn;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::record::{Environment, Project, Role, Shared};
use super::{generated, policies, unshared};
use crate::actor::Actor;

/// Of one environment.
const SHARED_MAX: usize = 32;

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    environment: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let (mut draft, mut project) = generated::begin(ctx, actor, project)?;
    let (folder, mut changed) = (project.folder(environment), project.environment(environment)?.clone());
    let typed = fields::text(body, "path")?.unwrap_or_default();
    let typed = typed.trim_start_matches('/');
    policies::check_literal(typed)?;
    if fields::boolean(body, "remove")? == Some(true) {
        let found = changed.shared.iter().find(|one| one.shown() == typed).cloned();
        let found = found.ok_or_else(|| Error::invalid(format!("{typed} is not shared with {folder}")))?;
        changed.shared.remove(&found);
        draft.warnings.extend(unshared::removal_warning(ctx, actor.mounts, (&project, &changed), &found)?);
    } else {
        let location = Location::find(actor.mounts, typed)?;
        let shared = shared_at(&location, typed.ends_with('/'))?;
        let source =
            draft.step(ctx, &project.path(), |ctx, _, txn| check_source(ctx, txn, actor, &shared))?;
        if source.is_some_and(|source| source.production) && !changed.production {
            actor.require_administrator(
                "share a production secret with an environment that all members read",
            )?;
            draft.warnings.push(format!(
                "{typed} is in production, and all members of {} can read it now",
                project.name
            ));
        }
        if !location.has_secrets(ctx)? {
            draft.warnings.push(format!("There is no secret at {typed} yet"));
        }
        changed.shared.insert(shared);
        if changed.shared.len() > SHARED_MAX {
            return Err(Error::invalid(format!(
                "at most {SHARED_MAX} paths can be shared with an environment: share a folder"
            )));
        }
    }
    let reply = Reply::json(&json!({ "shared": Vec::from_iter(changed.shared.iter().map(Shared::shown)) }));
    project
        .environments
        .iter_mut()
        .filter(|one| one.name == environment)
        .for_each(|one| one.clone_from(&changed));
    generated::put(ctx, &mut draft, &project)?;
    Ok(draft.finish(reply))
}

/// The reverse of `write`, for the maintainers of the project that has the secret.
pub fn withdraw(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    owner: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let (mut txn, text) = (Txn::default(), |field| fields::text(body, field).map(Option::unwrap_or_default));
    let (owner, wanted) = (
        Project::require(ctx, &mut txn, owner)?,
        Outgoing { environment: text("environment")?, path: text("path")? },
    );
    let is_shared = outgoing(ctx, &owner)?.contains(&wanted);
    let (project, environment) =
        wanted.environment.split_once('/').filter(|_| is_shared).ok_or_else(|| {
            Error::invalid(format!(
                "that is not among what 'conclave project show {}' lists as shared",
                owner.name
            ))
        })?;
    let body = Map::from_iter([("path".to_owned(), json!(wanted.path)), ("remove".to_owned(), true.into())]);
    let removal = write(ctx, actor, project, environment, &body)?;
    txn.append(removal.txn);
    let mut reply = Reply { warnings: removal.reply.warnings, ..Reply::no_content() };
    reply.show_warnings();
    Ok(Plan { txn, reply })
}

/// A secret of a project that the readers of an environment get.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Outgoing {
    path: String,
    /// With its project.
    environment: String,
}

pub(super) fn outgoing(ctx: &Context<'_>, owner: &Project) -> Result<BTreeSet<Outgoing>, Error> {
    let (folder, mut all) = (format!("{}{}/", owner.mount, owner.name), BTreeSet::new());
    Project::each(ctx, |other| {
        for one in &other.environments {
            let paths = one.shared.iter().map(Shared::shown).filter(|path| path.starts_with(&folder));
            all.extend(paths.map(|path| Outgoing { path, environment: other.folder(&one.name) }));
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
        let Outgoing { path, environment } =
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

/// To read a secret is not enough to pass it on. Returns the environment that has it.
fn check_source(
    ctx: &Context<'_>,
    txn: &mut Txn,
    actor: &Actor<'_>,
    shared: &Shared,
) -> Result<Option<Environment>, Error> {
    let mut segments = shared.path.split('/');
    let (name, environment) = (segments.next().unwrap_or_default(), segments.next().unwrap_or_default());
    let found = Project::find(ctx, name)?;
    txn.require(Project::key(ctx.barrier, name), found.as_ref().map_or(0, |found| found.revision));
    let owner = found.map(|found| found.value).filter(|owner| owner.mount == shared.mount);
    let source = owner.as_ref().and_then(|owner| owner.environment(environment).ok()).cloned();
    if source.is_none() || owner.and_then(|owner| owner.role_of(actor.policies())) != Some(Role::Maintainer) {
        actor.require_administrator("share a secret that is in no project which you maintain")?;
    }
    Ok(source)
}
