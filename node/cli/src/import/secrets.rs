//! Imports the secrets of key-value mounts concurrently: versions with their numbers and times, and metadata.
//!
//! A repeated import copies only secrets that have changed on the other server. A secret that was changed
//! here since the last import is skipped, unless `--overwrite` is given.

use std::collections::BTreeMap;

use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use futures::stream::{self, StreamExt as _};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::importer::{Copy, DIFFERS, Trouble, names, read, set_members};
use super::mounts::Mount;
use crate::command::kv::object;

/// Number of secrets that are copied concurrently.
const CONCURRENCY: usize = 16;
/// Maximum size of a secret's versions, in bytes: one request must hold all of them.
const VERSIONS_BYTES_MAX: usize = 4 * 1000 * 1000;

/// The result for one secret.
enum Became {
    /// Imported, without this number of deleted versions, which could be undeleted there.
    Taken { deleted: u64 },
    /// Unchanged: both servers have the same.
    Same,
    /// Not imported: the reason.
    Left(String),
    /// Imported in part: what is missing.
    TakenBut(String),
}

/// The two clients, and whether secrets that differ are overwritten.
struct Way<'a> {
    from: &'a Client,
    to: &'a Client,
    overwrites: bool,
    is_dry_run: bool,
}

pub async fn all(copy: &mut Copy, mount: &Mount) -> Result<(), Failure> {
    let config = format!("{}config", mount.path);
    // Before the secrets: the configuration limits the number of their versions.
    if mount.is_versioned
        && (mount.is_new || copy.selection.takes(&mount.path))
        && let Some(there) = copy.there(&config).await?
    {
        copy.put_over(|_| mount.is_new, "settings of mounts", &config, set_members(&there).into()).await?;
    }
    let (from, to) = copy.ends();
    let way = Way { from: &from, to: &to, overwrites: copy.overwrites, is_dry_run: copy.is_dry_run };
    let folder = if mount.is_versioned { format!("{}metadata/", mount.path) } else { mount.path.clone() };
    let mut folders = vec![String::new()];
    while !folders.is_empty() {
        let listed = stream::iter(folders.drain(..).map(|below| {
            let (from, path) = (&from, format!("{folder}{below}"));
            async move { (names(from, &path).await, path, below) }
        }));
        let listed: Vec<_> = listed.buffer_unordered(CONCURRENCY).collect().await;
        for (found, path, below) in listed {
            let found = copy.or_left(&path, found)?;
            let (mut deeper, mut secrets): (Vec<_>, Vec<_>) =
                found.into_iter().map(|name| format!("{below}{name}")).partition(|name| name.ends_with('/'));
            deeper.retain(|name| copy.selection.touches(&format!("{}{name}", mount.path)));
            secrets.retain(|name| copy.selection.takes(&format!("{}{name}", mount.path)));
            folders.extend(deeper);
            let mut copied = stream::iter(secrets.into_iter().map(|name| {
                let way = &way;
                async move {
                    let became = if mount.is_versioned {
                        versioned(way, &mount.path, &name).await
                    } else {
                        plain(way, &format!("{}{name}", mount.path)).await
                    };
                    (name, became)
                }
            }))
            .buffer_unordered(CONCURRENCY);
            while let Some((name, became)) = copied.next().await {
                let left = match became {
                    Ok(Became::Taken { deleted }) => {
                        copy.count_written("secrets", &format!("{}{name}", mount.path));
                        copy.count_deleted(deleted);
                        continue;
                    }
                    Ok(Became::Same) => {
                        copy.count("secrets as they were");
                        continue;
                    }
                    Ok(Became::TakenBut(message)) => {
                        copy.count("secrets");
                        message
                    }
                    Ok(Became::Left(message)) | Err(Trouble::Item(message)) => message,
                    Err(Trouble::All(failure)) => return Err(failure),
                };
                copy.leave(format!("{}{name}: {left}", mount.path));
            }
        }
    }
    Ok(())
}

