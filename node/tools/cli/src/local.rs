//! The functions and settings that the binary passes in, so that this crate need not depend on the server.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use conclave_toolkit::failure::Failure;
use conclave_toolkit::own_node::OwnNode;
use serde_json::Value;

const NO_SERVER: &str = "This is the client-only program, and the command needs the full one, which runs on Linux.
  Install the package or archive named conclave instead of conclave-client, use the container image, or run `make build`.";

/// The parts that differ between the full program and the client-only program.
pub struct Local {
    /// The version of the binary.
    pub version: &'static str,
    /// `None` in the client-only program.
    pub server: Option<Server>,
    /// `conclave policy fmt`: formats the text of a policy. `Err` says why it is invalid.
    pub policy_format: PolicyFormat,
}

impl Local {
    pub(crate) fn require_server(&self) -> Result<&Server, Failure> {
        self.server.as_ref().ok_or_else(|| Failure::local(NO_SERVER))
    }
}

/// The server, and the commands that work on its files.
pub struct Server {
    /// `conclave server ...`: receives the arguments after the word `server`, unparsed.
    pub main: fn(Vec<OsString>) -> ExitCode,
    /// `conclave operator recover`: reports the effect of recovering the member in this data directory, and
    /// recovers the member if the first `bool` is true. The `Option` may name a folder that the node has set aside, to
    /// recover from. The second `bool` allows data that is known to be outdated. `Err` is an error message.
    pub recover: Recover,
    /// `conclave doctor -data-dir`: reports the data of stopped nodes. `Err` is an error message.
    pub examine_data: ExamineData,
    /// `conclave operator recover-root`: has the node make a root token. `Err` is an error message.
    pub recover_root: RecoverRoot,
    /// `conclave audit verify`: reports whether the audit log in these files was altered. Also takes the number of
    /// the first line, and a file of hash chain heads that were recorded elsewhere. `Err` is an error message.
    pub audit_verify: AuditVerify,
    /// `conclave audit query` with files: answers a request of `sys/audit-query` from them. `Err` is an error message.
    pub audit_search: AuditSearch,
    /// `conclave operator snapshot verify`: reports the contents of the backup at this path, and opens it with
    /// the seals of a server's configuration, if one is given. `Err` says why it is invalid or incomplete.
    pub backup_verify: BackupVerify,
    /// `conclave import vault` from storage: finds the seals of one type in Vault's configuration. `Err` is
    /// an error message.
    pub vault_seal: VaultSeal,
}

pub type RecoverRoot = fn(&OwnNode) -> Result<Value, String>;
pub type Recover = fn(&Path, Option<&str>, bool, bool) -> Result<Value, String>;
pub type ExamineData = fn(&[PathBuf]) -> Result<Value, String>;
pub type BackupVerify = fn(&Path, Option<&Path>) -> Result<Value, String>;
pub type PolicyFormat = fn(&str) -> Result<String, String>;
pub type AuditSearch = fn(&[String], &Value) -> Result<Value, String>;
pub type AuditVerify = fn(&[PathBuf], u64, Option<&Path>) -> Result<Value, String>;
pub type VaultSeal = fn(&[PathBuf], &str) -> Result<conclave_vault_storage::Unwrap, String>;
