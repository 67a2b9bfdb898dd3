//! A maintainer who is denied a secret must not pass on access to it. Otherwise they could read the secret
//! through a new service, an invited account, or a share with another project.

use conclave_access::policy::Acl;
use conclave_access::policy::iam::Origin;
use conclave_access::token::{Identified, caller_of};
use conclave_api::teams::Role;
use conclave_kernel::{Context, Error, Operation};
use conclave_kv::Location;

use super::record::{Environment, Project, Shared};
use super::startup::main_path;
use crate::actor::Actor;

/// Checks that the caller may create a credential for a service of `environment`. Such a service also reads
/// the environment's previews, and the keys that a preview inherits.
pub(crate) fn check_service(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    environment: &Environment,
) -> Result<(), Error> {
    let parent = project.parent(environment);
    for one in &project.environments {
        if one == environment || Some(one) == parent || project.parent(one) == Some(environment) {
            check_environment(ctx, actor, project, one)?;
        }
    }
    Ok(())
}

/// Checks that the caller may give a role to a person, or invite somebody to it.
pub(crate) fn check_role(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    role: Role,
) -> Result<(), Error> {
    for one in &project.environments {
        if role == Role::Maintainer || !one.production {
            check_environment(ctx, actor, project, one)?;
        }
    }
    Ok(())
}

/// Checks that the caller may let others read a shared secret, folder or key.
pub(crate) fn check_share(ctx: &Context<'_>, actor: &Actor<'_>, shared: &Shared) -> Result<(), Error> {
    let (secret, key) = shared.split();
    if key.is_some() && denies_key(actor.acl(), shared) {
        return refuse(actor, &shared.shown());
    }
    check_secrets(ctx, actor, &secret)
}

/// Whether a rule denies the share of a single key at the share's own path.
pub(super) fn denies_key(acl: &Acl, shared: &Shared) -> bool {
    acl.find(&shared.pattern(), Operation::Read).is_some_and(|grant| grant.capabilities.denies())
}

fn check_environment(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    environment: &Environment,
) -> Result<(), Error> {
    check_secrets(ctx, actor, &format!("{}{}", project.mount, project.folder(&environment.name)))?;
    // The main secret is checked even if it does not exist, because a service is often added before the first key.
    check_secrets(ctx, actor, &main_path(ctx, actor.mounts, project, environment)?)?;
    environment.shared.iter().try_for_each(|shared| check_share(ctx, actor, shared))
}

/// Refuses a caller who is denied a secret at or below `path`, which is a path as `kv get` takes it.
fn check_secrets(ctx: &Context<'_>, actor: &Actor<'_>, path: &str) -> Result<(), Error> {
    if actor.is_administrator() {
        return Ok(());
    }

    // A path whose mount is gone has no secrets.
    let Ok(location) = Location::find(actor.mounts, path) else { return Ok(()) };

    // The origin is left unknown, so that a statement which denies reading from some addresses counts too.
    let Identified { entry, resolved, identity, .. } = actor.caller;
    let holder = (&**entry, resolved.as_deref());
    let caller = caller_of(ctx, actor.mounts, holder, identity.shared_acl(), Origin::default())?;
    if location.is_any_denied(ctx, &caller)? {
        return refuse(actor, path);
    }
    Ok(())
}

fn refuse(actor: &Actor<'_>, path: &str) -> Result<(), Error> {
    actor.require_administrator(&format!(
        "give others access to {path}, since a policy denies you secrets there"
    ))
}
