//! Imports the secrets of key-value mounts concurrently: versions with their numbers and times, and metadata.
//!
//! A repeated import copies only secrets that have changed at the source. A secret that was changed at the target since
//! the last import is skipped, unless `--overwrite` is given.

mod from_storage;

use std::cell::RefCell;
use std::collections::BTreeMap;

use conclave_client::Request;
use conclave_schema::{Object, Response};
use conclave_toolkit::failure::Failure;
use futures::stream::{self, StreamExt as _};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::error::ImportError;
use crate::importer::{DIFFERS, Importer, Server, names, read, read_as};
use crate::json::{is_empty, lenient, object, set_members, unix_ms};
use crate::mounts::Mount;
use crate::responses::{SecretVersion, VersionState};
use crate::server::Writer;

/// Number of secrets that are copied concurrently.
const CONCURRENCY: usize = 16;
/// Maximum size of a secret's versions, in bytes: one request must hold all of them.
const VERSIONS_BYTES_MAX: usize = 4 * 1000 * 1000;

/// The metadata of a KV v2 secret.
#[derive(Response)]
struct Metadata {
    updated_time: String,
    current_version: Option<u64>,
    /// How often the metadata was written. Vault does not have this member.
    current_metadata_version: u64,
    max_versions: Option<u64>,
    cas_required: Option<bool>,
    delete_version_after: Option<String>,
    custom_metadata: Object,
    versions: BTreeMap<String, VersionState>,
}

/// The limit in a mount's configuration, or in a secret's metadata.
#[derive(Response)]
struct VersionLimit {
    max_versions: u64,
}

/// The result for one secret.
enum SecretOutcome {
    /// Imported, except for this number of deleted versions, which could be undeleted at the source.
    Imported { deleted: u64 },
    /// Both servers have the same secret.
    Same,
    /// Not imported, for this reason.
    Skipped(String),
    /// Imported in part. The message says what is missing.
    Partial(String),
}

/// The two servers, and whether secrets that differ are overwritten.
struct Servers<'a> {
    from: &'a Server,
    to: &'a Server,
    writer: Writer,
    overwrites: bool,
    is_dry_run: bool,
    limits: RefCell<LowerLimits>,
}

impl Servers<'_> {
    async fn write(&self, request: Request) -> Result<(), ImportError> {
        if !self.is_dry_run {
            self.writer.send(request).await?;
        }
        Ok(())
    }
}

/// Counts the secrets whose `max_versions` is below their mount's. Vault goes by the larger of the two
/// limits, and this server by the secret's.
pub struct LowerLimits {
    of_mount: u64,
    count: u64,
    example: Option<String>,
}

impl LowerLimits {
    /// Takes the configuration of the mount.
    pub fn new(config: &Value) -> Self {
        Self { of_mount: lenient::<VersionLimit>(config).max_versions, count: 0, example: None }
    }

    /// Counts a secret if its limit is lower than the mount's.
    pub fn check(&mut self, path: &str, metadata: &Value) {
        if (1..self.of_mount).contains(&lenient::<VersionLimit>(metadata).max_versions) {
            self.count += 1;
            self.example.get_or_insert_with(|| path.to_owned());
        }
    }

    pub fn report(self, importer: &mut Importer) {
        let Self { of_mount, count, example: Some(path) } = self else { return };
        importer.note(format!(
            "{path} (secrets of this kind in its mount: {count}): its max_versions is below the mount's \
             {of_mount}. Here the secret's own max_versions applies, so its next write drops older versions. \
             To keep them: conclave kv metadata put -max-versions=0 {path}"
        ));
    }
}

