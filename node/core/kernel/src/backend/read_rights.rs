//! What an engine needs to answer with values from other paths, and how it reports that it has.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::error::Error;
use crate::mount::{Mount, MountTable};
use crate::plan::Reply;

/// Has a reply's [`TargetRead`]s as JSON, for the node that writes the audit record. No client gets it.
pub const TARGETS_HEADER: &str = "x-conclave-targets";

/// The caller's rights beyond the path of their request.
pub trait ReadRights {
    fn mounts(&self) -> &MountTable;

    /// Whether a GET without parameters would be allowed.
    fn may_read(&self, ctx: &Context<'_>, api_path: &str) -> Result<bool, Error>;

    /// Whether references may resolve this one key, although the caller may not read the secret.
    fn may_resolve(&self, ctx: &Context<'_>, api_path: &str, key: &str) -> Result<bool, Error>;

    /// The answer has a value of this secret.
    fn note_read(&self, _ctx: &Context<'_>, _mount: &Mount, _path: &str) {}
}

/// A secret that a request has used, and that its path does not name: the target of a reference, or a part of a project's change.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TargetRead {
    /// As `kv get` takes it.
    pub path: String,
    pub data_path: String,
    /// `None`: its mount keeps no versions.
    pub version: Option<u64>,
    /// `create`, `update` or `delete`. `None`: it was only read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The keys that references have used. The audit log goes by secrets.
    #[serde(skip)]
    pub keys: BTreeSet<String>,
}

/// Names them to the audit log. Once for a reply.
pub fn report(reply: &mut Reply, targets: &[TargetRead]) {
    if !targets.is_empty() {
        let json = serde_json::to_string(targets).expect("text and numbers always become JSON");
        reply.headers.push((TARGETS_HEADER.to_owned(), json));
    }
}

/// The value of [`TARGETS_HEADER`].
pub fn targets_json(headers: &[(String, String)]) -> Option<&str> {
    headers.iter().find(|(name, _)| name == TARGETS_HEADER).map(|(_, json)| json.as_str())
}
