//! How the mount table is stored, inside its sealed record. Tags are for ever.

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
    /// How long what is deleted stays in the trash; 0: there is no trash.
    #[prost(uint64, tag = "5")]
    pub trash_retention_s: u64,
    #[prost(message, repeated, tag = "6")]
    pub trashed: Vec<TrashedMount>,
    /// Since format 7.
    #[prost(message, optional, tag = "7")]
    pub defaults: Option<MountDefaults>,
    /// The cluster's own objects that are protected from deletion, in order. Since format 8.
    #[prost(string, repeated, tag = "8")]
    pub protected: Vec<String>,
}

/// For the mounts that do not say otherwise, as the leader's configuration has it. 0: the built-in default.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MountDefaults {
    #[prost(uint64, tag = "1")]
    pub default_lease_s: u64,
    #[prost(uint64, tag = "2")]
    pub max_lease_s: u64,
    #[prost(message, required, tag = "3")]
    pub lockout: LockoutConfig,
    /// That of LDAP's logins, if it is another. Releases without such logins drop it.
    #[prost(message, optional, tag = "4")]
    pub ldap_lockout: Option<LockoutConfig>,
}

/// A disabled mount whose records are kept, so that it can be restored.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct TrashedMount {
    #[prost(message, required, tag = "1")]
    pub record: MountRecord,
    /// Unix milliseconds of the cluster's time, as `purge_ms`.
    #[prost(uint64, tag = "2")]
    pub deleted_ms: u64,
    #[prost(uint64, tag = "3")]
    pub purge_ms: u64,
    #[prost(string, tag = "4")]
    pub deleted_by: String,
    /// Its records are being read from a backup, or that was interrupted.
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
    /// Its KV v1 records are being turned into KV v2 ones.
    #[prost(bool, tag = "19")]
    pub upgrading: bool,
    #[prost(message, required, tag = "20")]
    pub kv_config: KvConfig,
    /// The kind of tokens that the logins of an auth mount give. Empty: those that are stored.
    #[prost(string, tag = "21")]
    pub token_type: String,
    /// Of an auth mount, if it was ever set.
    #[prost(message, optional, tag = "22")]
    pub lockout: Option<LockoutConfig>,
    /// The id of the root of an auth mount's login tokens, since the mount was moved. Empty: its
    /// uuid.
    #[prost(string, tag = "23")]
    pub token_root_id: String,
    /// When it began to keep versions, Unix milliseconds; 0: from the first, or an earlier release
    /// did not note it.
    #[prost(uint64, tag = "24")]
    pub upgraded_ms: u64,
    /// The paths below the mount that are protected from deletion, in order. The empty one stands for the mount itself.
    #[prost(string, repeated, tag = "25")]
    pub protected: Vec<String>,
    /// One of its secrets has had a resource policy. Until then, requests need not look for one. Since format 7.
    #[prost(bool, tag = "26")]
    pub has_resource_policies: bool,
    /// The folders whose secrets change only with approval, in order. Since format 8.
    #[prost(string, repeated, tag = "29")]
    pub approval_folders: Vec<String>,
    /// The present path of each renamed folder, by its former paths. Since format 9.
    #[prost(btree_map = "string, string", tag = "30")]
    pub moved_folders: BTreeMap<String, String>,
}

/// When wrong passwords lock a user out. 0: the system's default.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LockoutConfig {
    /// Wrong passwords in a row.
    #[prost(uint64, tag = "1")]
    pub threshold: u64,
    #[prost(uint64, tag = "2")]
    pub duration_s: u64,
    /// After this time without a wrong one, counting begins anew.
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
    /// 0: never; negative: never, whatever a secret's settings are.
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
