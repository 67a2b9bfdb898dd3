//! Resolves the values of an environment.

use std::collections::BTreeSet;

use conclave_api::teams::{EnvironmentQuery, ResolvedEnvironment, ResolvedSecret};
use conclave_kernel::backend::read_rights::{self, TargetRead};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Reply};
use conclave_kv::WipedValue;
use conclave_kv::member::{Expanded, Member};
use conclave_proto::key_name;
use conclave_schema::Encode as _;
use serde_json::{Map, Value};
use zeroize::Zeroize as _;

use super::contents::Holders;
use super::digest::Digest;
use super::overrides::Overrides;
use super::selection::{BYTES_MAX, Resolution, Selection, too_large};

/// Maximum size of the paths of all secrets that one request reads, in bytes. Its audit record has each path twice, and
/// must stay short enough to be searched.
const PATHS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The size that a secret takes in an audit record besides its paths, counted as its path is.
const TARGET_FRAME_BYTES: usize = 32;

/// A response whose values are wiped when it is dropped.
struct WipedResponse(ResolvedEnvironment);

impl Drop for WipedResponse {
    fn drop(&mut self) {
        for secret in &mut self.0.secrets {
            drop(secret.values.take().map(|values| WipedValue(values.into())));
            secret.templates.iter_mut().flatten().for_each(|(_, parts)| parts.zeroize());
        }
    }
}

pub(super) fn resolve(
    ctx: &Context<'_>,
    selection: &Selection<'_>,
    members: &[Member<'_>],
    query: &EnvironmentQuery,
    head: ResolvedEnvironment,
) -> Result<Resolution, Error> {
    // Rights come first, so that the response does not tell an unauthorized caller what exists.
    let rights = &selection.rights;
    if let Some(denied) = members.iter().find(|member| !member.may_read_values(rights.caller)) {
        let may_read_others = members.iter().any(|member| member.may_read_values(rights.caller));
        return selection.deny(ctx, denied, "data", may_read_others);
    }

    let mut response = WipedResponse(head);
    let resolved = &mut response.0;
    let mut digest = match &selection.home {
        Some((project, environment)) => Digest::of_environment(ctx.barrier, project, environment),
        None => Digest::of_folder(ctx.barrier, &selection.folder.shown()),
    };
    let mut reads = Reads::default();
    members.iter().try_for_each(|member| reads.add(member.as_target(ctx, rights.table)))?;

    let overrides = Overrides::find(ctx, selection.whole_environment(), members)?;
    let mut holders = Holders::default();
    let mut total_bytes = 0;
    for member in members {
        let version = member.version(ctx).ok_or_else(|| missing(ctx, resolved, member))?;
        let Expanded { mut fields, bytes, targets, is_encrypted, mut guarded } =
            member.read(ctx, rights).map_err(|error| naming(error, member))?;
        total_bytes += bytes;
        if total_bytes > BYTES_MAX {
            return Err(too_large(BYTES_MAX >> 20, "MiB of values"));
        }
        targets.into_iter().try_for_each(|target| reads.add(target))?;

        let hidden =
            if is_encrypted { Vec::new() } else { overrides.remove_from_fields(member, &mut fields) };
        if !is_encrypted && let Some(key) = &query.key {
            let only = fields.0.as_object_mut().and_then(|all| all.remove_entry(key));
            fields = WipedValue(Value::Object(Map::from_iter(only)));
        }
        digest.add(&fields.0);
        let mut templates = if query.templates { member.templates(ctx, rights)? } else { None };
        // A client could not build a value from a key that it does not get.
        if let Some(templates) = &mut templates {
            templates.retain(|key, parts| {
                !hidden.contains(key) && !parts.iter().any(|part| hidden.contains(part))
            });
        }
        let values = fields.0.as_object_mut().map(std::mem::take).unwrap_or_default();
        let keys = if is_encrypted { Vec::new() } else { values.keys().cloned().collect() };
        holders.add(&member.name, &keys);
        guarded.retain(|found| values.contains_key(&found.key));
        resolved.secrets.push(ResolvedSecret {
            name: member.name.clone(),
            path: member.path(),
            version,
            keys,
            values: Some(values),
            templates,
            encrypted: is_encrypted,
            guarded,
            ..ResolvedSecret::default()
        });
    }

    if selection.is_whole()
        && let Some((key, [first, second])) = holders.duplicates.first_key_value()
    {
        return Err(Error::invalid(resolved.describe_duplicate(key, [first, second])));
    }

    let mut watched = selection.watched_paths(ctx)?;
    watched.extend(reads.all.iter().map(|read| read.data_path.clone()));
    resolved.watched_paths = watched.into_iter().collect();
    resolved.reported_versions =
        conclave_kv::key_rotation::versions_to_report(ctx, rights.caller, rights.table, &reads.all)?;
    resolved.duplicates = holders.duplicates.into_keys().collect();
    resolved.digest = digest.finish();

    let mut reply = Reply { data: Some(JsonText::of(&resolved.view()).into_bytes()), ..Reply::empty(200) };
    read_rights::report(&mut reply, &reads.all);
    Ok(Resolution::Resolved { reply: Box::new(reply), reads: reads.all, mark: None })
}

/// The secrets that a request reads, each once, in the order in which it meets them.
#[derive(Default)]
pub(super) struct Reads {
    pub all: Vec<TargetRead>,
    paths: BTreeSet<String>,
    bytes: usize,
}

impl Reads {
    pub fn add(&mut self, read: TargetRead) -> Result<(), Error> {
        if self.paths.insert(read.path.clone()) {
            self.bytes += read.path.len() + TARGET_FRAME_BYTES;
            self.all.push(read);
        }
        if self.bytes > PATHS_BYTES_MAX {
            Err(too_large(PATHS_BYTES_MAX >> 20, "MiB of paths"))
        } else {
            Ok(())
        }
    }
}

/// Returns the error for a secret that has no current version.
fn missing(ctx: &Context<'_>, resolved: &ResolvedEnvironment, member: &Member<'_>) -> Error {
    Error::unknown_item(match member.deleted_version(ctx) {
        Some(number) => format!(
            "No value found at {}. Its version {number} is deleted: undelete it, or choose other secrets with -secret",
            resolved.path(&member.name)
        ),
        None => resolved.describe_missing(&member.name),
    })
}

/// Adds to the error of a reference which secret has that reference.
pub(super) fn naming(error: Error, member: &Member<'_>) -> Error {
    let with_secret = |text: &str| format!("{text} (in the secret {})", key_name::visible(&member.path()));
    match error {
        Error::Invalid(reason) => Error::Invalid(reason.reword(with_secret)),
        Error::Refused(reason) => Error::Refused(reason.reword(with_secret)),
        other => other,
    }
}
