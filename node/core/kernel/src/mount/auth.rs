//! Auth mounts: the entries of the mount table below `auth/`. Login methods answer the requests below them.

use super::record::MountRecord;
use super::{Mount, system};
use crate::crypto::{Barrier, Kind};

/// Where all auth mounts are.
pub const AUTH_PREFIX: &str = "auth/";

/// The built-in method.
pub const TOKEN_PATH: &str = "auth/token/";

pub const TOKEN_TYPE: &str = "token";

/// The type of the tokens from a mount's logins unless it is configured otherwise.
pub const TOKEN_TYPE_DEFAULT: &str = "default-service";

/// `auth/token/` with the settings that are stored. What it is follows from the cluster, as
/// [`crate::mount::system`] has it for `sys/`.
pub fn token_mount(barrier: &Barrier, stored: Option<MountRecord>, table_revision: u64) -> Mount {
    let own = system::record(barrier, TOKEN_PATH, TOKEN_TYPE);
    let settings = stored.unwrap_or_else(|| MountRecord {
        description: "token based credentials".to_owned(),
        ..MountRecord::default()
    });
    let record = MountRecord {
        path: own.path,
        uuid: own.uuid,
        accessor: token_accessor(barrier),
        engine_type: own.engine_type,
        ..settings
    };
    Mount { record, table_revision, trash_retention_s: 0, defaults: Default::default() }
}

impl Mount {
    pub fn is_auth(&self) -> bool {
        is_below(self.path())
    }

    /// As lists of mounts of its class name it: an auth mount without `auth/`.
    pub fn own_path(&self) -> &str {
        self.path().strip_prefix(AUTH_PREFIX).unwrap_or(self.path())
    }

    /// The id of the root of its login tokens.
    pub fn token_root_id(&self) -> &str {
        if self.record.token_root_id.is_empty() { self.uuid() } else { &self.record.token_root_id }
    }

    pub fn token_type(&self) -> &str {
        match self.record.token_type.as_str() {
            "" => TOKEN_TYPE_DEFAULT,
            kind => kind,
        }
    }
}

pub fn is_below(path: &str) -> bool {
    path.starts_with(AUTH_PREFIX)
}

/// Bytes of an accessor's own part.
const ACCESSOR_BYTES: usize = 4;

/// The accessor of the mount of tokens: in no record, the cluster's own and the same at every node.
pub fn token_accessor(barrier: &Barrier) -> String {
    let id = barrier.key(Kind::Mounts, [TOKEN_PATH]);
    format!("auth_token_{}", hex::encode(&id[id.len() - ACCESSOR_BYTES..]))
}
