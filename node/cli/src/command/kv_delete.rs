//! Deletes secrets and folders of them, and says why a command found nothing to act on.

use std::collections::BTreeSet;

use conclave_client::{Answer, Client, Error, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location};
use serde_json::json;

use super::change;
use super::kv::SecretPath;
use crate::output::Report;

/// Secrets of a folder that are counted for a message.
const COUNTED_MAX: usize = 1_000;

/// Deletes the `Data` or the `Metadata` of a secret, or of all secrets in a folder.
pub async fn run(
    target: &SecretPath,
    kind: Kind,
    recursive: bool,
    client: &Client,
) -> Result<Report, Failure> {
    let location = target.find_key(client).await?;
    let (location, command) = match kind {
        Kind::Metadata => (location.versioned()?, "kv metadata delete"),
        _ => (location, "kv delete"),
    };
    if recursive {
        return folder(&location, kind, !target.names_a_folder(), client).await;
    }
    let path = location.path(kind);
    let answer = change::send(client, Request::delete(&path)).await?;
    if !change::changed_nothing(&answer) {
        return Ok(change::done(&answer, &format!("Success! Data deleted (if it existed) at: {path}")));
    }
    Ok(unchanged(&answer, "deleted", &location, Some(command), client).await)
}

/// `with_own`: a secret that has the folder's name is deleted too.
async fn folder(location: &Location, kind: Kind, with_own: bool, client: &Client) -> Result<Report, Failure> {
    let mut secrets = secrets_below(location, usize::MAX, client).await?;
    let found = secrets.len();
    secrets.extend(with_own.then(|| location.clone()));
    let mut deleted = 0;
    for secret in &secrets {
        let answer = change::send(client, Request::delete(secret.path(kind))).await;
        let answer = match answer {
            // Policies for a folder need not cover its own name.
            Err(error) if found > 0 && secret.key() == location.key() && error.status() == Some(403) => {
                continue;
            }
            answer => answer.map_err(|error| {
                let done = format!("Stopped at {}, after deleting {}", secret.shown(), counted(deleted));
                Failure::from(error).with_hint(&done)
            })?,
        };
        deleted += usize::from(!change::changed_nothing(&answer));
    }
    let shown = location.shown();
    Ok(match deleted {
        0 if found > 0 => {
            change::nothing(&format!("Nothing was deleted: all secrets in {shown}/ are deleted already"))
        }
        0 if location.key().contains('*') => change::nothing(&format!("Nothing was deleted: {NO_PATTERNS}")),
        0 => {
            change::nothing(&format!("Nothing was deleted: there is no secret to delete at or below {shown}"))
        }
        _ => Report::new(
            format!("Success! Deleted {} at: {shown}\n", counted(deleted)),
            &json!({ "deleted": deleted }),
        ),
    })
}

const NO_PATTERNS: &str = "* is part of a name here, not a pattern";

/// Says why nothing was `done` to a secret. `command`: one that takes `-recursive`.
pub async fn unchanged(
    answer: &Answer,
    done: &str,
    location: &Location,
    command: Option<&str>,
    client: &Client,
) -> Report {
    let shown = location.shown();
    // The server says so if the secret exists, and its versions are the reason.
    let of_versions = change::warnings(answer).collect::<Vec<_>>().join(". ");
    if !of_versions.is_empty() {
        return change::nothing(&format!("Nothing was {done} at {shown}: {of_versions}"));
    }
    let reason = if let Some((before, _)) = location.key().split_once('*') {
        let folder = location.at(before.rsplit_once('/').map_or("", |(folder, _)| folder));
        let described = describe_folder(&folder, command, client).await;
        described.map_or_else(|| NO_PATTERNS.to_owned(), |folder| format!("{NO_PATTERNS}. {folder}"))
    } else {
        let described = describe_folder(location, command, client).await;
        described.unwrap_or_else(|| format!("there is no secret at {shown}"))
    };
    change::nothing(&format!("Nothing was {done}: {reason}"))
}

/// How many secrets a folder has, and how `command` deletes them. `None`: it is none, or the caller may not list it.
pub async fn describe_folder(location: &Location, command: Option<&str>, client: &Client) -> Option<String> {
    let count = match secrets_below(location, COUNTED_MAX, client).await.ok()?.len() {
        0 => return None,
        count if count > COUNTED_MAX => format!("more than {}", counted(COUNTED_MAX)),
        count => counted(count),
    };
    let shown = location.shown();
    let how = command.filter(|_| !location.key().is_empty());
    let how =
        how.map(|command| format!("\nTo delete all secrets in it: conclave {command} -recursive {shown}/"));
    Some(format!("{shown}/ is a folder with {count}{}", how.unwrap_or_default()))
}

fn counted(secrets: usize) -> String {
    format!("{secrets} secret{}", if secrets == 1 { "" } else { "s" })
}

/// The secrets in a folder and in its folders, until there are more than `count_max`. It lists, since few policies allow a scan.
async fn secrets_below(top: &Location, count_max: usize, client: &Client) -> Result<Vec<Location>, Error> {
    let (mut folders, mut secrets) = (vec![top.clone()], Vec::new());
    while let Some(folder) = folders.pop().filter(|_| secrets.len() <= count_max) {
        for name in names(&folder, client).await? {
            let below = folder.at(format!("{}/{name}", folder.key()).trim_matches('/'));
            let found = if name.ends_with('/') { &mut folders } else { &mut secrets };
            found.push(below);
        }
    }
    Ok(secrets)
}

/// All names in a folder: a policy may limit the size of a page.
async fn names(folder: &Location, client: &Client) -> Result<BTreeSet<String>, Error> {
    let mut names = BTreeSet::<String>::new();
    loop {
        let mut request = Request::list(folder.path(Kind::Metadata));
        if let Some(last) = names.last() {
            request = request.query("after", last);
        }
        let known = names.len();
        match client.send(request).await {
            Ok(page) => names.extend(page.keys().into_iter().map(str::to_owned)),
            Err(error) if error.status() == Some(404) => {}
            Err(error) => return Err(error),
        }
        if names.len() == known {
            return Ok(names);
        }
    }
}
