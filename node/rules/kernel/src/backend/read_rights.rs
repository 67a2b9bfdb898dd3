//! Permission checks and audit reporting for engines whose responses include values from other paths.

use std::collections::BTreeSet;

use conclave_proto::path_names::PathNames;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::error::Error;
use crate::mount::{Mount, MountTable, ResolvedPath};
use crate::plan::Reply;

/// The reply header that carries the [`TargetRead`]s as JSON to the node that writes the audit record. It is
/// never sent to a client.
pub const TARGETS_HEADER: &str = "x-conclave-targets";

/// The caller's rights beyond the path of their request.
pub trait ReadRights {
    fn mounts(&self) -> &MountTable;

    /// Whether the caller may send a GET without parameters to `path`.
    fn may_read(&self, ctx: &Context<'_>, path: &ResolvedPath<'_>) -> Result<bool, Error>;

    /// Whether a reference may resolve this one key for the caller, who may not read the whole secret.
    fn may_resolve(&self, ctx: &Context<'_>, key: &ResolvedPath<'_>) -> Result<bool, Error>;

    /// Records that the response contains a value of this secret, for the secret's time of last read.
    fn note_read(&self, _ctx: &Context<'_>, _mount: &Mount, _path: &str) {}
}

/// A secret that a request used although the request's path does not name it: the target of a reference, or a
/// part of a project's change.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TargetRead {
    /// The secret's path in the form that `kv get` takes.
    pub path: String,
    pub data_path: String,
    /// The secret's version, or `None` if its mount keeps no versions.
    pub version: Option<u64>,
    /// `create`, `update` or `delete`, or `None` if the secret was only read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The keys that references used. They are not serialized, because the audit log only names whole
    /// secrets.
    #[serde(skip)]
    pub keys: BTreeSet<String>,
    /// Whether this is the secret that the request itself names, by a path from before a rename.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_requested: bool,
    /// All names of `data_path`, if it has several.
    #[serde(skip)]
    pub names: Option<PathNames>,
}

/// Attaches `targets` to a reply for the audit log and for caches. Call this at most once for each reply.
pub fn report<T>(reply: &mut Reply<T>, targets: &[TargetRead]) {
    if !targets.is_empty() {
        let json = serde_json::to_string(targets).expect("text and numbers always become JSON");
        reply.headers.push((TARGETS_HEADER.to_owned(), json));
        reply.renamed_paths.extend(targets.iter().filter_map(|target| target.names.clone()));
    }
}

/// Returns the value of [`TARGETS_HEADER`] among `headers`.
pub fn targets_json(headers: &[(String, String)]) -> Option<&str> {
    headers.iter().find(|(name, _)| name == TARGETS_HEADER).map(|(_, json)| json.as_str())
}
