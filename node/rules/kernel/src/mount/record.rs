//! The stored form of the mount table, inside its sealed record. Field tags must never change or be reused.

use std::collections::BTreeMap;
use std::fmt;

use prost::Message;

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct TableRecord {
    #[prost(message, repeated, tag = "1")]
    pub mounts: Vec<MountRecord>,
    #[prost(string, repeated, tag = "2")]
    pub dropped: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    pub moves: Vec<MoveRecord>,
    /// The settings of `auth/token/`. Its other fields are ignored when the table is read.
    #[prost(message, optional, tag = "4")]
    pub token: Option<MountRecord>,
    /// How long deleted items stay in the trash. 0 turns the trash off.
    #[prost(uint64, tag = "5")]
    pub trash_retention_s: u64,
    #[prost(message, repeated, tag = "6")]
    pub trashed: Vec<TrashedMount>,
    /// The cluster's defaults for mounts. Since format 7.
    #[prost(message, optional, tag = "7")]
    pub defaults: Option<MountDefaults>,
    /// The cluster's own objects that are protected from deletion, in order. Since format 8.
    #[prost(string, repeated, tag = "8")]
    pub protected: Vec<String>,
    /// Absent until a state that an earlier release has made is checked. Since format 11.
    #[prost(message, optional, tag = "9")]
    pub account_check: Option<AccountCheck>,
}

/// The one search for tokens that have outlived their user or role, as earlier releases allowed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AccountCheck {
    /// When it was made, or the cluster was founded, in Unix milliseconds of the cluster's time.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    #[prost(uint64, tag = "2")]
    pub revoked_tokens: u64,
}

/// Defaults for settings that a mount does not set itself, taken from the leader's configuration. 0 means the
/// built-in default.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MountDefaults {
    #[prost(uint64, tag = "1")]
    pub default_lease_s: u64,
    #[prost(uint64, tag = "2")]
    pub max_lease_s: u64,
    #[prost(message, required, tag = "3")]
    pub lockout: LockoutConfig,
    /// The lockout settings for LDAP logins, if they differ from `lockout`. Releases without LDAP logins drop
    /// this field.
    #[prost(message, optional, tag = "4")]
    pub ldap_lockout: Option<LockoutConfig>,
}