/// Imports an unversioned secret. If both servers have one, it is unknown which is newer.
async fn plain(way: &Way<'_>, path: &str) -> Result<Became, Trouble> {
    let Some(there) = read(way.from, Request::get(path)).await? else { return Ok(Became::Same) };
    match read(way.to, Request::get(path)).await? {
        Some(here) if here == there => return Ok(Became::Same),
        Some(_) if !way.overwrites => return Ok(Became::Left(DIFFERS.to_owned())),
        _ => {}
    }
    if !way.is_dry_run {
        way.to.send(Request::put(path, there)).await?;
    }
    Ok(Became::Taken { deleted: 0 })
}

async fn versioned(way: &Way<'_>, mount: &str, name: &str) -> Result<Became, Trouble> {
    let metadata = format!("{mount}metadata/{name}");
    let Some(there) = read(way.from, Request::get(&metadata)).await? else { return Ok(Became::Same) };
    let here = read(way.to, Request::get(&metadata)).await?;
    if let Some(here) = &here {
        if outline(here) == outline(&there) {
            return Ok(Became::Same);
        }
        if !way.overwrites && !is_as_it_was_there(here, &there) {
            return Ok(Became::Left(DIFFERS.to_owned()));
        }
    }
    let numbers = readable(&there);
    let destroyed = object(&there["versions"]).values().filter(|state| state["destroyed"] == true).count();
    let deleted = object(&there["versions"]).len() - destroyed - numbers.len();
    if way.is_dry_run {
        return Ok(Became::Taken { deleted: deleted as u64 });
    }
    let mut data = BTreeMap::new();
    let (mut bytes, mut cut) = (0, 0);
    // The newest first: above the size limit, the oldest are omitted.
    for number in numbers.iter().rev() {
        let request = Request::get(format!("{mount}data/{name}")).query("version", number.to_string());
        let Some(found) = read(way.from, request).await? else { continue };
        bytes += found["data"].to_string().len();
        if bytes > VERSIONS_BYTES_MAX {
            cut += 1;
        } else if found["data"].is_object() {
            data.insert(number.to_string(), found["data"].clone());
        }
    }
    let cas = here.map(|here| here["current_version"].clone());
    let options = cas.map_or_else(Map::new, |cas| Map::from_iter([("cas".to_owned(), cas)]));
    let body = json!({ "metadata": there, "data": data, "options": options });
    way.to.send(Request::post(format!("{mount}import/{name}"), body)).await?;
    if cut > 0 {
        return Ok(Became::TakenBut(format!(
            "its {cut} oldest versions were not imported: together the versions are too large"
        )));
    }
    Ok(Became::Taken { deleted: deleted as u64 })
}

/// Whether the secret is unchanged here since its import: all versions come from the other server, and none
/// was deleted only here.
fn is_as_it_was_there(here: &Value, there: &Value) -> bool {
    let (ours, theirs) = (object(&here["versions"]), object(&there["versions"]));
    let oldest = theirs.keys().filter_map(|number| number.parse::<u64>().ok()).min().unwrap_or(u64::MAX);
    let (kept, readable_there) = (readable(here), readable(there));
    let is_theirs = |(number, state): (&String, &Value)| {
        let is_gone_there = number.parse::<u64>().is_ok_and(|number| number < oldest);
        let is_known = theirs
            .get(number)
            .is_some_and(|theirs| moment(&theirs["created_time"]) == moment(&state["created_time"]));
        let number = number.parse().unwrap_or_default();
        is_gone_there || (is_known && (kept.contains(&number) || !readable_there.contains(&number)))
    };
    here["current_metadata_version"].as_u64().unwrap_or_default() == 0 && ours.iter().all(is_theirs)
}

