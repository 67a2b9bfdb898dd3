//! The mount table: which engine or login method answers below which path. It is stored as one sealed record.
//!
//! A mount's records lie under its uuid, never under its path, so that moving it copies nothing and
//! disabling it makes everything in it unreachable at once; a background task deletes what is left
//! (`conclave_core::mount::housekeeping`). Every plan of an engine requires the table's revision, so a write can never
//! land in a mount that has gone or changed.

mod approval;
pub mod auth;
mod moved;
mod protection;
pub mod record;
pub mod system;

use std::collections::BTreeMap;
use std::ops::Bound;

use conclave_proto::log::Txn;
use prost::Message;
use zeroize::Zeroizing;

pub use self::approval::propose_command;
pub use self::auth::{AUTH_PREFIX, token_accessor};
pub use self::protection::is_at_or_below;
pub use self::record::KvConfig;
pub use self::record::{LockoutConfig, MountDefaults};
use self::record::{MountRecord, MoveRecord, TableRecord, TrashedMount};
use crate::context::Context;
use crate::crypto::{Barrier, Kind, plain_key};
use crate::error::Error;
use crate::view::View;

/// Lease duration of secrets whose mount does not say otherwise, in seconds; also the longest default.
pub const LEASE_DEFAULT_S: u64 = 2_764_800;
/// Most disabled mounts whose data is not deleted yet; more cannot be disabled until some is.
pub const DROPPED_MAX: usize = 1_024;
/// How many finished moves are remembered for `sys/remount/status`.
pub const MOVES_KEPT: usize = 16;
/// The path that the table is sealed with; no mount can have it, because mounts have a uuid there.
const TABLE_PATH: &str = "mounts";

/// The version that mounts report: there are no plugins, so it is this program's.
pub const RUNNING_VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.conclave");
/// The type of KV mounts of both versions, as it is stored and shown.
pub const KV_TYPE: &str = "kv";
/// The old name of KV version 1. A mount is shown by it, so that Terraform finds what it has asked for.
pub const GENERIC_TYPE: &str = "generic";
/// The path of the cubbyhole, with its slash.
pub const CUBBYHOLE_PATH: &str = "cubbyhole/";

/// All mounts, as of one revision.
#[derive(Clone)]
pub struct MountTable {
    /// By path, which ends in a slash. No path is a prefix of another.
    pub mounts: BTreeMap<String, Mount>,
    /// Uuids of disabled mounts that may still have records.
    pub dropped: Vec<String>,
    /// Disabled mounts that can be restored, the oldest first.
    pub trashed: Vec<TrashedMount>,
    /// How long what is deleted stays in the trash; 0: there is no trash.
    pub trash_retention_s: u64,
    pub defaults: MountDefaults,
    /// The paths of the cluster's own objects that are protected from deletion, in order.
    pub protected: Vec<String>,
    pub moves: Vec<MoveRecord>,
    /// 0: nothing was ever mounted.
    pub revision: u64,
    /// Shown but never stored: the server's own paths.
    pub built_in: [Mount; 3],
    /// The built-in mount `auth/token/`. Only its settings are stored.
    pub token: Mount,
}

/// One mount, as of one revision of the table.
#[derive(Clone)]
pub struct Mount {
    pub record: MountRecord,
    pub table_revision: u64,
    /// As the table has it.
    pub trash_retention_s: u64,
    pub defaults: MountDefaults,
}

