//! Members, services and shared secrets are configuration, which a restore turns back. Its report names all who gain access by that.

use std::collections::BTreeMap;

use conclave_access::identity;
use conclave_kernel::restore::listed;
use conclave_kernel::{Context, Error, MountTable, View};

use super::record::{Project, Role, ServiceMethod};
use super::{group, member};

/// What has access, in words, by an ID and with its role.
type Access = BTreeMap<String, (Option<Role>, String)>;

pub fn warnings(ctx: &mut Context<'_>, present: &dyn View) -> Result<Vec<String>, Error> {
    let (mut names, mut warnings) = (Vec::new(), Vec::new());
    Project::each(ctx, |project| {
        names.push(project.name);
        Ok(())
    })?;
    names.sort_unstable();
    for name in names {
        let now = access(&Context { view: present, rng: &mut *ctx.rng, ..*ctx }, &name)?;
        let mut gained = access(ctx, &name)?;
        gained.retain(|id, (role, _)| now.get(id).is_none_or(|(present, _)| *present < *role));
        let shown = Vec::from_iter(gained.into_values().map(|(role, what)| match role {
            Some(role) => format!("{what} as {}", role.name()),
            None => what,
        }));
        if !shown.is_empty() {
            warnings.push(format!(
                "The project {name} gets back: {}. After the restore, remove again what must have no access",
                listed(shown)
            ));
        }
    }
    Ok(warnings)
}

fn access(ctx: &Context<'_>, name: &str) -> Result<Access, Error> {
    let (mut all, mounts) = (Access::new(), MountTable::load(ctx.view, ctx.barrier)?);
    let Some(project) = Project::find(ctx, name)?.map(|found| found.value) else { return Ok(all) };
    for (id, (role, _)) in member::roster(ctx, &project)?.by_id {
        if let Some(found) = identity::entity(ctx, &id)?.filter(|found| !found.value.disabled) {
            all.insert(id, (Some(role), format!("{:?}", member::display_name(&found.value))));
        }
    }
    for (group, role) in group::all(ctx, &project)? {
        let shown = format!("the group {:?}", member::origin(&mounts, &group).concat());
        all.insert(group.id, (Some(role), shown));
    }
    // The secrets of an AppRole stay ended.
    for service in project.services.iter().filter(|one| one.method != ServiceMethod::AppRole) {
        let shown = format!("the service {} of {}", service.name, service.environment);
        all.insert(format!("{shown} {} {:?}", service.mount_accessor, service.bound), (None, shown));
    }
    for one in &project.environments {
        let shared = one.shared.iter().map(|path| format!("{} shared with {}", path.shown(), one.name));
        let open = (!one.production).then(|| format!("{} open to all members", one.name));
        all.extend(shared.chain(open).map(|shown| (shown.clone(), (None, shown))));
    }
    Ok(all)
}
