//! The properties of login mounts that aliases need.

use conclave_kernel::mount::token_accessor;
use conclave_kernel::{Barrier, MountTable};

/// The path of the mount of tokens, which every cluster has.
pub const TOKEN_MOUNT_PATH: &str = "auth/token/";
const TOKEN_MOUNT_KIND: &str = "token";

/// A mount at which clients log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthMount {
    pub accessor: String,
    /// The full path: it begins with `auth/` and ends with a slash.
    pub path: String,
    pub kind: String,
}

/// All auth mounts of the cluster, including `auth/token/`.
#[derive(Debug, Clone)]
pub struct AuthMounts(Vec<AuthMount>);

impl AuthMounts {
    /// Collects the auth mounts from the mount table.
    pub fn of(barrier: &Barrier, table: &MountTable) -> Self {
        let enabled = table.iter().filter(|mount| mount.is_auth()).map(|mount| AuthMount {
            accessor: mount.accessor().to_owned(),
            path: mount.path().to_owned(),
            kind: mount.engine_type().to_owned(),
        });
        Self::new(barrier, enabled)
    }

    /// Lists the mount of tokens, followed by the `enabled` ones.
    pub fn new(barrier: &Barrier, enabled: impl IntoIterator<Item = AuthMount>) -> Self {
        let token = AuthMount {
            accessor: token_accessor(barrier),
            path: TOKEN_MOUNT_PATH.to_owned(),
            kind: TOKEN_MOUNT_KIND.to_owned(),
        };
        Self(std::iter::once(token).chain(enabled).collect())
    }

    pub fn has_kind(&self, kind: &str) -> bool {
        self.0.iter().any(|mount| mount.kind == kind)
    }

    pub fn find(&self, accessor: &str) -> Option<&AuthMount> {
        self.0.iter().find(|mount| mount.accessor == accessor)
    }
}
