//! Lists and counts the secrets in a folder of a key-value mount.

use std::collections::BTreeSet;

use conclave_api::kv::{FolderRequest, SecretSearchRequest};
use conclave_api::system::MountInfo;
use conclave_client::{Client, Error, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location, Version};

use super::pages::{counted, with_query};
use crate::terminal::Progress;

/// Maximum number of a folder's secrets that are counted by lists, for a message.
const COUNTED_MAX: usize = 1_000;

/// Returns the KV version of a mount, or `None` if it is not a key-value mount.
pub fn kv_version(mount: &MountInfo) -> Option<Version> {
    let version = if mount.version() == Some("2") { Version::Two } else { Version::One };
    matches!(mount.r#type.as_str(), "kv" | "generic").then_some(version)
}

/// Fails if `path` has no secrets, as with a mistyped folder. Callers use this after a search in `path` has
/// found nothing.
pub async fn require_secrets(client: &Client, path: Option<&str>) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    let Ok(location) = Location::find(client, None, path).await else { return Ok(()) };

    // Search for the folder's name, which is part of the name of each secret in it. A whole mount needs no
    // check, because the first search has refused a mistyped mount already.
    let text = location.key().trim_matches('/').to_owned();
    if text.is_empty() {
        return Ok(());
    }

    let search =
        SecretSearchRequest { text, words: false, folder: FolderRequest { path: Some(path.to_owned()) } };
    let request = with_query(Request::get("sys/secrets/search"), &search.to_body()).query("limit", "1");
    match client.send(request.long_running()).await {
        Ok(answer) if answer.data()["total"] == 0 => Err(Failure::refused(format!(
            "{path} has no secret that you may list. Check the path, and write it without data/"
        ))),
        _ => Ok(()),
    }
}

/// Counts the secrets below a folder, as in "2 secrets". Returns `None` if the caller may not list the
/// folder.
pub async fn counted_below(location: &Location, client: &Client) -> Option<String> {
    let _progress = Progress::start("Counting the secrets");
    if let Some(secrets) = scanned(location, client).await {
        return Some(counted(secrets.len() as u64, "secret"));
    }
    Some(match secrets_below(location, COUNTED_MAX, client).await.ok()?.len() {
        count if count > COUNTED_MAX => format!("more than {COUNTED_MAX} secrets"),
        count => counted(count as u64, "secret"),
    })
}

/// Returns all secrets below a folder by a scan, which needs no request for each folder in it. Returns `None`
/// if there are none, or if the policies or a Vault allow no scan.
pub async fn scanned(top: &Location, client: &Client) -> Option<Vec<Location>> {
    let names = names(top, Request::scan, client).await.ok().filter(|names| !names.is_empty())?;
    Some(names.iter().map(|name| top.at(format!("{}/{name}", top.key()).trim_matches('/'))).collect())
}

/// Collects the secrets below a folder by listing each folder in it. Stops once there are more than
/// `count_max`.
pub async fn secrets_below(
    top: &Location,
    count_max: usize,
    client: &Client,
) -> Result<Vec<Location>, Error> {
    let mut folders = vec![top.clone()];
    let mut secrets = Vec::new();
    while let Some(folder) = folders.pop().filter(|_| secrets.len() <= count_max) {
        for name in names(&folder, Request::list, client).await? {
            let below = folder.at(format!("{}/{name}", folder.key()).trim_matches('/'));
            let found = if name.ends_with('/') { &mut folders } else { &mut secrets };
            found.push(below);
        }
    }
    Ok(secrets)
}

/// Returns all names in a folder. Pages are requested until one adds nothing, because a policy may limit the
/// size of a page.
pub async fn names(
    folder: &Location,
    request: fn(String) -> Request,
    client: &Client,
) -> Result<BTreeSet<String>, Error> {
    let mut names = BTreeSet::<String>::new();
    loop {
        let mut request = request(folder.path(Kind::Metadata));
        if let Some(last) = names.last() {
            request = request.query("after", last);
        }

        let known = names.len();
        match client.send(request).await {
            Ok(page) => names.extend(page.keys().into_iter().map(str::to_owned)),
            Err(error) if error.is_missing() => {}
            Err(error) => return Err(error),
        }
        if names.len() == known {
            return Ok(names);
        }
    }
}
