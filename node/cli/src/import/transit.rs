//! Imports the keys of a transit mount that may be backed up, with all their versions.

use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::importer::{Copy, holds, names, read_item};
use super::mounts::Mount;

/// The members of a key that show whether it has changed.
const COMPARED: [&str; 4] = ["type", "latest_version", "min_decryption_version", "min_encryption_version"];

pub async fn all(copy: &mut Copy, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    let (from, _) = copy.ends();
    let listed = names(&from, &format!("{base}keys")).await;
    let mut is_complete = listed.is_ok();
    for name in copy.or_left(&format!("{base}keys"), listed)? {
        let path = format!("{base}keys/{name}");
        is_complete &= (copy.selection.takes(&path) && key(copy, base, &name).await?)
            || copy.here(&path).await?.is_some();
    }
    let path = format!("{base}config/keys");
    if !mount.is_new && !copy.selection.takes(&path) {
        return Ok(());
    }
    let is_off_there = copy.there(&path).await?.is_some_and(|there| there["disable_upsert"] == true);
    // An encryption would otherwise create a new key under the name of one that is missing.
    let is_off = is_off_there || !is_complete;
    if is_off && !is_off_there {
        copy.note(format!(
            "{path}: disable_upsert is set, so that no new key takes the name of one that is not imported"
        ));
    }
    copy.put_over(|_| is_off, "settings of mounts", &path, json!({ "disable_upsert": is_off }))
        .await
        .map(drop)
}

/// Returns whether a key of this name exists here now.
async fn key(copy: &mut Copy, base: &str, name: &str) -> Result<bool, Failure> {
    let path = format!("{base}keys/{name}");
    let Some(there) = copy.there(&path).await? else { return Ok(false) };
    let here = copy.here(&path).await?;
    if there["exportable"] != true || there["allow_plaintext_backup"] != true {
        let namesake = if here.is_some() { ". The key of this name here may be another one" } else { "" };
        copy.leave(format!(
            "{path}: it may not be backed up, so what it has encrypted cannot be decrypted here. Allow that for good with \
             vault write {path}/config exportable=true allow_plaintext_backup=true, and import again; or decrypt the \
             data there and encrypt it with a new key here{namesake}"
        ));
        return Ok(here.is_some());
    }
    let outline: Value = COMPARED.iter().map(|name| (*name, there[name].clone())).collect();
    let (from, to) = copy.ends();
    if let Some(here) = &here {
        let is_same_key = has_newest_version(&from, &to, base, name, here).await;
        if is_same_key && holds(here, &outline) {
            return Ok(true);
        }
        // Not even `-overwrite` replaces a key that decrypts something which the new one does not.
        if !is_same_key || here["min_decryption_version"] != there["min_decryption_version"] {
            copy.leave(format!(
                "{path}: it has other versions here, and replacing it would lose what they have encrypted. If nothing needs \
                 them, delete the key here and import again; or read {base}backup/{name} there, and write it to \
                 {base}restore/OTHER-NAME here"
            ));
            return Ok(true);
        }
    }
    let mut body = json!({ "force": here.is_some() });
    // Reading a backup is noted in the key, so a dry run does not.
    if !copy.is_dry_run {
        let backup = read_item(&from, Request::get(format!("{base}backup/{name}"))).await;
        let Some(backup) = copy.or_left(&path, backup)? else { return Ok(here.is_some()) };
        body["backup"] = backup["backup"].clone();
    }
    let is_restored =
        copy.send("transit keys", &path, Request::post(format!("{base}restore/{name}"), body)).await?;
    if is_restored {
        copy.read_back(&path, &outline).await?;
    }
    Ok(is_restored)
}

/// Whether the other server has the newest version of the key here. Every version of every type has an HMAC key.
async fn has_newest_version(from: &Client, to: &Client, base: &str, name: &str, here: &Value) -> bool {
    let request = || Request::get(format!("{base}export/hmac-key/{name}/{}", here["latest_version"]));
    match (read_item(from, request()).await, read_item(to, request()).await) {
        (Ok(Some(there)), Ok(Some(here))) => there["keys"].is_object() && there["keys"] == here["keys"],
        _ => false,
    }
}
