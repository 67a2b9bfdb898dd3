//! The clouds' APIs: their operations, the account that ARNs name, and the KV mount that each region stands for.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use conclave_schema::{Request, Response};
use serde::{Deserialize, Serialize};

use crate::crypto::{Barrier, Kind, plain_key};
use crate::error::Error;
use crate::stored::{self, Stored};
use crate::view::View;

/// The reply header that tells the audit log which version was read or written. The clouds' response bodies
/// do not show the version number in clear.
pub const VERSION_HEADER: &str = "x-conclave-version";
const DEFAULT_MOUNT: &str = "secret/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    Aws,
    Google,
    Azure,
    /// The API of `conclave import`, which imports secrets with the clouds' labels and version IDs.
    Import,
}

impl Api {
    /// Returns the prefix of operation names in audit records and in messages between nodes.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Aws => "secretsmanager",
            Self::Google => "gcp",
            Self::Azure => "azure",
            Self::Import => "import",
        }
    }
}

/// The operation that a client of a cloud's API has requested, such as `secretsmanager:GetSecretValue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CloudOperation {
    pub api: Api,
    pub name: &'static str,
}

impl fmt::Display for CloudOperation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.api.prefix(), self.name)
    }
}

/// The settings of the clouds' APIs. Paths of mounts end in a slash, as `Mount::path` has them. No two regions
/// have the same mount, so a secret has one ARN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings)]
pub struct CloudApis {
    /// The twelve digits of the account in ARNs. Default: `123456789012`.
    pub aws_account_id: String,
    /// The region of `aws_mount`. Default: `us-east-1`.
    pub aws_region: String,
    /// The KV v2 mount behind AWS's API. Default: `secret/`.
    ///
    /// It also serves the clients of regions that have no mount.
    pub aws_mount: String,
    /// Further regions, each with its KV v2 mount.
    pub aws_regions: BTreeMap<String, String>,
    /// The login mount that checks web identities. Default: `kubernetes/`.
    ///
    /// It is below `auth/`, and serves `AssumeRoleWithWebIdentity` for roles whose ARN names no mount.
    pub aws_web_identity_mount: String,
    /// The KV v2 mount behind Azure's API. Default: `secret/`.
    pub azure_mount: String,
    /// The mount that checks Azure's client credentials. Default: `approle/`.
    ///
    /// It is an AppRole mount below `auth/`.
    pub azure_approle_mount: String,
}

impl Default for CloudApis {
    fn default() -> Self {
        Self {
            aws_account_id: "123456789012".to_owned(),
            aws_region: "us-east-1".to_owned(),
            aws_mount: DEFAULT_MOUNT.to_owned(),
            aws_regions: BTreeMap::new(),
            aws_web_identity_mount: "kubernetes/".to_owned(),
            azure_mount: DEFAULT_MOUNT.to_owned(),
            azure_approle_mount: "approle/".to_owned(),
        }
    }
}

impl CloudApis {
    pub fn record_key() -> Vec<u8> {
        plain_key(Kind::CloudApis)
    }

    /// Loads the settings, or the defaults with revision 0 if there is no record. This is cheap, because the
    /// value is cached by its revision.
    pub fn load(view: &dyn View, barrier: &Barrier) -> Result<Stored<Arc<Self>>, Error> {
        static DEFAULTS: LazyLock<Arc<CloudApis>> = LazyLock::new(Arc::default);
        let found = stored::load_shared(view, barrier, &Self::record_key())?;
        Ok(found.unwrap_or_else(|| Stored { revision: 0, expires_at_ms: 0, value: Arc::clone(&DEFAULTS) }))
    }

    /// Returns the mount that is configured for this region.
    pub fn mount_of(&self, region: &str) -> Option<&str> {
        if region == self.aws_region {
            return Some(&self.aws_mount);
        }
        self.aws_regions.get(region).map(String::as_str)
    }

    /// Returns the region in the ARNs of a mount's secrets, or `None` if AWS's API does not serve the mount.
    pub fn region_of(&self, mount_path: &str) -> Option<&str> {
        if mount_path == self.aws_mount {
            return Some(&self.aws_region);
        }
        self.aws_regions.iter().find(|(_, mount)| *mount == mount_path).map(|(region, _)| region.as_str())
    }
}
