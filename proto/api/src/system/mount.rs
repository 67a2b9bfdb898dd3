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
    /// The engine's options. Null for a built-in mount that has none.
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
    /// The default lifetime in seconds. 0 means the server's setting.
    pub default_lease_ttl: u64,
    /// The longest lifetime in seconds. 0 means the server's setting.
    pub max_lease_ttl: u64,
    pub force_no_cache: bool,
    #[api(omit_empty)]
    pub listing_visibility: OneOf<ListingVisibility>,
    /// The type of tokens that logins get. Only for auth mounts.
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
    /// The seconds after which wrong passwords are forgotten. 0 means the server's setting.
    pub user_lockout_counter_reset_duration: u64,
    pub user_lockout_disable: bool,
    /// How long a lockout lasts, in seconds. 0 means the server's setting.
    pub user_lockout_duration: u64,
    /// How many wrong passwords in a row lock a user out. 0 means the server's setting.
    pub user_lockout_threshold: u64,
}

/// The response of `sys/internal/ui/mounts/PATH`: the mount that serves a path.
#[derive(Response)]
pub struct ServingMount {
    #[api(flatten)]
    pub mount: MountInfo,
    /// The mount's path. For an auth mount, it lacks the prefix `auth/`.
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