/// A disabled mount whose records are kept, so that it can be restored.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct TrashedMount {
    #[prost(message, required, tag = "1")]
    pub record: MountRecord,
    /// When the mount was disabled. Like `purge_ms`, in Unix milliseconds of the cluster's time.
    #[prost(uint64, tag = "2")]
    pub deleted_ms: u64,
    #[prost(uint64, tag = "3")]
    pub purge_ms: u64,
    #[prost(string, tag = "4")]
    pub deleted_by: String,
    /// Whether the mount's records are still being copied from a backup, or that copy was interrupted.
    #[prost(bool, tag = "5")]
    pub is_incomplete: bool,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct MountRecord {
    #[prost(string, tag = "1")]
    pub path: String,
    #[prost(string, tag = "2")]
    pub uuid: String,
    #[prost(string, tag = "3")]
    pub accessor: String,
    #[prost(string, tag = "4")]
    pub engine_type: String,
    #[prost(string, tag = "5")]
    pub description: String,
    #[prost(btree_map = "string, string", tag = "6")]
    pub options: BTreeMap<String, String>,
    /// 0: the system's default.
    #[prost(uint64, tag = "7")]
    pub default_lease_s: u64,
    /// 0: the system's maximum.
    #[prost(uint64, tag = "8")]
    pub max_lease_s: u64,
    #[prost(bool, tag = "9")]
    pub force_no_cache: bool,
    #[prost(string, tag = "10")]
    pub listing_visibility: String,
    #[prost(string, repeated, tag = "11")]
    pub audit_non_hmac_request_keys: Vec<String>,
    #[prost(string, repeated, tag = "12")]
    pub audit_non_hmac_response_keys: Vec<String>,
    #[prost(string, repeated, tag = "13")]
    pub passthrough_request_headers: Vec<String>,
    #[prost(string, repeated, tag = "14")]
    pub allowed_response_headers: Vec<String>,
    #[prost(bool, tag = "15")]
    pub local: bool,
    #[prost(bool, tag = "16")]
    pub seal_wrap: bool,
    #[prost(bool, tag = "17")]
    pub external_entropy_access: bool,
    #[prost(uint64, tag = "18")]
    pub created_ms: u64,
    /// Whether the mount's KV v1 records are being converted to KV v2.
    #[prost(bool, tag = "19")]
    pub upgrading: bool,
    #[prost(message, required, tag = "20")]
    pub kv_config: KvConfig,
    /// The type of the tokens that an auth mount's logins issue. Empty means `default-service`.
    #[prost(string, tag = "21")]
    pub token_type: String,
    /// An auth mount's lockout settings, if they were ever set.
    #[prost(message, optional, tag = "22")]
    pub lockout: Option<LockoutConfig>,
    /// The ID of an auth mount's mount root, which is the parent of its login tokens. The mount gets a new
    /// one when it is moved, or restored from the trash. Empty means the mount's uuid.
    #[prost(string, tag = "23")]
    pub token_root_id: String,
    /// When the mount began to keep versions, in Unix milliseconds. 0 if it always has, or if an earlier
    /// release did not record the time.
    #[prost(uint64, tag = "24")]
    pub upgraded_ms: u64,
    /// The paths below the mount that are protected from deletion, in order. The empty path stands for the
    /// mount itself.
    #[prost(string, repeated, tag = "25")]
    pub protected: Vec<String>,
    /// Whether any of the mount's secrets has ever had a resource policy. If not, requests need not look for
    /// one. Since format 7.
    #[prost(bool, tag = "26")]
    pub has_resource_policies: bool,
    /// The folders whose secrets change only with approval, in order. Since format 8.
    #[prost(string, repeated, tag = "29")]
    pub approval_folders: Vec<String>,
    /// Maps the former paths of each renamed folder to its present path. Since format 9.
    #[prost(btree_map = "string, string", tag = "30")]
    pub moved_folders: BTreeMap<String, String>,
    /// Whether logins and users' SSH certificates last a working day where nothing sets their lifetime. A mount of an
    /// earlier release or of another server keeps the lifetime that its clients expect. Since format 11.
    #[prost(bool, tag = "31")]
    pub has_short_lifetimes: bool,
}

/// Settings for locking a user out after wrong passwords. 0 means the system's default.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LockoutConfig {
    /// The number of consecutive wrong passwords that locks a user out.
    #[prost(uint64, tag = "1")]
    pub threshold: u64,
    #[prost(uint64, tag = "2")]
    pub duration_s: u64,
    /// The count of wrong passwords is reset after this time without one.
    #[prost(uint64, tag = "3")]
    pub counter_reset_s: u64,
    #[prost(bool, tag = "4")]
    pub disabled: bool,
}

/// The settings of a KV v2 mount.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct KvConfig {
    /// 0: the default.
    #[prost(uint32, tag = "1")]
    pub max_versions: u32,
    #[prost(bool, tag = "2")]
    pub cas_required: bool,
    #[prost(bool, tag = "3")]
    pub metadata_cas_required: bool,
    /// Time after which a version is deleted. 0 means never. A negative value means never even if a secret's
    /// own settings say otherwise.
    #[prost(int64, tag = "4")]
    pub delete_version_after_s: i64,
}

/// A finished move, for `sys/remount/status`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct MoveRecord {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub source: String,
    #[prost(string, tag = "3")]
    pub target: String,
}

impl fmt::Debug for TableRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TableRecord({} mounts)", self.mounts.len())
    }
}

impl fmt::Debug for MountRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MountRecord({})", self.uuid)
    }
}

impl fmt::Debug for TrashedMount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TrashedMount({})", self.record.uuid)
    }
}

impl fmt::Debug for MoveRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MoveRecord({})", self.id)
    }
}