impl MountTable {
    /// The key of the table's record. Its revision changes with every change of any mount, so the
    /// table can be
    /// cached by it.
    pub fn record_key(_barrier: &Barrier) -> Vec<u8> {
        plain_key(Kind::Mounts)
    }

    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`]: the stored table is damaged or cannot be read.
    pub fn load(view: &dyn View, barrier: &Barrier) -> Result<Self, Error> {
        let key = Self::record_key(barrier);
        let (table, revision) = match view.get(&key)? {
            None => (TableRecord::default(), 0),
            Some(stored) => {
                let payload = barrier.open(&key, &stored.sealed)?.payload;
                let table = TableRecord::decode(payload.as_slice())
                    .map_err(|_| Error::Corrupt("the mount table is malformed".to_owned()))?;
                (table, stored.revision)
            }
        };
        let TableRecord { mounts, dropped, moves, token, trash_retention_s, trashed, defaults, protected } =
            table;
        let defaults = defaults.unwrap_or_default();
        let mount = |record| Mount { record, table_revision: revision, trash_retention_s, defaults };
        Ok(Self {
            mounts: mounts.into_iter().map(|record| (record.path.clone(), mount(record))).collect(),
            dropped,
            trashed,
            trash_retention_s,
            defaults,
            protected,
            moves,
            revision,
            built_in: system::mounts(barrier, defaults),
            token: Mount { defaults, ..auth::token_mount(barrier, token, revision) },
        })
    }

    /// The mount that a record describes, whether it is in this table or not.
    pub fn mount_of(&self, record: MountRecord) -> Mount {
        let Self { revision, trash_retention_s, defaults, .. } = *self;
        Mount { record, table_revision: revision, trash_retention_s, defaults }
    }

    pub fn is_trashed(&self, uuid: &str) -> bool {
        self.trashed.iter().any(|trashed| trashed.record.uuid == uuid)
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The mount that a request's path (without `v1/`) leads to, and the path below it.
    pub fn resolve<'t, 'p>(&'t self, path: &'p str) -> Option<(&'t Mount, &'p str)> {
        let mount = self.at_or_above(path)?;
        // A path that is the mount's own, without the slash, has nothing below.
        Some((mount, path.strip_prefix(mount.path()).unwrap_or("")))
    }

    /// The mount at exactly this path, with or without its last slash; not `sys/`, which has no engine.
    pub fn find(&self, path: &str) -> Option<&Mount> {
        self.mounts.get(&with_slash(path))
    }

    /// `auth/token/`, whose settings limit the tokens that no login has given.
    pub fn token_mount(&self) -> &Mount {
        &self.token
    }

    pub fn iter(&self) -> impl Iterator<Item = &Mount> {
        self.mounts.values()
    }

    fn at_or_above(&self, path: &str) -> Option<&Mount> {
        // Mounts never nest, so nothing sorts between a mount's path and a path below it.
        let last = self.mounts.range::<str, _>((Bound::Unbounded, Bound::Included(path))).next_back();
        let above =
            last.filter(|(mount_path, _)| path.starts_with(mount_path.as_str())).map(|(_, mount)| mount);
        above.or_else(|| self.find(path))
    }

    /// A mount at, above or below `path` (with its slash), which therefore cannot be mounted on.
    pub fn conflict(&self, path: &str) -> Option<&Mount> {
        let below = || {
            self.mounts
                .range::<str, _>((Bound::Included(path), Bound::Unbounded))
                .next()
                .map(|(_, mount)| mount)
        };
        self.at_or_above(path).or_else(|| below().filter(|mount| mount.path().starts_with(path)))
    }

    /// Changes the mount with this uuid.
    ///
    /// # Errors
    /// [`Error::NotFound`]: it is gone.
    pub fn change(&mut self, uuid: &str, change: impl FnOnce(&mut Mount)) -> Result<(), Error> {
        let mount = self.mounts.values_mut().find(|mount| mount.uuid() == uuid).ok_or(Error::NotFound)?;
        change(mount);
        Ok(())
    }

    /// The transaction that stores this table, unless another request changes it in between.
    pub fn into_txn(self, context: &mut Context<'_>) -> Result<Txn, Error> {
        let key = Self::record_key(context.barrier);
        let record = TableRecord {
            mounts: self.mounts.into_values().map(|mount| mount.record).collect(),
            dropped: self.dropped,
            moves: self.moves,
            token: Some(self.token.record),
            trash_retention_s: self.trash_retention_s,
            trashed: self.trashed,
            protected: self.protected,
            defaults: Some(self.defaults).filter(|defaults| *defaults != MountDefaults::default()),
        };
        let payload = Zeroizing::new(record.encode_to_vec());
        let sealed =
            context.barrier.seal(&key, TABLE_PATH, &payload, context.rng).map_err(|error| match error {
                Error::TooLarge(_) => {
                    Error::TooLarge("the mount table is full: disable a mount first".to_owned())
                }
                other => other,
            })?;
        let mut txn = Txn::default();
        txn.require(key.clone(), self.revision);
        txn.put(key, sealed);
        Ok(txn)
    }
}

impl Mount {
    /// With its last slash.
    pub fn path(&self) -> &str {
        &self.record.path
    }

    pub fn uuid(&self) -> &str {
        &self.record.uuid
    }

    pub fn accessor(&self) -> &str {
        &self.record.accessor
    }

    /// `kv`, of either version; `system` for what is only shown.
    pub fn engine_type(&self) -> &str {
        &self.record.engine_type
    }

    /// Whether the mount keeps versions (KV v2).
    pub fn is_versioned(&self) -> bool {
        self.is_kv() && self.record.options.get("version").is_some_and(|version| version == "2")
    }

    /// Whether it keeps secrets as maps, with versions or without.
    pub fn is_kv(&self) -> bool {
        !self.is_auth() && matches!(self.engine_type(), KV_TYPE | GENERIC_TYPE)
    }

    /// All of its KV v1 records are KV v2 ones now.
    pub fn end_upgrade(&mut self) {
        self.record.upgrading = false;
    }

    /// When it began to keep versions, Unix milliseconds.
    pub fn upgraded_ms(&self) -> u64 {
        self.record.upgraded_ms.max(self.record.created_ms)
    }

    /// Whether a KV v1 mount is being turned into a KV v2 one: some of its secrets are still stored
    /// without versions.
    pub fn is_upgrading(&self) -> bool {
        self.record.upgrading
    }

    /// `listing_visibility`: shown to callers without a token.
    pub fn is_listed_for_all(&self) -> bool {
        self.record.listing_visibility == "unauth"
    }

    /// Names of request fields that audit devices write unhashed.
    pub fn audit_plain_request_keys(&self) -> &[String] {
        &self.record.audit_non_hmac_request_keys
    }

    /// Names of response fields that audit devices write unhashed.
    pub fn audit_plain_response_keys(&self) -> &[String] {
        &self.record.audit_non_hmac_response_keys
    }

    /// Lease duration of its secrets and lifetime of its tokens, in seconds.
    pub fn effective_default_lease_s(&self) -> u64 {
        or_default(self.record.default_lease_s, or_default(self.defaults.default_lease_s, LEASE_DEFAULT_S))
    }

    /// The longest lifetime of a token or lease of it, in seconds.
    pub fn effective_max_lease_s(&self) -> u64 {
        or_default(self.record.max_lease_s, self.defaults.effective_max_lease_s())
    }

    /// When wrong passwords lock a user out.
    pub fn lockout(&self) -> LockoutConfig {
        let of_ldap = self.defaults.ldap_lockout.filter(|_| self.engine_type() == "ldap");
        let own = self.record.lockout.unwrap_or_default();
        let defaults = of_ldap.unwrap_or(self.defaults.lockout);
        LockoutConfig {
            threshold: or_default(own.threshold, defaults.threshold),
            duration_s: or_default(own.duration_s, defaults.duration_s),
            counter_reset_s: or_default(own.counter_reset_s, defaults.counter_reset_s),
            disabled: self.record.lockout.unwrap_or(defaults).disabled,
        }
    }

    /// A transaction that fails if the mount is disabled, moved or set differently in between (I7).
    pub fn guarded_txn(&self, context: &Context<'_>) -> Txn {
        let mut txn = Txn::default();
        txn.require(MountTable::record_key(context.barrier), self.table_revision);
        txn
    }

    pub fn table_revision(&self) -> u64 {
        self.table_revision
    }

    pub fn kv_config(&self) -> &KvConfig {
        &self.record.kv_config
    }

    pub fn set_kv_config(&mut self, config: KvConfig) {
        self.record.kv_config = config;
    }
}

impl MountDefaults {
    pub fn effective_max_lease_s(&self) -> u64 {
        or_default(self.max_lease_s, LEASE_DEFAULT_S)
    }
}

/// In the records of mounts, 0 stands for the default.
fn or_default(value: u64, default: u64) -> u64 {
    if value == 0 { default } else { value }
}

pub fn with_slash(path: &str) -> String {
    if path.ends_with('/') { path.to_owned() } else { [path, "/"].concat() }
}
