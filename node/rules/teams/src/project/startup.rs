//! What the services of an environment start from, and what keeps them from starting in a given state. `verdict/` judges
//! changes.

use std::collections::BTreeSet;

use conclave_api::teams::SECRET_DEFAULT;
use conclave_kernel::crypto::Kind;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, MountTable, View, restore};
use conclave_kv::reading::{self, Reading};
use conclave_system::undo::on_view;

use super::lockout::has_services;
use super::record::{Environment, Project};
use super::unshared::{Home, Readers};

/// Why the services of an environment do not get all of its main secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    Missing,
    Broken,
    Unshared,
    Unfit,
}

impl Obstacle {
    /// Finds the obstacle in one state, without comparing it with an earlier state. A damaged record is no obstacle here,
    /// because it must not hold up a change, and `doctor` reports it.
    pub fn find(
        ctx: &Context<'_>,
        table: &MountTable,
        project: &Project,
        environment: &Environment,
    ) -> Result<Option<Self>, Error> {
        let secret = main_path(ctx, table, project, environment)?;
        let read = match Reading::of(ctx, table, &secret) {
            Ok(Reading::Readable(read)) => read,
            Ok(Reading::Missing) => return Ok(Some(Self::Missing)),
            Ok(Reading::Broken) => return Ok(Some(Self::Broken)),
            Err(Error::Corrupt(_)) => return Ok(None),
            Err(error) => return Err(error),
        };

        if !read.targets.is_empty()
            && !Readers::load(ctx, table, project, environment)?.lacking(&secret, &read.targets).is_empty()
        {
            return Ok(Some(Self::Unshared));
        }
        Ok((!read.unfit.is_empty()).then_some(Self::Unfit))
    }

    /// Returns a warning that names no key and no other secret, because the caller may have no right to know them.
    pub fn warning(self, folder: &str) -> String {
        let problem = match self {
            Self::Missing => "cannot start: their secret is missing. Set its keys again",
            Self::Broken => "cannot start: their secret has a broken reference. 'conclave doctor' names it",
            Self::Unshared => {
                "cannot start: their secret refers to a key that is not shared with them. 'conclave doctor' names it"
            }
            Self::Unfit => {
                "start without a key that cannot be an environment variable. 'conclave doctor' names it"
            }
        };
        format!("The services of {folder} {problem}")
    }
}

/// Returns the names of an environment's own services.
pub(super) fn own_services<'a>(project: &'a Project, environment: &Environment) -> BTreeSet<&'a str> {
    let own = project.services.iter().filter(|service| service.environment == environment.name);
    own.map(|service| service.name.as_str()).collect()
}

/// Warns of the services that the restore of a whole backup leaves without their keys. `ctx` has the restored
/// state.
pub(super) fn restore_warnings(ctx: &mut Context<'_>, present: &dyn View) -> Result<Vec<String>, Error> {
    match compare_with_restored(ctx, present) {
        // Damage may be the reason for the restore.
        Err(Error::Corrupt(_)) => Ok(Vec::new()),
        warnings => warnings,
    }
}

fn compare_with_restored(ctx: &mut Context<'_>, present: &dyn View) -> Result<Vec<String>, Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let present_table = MountTable::load(present, ctx.barrier)?;

    let mut warnings = Vec::new();
    for project in Project::all(ctx)? {
        for environment in project.environments.iter().filter(|one| !own_services(&project, one).is_empty()) {
            let Some(obstacle) = Obstacle::find(ctx, &table, &project, environment)? else { continue };

            // No warning is needed if the same services have the same obstacle before the restore.
            let ctx = &on_view(ctx, present);
            if let Some(found) = Project::find_fixed(ctx, project.fixed_name())?
                && let Some(now) = found.value.fixed_environment(environment.fixed_name())
                && own_services(&project, environment).is_subset(&own_services(&found.value, now))
                && Obstacle::find(ctx, &present_table, &found.value, now)? == Some(obstacle)
            {
                continue;
            }
            warnings.push(obstacle.warning(&project.folder(&environment.name)));
        }
    }

    warnings.extend(removed_services_warning(ctx, present)?);
    Ok(warnings)
}

/// Warns of the present services that the restored state in `ctx` lacks.
fn removed_services_warning(ctx: &mut Context<'_>, present: &dyn View) -> Result<Option<String>, Error> {
    let mut removed = Vec::new();
    for project in Project::all(&on_view(ctx, present))? {
        let mut restored_roles = BTreeSet::new();
        if let Some(found) = Project::find_fixed(ctx, project.fixed_name())? {
            restored_roles
                .extend(found.value.services.iter().map(|service| found.value.service_role(service)));
        }

        for service in &project.services {
            if !restored_roles.contains(&project.service_role(service)) {
                removed.push(format!("{} of {}", service.name, project.folder(&service.environment)));
            }
        }
    }
    if removed.is_empty() {
        return Ok(None);
    }

    let names = restore::listed(removed);
    Ok(Some(format!(
        "These services are not in the backup, and cannot log in after the restore: {names}. Add them again with \
         'conclave project service add'"
    )))
}

/// Returns the environments whose services cannot read one of their secrets without the secrets of `preview`.
/// The answer is the same before and after those secrets are deleted. Previews that have expired do not count.
pub(crate) fn dependents(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    preview: &Environment,
) -> Result<Vec<(Project, Environment)>, Error> {
    let folder = format!("{}{}", project.mount, project.folder(&preview.name));
    let mut found = Vec::new();
    for secret in reading::with_referrers(ctx, table, BTreeSet::new(), std::slice::from_ref(&folder))? {
        let Some(Home { project, environment }) = Home::find(ctx, table, &secret)? else { continue };
        let has_expired = project.expiry_ms(&environment).is_some_and(|at_ms| at_ms <= ctx.now_ms);
        if has_expired || is_at_or_below(&secret, &folder) || !has_services(&project, &environment) {
            continue;
        }

        let is_dependent = match Reading::of(ctx, table, &secret) {
            Ok(Reading::Readable(read)) => read.targets.iter().any(|one| is_at_or_below(&one.path, &folder)),
            Ok(Reading::Broken) | Err(Error::Corrupt(_)) => true,
            Ok(Reading::Missing) => false,
            Err(error) => return Err(error),
        };
        let place = (project, environment);
        if is_dependent && !found.contains(&place) {
            found.push(place);
        }
    }
    Ok(found)
}

/// Returns the path of the [`main_secret`] as `kv get` takes it.
pub(super) fn main_path(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<String, Error> {
    Ok(format!("{}{}", project.mount, main_secret(ctx, table, project, &environment.name)?))
}

/// Returns the path below the mount of the secret that services read by default. That is `app` in the
/// environment's folder, unless an adopted environment is itself a secret.
pub(crate) fn main_secret(
    ctx: &Context<'_>,
    mounts: &MountTable,
    project: &Project,
    environment: &str,
) -> Result<String, Error> {
    let folder = project.folder(environment);
    let usual = format!("{folder}/{SECRET_DEFAULT}");
    let Some(mount) = mounts.find(&project.mount) else { return Ok(usual) };
    let stamp = |path: &str| {
        ctx.view.stamp(&ctx.barrier.key(Kind::KvMeta, [mount.uuid()].into_iter().chain(path.split('/'))))
    };
    Ok(if stamp(&usual)?.is_none() && stamp(&folder)?.is_some() { folder } else { usual })
}
