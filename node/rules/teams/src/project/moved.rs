//! Updates everything that follows a project's folders when they are renamed: the mount's list of former
//! folders, its safeguards, and shares.

use std::collections::BTreeMap;

use conclave_access::policy::store;
use conclave_access::policy::terms::Terms;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, MountTable, View};
use conclave_proto::log::Txn;
use conclave_system::undo::on_view;

use super::record::Project;
use super::settings::is_in_use;
use super::{Share, policies};

/// Maximum number of former folders in one mount. They are stored in the mount table.
const FORMER_FOLDERS_MAX: usize = 1_024;

/// Maps each former folder of a project to its present folder.
pub(super) fn folders(project: &Project) -> BTreeMap<String, String> {
    let own = project.aliases.former_names.iter().map(|former| (former.clone(), project.name.clone()));
    let of_environments = project.environments.iter().flat_map(|one| {
        one.aliases.former_names.iter().map(|former| (project.folder(former), project.folder(&one.name)))
    });
    own.chain(of_environments).collect()
}

/// Updates the mount's list of former folders for a project that is written or deleted.
pub(super) fn plan_folders(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    before: Option<&Project>,
    after: Option<&Project>,
) -> Result<(), Error> {
    let [old, new] = [before, after].map(|project| {
        project.map(|project| (&project.mount, folders(project))).filter(|(_, folders)| !folders.is_empty())
    });
    if old == new {
        return Ok(());
    }

    let mut table = MountTable::load(ctx.view, ctx.barrier)?;
    if let Some((path, folders)) = old
        && let Some(mount) = table.mounts.get_mut(path)
    {
        mount.record.moved_folders.retain(|former, _| !folders.contains_key(former));
    }
    if let Some((path, folders)) = new
        && let Some(mount) = table.mounts.get_mut(path)
    {
        mount.record.moved_folders.extend(folders);
        if mount.record.moved_folders.len() > FORMER_FOLDERS_MAX {
            return Err(Error::invalid(format!(
                "the projects of a mount keep at most {FORMER_FOLDERS_MAX} former names. Release one: conclave project release-name NAME"
            )));
        }
    }
    txn.append(table.into_txn(ctx)?);
    Ok(())
}

/// Releases the former names whose folders now have secrets of their own, and returns warnings about them. When a
/// project comes back or changes its mount, a former name must not hide such secrets.
pub(super) fn release_used_names(
    ctx: &Context<'_>,
    mounts: &MountTable,
    project: &mut Project,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    let Some(mount) = mounts.find(&project.mount) else { return Ok(warnings) };
    for (former, present) in folders(project) {
        if is_in_use(ctx, mount, &former)? {
            match former.split_once('/') {
                Some((_, name)) => {
                    project.environment_mut(name)?.aliases.former_names.retain(|own| own != name)
                }
                None => project.aliases.former_names.retain(|own| *own != former),
            }
            warnings.push(format!(
                "{}{former} has secrets of its own, and no longer leads to {present}",
                project.mount
            ));
        }
    }
    Ok(warnings)
}

/// Moves the approval settings and deletion protections at and below the folders of `from` to the folders of
/// `to`, which is the same project under other names.
pub fn plan_safeguards(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    from: &Project,
    to: &Project,
) -> Result<(), Error> {
    let environments = from.environments.iter().filter_map(|one| {
        Some((from.folder(&one.name), to.folder(&to.fixed_environment(one.fixed_name())?.name)))
    });
    let moves = Vec::from_iter(environments.chain([(from.name.clone(), to.name.clone())]));

    let mut table = mounts.clone();
    let Some(mount) = table.mounts.get_mut(&to.mount) else { return Ok(()) };
    for paths in [&mut mount.record.approval_folders, &mut mount.record.protected] {
        for path in paths.iter_mut() {
            if let Some((old, new)) = moves.iter().find(|(old, _)| is_at_or_below(path, old)) {
                path.replace_range(..old.len(), new);
            }
        }
        paths.sort_unstable();
        paths.dedup();
    }
    txn.append(table.into_txn(ctx)?);
    Ok(())
}

/// Updates a project's shares to the present paths of their secrets. Returns whether any share has moved.
pub fn follow_shares(mounts: &MountTable, project: &mut Project) -> bool {
    let mut has_moved = false;
    for one in &mut project.environments {
        for Share { shared, .. } in Vec::from_iter(one.shared.all()) {
            if let Some(moved) = shared.moved(mounts) {
                one.shared.rename(&shared, moved);
                has_moved = true;
            }
        }
    }
    has_moved
}

/// Plans to rewrite the present generated policies with the names that projects, environments and shared keys
/// have in `restored`. A restore compares rights with the result, so that a secret which only gets its earlier
/// name back is not reported as new access.
pub fn plan_restored_names(ctx: &mut Context<'_>, restored: &dyn View) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    for present in Project::all(ctx)? {
        let earlier = Project::find_fixed(&on_view(ctx, restored), present.fixed_name())?;
        let Some(earlier) = earlier.filter(|earlier| earlier.value.id == present.id) else { continue };
        let renamed = with_names_of(present.clone(), &earlier.value);
        if renamed == present {
            continue;
        }

        // A policy that was edited is compared as it is.
        let generated = policies::of(&present);
        for (name, text) in policies::of(&renamed) {
            if store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)?.as_ref() == generated.get(&name) {
                txn.append(store::plan_write(ctx, &name, &text, &Terms::default())?.1);
            }
        }
    }
    Ok(txn)
}

/// Returns `project` with the names that it, its environments and its shares have in `other`.
fn with_names_of(mut project: Project, other: &Project) -> Project {
    project.name.clone_from(&other.name);
    project.aliases.clone_from(&other.aliases);
    for one in &mut project.environments {
        let Some(named) = other.fixed_environment(one.fixed_name()) else { continue };
        for service in project.services.iter_mut().filter(|service| service.environment == one.name) {
            service.environment.clone_from(&named.name);
        }
        one.name.clone_from(&named.name);
        one.aliases.clone_from(&named.aliases);
        for share in std::mem::take(&mut one.shared).all() {
            one.shared.insert(named.shared.by_id(&share.id).unwrap_or(share));
        }
    }

    // An environment that `other` lacks may have taken a released name, and must not hide the environment
    // that has this name in `other`.
    project.environments.retain(|one| {
        other.fixed_environment(one.fixed_name()).is_some() || other.environment(&one.name).is_err()
    });
    project
}
