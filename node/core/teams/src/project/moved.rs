//! Updates everything that follows a project's folders when they are renamed: the mount's list of former
//! folders, its safeguards, and shares.

use std::collections::BTreeMap;

use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;

use super::record::{Environment, Project, Shared};
use super::settings::is_in_use;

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

/// Releases the former names whose folders have secrets by now, and returns warnings about them. When a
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
        for shared in one.shared.clone() {
            let (secret, key) = shared.path.split_at(shared.path.find('#').unwrap_or(shared.path.len()));
            let Some(path) = mounts.find(&shared.mount).and_then(|mount| mount.moved_to(secret)) else {
                continue;
            };

            let moved = Shared { mount: shared.mount.clone(), path: path + key };
            one.shared.remove(&shared);
            let granted = one.granted_paths.remove(&shared.shown()).unwrap_or(shared.path);
            one.granted_paths.insert(moved.shown(), granted);
            one.shared.insert(moved);
            has_moved = true;
        }
    }
    has_moved
}

impl Environment {
    /// Returns a share under the path by which the ledger knows it, so that a rename neither withdraws the
    /// share nor grants it anew.
    pub(crate) fn as_granted(&self, shared: &Shared) -> Shared {
        let path = self.granted_paths.get(&shared.shown()).unwrap_or(&shared.path);
        Shared { mount: shared.mount.clone(), path: path.clone() }
    }
}
