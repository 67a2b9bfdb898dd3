//! What an engine needs to answer with values from other paths, and how it reports that it has.

use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::error::Error;
use crate::mount::{Mount, MountTable};

/// Has a reply's [`TargetRead`]s as JSON, for the node that writes the audit record. No client gets it.
pub const TARGETS_HEADER: &str = "x-conclave-targets";

/// The caller's rights beyond the path of their request.
pub trait ReadRights {
    fn mounts(&self) -> &MountTable;

    /// Whether a GET without parameters would be allowed.
    fn may_read(&self, ctx: &Context<'_>, api_path: &str) -> Result<bool, Error>;

    /// The answer has a value of this secret.
    fn note_read(&self, _ctx: &Context<'_>, _mount: &Mount, _path: &str) {}
}

/// A secret that was read because another refers to it.
#[derive(Clone, Serialize, Deserialize)]
pub struct TargetRead {
    /// As `kv get` takes it.
    pub path: String,
    pub data_path: String,
    /// `None`: its mount keeps no versions.
    pub version: Option<u64>,
}

/// The value of [`TARGETS_HEADER`].
pub fn targets_json(headers: &[(String, String)]) -> Option<&str> {
    headers.iter().find(|(name, _)| name == TARGETS_HEADER).map(|(_, json)| json.as_str())
}