pub async fn import(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let config = format!("{}config", mount.path);
    // The configuration comes before the secrets, because it limits the number of their versions.
    if mount.is_versioned
        && (mount.is_new || importer.selection.selects(&mount.path))
        && let Some(source) = importer.read_source(&config).await?
    {
        let is_stored = importer.is_stored();
        let is_unset = |target: &Value| object(target).values().all(|value| is_empty(value) || value == "0s");
        importer
            .put_over(
                |target| mount.is_new || (is_stored && is_unset(target)),
                "settings of mounts",
                &config,
                set_members(&source).into(),
            )
            .await?;
    }

    if let Some(folder) = importer.folder(&mount.path) {
        return from_storage::import(importer, &folder).await;
    }

    let (from, to) = importer.servers();
    let settings =
        if mount.is_versioned { read(&from, Request::get(&config)).await.ok().flatten() } else { None };
    let servers = Servers {
        limits: RefCell::new(LowerLimits::new(&settings.unwrap_or_default())),
        from: &from,
        to: &to,
        writer: importer.writer.clone(),
        overwrites: importer.overwrites,
        is_dry_run: importer.is_dry_run,
    };

    // Walk the tree of folders level by level, and copy the secrets of each folder.
    let folder = if mount.is_versioned { format!("{}metadata/", mount.path) } else { mount.path.clone() };
    let mut folders = vec![String::new()];
    while !folders.is_empty() {
        let listed = stream::iter(folders.drain(..).map(|below| {
            let from = &from;
            let path = format!("{folder}{below}");
            async move { (names(from, &path).await, path, below) }
        }));
        let listed: Vec<_> = listed.buffer_unordered(CONCURRENCY).collect().await;
        for (found, path, below) in listed {
            let found = importer.or_skip(&path, found)?;
            let (mut deeper, mut secrets): (Vec<_>, Vec<_>) =
                found.into_iter().map(|name| format!("{below}{name}")).partition(|name| name.ends_with('/'));
            deeper.retain(|name| importer.selection.overlaps(&format!("{}{name}", mount.path)));
            secrets.retain(|name| importer.selection.selects(&format!("{}{name}", mount.path)));
            folders.extend(deeper);

            let mut copied = stream::iter(secrets.into_iter().map(|name| {
                let servers = &servers;
                async move {
                    let outcome = if mount.is_versioned {
                        import_versioned(servers, &mount.path, &name).await
                    } else {
                        import_plain(servers, &format!("{}{name}", mount.path)).await
                    };
                    (name, outcome)
                }
            }))
            .buffer_unordered(CONCURRENCY);
            while let Some((name, outcome)) = copied.next().await {
                report(importer, mount, &name, outcome)?;
            }
        }
    }

    servers.limits.into_inner().report(importer);
    Ok(())
}

/// Counts or reports the result for one secret.
fn report(
    importer: &mut Importer,
    mount: &Mount,
    name: &str,
    outcome: Result<SecretOutcome, ImportError>,
) -> Result<(), Failure> {
    let path = format!("{}{name}", mount.path);
    let outcome = match outcome {
        Ok(SecretOutcome::Same | SecretOutcome::Skipped(_)) => outcome,
        written => importer.rehearse_result(&mount.path, &path, written),
    };

    match outcome {
        Ok(SecretOutcome::Imported { deleted }) => {
            importer.count_written("secrets", &path);
            importer.count_deleted(deleted);
        }
        Ok(SecretOutcome::Same) => importer.count("secrets as they were"),
        Ok(SecretOutcome::Partial(message)) => {
            importer.count("secrets");
            importer.skip(format!("{path}: {message}"));
        }
        Ok(SecretOutcome::Skipped(message)) => importer.skip(format!("{path}: {message}")),
        Err(ImportError::Item(cause)) => importer.skip(format!("{path}: {cause}")),
        Err(ImportError::Fatal(failure)) => return Err(failure),
    }
    Ok(())
}

/// Imports an unversioned secret. If both servers have one, it is unknown which is newer.
async fn import_plain(servers: &Servers<'_>, path: &str) -> Result<SecretOutcome, ImportError> {
    let Some(source) = read(servers.from, Request::get(path)).await? else { return Ok(SecretOutcome::Same) };
    match read(servers.to, Request::get(path)).await? {
        Some(target) if target == source => return Ok(SecretOutcome::Same),
        Some(_) if !servers.overwrites => return Ok(SecretOutcome::Skipped(DIFFERS.to_owned())),
        _ => {}
    }
    servers.write(Request::put(path, source)).await?;
    Ok(SecretOutcome::Imported { deleted: 0 })
}

