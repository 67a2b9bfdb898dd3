//! The key-value secrets engine, which stores secrets as maps without versions (`v1`) or with versions
//! (`v2`). A mount's option `version` selects which.

pub mod activity;
pub mod approval;
pub mod aws;
pub mod azure;
pub mod cloud;
pub mod dialects;
pub mod diff;
pub mod earlier_values;
mod envelope;
mod expiry;
pub mod folder;
pub mod gcp;
pub mod guarded;
mod guarded_value;
pub mod import;
pub mod inheritance;
mod key_changes;
pub mod key_names;
pub mod key_rotation;
pub mod known_values;
pub mod last_read;
pub mod leaked;
#[cfg(test)]
mod listing_tests;
pub mod member;
pub mod proposal;
pub mod reading;
mod record_types;
mod records;
pub mod reference_syntax;
pub mod references;
mod rights;
pub mod rollback;
pub mod search;
mod stale_replicas;
pub mod statements;
mod store;
pub mod transfer;
#[cfg(test)]
mod transfer_tests;
pub mod trash;
mod trashed;
pub mod unguarded;
mod upgrade;
mod v1;
mod v2;
mod whole;
mod wiped;
pub mod written;

use std::collections::BTreeMap;

use conclave_kernel::backend::{Endpoint, Engine, Engines, PathRule, RecordType, Schedule, endpoint};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::due::{Entry, Step};
use conclave_kernel::event::{ChangeEvent, ChangedRecord};
use conclave_kernel::external_call::{ExternalRequest, ExternalResult};
use conclave_kernel::external_change::ChangeResult;
use conclave_kernel::finding::Finding;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::mount::{GENERIC_TYPE, KV_TYPE};
use conclave_kernel::{
    Context, Error, Harm, Mount, MountTable, Operation, Plan, PlanOutcome, Reply, Request, webhook,
};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};

pub use self::stale_replicas::catch_up_replicas;
pub use self::store::Location;
pub use self::upgrade::BATCH_RECORDS_MAX;
pub use self::v2::divergence::describe as describe_divergence;
pub use self::v2::{CUSTOM_METADATA_KEYS_MAX, VERSIONS_DEFAULT, VERSIONS_MAX};
pub use self::wiped::WipedValue;
use crate::records::Address;

/// The mount option that selects the version of the engine.
pub const VERSION: &str = "version";

/// The engine for mounts without versions.
pub struct V1;
/// The engine for mounts with versions.
pub struct V2 {
    /// Tells the rotation of a key about syncs and roles, which belong to projects.
    pub projects: key_rotation::Projects,
}
/// The engine for mounts with versions, where there are no projects.
pub const V2: V2 = V2 {
    projects: key_rotation::Projects {
        undelivered: |_, _, _| Ok(None),
        has_lost_role: |_, _, _, _| Ok(false),
    },
};

impl Engine for V1 {
    fn name(&self) -> &'static str {
        "kv-v1"
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        v1::ENDPOINTS
    }

    fn record_types(&self) -> &'static [RecordType] {
        record_types::V1
    }

    fn credential_types(&self) -> &'static [CredentialType] {
        &[]
    }

    fn findings(&self, ctx: &Context<'_>, _: &MountTable, mount: &Mount) -> Result<Vec<Finding>, Error> {
        expiry::findings(ctx, mount)
    }

    fn types(&self) -> Vec<&'static str> {
        vec![KV_TYPE, "kv-v1", GENERIC_TYPE]
    }

    fn configure(
        &self,
        engine_type: &str,
        options: &mut BTreeMap<String, String>,
    ) -> Result<&'static str, Error> {
        let version = options.get(VERSION).map(String::as_str);
        match (engine_type, version) {
            (GENERIC_TYPE, Some("2")) => {
                return Err(Error::invalid("a generic mount keeps no versions: enable kv-v2 instead"));
            }
            ("kv-v1", _) => {
                options.insert(VERSION.to_owned(), "1".to_owned());
            }
            (_, None | Some("" | "1" | "2")) => {}
            (_, Some(_)) => return Err(Error::invalid("the version of a kv mount must be \"1\" or \"2\"")),
        }
        Ok(if engine_type == GENERIC_TYPE { GENERIC_TYPE } else { KV_TYPE })
    }

    fn serves(&self, mount: &Mount) -> bool {
        matches!(mount.engine_type(), KV_TYPE | GENERIC_TYPE) && !mount.is_versioned()
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        // The handler refuses an invalid path later.
        let Ok(path) = SecretPath::parse(path) else { return Ok(false) };
        let key = Address::new(ctx.barrier, Kind::KvV1, mount.uuid(), &path).key;
        Ok(ctx.view.stamp(&key)?.is_none())
    }

    fn event_for_change(
        &self,
        _mount: &Mount,
        record: &ChangedRecord<'_>,
    ) -> Result<Option<ChangeEvent>, Error> {
        if record.kind != Kind::KvV1 {
            return Ok(None);
        }

        let event_type = if record.after.is_some() { "kv-v1/write" } else { "kv-v1/delete" };
        let path = record.path.to_owned();
        Ok(Some(ChangeEvent { event_type, path: path.clone(), data_path: path, versions: None }))
    }
}

