//! Lists and counts the secrets in a folder of a key-value mount.

use std::collections::BTreeSet;

use conclave_api::kv::{FolderRequest, SecretSearchRequest, TrashList};
use conclave_api::system::MountInfo;
use conclave_api::teams::ProjectList;
use conclave_client::{Client, Error, Method, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location, Version};

use super::pages::{Pages, counted, with_query};
use crate::terminal::Progress;

/// Counting a folder's secrets by list requests stops above this number, and the message then says "more than".
const COUNTED_MAX: usize = 1_000;

/// Returns the KV version of a mount, or `None` if it is not a key-value mount.
pub fn kv_version(mount: &MountInfo) -> Option<Version> {
    let version = if mount.version() == Some("2") { Version::Two } else { Version::One };
    matches!(mount.r#type.as_str(), "kv" | "generic").then_some(version)
}

/// Checks the `path` of a search that has found nothing. Fails if the path seems to be mistyped, and returns a
/// warning if it is a folder that is known to be empty.
pub async fn check_searched_folder(client: &Client, path: Option<&str>) -> Result<Option<String>, Failure> {
    let Some(path) = path else { return Ok(None) };
    let Ok(location) = Location::find(client, None, path).await else { return Ok(None) };

    // Search for the folder's name, which is part of the name of each secret in it. A whole mount needs no
    // check, because the first search has refused a mistyped mount already.
    let text = location.key().trim_matches('/').to_owned();
    if text.is_empty() {
        return Ok(None);
    }

    let search =
        SecretSearchRequest { text, words: false, folder: FolderRequest { path: Some(path.to_owned()) } };
    let request = with_query(Request::get("sys/secrets/search"), &search.to_body()).query("limit", "1");
    let is_known_empty =
        client.send(request.long_running()).await.is_ok_and(|answer| answer.data()["total"] == 0);
    if !is_known_empty {
        return Ok(None);
    }

    let empty = format!("{path} has no secret that you may list");
    let folder = location.shown();
    let deleted = trashed_paths(client, &folder).await.unwrap_or_default();
    let was_emptied = deleted.iter().any(|path| *path == folder || path.starts_with(&format!("{folder}/")));
    if was_emptied || is_in_project(client, &folder).await {
        return Ok(Some(empty));
    }
    Err(Failure::refused(format!("{empty}. Check the path, and write it without data/")))
}

/// Whether `folder` is the top folder of one of the caller's projects, or of an environment in such a project.
async fn is_in_project(client: &Client, folder: &str) -> bool {
    let Ok(answer) = client.send(Request::get("sys/projects")).await else { return false };
    let Ok(list) = ProjectList::from_json(answer.data()) else { return false };

    list.projects.key_info.values().any(|project| {
        let top = format!("{}/{}", project.mount.trim_matches('/'), project.name);
        folder == top
            || project.environments.iter().any(|environment| folder == format!("{top}/{}", environment.name))
    })
}

/// Returns the paths of the trash's entries that begin with `prefix`, or `None` if the trash cannot be listed.
pub async fn trashed_paths(client: &Client, prefix: &str) -> Option<Vec<String>> {
    let fields = FolderRequest { path: Some(prefix.to_owned()) }.to_body();
    let found = Pages::ask(client, (Method::Get, "sys/trash"), fields, "entries").await.ok()?;
    Some(TrashList::from_json(&found.data).ok()?.entries.into_iter().map(|entry| entry.path).collect())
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
/// if there are no secrets, if the policies forbid the scan, or if the server is a Vault, which has no scans.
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
    while secrets.len() <= count_max
        && let Some(folder) = folders.pop()
    {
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