/// The properties that are equal on two servers if they have the same secret.
fn outline(metadata: &Value) -> (Option<i64>, Value, Value, Vec<u64>, Vec<Option<i64>>) {
    let settings =
        json!([metadata["max_versions"], metadata["cas_required"], metadata["delete_version_after"]]);
    let custom = if object(&metadata["custom_metadata"]).is_empty() {
        Value::Null
    } else {
        metadata["custom_metadata"].clone()
    };
    let created =
        object(&metadata["versions"]).values().map(|state| moment(&state["created_time"])).collect();
    (moment(&metadata["updated_time"]), settings, custom, readable(metadata), created)
}

/// The numbers of the versions that have data.
fn readable(metadata: &Value) -> Vec<u64> {
    let now = Timestamp::now().as_millisecond();
    let is_readable = |state: &Value| {
        state["destroyed"] != true && moment(&state["deletion_time"]).is_none_or(|deleted| deleted > now)
    };
    let versions = object(&metadata["versions"]).iter().filter(|(_, state)| is_readable(state));
    let mut numbers: Vec<u64> = versions.filter_map(|(number, _)| number.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

/// A time in whole milliseconds, the precision of this server.
fn moment(time: &Value) -> Option<i64> {
    Some(time.as_str()?.parse::<Timestamp>().ok()?.as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_changed_here_is_told_from_what_is_only_older() {
        let version = |second: u32, deleted: bool| {
            let deletion = if deleted { "2026-01-02T00:00:00Z" } else { "" };
            json!({ "created_time": format!("2026-01-01T00:00:{second:02}Z"), "deletion_time": deletion, "destroyed": false })
        };
        let there =
            json!({ "versions": { "2": version(2, false), "3": version(3, true), "4": version(4, false) } });
        let here = |versions: Value| json!({ "current_metadata_version": 0, "versions": versions });
        for (versions, is_older) in [
            (json!({ "1": version(1, false), "2": version(2, false) }), true),
            (json!({ "2": version(2, false), "3": version(3, false) }), true),
            (json!({ "2": version(2, false), "3": version(9, false) }), false),
            (json!({ "2": version(2, true), "3": version(3, true) }), false),
            (json!({ "4": version(4, false), "5": version(5, false) }), false),
        ] {
            assert_eq!(is_as_it_was_there(&here(versions.clone()), &there), is_older, "{versions}");
        }
        let mut described = here(json!({ "2": version(2, false) }));
        described["current_metadata_version"] = 1.into();
        assert!(!is_as_it_was_there(&described, &there));
    }

    #[test]
    fn a_secret_is_the_same_if_all_that_both_tell_is() {
        let there = json!({
            "updated_time": "2026-01-02T03:04:05.123456789Z", "custom_metadata": null, "max_versions": 0, "cas_required": false,
            "delete_version_after": "0s", "versions": {
                "1": { "created_time": "2026-01-01T00:00:00.5Z", "deletion_time": "2026-01-01T01:00:00Z", "destroyed": false },
                "2": { "created_time": "2026-01-02T03:04:05.123456789Z", "deletion_time": "", "destroyed": false },
            },
        });
        let mut here = there.clone();
        here["updated_time"] = "2026-01-02T03:04:05.123Z".into();
        here["versions"]["2"]["created_time"] = "2026-01-02T03:04:05.123Z".into();
        here["versions"]["1"]["destroyed"] = true.into();
        here["oldest_version"] = 0.into();
        assert!(outline(&there) == outline(&here));
        assert_eq!(readable(&there), [2]);
        for (pointer, value) in [
            ("/versions/2/destroyed", json!(true)),
            ("/updated_time", json!("2026-01-02T03:04:05.124Z")),
            ("/custom_metadata", json!({ "a": "b" })),
            ("/max_versions", json!(5)),
        ] {
            let mut other = here.clone();
            *other.pointer_mut(pointer).unwrap() = value;
            assert!(outline(&there) != outline(&other), "{pointer}");
        }
    }
}