impl Engine for V2 {
    fn name(&self) -> &'static str {
        "kv-v2"
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        v2::ENDPOINTS
    }

    fn record_types(&self) -> &'static [RecordType] {
        record_types::V2
    }

    fn credential_types(&self) -> &'static [CredentialType] {
        &[]
    }

    fn findings(&self, ctx: &Context<'_>, table: &MountTable, mount: &Mount) -> Result<Vec<Finding>, Error> {
        let mut findings = stale_replicas::findings(ctx, table, mount)?;
        findings.extend(references::findings(ctx, table, mount)?);
        findings.extend(unguarded::findings(ctx, table, mount)?);
        findings.extend(expiry::findings(ctx, mount)?);
        findings.extend(v2::rotation::key::findings(ctx, mount)?);
        Ok(findings)
    }

    fn harm_of_disabling(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        mount: &Mount,
    ) -> Result<Option<Harm>, Error> {
        v2::rotation::disabling::harm(ctx, txn, mount)
    }

    fn configure(&self, _: &str, options: &mut BTreeMap<String, String>) -> Result<&'static str, Error> {
        options.insert(VERSION.to_owned(), "2".to_owned());
        Ok(KV_TYPE)
    }

    fn serves(&self, mount: &Mount) -> bool {
        mount.is_versioned()
    }

    fn rule_warnings(&self, mount: &str, below: &str, rule: &PathRule<'_>) -> Vec<String> {
        v2::rule_warnings::check(mount, below, rule)
    }

    /// Strips the API's folder from a path, because `data/x`, `metadata/x` and `undelete/x` all concern the same
    /// secret.
    fn record_of<'p>(&self, path: &'p str) -> &'p str {
        path.split_once('/').map_or(path, |(_, secret)| secret)
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        if v2::rotation::is_rotation_path(path) || v2::rotation::rotators::is_rotator_path(path) {
            return Ok(!v2::rotation::has_record(ctx, mount, path)?);
        }

        let path = path.strip_prefix("data/").or_else(|| path.strip_prefix("metadata/"));
        let Some(path) = path.and_then(|path| SecretPath::parse(path).ok()) else { return Ok(false) };
        let has_record = |kind| {
            let key = Address::new(ctx.barrier, kind, mount.uuid(), &path).key;
            ctx.view.stamp(&key).map(|stamp| stamp.is_some())
        };

        // A secret exists as long as its metadata does, whatever has become of its versions.
        let exists = has_record(Kind::KvMeta)? || (mount.is_upgrading() && has_record(Kind::KvV1)?);
        Ok(!exists)
    }

    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        match v2::wrong_path_warning(request) {
            Some(warning) => Ok(not_found_with(warning).into()),
            None => endpoint::route(v2::ENDPOINTS, ctx, mount, request),
        }
    }

    fn event_for_change(
        &self,
        mount: &Mount,
        record: &ChangedRecord<'_>,
    ) -> Result<Option<ChangeEvent>, Error> {
        if record.kind == Kind::KvMeta { v2::event::from_record(mount, record) } else { Ok(None) }
    }

    fn source_of(&self, path: &str, body: &Map<String, Value>) -> Result<Option<String>, Error> {
        if v2::rotation::is_rotation_path(path) { v2::rotation::source_path(body) } else { Ok(None) }
    }

    fn api_path(&self, operation: Operation, typed: &str) -> Option<String> {
        let first = typed.split('/').next().unwrap_or_default();
        let lists = matches!(operation, Operation::List | Operation::Scan);
        if conclave_access::policy::KV_FOLDERS.contains(&first) || (typed.is_empty() && !lists) {
            return None;
        }
        Some(format!("{}/{typed}", if lists { "metadata" } else { "data" }))
    }

    fn next_batch(
        &self,
        ctx: &mut Context<'_>,
        table: &MountTable,
        mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        if mount.is_upgrading() { upgrade::next_batch(ctx, table, mount).map(Some) } else { Ok(None) }
    }

    fn schedule(&self) -> Option<&dyn Schedule> {
        Some(self)
    }
}

