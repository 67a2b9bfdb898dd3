//! The built-in mounts `sys/`, `cubbyhole/` and `identity/`: the server's own paths, listed as OpenBao lists
//! them. They are not stored, so nothing can change, move or disable them. Requests below them never reach an
//! engine.

use super::record::MountRecord;
use super::{CUBBYHOLE_PATH, Mount, MountTable};
use crate::crypto::{Barrier, Kind};

const PATH: &str = "sys/";
const IDENTITY_PATH: &str = "identity/";

/// Returns the built-in mounts. Their IDs are specific to the cluster, and the same on every node.
pub fn mounts(barrier: &Barrier, defaults: super::MountDefaults) -> [Mount; 3] {
    let system = MountRecord {
        description: "system endpoints used for control, policy and debugging".to_owned(),
        passthrough_request_headers: vec!["Accept".to_owned()],
        seal_wrap: true,
        ..record(barrier, PATH, "system")
    };
    let cubbyhole = MountRecord {
        description: "per-token private secret storage".to_owned(),
        local: true,
        ..record(barrier, CUBBYHOLE_PATH, "cubbyhole")
    };
    let identity = MountRecord {
        description: "identity store".to_owned(),
        passthrough_request_headers: vec!["Authorization".to_owned()],
        ..record(barrier, IDENTITY_PATH, "identity")
    };
    [system, cubbyhole, identity].map(|record| Mount {
        record,
        table_revision: 0,
        trash_retention_s: 0,
        defaults,
    })
}

/// Builds the record of a built-in mount. Its uuid and accessor are derived from the cluster's keys.
pub fn record(barrier: &Barrier, path: &str, engine_type: &str) -> MountRecord {
    let id = barrier.key(Kind::Mounts, [path]);
    let mut uuid = [0; 16];
    // A key consists of its kind's byte, and a keyed hash of 16 bytes for each segment.
    uuid.copy_from_slice(&id[1..17]);
    MountRecord {
        path: path.to_owned(),
        uuid: uuid::Builder::from_random_bytes(uuid).into_uuid().to_string(),
        accessor: format!("{engine_type}_{}", hex::encode(&id[13..17])),
        engine_type: engine_type.to_owned(),
        ..MountRecord::default()
    }
}

pub fn is_built_in(path: &str) -> bool {
    matches!(path, PATH | IDENTITY_PATH | CUBBYHOLE_PATH)
}

impl MountTable {
    /// Like [`MountTable::find`], but also finds the built-in mounts.
    pub fn find_shown(&self, path: &str) -> Option<&Mount> {
        let path = super::with_slash(path);
        self.built_in_and_token().find(|mount| mount.path() == path).or_else(|| self.find(&path))
    }

    /// Returns the mount that serves `path`, which may be a built-in mount.
    pub fn resolve_shown(&self, path: &str) -> Option<&Mount> {
        let is_at =
            |mount: &&Mount| path.starts_with(mount.path()) || path == mount.path().trim_end_matches('/');
        self.built_in_and_token().find(is_at).or_else(|| self.resolve(path).map(|(mount, _)| mount))
    }

    /// Returns all mounts, including the built-in ones.
    pub fn iter_shown(&self) -> impl Iterator<Item = &Mount> {
        self.iter().chain(self.built_in_and_token())
    }

    fn built_in_and_token(&self) -> impl Iterator<Item = &Mount> {
        self.built_in.iter().chain([&self.token])
    }
}