/// Imports a KV v2 secret with its metadata and its readable versions, in one request.
async fn import_versioned(
    servers: &Servers<'_>,
    mount: &str,
    name: &str,
) -> Result<SecretOutcome, ImportError> {
    let metadata = format!("{mount}metadata/{name}");
    let Some(source_json) = read(servers.from, Request::get(&metadata)).await? else {
        return Ok(SecretOutcome::Same);
    };
    servers.limits.borrow_mut().check(&format!("{mount}{name}"), &source_json);

    let source: Metadata = lenient(&source_json);
    let target = read_as::<Metadata>(servers.to, Request::get(&metadata)).await?;
    if let Some(target) = &target {
        if is_same_secret(target, &source) {
            return Ok(SecretOutcome::Same);
        }
        if !servers.overwrites && !is_unchanged_since_import(target, &source) {
            return Ok(SecretOutcome::Skipped(DIFFERS.to_owned()));
        }
    }

    let numbers = readable_versions(&source);
    let destroyed = source.versions.values().filter(|state| state.is_destroyed()).count();
    let deleted = source.versions.len() - destroyed - numbers.len();

    let mut data = BTreeMap::new();
    let mut bytes = 0;
    let mut cut = 0;
    // Go from the newest version to the oldest, so that the size limit leaves the oldest behind.
    for number in numbers.iter().rev() {
        let request = Request::get(format!("{mount}data/{name}")).query("version", number.to_string());
        let Some(version) = read_as::<SecretVersion>(servers.from, request).await? else { continue };
        bytes += version.data.to_string().len();
        if bytes > VERSIONS_BYTES_MAX {
            cut += 1;
        } else if version.data.is_object() {
            data.insert(number.to_string(), version.data);
        }
    }

    let options = match target {
        Some(target) => json!({ "cas": target.current_version }),
        None => json!({}),
    };
    let body = json!({ "metadata": source_json, "data": data, "options": options });
    servers.write(Request::post(format!("{mount}import/{name}"), body)).await?;
    if cut > 0 {
        return Ok(SecretOutcome::Partial(format!(
            "its {cut} oldest versions were not imported: together the versions are too large"
        )));
    }
    Ok(SecretOutcome::Imported { deleted: deleted as u64 })
}

/// Whether all versions at the target come from the source, and none was deleted only at the target.
fn is_unchanged_since_import(target: &Metadata, source: &Metadata) -> bool {
    let oldest =
        source.versions.keys().filter_map(|number| number.parse::<u64>().ok()).min().unwrap_or(u64::MAX);
    let readable_here = readable_versions(target);
    let readable_there = readable_versions(source);

    let is_from_source = |(number, here): (&String, &VersionState)| {
        let is_gone_at_source = number.parse::<u64>().is_ok_and(|number| number < oldest);
        let is_known = source
            .versions
            .get(number)
            .is_some_and(|there| unix_ms(&there.created_time) == unix_ms(&here.created_time));
        let number = number.parse().unwrap_or_default();
        let is_deleted_only_here = readable_there.contains(&number) && !readable_here.contains(&number);
        is_gone_at_source || (is_known && !is_deleted_only_here)
    };
    target.current_metadata_version == 0 && target.versions.iter().all(is_from_source)
}

/// Whether two servers have the same secret, judging by its metadata.
fn is_same_secret(target: &Metadata, source: &Metadata) -> bool {
    let creation_times = |metadata: &Metadata| {
        Vec::from_iter(metadata.versions.values().map(|state| unix_ms(&state.created_time)))
    };
    let has_same_settings = target.max_versions == source.max_versions
        && target.cas_required == source.cas_required
        && target.delete_version_after == source.delete_version_after
        && target.custom_metadata == source.custom_metadata;

    has_same_settings
        && unix_ms(&target.updated_time) == unix_ms(&source.updated_time)
        && readable_versions(target) == readable_versions(source)
        && creation_times(target) == creation_times(source)
}