impl Schedule for V2 {
    fn fall_due(
        &self,
        ctx: &mut Context<'_>,
        engines: Engines,
        entry: &Entry,
        mount_uuid: &str,
        name: &str,
        _changed: Option<&ChangeResult>,
    ) -> Result<Step, Error> {
        if v2::removal::is_removal(name) {
            return v2::removal::fall_due(ctx, entry, mount_uuid, name);
        }
        v2::rotation::fall_due(ctx, (engines, self.projects), entry, mount_uuid, name)
    }

    fn on_response(
        &self,
        ctx: &mut Context<'_>,
        mount_uuid: &str,
        name: &str,
        request: &ExternalRequest,
        outcome: &ExternalResult,
    ) -> Result<Step, Error> {
        let id = request.header(webhook::ID_HEADER).unwrap_or_default();
        v2::rotation::on_response(ctx, self.projects, mount_uuid, name, id, outcome)
    }

    fn is_requested(&self, ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error> {
        v2::rotation::is_requested(ctx, mount_uuid, name)
    }

    fn rotation_path(&self, ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<String, Error> {
        match v2::rotation::key::status_path(ctx, mount, name)? {
            Some(path) => Ok(path),
            None => Ok([mount.path(), &v2::rotation::api_path(ctx, mount, name)?].concat()),
        }
    }
}

/// Parses the path of a secret to read. An empty path or a folder cannot hold a secret, so it is reported as
/// not found.
fn path_to_read(path: &str) -> Result<SecretPath, Error> {
    if path.is_empty() || path.ends_with('/') { Err(Error::NotFound) } else { path_to_change(path) }
}

/// Parses the path of a secret to write or delete.
fn path_to_change(path: &str) -> Result<SecretPath, Error> {
    SecretPath::parse(path).map_err(|error| Error::invalid(error.to_string()))
}

/// Parses the path of a folder. Returns `None` for the top of the mount.
fn prefix_to_list(path: &str) -> Result<Option<SecretPath>, Error> {
    SecretPath::parse_prefix(path).map_err(|error| Error::invalid(error.to_string()))
}

/// Returns the response for an empty listing: 404 for a list, and 200 with an empty object for a scan.
/// OpenBao responds in the same way, and clients expect it.
fn nothing_listed<T>(scan: bool) -> Result<Reply<T>, Error> {
    if scan { Ok(text_reply(JsonText::of(&Map::new()), 200)) } else { Err(Error::NotFound) }
}

/// Returns a reply whose data is JSON text that was written by hand, so that no secret has to be parsed or
/// copied. The compiler cannot check that the text has the form of `T`.
fn text_reply<T>(text: JsonText, status: u16) -> Reply<T> {
    Reply { data: Some(text.into_bytes()), ..Reply::empty(status) }
}

/// Returns the response for a path that the engine does not have: 404, with a warning that says how to
/// correct the path.
fn not_found_with(warning: String) -> Plan {
    Reply { warnings: vec![warning], ..Reply::empty(404) }.into()
}

/// Rewords the error about a record that is too large, so that it speaks of the secret.
fn reword_too_large(error: Error) -> Error {
    match error {
        Error::TooLarge(_) => Error::TooLarge(format!(
            "the secret is too large: its fields as JSON and its path must fit into {} MiB. Split it into several \
             secrets",
            conclave_proto::wire::RECORD_BYTES_MAX >> 20
        )),
        other => other,
    }
}

/// The engines that the tests of this crate mount.
#[cfg(test)]
const ENGINES: conclave_kernel::backend::Engines = conclave_kernel::backend::Engines(&[&V1, &V2]);
