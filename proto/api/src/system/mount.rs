//! Mounts of secrets engines and login methods, as the server shows them.

use std::collections::BTreeMap;

use conclave_schema::{Choice, OneOf, Response};

use super::ListingVisibility;
use crate::token::TokenKindSetting;

/// The mounts, by path.
pub type Mounts = BTreeMap<String, MountInfo>;

#[derive(Response)]
pub struct MountInfo {
    pub accessor: String,
    pub config: MountConfig,
    #[api(omit_empty)]
    pub deprecation_status: Option<String>,
    pub description: String,
    pub external_entropy_access: bool,
    pub local: bool,
    /// Null for a built-in mount without any.
    pub options: Option<BTreeMap<String, String>>,
    pub plugin_version: String,
    pub running_plugin_version: String,
    pub running_sha256: String,
    pub seal_wrap: bool,
    pub r#type: String,
    pub uuid: String,
}

impl MountInfo {
    /// Returns the option `version`, which KV mounts have.
    pub fn version(&self) -> Option<&str> {
        self.options.as_ref()?.get("version").map(String::as_str)
    }
}

#[derive(Response)]
pub struct MountConfig {
    #[api(flatten)]
    pub settings: MountSettings,
    #[api(omit_empty)]
    pub user_lockout_config: Option<UserLockout>,
}

#[derive(Response)]
pub struct MountSettings {
    /// Seconds. 0: the server's.
    pub default_lease_ttl: u64,
    /// Seconds. 0: the server's.
    pub max_lease_ttl: u64,
    pub force_no_cache: bool,
    #[api(omit_empty)]
    pub listing_visibility: OneOf<ListingVisibility>,
    /// Only for auth mounts.
    #[api(omit_empty)]
    pub token_type: Option<OneOf<TokenKindSetting>>,
    #[api(omit_empty)]
    pub allowed_response_headers: Vec<String>,
    #[api(omit_empty)]
    pub audit_non_hmac_request_keys: Vec<String>,
    #[api(omit_empty)]
    pub audit_non_hmac_response_keys: Vec<String>,
    #[api(omit_empty)]
    pub passthrough_request_headers: Vec<String>,
}

#[derive(Response)]
pub struct UserLockout {
    /// Seconds. 0: the server's.
    pub user_lockout_counter_reset_duration: u64,
    pub user_lockout_disable: bool,
    /// Seconds. 0: the server's.
    pub user_lockout_duration: u64,
    /// Wrong passwords in a row. 0: the server's.
    pub user_lockout_threshold: u64,
}

/// The response of `sys/internal/ui/mounts/PATH`: the mount that serves a path.
#[derive(Response)]
pub struct ServingMount {
    #[api(flatten)]
    pub mount: MountInfo,
    /// That of an auth mount is without `auth/`.
    pub path: String,
}

/// The response of `sys/internal/ui/mounts`. `T` is [`MountInfo`], or a type with fewer details for callers without
/// a token.
#[derive(Response)]
pub struct VisibleMounts<T> {
    pub auth: BTreeMap<String, T>,
    pub secret: BTreeMap<String, T>,
}

#[derive(Response)]
pub struct RemountResponse {
    pub migration_id: String,
}

#[derive(Response)]
pub struct RemountStatus {
    pub migration_id: String,
    pub migration_info: MigrationInfo,
}

#[derive(Response)]
pub struct MigrationInfo {
    pub source_mount: String,
    pub target_mount: String,
    pub status: OneOf<MigrationStatus>,
}

/// The state of a mount's move. Conclave moves a mount at once, so only Vault and OpenBao send other values than
/// `Success`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum MigrationStatus {
    #[api(rename = "in-progress")]
    InProgress,
    Success,
    Failure,
}
