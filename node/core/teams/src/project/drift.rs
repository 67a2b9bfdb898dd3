//! Where the ordinary objects no longer are what a project has generated.

use conclave_access::identity;
use conclave_access::policy::{Acl, Right, store};
use conclave_kernel::crypto::Kind;
use conclave_kernel::finding::Finding;
use conclave_kernel::shell::quoted;
use conclave_kernel::stored;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation};

use super::policies;
use super::record::{Project, Role};

/// Differences that one finding names.
const NAMED_MAX: usize = 5;

/// Each difference, with the command that ends it.
pub(super) fn of(
    ctx: &Context<'_>,
    mounts: &MountTable,
    project: &Project,
) -> Result<Vec<(String, String)>, Error> {
    let (update, mut all) = (format!("conclave project update {}", project.name), Vec::new());
    let is_there = |path: &str| mounts.find(path).is_some_and(Mount::is_versioned);
    if !is_there(&project.mount) {
        let problem = format!("the mount {} of {} was moved or disabled", project.mount, project.name);
        all.push((problem, format!("{update} -mount=MOUNT")));
    }
    for (name, text) in policies::of(project) {
        if store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)? != Some(text) {
            all.push((format!("the policy {name} was changed or deleted"), format!("{update} -repair")));
        }
    }
    for name in Role::ALL.map(|role| project.role_name(role)) {
        if identity::group_by_name(ctx, &name)?.is_none_or(|group| !group.value.policies.contains(&name)) {
            all.push((
                format!("the group {name} is gone or has lost its policy"),
                format!("{update} -repair"),
            ));
        }
    }
    for service in &project.services {
        let role = project.service_role(service);
        if !service.mount(mounts).map_or(Ok(false), |mount| service.method.has_role(ctx, mount, &role))? {
            let (folder, name) = (project.folder(&service.environment), &service.name);
            let problem = format!("the service {name} of {folder} cannot log in, since its role is gone");
            all.push((problem, format!("conclave project service remove {folder} {name}")));
        }
    }
    all.extend(stray_roles(ctx, mounts, project)?.into_iter().map(|path| {
        (
            format!("{path} is no service of {}, and can still log in", project.name),
            format!("conclave delete {}", quoted(&path)),
        )
    }));
    Ok(all)
}

/// The paths of roles that are named as services are, and that the project does not list.
fn stray_roles(ctx: &Context<'_>, mounts: &MountTable, project: &Project) -> Result<Vec<String>, Error> {
    let prefix = format!("project.{}.", project.name);
    let mut paths = Vec::new();
    for mount in mounts.iter().filter(|mount| mount.is_auth()) {
        for kind in [Kind::AppRole, Kind::KubernetesRole, Kind::JwtRole] {
            for role in stored::names_below(
                ctx.view,
                ctx.barrier,
                &ctx.barrier.key(kind, [mount.uuid()]),
                ctx.now_ms,
            )? {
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

/// For `doctor`. What is in projects that the caller may not read is only counted.
pub fn finding(ctx: &Context<'_>, acl: &Acl, mounts: &MountTable) -> Result<Option<Finding>, Error> {
    let (mut count, mut named) = (0, Vec::new());
    Project::each(ctx, |project| {
        let found = of(ctx, mounts, &project)?;
        count += found.len();
        if acl.could(&Right::new(Operation::Read, project.path())) {
            named.extend(found);
            named.truncate(NAMED_MAX);
        }
        Ok(())
    })?;
    let (mut problems, mut commands): (Vec<_>, Vec<_>) = named.into_iter().unzip();
    problems.insert(0, format!("Parts of projects were changed from outside: {count}"));
    commands.dedup();
    let remedy =
        "Restore them from the trash, or generate them again. Put rules of your own into another policy";
    Ok((count > 0)
        .then(|| Finding { commands, ..Finding::new("project-drift", problems.join("; "), remedy) }))
}