/// Returns the numbers of the versions that are neither deleted nor destroyed.
fn readable_versions(metadata: &Metadata) -> Vec<u64> {
    let now = Timestamp::now().as_millisecond();
    let is_readable = |state: &VersionState| {
        !state.is_destroyed() && unix_ms(&state.deletion_time).is_none_or(|deleted| deleted > now)
    };
    let versions = metadata.versions.iter().filter(|(_, state)| is_readable(state));
    let mut numbers: Vec<u64> = versions.filter_map(|(number, _)| number.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limit_below_that_of_the_mount_is_counted() {
        for (of_mount, own, count) in [(5, 2, 1), (5, 5, 0), (5, 0, 0), (0, 2, 0)] {
            let mut limits = LowerLimits::new(&json!({ "max_versions": of_mount }));
            limits.check("kv/a", &json!({ "max_versions": own }));
            assert_eq!(limits.count, count, "{of_mount} {own}");
        }
    }

    #[test]
    fn a_secret_changed_at_the_target_is_distinguished_from_an_outdated_one() {
        let version = |second: u32, deleted: bool| {
            let deletion = if deleted { "2026-01-02T00:00:00Z" } else { "" };
            json!({ "created_time": format!("2026-01-01T00:00:{second:02}Z"), "deletion_time": deletion, "destroyed": false })
        };
        let source =
            json!({ "versions": { "2": version(2, false), "3": version(3, true), "4": version(4, false) } });
        let target = |versions: Value| json!({ "current_metadata_version": 0, "versions": versions });
        for (versions, is_older) in [
            (json!({ "1": version(1, false), "2": version(2, false) }), true),
            (json!({ "2": version(2, false), "3": version(3, false) }), true),
            (json!({ "2": version(2, false), "3": version(9, false) }), false),
            (json!({ "2": version(2, true), "3": version(3, true) }), false),
            (json!({ "4": version(4, false), "5": version(5, false) }), false),
        ] {
            assert_eq!(
                is_unchanged_since_import(&lenient(&target(versions.clone())), &lenient(&source)),
                is_older,
                "{versions}"
            );
        }
        let mut described = target(json!({ "2": version(2, false) }));
        described["current_metadata_version"] = 1.into();
        assert!(!is_unchanged_since_import(&lenient(&described), &lenient(&source)));
    }

    #[test]
    fn a_secret_is_the_same_if_its_metadata_is() {
        let source = json!({
            "updated_time": "2026-01-02T03:04:05.123456789Z", "custom_metadata": null, "max_versions": 0, "cas_required": false,
            "delete_version_after": "0s", "versions": {
                "1": { "created_time": "2026-01-01T00:00:00.5Z", "deletion_time": "2026-01-01T01:00:00Z", "destroyed": false },
                "2": { "created_time": "2026-01-02T03:04:05.123456789Z", "deletion_time": "", "destroyed": false },
            },
        });
        let mut target = source.clone();
        target["updated_time"] = "2026-01-02T03:04:05.123Z".into();
        target["versions"]["2"]["created_time"] = "2026-01-02T03:04:05.123Z".into();
        target["versions"]["1"]["destroyed"] = true.into();
        target["oldest_version"] = 0.into();
        assert!(is_same_secret(&lenient(&target), &lenient(&source)));
        assert_eq!(readable_versions(&lenient(&source)), [2]);
        for (pointer, value) in [
            ("/versions/2/destroyed", json!(true)),
            ("/updated_time", json!("2026-01-02T03:04:05.124Z")),
            ("/custom_metadata", json!({ "a": "b" })),
            ("/max_versions", json!(5)),
        ] {
            let mut other = target.clone();
            *other.pointer_mut(pointer).unwrap() = value;
            assert!(!is_same_secret(&lenient(&other), &lenient(&source)), "{pointer}");
        }
    }
}
