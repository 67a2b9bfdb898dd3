//! A share lets all readers of an environment also read a secret elsewhere, or resolve one of its keys.
//! References to that secret need such a share.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::{Right, shared_key};
use conclave_access::review::Review;
use conclave_api::teams::{OutgoingShare, ProposedShare, Role, SharedPaths};
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, Harm, HarmKind, MountTable, Operation, Plan, Reply};
use conclave_kv::Location;
use conclave_kv::proposal::RenamedKey;
use conclave_kv::references::lacks_key;
use conclave_kv::unguarded::is_unguarded;
use conclave_logins::METHODS;
use conclave_proto::log::Txn;
use conclave_schema::Either;
use serde::{Deserialize, Serialize};

use super::record::{Environment, Project, Shared};
use super::{PassedOn, Share, Source, generated, lockout, policies, precedence, unshared};
use crate::actor::Actor;
use crate::draft::Draft;
use crate::draft::append_planned;

/// The response to a change of shares: the paths that are shared afterwards, or the request that proposes it.
pub type ShareResponse = Either<SharedPaths, ProposedShare>;

/// Maximum number of whole secrets and folders that are shared with one environment.
const SHARED_MAX: usize = 32;
/// Maximum number of single keys that are shared with one environment.
const SHARED_KEYS_MAX: usize = 64;

impl Shared {
    /// Returns the path of the secret or folder as people type it, and the key if only one key is shared.
    pub fn split(&self) -> (String, Option<&str>) {
        let (path, key) = split_key(&self.path);
        ([&self.mount, path].concat(), key)
    }

    /// Returns the path pattern of the policy rule that grants the share.
    pub fn pattern(&self) -> String {
        let mount = &self.mount;
        match split_key(&self.path) {
            (path, Some(key)) => shared_key::rule_path(&format!("{mount}data/{path}"), key),
            // With `data` in place of `+`, this rule would outrank the rules by which the secret's owners
            // write it.
            (path, None) => format!("{mount}+/{path}{}", if path.ends_with('/') { "*" } else { "" }),
        }
    }
}

fn split_key(typed: &str) -> (&str, Option<&str>) {
    typed.split_once('#').map_or((typed, None), |(path, key)| (path, Some(key)))
}

/// Rewrites a share, as people type it, with the present names of renamed projects and environments.
fn with_present_names(table: &MountTable, typed: &str) -> String {
    let (path, _) = split_key(typed);
    table.moved_to(path).map_or_else(|| typed.to_owned(), |moved| moved + &typed[path.len()..])
}

/// The addition or removal of one environment's share. A request stores the change until it is approved.
#[derive(Clone, Serialize, Deserialize)]
pub struct ShareChange {
    pub shared: Shared,
    pub removes: bool,
    /// Whether the requester has accepted the harms of the change, so that the approver need not.
    #[serde(default)]
    pub is_forced: bool,
    is_by_administrator: bool,
    /// Lets a pending request find the secret after a rename of its project or environment. Release 0.5 drops the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source: Option<Source>,
    /// The existing share of a renamed key. If set, that share moves to the path `shared`, and no new share is granted.
    #[serde(skip)]
    renames: Option<Shared>,
}

impl ShareChange {
    pub(crate) fn new(
        ctx: &Context<'_>,
        actor: &Actor<'_>,
        project: &Project,
        environment: &str,
        typed: &str,
        removes: bool,
    ) -> Result<Self, Error> {
        let typed = with_present_names(actor.mounts, typed.trim_start_matches('/'));
        let (path, key) = split_key(&typed);
        policies::check_literal(path)?;
        if let Some(key) = key {
            policies::check_literal(key)?;
        }

        let present = &project.environment(environment)?.shared;
        let shared = if removes {
            let found = present.iter().find(|one| one.shown() == typed).cloned();
            found.ok_or_else(|| {
                Error::invalid(format!("{typed} is not shared with {}", project.folder(environment)))
            })?
        } else {
            shared_at(&Location::find(actor.mounts, path)?, path.ends_with('/'), key)?
        };
        Ok(Self {
            source: Source::of(ctx, &shared)?,
            renames: None,
            shared,
            removes,
            is_forced: false,
            is_by_administrator: actor.require_administrator("share").is_ok(),
        })
    }

