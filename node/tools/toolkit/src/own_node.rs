//! The arguments that `conclave operator recover-root` passes to the server's code, which contacts the local node.

use std::ffi::OsString;
use std::path::PathBuf;

use serde_json::Value;

/// A node that runs on this machine.
pub struct OwnNode {
    /// The node's settings, as flags of `conclave server`.
    pub server_flags: Vec<OsString>,
    /// Whether to try the listener that these settings configure, before `addresses`.
    pub tries_listener: bool,
    pub addresses: Vec<String>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    /// A request to promote the node's zone. If it is set, it is sent instead of the request for a root
    /// token.
    pub promotion: Option<serde_json::Map<String, Value>>,
}
