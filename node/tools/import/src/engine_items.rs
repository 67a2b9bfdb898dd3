//! Sends the engine data that only a stored source has, such as keys and passwords, to
//! `sys/import/engines/MOUNT`.

use conclave_api::system::HoldResponse;
use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::batches::{Batches, Item};
use crate::importer::{Importer, names, read};
use crate::json::lenient;
use crate::mounts::Mount;
use crate::remainder;
use crate::stored::Folder;
use crate::stored::engines::item::{EngineItem, Items, to_items};
use crate::stored::engines::totp;

fn batches(folder: &Folder, kind: &'static str) -> Batches {
    Batches::new(kind, format!("sys/import/engines/{}", folder.path.trim_end_matches('/')))
}

/// Sends keys or connections, one batch at a time because they may share a record. Returns the paths,
/// relative to the mount, of the items that were refused or differ.
pub async fn send(
    importer: &mut Importer,
    folder: &Folder,
    kind: &'static str,
    items: Items,
) -> Result<Vec<String>, Failure> {
    push_all(importer, folder, batches(folder, kind).serial().overwritable(), items).await
}

/// Sends certificates or accounts. Once such an item has ended at the target, no import brings it back.
pub async fn send_credentials(
    importer: &mut Importer,
    folder: &Folder,
    kind: &'static str,
    items: Items,
) -> Result<(), Failure> {
    push_all(importer, folder, batches(folder, kind), items).await.map(drop)
}

async fn push_all(
    importer: &mut Importer,
    folder: &Folder,
    mut batches: Batches,
    items: Items,
) -> Result<Vec<String>, Failure> {
    for item in items {
        let Some(item) = importer.or_skip(&folder.path, item.map(Some))? else { continue };
        let path = format!("{}{}", folder.path, item.path);
        note_dropped(importer, &path, &item.dropped);

        let body = json!({ "path": item.path, "fields": item.fields });
        let keys = item.keys.iter().map(|key| folder.key(key)).collect();
        batches.push(importer, Item { path, id: item.id, body, keys, removal: item.removal }).await?;
    }
    batches.finish(importer).await
}

/// Reports the settings that an item was imported without.
pub fn note_dropped(importer: &mut Importer, path: &str, dropped: &[String]) {
    if !dropped.is_empty() && importer.selection.covers(path) {
        importer.note(format!(
            "{path}: it comes without {}, which this server does not have: check that it is safe to use as it is",
            dropped.join(", ")
        ));
    }
}

/// Deletes the issuers or keys that the source no longer has. This must precede importing the others, which
/// may reuse their names or content. `kept` lists all of the source's items whose paths begin with `noun`.
pub async fn make_room(
    importer: &mut Importer,
    folder: &Folder,
    noun: &str,
    kept: &[&EngineItem],
) -> Result<(), Failure> {
    let list = format!("{}{noun}s", folder.path);
    let here = names(&importer.target(), &list).await;
    let is_kept = |id: &String| kept.iter().any(|item| item.path == format!("{noun}/{id}"));

    // Skip the sweep if nothing is gone, because it reads the whole journal.
    if importer.or_skip(&list, here)?.iter().all(is_kept) {
        return Ok(());
    }

    for item in kept {
        importer.offer(&folder.path, &item.id);
    }
    importer.sweep(&format!("{}{noun}/", folder.path)).await
}

/// Sends the names and defaults of issuers. The item also lists the `failed` issuers and keys. So once a later
/// import brings one of them, the item changes, and is imported again.
pub async fn send_names(
    importer: &mut Importer,
    folder: &Folder,
    mut names: EngineItem,
    failed: Vec<String>,
) -> Result<(), Failure> {
    names.fields["missing"] = failed.into();
    send(importer, folder, "settings of issuers", to_items(vec![names])).await.map(drop)
}

pub async fn import_totp_keys(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    match importer.folder(&mount.path) {
        Some(folder) => send(importer, &folder, "TOTP keys", totp::keys(&folder)).await.map(drop),
        None => remainder::report_totp_keys(importer, mount).await,
    }
}

/// Reports the mounts that are held after an import from storage. The importer sets no hold: the target does,
/// in the transaction that gives the mount its first due work.
pub async fn note_hold(importer: &mut Importer) -> Result<(), Failure> {
    if !importer.is_stored() {
        return Ok(());
    }

    let hold = read(&importer.target(), Request::get("sys/hold")).await;
    let hold = importer.or_skip("sys/hold", hold)?.unwrap_or_default();
    let mounts =
        lenient::<HoldResponse>(&hold).hold.and_then(|hold| hold.mounts).unwrap_or_default().join(", ");
    if !mounts.is_empty() {
        importer.note(format!(
            "{mounts}: held, so nothing is rotated on schedule, and imported leases that run out are not revoked. Stop the \
             other server, and then run conclave operator activate"
        ));
    }
    Ok(())
}