    /// Updates a stored change to the present path of its secret.
    pub(crate) fn follow_moves(&mut self, ctx: &Context<'_>) -> Result<(), Error> {
        let mounts = MountTable::load(ctx.view, ctx.barrier)?;
        if let Some(present) = self.shared.follow(ctx, &mounts, self.source.as_ref())? {
            self.shared = present;
        }
        Ok(())
    }

    /// Checks at the approval that the requester may still pass the secret on, because an administrator may have
    /// denied it to them since they asked.
    pub(crate) fn check_requester(
        &self,
        ctx: &Context<'_>,
        approver: &Actor<'_>,
        requester: &Arc<ResolvedEntity>,
    ) -> Result<(), Error> {
        if self.removes || self.is_by_administrator {
            return Ok(());
        }

        let passed = PassedOn::by_share(&self.shared);
        let review = Review { acl: approver.acl(), mounts: approver.mounts, methods: METHODS };
        for caller in review.callers_of(ctx, requester)? {
            if let Some(path) = passed.find_denied(ctx, approver.mounts, &caller)? {
                return Err(Error::refused(format!(
                    "permission denied: a policy denies the requester secrets at {path}, so they cannot share it. Refuse the \
                     request, or ask an administrator to change the policy"
                )));
            }
        }
        Ok(())
    }

