//! Prepares an import from a stored source: checks that the paths of its mounts are free at the target, and
//! removes the mounts that the source no longer has.

use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;

use crate::importer::journal::{Note, SINGLE};
use crate::importer::{Importer, names, read};
use crate::mounts::{self, AUTH, BUILT_IN, ENGINES, Table};
use crate::removal::Removal;
use crate::responses::{MountEntries, MountEntry, mount_entries};
use crate::server::Server;

/// A mount of an earlier import that the source no longer has.
pub struct Gone {
    /// The mount's ID in the journal.
    id: u128,
    note: Note,
    /// The mount's path at the target, if an import has created the mount.
    created: Option<String>,
    /// Whether the mount existed before the import, and still does. Then only the imported items are removed
    /// from it.
    is_shared: bool,
}

#[derive(Response)]
struct TrashConfig {
    /// How long disabled mounts are kept, in seconds. 0 means that there is no trash.
    retention: Option<u64>,
}

/// Returns all mounts of a server by their full paths.
async fn all_mounts(server: &Server) -> Result<MountEntries, Failure> {
    let mut all = MountEntries::new();
    for table in [AUTH, ENGINES] {
        let mounts = read(server, Request::get(table.path)).await?.unwrap_or_default();
        all.extend(
            mount_entries(&mounts)
                .into_iter()
                .map(|(name, mount)| (format!("{}{name}", table.prefix), mount)),
        );
    }
    Ok(all)
}

/// Fails if a mount at the target is in the way, and otherwise returns the mounts to remove. Changes nothing.
pub async fn check(importer: &mut Importer) -> Result<Vec<Gone>, Failure> {
    let (from, to) = importer.servers();
    let sources = all_mounts(&from).await?;
    let mut targets = all_mounts(&to).await?;
    let gone = find_gone(importer, &targets).await?;
    targets.retain(|path, _| gone.iter().all(|mount| mount.created.as_ref() != Some(path)));

    let mut lines = Vec::new();
    for (path, source) in &sources {
        let kind = source.kind.as_str();
        if BUILT_IN.contains(&kind) || kind == "token" {
            importer.settle(path);
            continue;
        }
        if !importer.selection.overlaps(path) || (Table::containing(path).obstacle)(kind).is_some() {
            continue;
        }

        let nested = targets
            .keys()
            .find(|other| *other != path && (other.starts_with(path) || path.starts_with(*other)));
        let is_imported = |target: &MountEntry| {
            target.accessor == source.accessor
                || importer
                    .journal
                    .as_ref()
                    .is_some_and(|journal| journal.is_untouched(path, &target.journal_item()))
        };
        if let Some(cause) = mounts::conflict(path, source, &targets) {
            lines.push(format!("{path}: {cause}"));
        } else if let Some(other) = nested {
            lines.push(format!("{path}: it overlaps the mount {other} here: move that one away"));
        } else if let Some(target) = targets.get(path)
            && !is_imported(target)
            && (!importer.overwrites || importer.namespace().is_some())
            && !is_unused(&to, path, target).await?
        {
            lines.push(format!("{path}: another mount is at this path here: move it away"));
        }
    }

    if lines.is_empty() {
        return Ok(gone);
    }
    Err(Failure::refused(format!(
        "nothing was imported, because paths are in use here:\n  {}\n'conclave secrets move' and 'conclave auth move' change a mount's path. \
         Unless the source is a namespace, -overwrite imports into a mount of the same type, and replaces its settings and its items of the same names. -only=PATH \
         imports other paths.",
        lines.join("\n  ")
    )))
}

/// Whether `mount` is a key-value mount without secrets. New clusters often have one.
async fn is_unused(to: &Server, path: &str, mount: &MountEntry) -> Result<bool, Failure> {
    let folder = format!("{path}{}", if mount.is_versioned() { "metadata/" } else { "" });
    Ok(matches!(mount.kind.as_str(), "kv" | "generic") && names(to, &folder).await?.is_empty())
}

/// Returns the selected mounts of earlier imports that the source no longer has, and that may be removed.
async fn find_gone(importer: &mut Importer, targets: &MountEntries) -> Result<Vec<Gone>, Failure> {
    let Some(journal) = &importer.journal else { return Ok(Vec::new()) };
    let mut gone = Vec::new();
    for (id, note) in &journal.singles {
        if let Removal::Mount(accessor) = &note.removal
            && journal.source.folders().all(|folder| folder.uuid != note.mount.0)
            && importer.selection.selects(&note.path)
        {
            let created = targets
                .iter()
                .find(|(_, mount)| mount.accessor.as_ref() == Some(accessor))
                .map(|(path, _)| path.clone());
            let is_shared = created.is_none()
                && targets
                    .get(&note.path)
                    .is_some_and(|mount| journal.is_as_noted(note, &mount.journal_item()));
            gone.push(Gone { id: *id, note: note.clone(), created, is_shared });
        }
    }

    // Without a trash, disabling a secrets engine cannot be undone, so that needs `-overwrite`.
    if gone.is_empty() || importer.overwrites {
        return Ok(gone);
    }
    let trash = importer.read_target_as::<TrashConfig>("sys/trash/config").await?;
    let has_trash = trash.is_some_and(|trash| trash.retention != Some(0));
    gone.retain(|mount| match &mount.created {
        Some(path) if !has_trash && !path.starts_with(AUTH.prefix) => {
            importer.skip(format!("the mount {path} is gone there, but is still here, since there is no trash: -overwrite deletes it"));
            false
        }
        _ => true,
    });
    Ok(gone)
}

/// Disables the mounts that an import has created, and sweeps the items that were imported into them.
pub async fn remove(importer: &mut Importer, gone: Vec<Gone>) -> Result<(), Failure> {
    for Gone { id, note, created, is_shared } in gone {
        if let Some(path) = created {
            let table = Table::containing(&path);
            let name = path[table.prefix.len()..].trim_end_matches('/');
            let request = Request::delete(format!("{}/{name}", table.path));
            let disabled = importer.attempt(request.long_running()).await;
            let item = format!("the mount {path} is gone there, but is still here");
            if !importer.or_skip(&item, disabled.map(|()| true))? {
                continue;
            }

            importer.note(format!(
                "{path}: it is gone there, so it is disabled here too, with all data that was written to it \
                 here. While it is in the trash, 'conclave trash restore {path}' brings it back"
            ));
            importer.count_removed(&path);
            importer.disabled.insert(path);
        }

        let choose = |_: &Importer, mut item: Note| {
            // Disabling the mount has removed its items. Credentials are still revoked one by one, because a
            // token may be listed under a mount without ending with it.
            if !is_shared && !item.is_final {
                item.removal = Removal::None;
            }
            (item.mount.0 == note.mount.0).then_some(item)
        };
        importer.sweep_by(true, &choose).await?;

        if let Some(journal) = importer.writable_journal() {
            journal.write(SINGLE, vec![(id, None)]).await?;
        }
    }
    Ok(())
}
