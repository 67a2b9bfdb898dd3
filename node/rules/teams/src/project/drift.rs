//! Finds drift: mounts, policies, groups and roles that no longer match what a project has generated.

use conclave_access::identity;
use conclave_access::policy::{Right, store};
use conclave_access::review::Review;
use conclave_api::teams::{Role, ServiceMethod};
use conclave_kernel::crypto::Kind;
use conclave_kernel::finding::Finding;
use conclave_kernel::shell::quoted;
use conclave_kernel::stored;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation};
use conclave_schema::Choice as _;
use conclave_system::doctor::Examiner;

use super::record::Project;
use super::{has_login_role, policies};

/// Maximum number of differences that one finding names.
const NAMED_MAX: usize = 5;

/// The commands that repair one difference.
pub(super) struct Remedy {
    command: String,
    /// The API path of an object that is gone. If the trash has the object, a restore is preferred to `command`,
    /// because only a restore brings back a group's members or a role's ID.
    missing: Option<String>,
    /// The command that recreates what the trash does not bring back.
    after_restore: Option<String>,
}

impl From<String> for Remedy {
    fn from(command: String) -> Self {
        Self { command, missing: None, after_restore: None }
    }
}

fn restore_command(path: &str) -> String {
    format!("conclave trash restore {}", quoted(path))
}

/// Returns a description of each difference, with its remedy.
pub(super) fn of(
    ctx: &Context<'_>,
    mounts: &MountTable,
    project: &Project,
) -> Result<Vec<(String, Remedy)>, Error> {
    let update = format!("conclave project update {}", project.name);
    let mut all = Vec::new();
    let is_there = |path: &str| mounts.find(path).is_some_and(Mount::is_versioned);
    if !is_there(&project.mount) {
        let problem = format!("the mount {} of {} was moved or disabled", project.mount, project.name);
        let is_trashed = mounts.trashed.iter().any(|trashed| trashed.record.path == project.mount);
        let command = match is_trashed && mounts.find(&project.mount).is_none() {
            true => restore_command(&project.mount),
            false => format!("{update} -mount=MOUNT"),
        };
        all.push((problem, command.into()));
    }

    for (name, text) in policies::of(project) {
        if store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)? != Some(text) {
            all.push((
                format!("the policy {name} was changed or deleted"),
                format!("{update} -repair").into(),
            ));
        }
    }

    for name in Role::ALL.iter().map(|&role| project.role_name(role)) {
        let group = identity::group_by_name(ctx, &name)?;
        let missing = group.is_none().then(|| format!("identity/group/name/{name}"));
        if group.is_none_or(|group| !group.value.policies.contains(&name)) {
            all.push((
                format!("the group {name} is gone or has lost its policy"),
                Remedy { command: format!("{update} -repair"), missing, after_restore: None },
            ));
        }
    }

    for service in &project.services {
        let role = project.service_role(service);
        let can_log_in = match service.mount(mounts) {
            Some(mount) => has_login_role(ctx, service.method, mount, &role)?,
            None => false,
        };
        if !can_log_in {
            let folder = project.folder(&service.environment);
            let name = &service.name;
            let problem = format!("the service {name} of {folder} cannot log in, since its role is gone");
            let trashed =
                mounts.trashed.iter().find(|trashed| trashed.record.accessor == service.mount_accessor);
            let command = match trashed {
                Some(trashed) => restore_command(&trashed.record.path),
                None => format!("conclave project service remove {folder} {name}"),
            };
            let missing = service.mount(mounts).map(|mount| format!("{}role/{role}", mount.path()));
            let after_restore = (service.method == ServiceMethod::AppRole)
                .then(|| format!("conclave project service credential add {folder} {name}"));
            all.push((problem, Remedy { command, missing, after_restore }));
        }
    }

    for path in stray_roles(ctx, mounts, project)? {
        let problem = format!("{path} is not a service of {}, but can still log in", project.name);
        all.push((problem, format!("conclave delete {}", quoted(&path)).into()));
    }
    Ok(all)
}

/// Returns the paths of login roles that are named like the project's services, but that the project does not
/// list.
fn stray_roles(ctx: &Context<'_>, mounts: &MountTable, project: &Project) -> Result<Vec<String>, Error> {
    let prefix = format!("project.{}.", project.fixed_name());
    let mut paths = Vec::new();
    for mount in mounts.iter().filter(|mount| mount.is_auth()) {
        for kind in [Kind::AppRole, Kind::KubernetesRole, Kind::JwtRole] {
            let roles_key = ctx.barrier.key(kind, [mount.uuid()]);
            for role in stored::names_below(ctx.view, ctx.barrier, &roles_key, ctx.now_ms)? {
                if role.starts_with(&prefix)
                    && project.services.iter().all(|service| project.service_role(service) != role)
                {
                    paths.push(format!("{}role/{role}", mount.path()));
                }
            }
        }
    }
    Ok(paths)
}

/// Returns `doctor`'s finding about drift. Drift in projects that the caller may not read is only counted.
pub fn finding(ctx: &Context<'_>, examiner: &Examiner<'_>) -> Result<Option<Finding>, Error> {
    let Review { acl, mounts, .. } = examiner.review;
    let mut count = 0;
    let mut named = Vec::new();
    Project::each(ctx, |project| {
        let found = of(ctx, mounts, &project)?;
        count += found.len();
        if acl.could(&Right::new(Operation::Read, project.path())) {
            named.extend(found);
            named.truncate(NAMED_MAX);
        }
        Ok(())
    })?;
    if count == 0 {
        return Ok(None);
    }

    let mut problems = vec![format!("Parts of projects were changed from outside: {count}")];
    let mut commands = Vec::new();
    for (problem, Remedy { command, missing, after_restore }) in named {
        problems.push(problem);
        match missing.map(|path| examiner.in_trash(ctx, &path)).transpose()?.flatten() {
            // The restore comes first, because a repair would put an empty group in the missing group's
            // place.
            Some(path) => {
                commands.insert(0, restore_command(&path));
                commands.extend(after_restore);
            }
            None if commands.contains(&command) => {}
            None => commands.push(command),
        }
    }

    let remedy =
        "Restore them from the trash, or generate them again. Put rules of your own into another policy";
    Ok(Some(Finding { commands, ..Finding::new("project-drift", problems.join("; "), remedy) }))
}