    /// Plans the change. `author_policies` are the present policies of the person who asked for it. They
    /// count for the right to share the secret, so an approver need not maintain the source project.
    pub(crate) fn plan<'p>(
        &self,
        ctx: &mut Context<'_>,
        actor: &Actor<'_>,
        (project, environment): (&str, &str),
        author_policies: impl Iterator<Item = &'p str>,
    ) -> Result<Plan<ShareResponse>, Error> {
        let (mut draft, mut project) = generated::begin(ctx, actor, project)?;
        let mut changed = project.environment(environment)?.clone();
        let typed = self.shared.shown();
        if self.removes {
            changed.shared.remove(&self.shared);
        } else {
            if let Some(parent) = project.parent(&changed)
                && project.approves_changes(actor.mounts, &parent.name)
            {
                return Err(Error::invalid(format!(
                    "the services of {0} would get this share too, and changes need approval there: share with {0} instead",
                    project.folder(&parent.name)
                )));
            }

            let (secret, key) = self.shared.split();

            // Check the author's right to pass the secret on.
            let source = draft
                .step(ctx, &project.path(), |ctx, _, txn| self.check_source(ctx, txn, author_policies))?;
            if source.is_some_and(|source| source.production) && !changed.production {
                self.require_administrator("a production secret with an environment that all members read")?;
                let text = format!(
                    "{typed} is in production, and all members of {} can read it through this share",
                    project.name
                );
                draft.harms.push(Harm::new(HarmKind::WiderAudience, text));
            }

            // A missing secret or key is only a warning, because it may be written later.
            if !Location::find(actor.mounts, &secret)?.has_secrets(ctx)? {
                draft.warnings.push(format!("There is no secret at {secret} yet"));
            } else if let Some(key) = key
                && lacks_key(ctx, actor.mounts, &secret, key)?
            {
                draft.warnings.push(format!("{secret} has no key {key} yet: check the name"));
            }
            draft.warnings.extend(unguarded_warning(actor.mounts, &project, environment, &self.shared));

            if let Some(old) = &self.renames {
                changed.shared.rename(old, self.shared.clone());
            } else {
                let share = Share::grant(ctx, actor.mounts, (&project, &changed), &self.shared)?;
                changed.shared.insert(share);
            }
            if key.is_some()
                && let Some(whole) = changed.shared.iter().find(|one| one.covers(&secret))
            {
                draft.warnings.push(format!(
                    "All of {} is still shared. To remove that share: conclave project share -remove {} {0}",
                    whole.shown(),
                    project.folder(environment)
                ));
            }

            let keys = changed.shared.iter().filter(|one| one.split().1.is_some()).count();
            if keys > SHARED_KEYS_MAX || changed.shared.len() - keys > SHARED_MAX {
                return Err(Error::invalid(format!(
                    "at most {SHARED_MAX} paths and {SHARED_KEYS_MAX} keys can be shared with an environment: share a folder"
                )));
            }
        }

        let reply = Reply::of(&Either::Left(SharedPaths {
            shared: changed.shared.iter().map(Shared::shown).collect(),
        }));
        project.environment_mut(environment)?.clone_from(&changed);
        generated::put(ctx, &mut draft, &project)?;

        // A removal locks readers out if it leaves references unshared that were shared before.
        if self.removes {
            let lacking =
                |ctx: &mut Context<'_>| unshared::of_environment(ctx, actor.mounts, (&project, &changed));
            let lacking_after = draft.read(ctx, lacking)?;
            let lacking_before = lacking(ctx)?;
            if !lacking_after.is_subset(&lacking_before) {
                self.report_lockout(&mut draft, &project, &changed);
            }
        }
        Ok(draft.finish(reply))
    }

    /// Reports the removal of a share that is in use, as a harm if it locks out services. The message names no referring
    /// secret, because the caller may belong to another project.
    fn report_lockout(&self, draft: &mut Draft<'_>, project: &Project, environment: &Environment) {
        let folder = project.folder(&environment.name);
        let path = self.shared.shown();
        let text = format!(
            "Secrets of {folder} still refer to {path}, so its services and members cannot read those secrets either. Change \
             those references, or keep the share: {}",
            unshared::command(&folder, &path)
        );
        if lockout::has_services(project, environment) {
            draft.harms.push(Harm::new(HarmKind::Lockout, text));
        } else {
            draft.warnings.push(text);
        }
    }

    /// Checks that the author may share the secret, and returns the environment that contains it. Being able
    /// to read a secret is not enough to pass it on.
    fn check_source<'p>(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        policies: impl Iterator<Item = &'p str>,
    ) -> Result<Option<Environment>, Error> {
        let mut segments = split_key(&self.shared.path).0.split('/');
        let name = segments.next().unwrap_or_default();
        let environment = segments.next().unwrap_or_default();
        let found = Project::find(ctx, name)?;
        let fixed_name = found.as_ref().map_or(name, |found| found.value.fixed_name());
        txn.require(Project::key(ctx.barrier, fixed_name), found.as_ref().map_or(0, |found| found.revision));

        let owner = found.map(|found| found.value).filter(|owner| owner.mount == self.shared.mount);
        let source = owner.as_ref().and_then(|owner| owner.environment(environment).ok()).cloned();
        if source.is_none() || owner.and_then(|owner| owner.role_of(policies)) != Some(Role::Maintainer) {
            self.require_administrator("a secret without being a maintainer of its project")?;
        }
        if source.as_ref().is_some_and(|source| source.preview.is_some()) {
            return Err(Error::invalid("a preview expires, so it cannot share: share from its parent"));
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

/// What the rename of a key has done to one of the key's shares.
pub(super) enum RenamedShare {
    Moved,
    /// The share has ended, because the new name was already shared with the same environment.
    Redundant,
    Unchanged,
    /// The share keeps the old name, because a policy denies that name and not the new one.
    Denied,
}

/// Updates the shares of a renamed key, wherever the caller could do so by hand without approval. Returns
/// each receiving `PROJECT/ENV`, and what has become of its share. A share keeps its ID and its maker.
pub(super) fn follow_rename(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    key: &RenamedKey,
    txn: &mut Txn,
) -> Result<Vec<(String, RenamedShare)>, Error> {
    let [old, new] = [&key.from, &key.to].map(|name| format!("{}#{name}", key.secret));
    let projects = Project::all(ctx)?;
    let mut shares = projects.iter().flat_map(|project| &project.environments).flat_map(|one| &one.shared);
    let Some(renamed) = shares.find(|one| one.shown() == old) else { return Ok(Vec::new()) };

    let path = format!("{}#{}", split_key(&renamed.path).0, key.to);
    let is_denied =
        precedence::denies_only_old_key(ctx, renamed, &Shared { path, mount: renamed.mount.clone() })?;

    let mut receivers = Vec::new();
    for project in &projects {
        for Environment { name, shared, .. } in &project.environments {
            if !shared.contains(renamed) {
                continue;
            }

            let right = Right::new(Operation::Write, format!("{}/shared/{name}", project.path()));
            let replace = |ctx: &mut Context<'_>| {
                let change = ShareChange {
                    renames: Some(renamed.clone()),
                    ..ShareChange::new(ctx, actor, project, name, &new, false)?
                };
                Ok(change.plan(ctx, actor, (&project.name, name), actor.policies())?.txn)
            };

            let is_allowed = actor.acl().holds(&right) && !project.approves_changes(actor.mounts, name);
            if !is_allowed {
                receivers.push((project.folder(name), RenamedShare::Unchanged));
                continue;
            }
            if is_denied {
                receivers.push((project.folder(name), RenamedShare::Denied));
                continue;
            }

            let outcome = match append_planned(ctx, txn, replace) {
                Err(Error::Refused(_) | Error::Invalid(_)) => RenamedShare::Unchanged,
                Err(error) => return Err(error),
                Ok(()) if shared.iter().any(|one| one.shown() == new) => RenamedShare::Redundant,
                Ok(()) => RenamedShare::Moved,
            };
            receivers.push((project.folder(name), outcome));
        }
    }
    Ok(receivers)
}

/// Returns a warning if changes of the environment need approval, but changes of the shared secret do not.
pub(crate) fn unguarded_warning(
    table: &MountTable,
    project: &Project,
    environment: &str,
    shared: &Shared,
) -> Option<String> {
    let folder = project.folder(environment);
    let path = shared.shown();
    let (secret, _) = shared.split();
    is_unguarded(table, &format!("{}{folder}", project.mount), secret.trim_end_matches('/')).then(|| {
        format!("Changes of {path} need no approval, so one person can change what {folder} reads there")
    })
}

/// Returns all shares of secrets in the owner's folder, with the environments that receive them.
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

/// Returns a warning for each share of a project that moves to another mount. Shares and references name a
/// mount, so they do not follow the project.
pub(super) fn mount_warnings(ctx: &Context<'_>, before: &Project, mount: &str) -> Result<Vec<String>, Error> {
    let warning = |OutgoingShare { path, environment }: OutgoingShare| {
        let command = unshared::command(&environment, &path.replacen(before.mount.as_str(), mount, 1));
        format!(
            "The share of {path} with {environment} does not follow to {mount}. Share the new path, and then change the references there: {command}"
        )
    };
    Ok(outgoing(ctx, before)?.into_iter().map(warning).collect())
}

/// Returns a warning if an existing share covers an environment that is new, or has just become production.
/// A share names a path, so it may have been granted before the environment existed or was production.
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
            all.iter().find(|one| overlaps(split_key(&one.path).0.trim_end_matches('/')))?;
        Some(format!(
            "{path} is still shared with {environment}: 'conclave project show {}' lists all that is shared",
            after.name
        ))
    }))
}

/// Validates the secret, folder or key that a new share names.
fn shared_at(location: &Location<'_>, is_folder: bool, key: Option<&str>) -> Result<Shared, Error> {
    let path = match location.path.as_ref() {
        Some(path) if location.mount.is_versioned() => path,
        _ => return Err(Error::invalid("name a secret or a folder in a mount that keeps versions")),
    };
    let end = match key {
        None if is_folder => "/".to_owned(),
        None => String::new(),
        Some(key) if !is_folder && !key.is_empty() => format!("#{key}"),
        Some(_) => return Err(Error::invalid("name a secret and one of its keys, as MOUNT/PATH#KEY")),
    };
    Ok(Shared { mount: location.mount.path().to_owned(), path: [path.as_str(), &end].concat() })
}
