//! The mount table: which engine or login method answers below which path. It is stored as one sealed record.
//!
//! A mount's records are stored under its uuid, never under its path. So moving a mount copies nothing, and
//! disabling it makes all its records unreachable at once. A background task deletes them later
//! (`conclave_system::mount::housekeeping`). Every plan of an engine requires the table's revision, so a write
//! can never land in a mount that is gone or has changed.

mod approval;
pub mod auth;
mod moved;
mod protection;
pub mod record;
mod resolved_path;
pub mod system;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use conclave_proto::log::Txn;
use prost::Message;
use zeroize::Zeroizing;

pub use self::approval::propose_command;
pub use self::auth::{AUTH_PREFIX, token_accessor};
pub use self::protection::is_at_or_below;
pub use self::record::KvConfig;
pub use self::record::{AccountCheck, LockoutConfig, MountDefaults};
use self::record::{MountRecord, MoveRecord, TableRecord, TrashedMount};
pub use self::resolved_path::{ResolvedPath, SECRET_ROUTES};
use crate::context::Context;
use crate::crypto::{Barrier, Kind, plain_key};
use crate::error::Error;
use crate::view::View;

/// The default lease duration, and also the default maximum, in seconds. Applies where neither the mount nor
/// the cluster's configuration sets one.
pub const LEASE_DEFAULT_S: u64 = 2_764_800;
/// The default lifetime of what stands for a person, in seconds: see [`Mount::default_session_s`].
const SESSION_DEFAULT_S: u64 = 12 * 3_600;
/// Maximum number of disabled mounts whose data is not deleted yet. At this limit, no further mount can be
/// disabled.
pub const DROPPED_MAX: usize = 1_024;
/// How many finished moves are remembered for `sys/remount/status`.
pub const MOVES_KEPT: usize = 16;
/// The path that the table is sealed with. No mount's record can have this path, because their paths begin
/// with a uuid.
const TABLE_PATH: &str = "mounts";

/// The plugin version that mounts report. It is this program's version, because there are no plugins.
pub const RUNNING_VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.conclave");
/// The type of KV mounts of both versions, as it is stored and shown.
pub const KV_TYPE: &str = "kv";
/// The old name of KV version 1. A mount that was enabled under this name keeps it, so that Terraform finds
/// the type that it asked for.
pub const GENERIC_TYPE: &str = "generic";
/// The path of the cubbyhole, with its slash.
pub const CUBBYHOLE_PATH: &str = "cubbyhole/";

/// All mounts, as of one revision.
#[derive(Clone)]
pub struct MountTable {
    /// The mounts by their paths, which end in a slash. No path is a prefix of another.
    pub mounts: BTreeMap<String, Mount>,
    /// Uuids of disabled mounts that may still have records.
    pub dropped: Vec<String>,
    /// Disabled mounts that can be restored, the oldest first.
    pub trashed: Vec<TrashedMount>,
    /// How long deleted items stay in the trash. 0 turns the trash off.
    pub trash_retention_s: u64,
    pub defaults: MountDefaults,
    /// The paths of the cluster's own objects that are protected from deletion, in order.
    pub protected: Vec<String>,
    pub moves: Vec<MoveRecord>,
    pub account_check: Option<AccountCheck>,
    /// The revision of the table's record, or 0 if nothing was ever mounted.
    pub revision: u64,
    /// The server's own paths, which are listed as mounts but never stored.
    pub built_in: [Mount; 3],
    /// The built-in mount `auth/token/`. Only its settings are stored.
    pub token: Mount,
}

/// One mount, as of one revision of the table.
#[derive(Clone)]
pub struct Mount {
    pub record: MountRecord,
    pub table_revision: u64,
    /// A copy of the table's setting.
    pub trash_retention_s: u64,
    pub defaults: MountDefaults,
}

impl MountTable {
    /// Returns the key of the table's record. The record's revision changes whenever any mount changes, so
    /// the table can be cached by that revision.
    pub fn record_key(_barrier: &Barrier) -> Vec<u8> {
        plain_key(Kind::Mounts)
    }

    /// Loads the mount table. Without a stored table, only the built-in mounts exist.
    ///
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

        let TableRecord {
            mounts,
            dropped,
            moves,
            token,
            trash_retention_s,
            trashed,
            defaults,
            protected,
            account_check,
        } = table;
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
            account_check,
            revision,
            built_in: system::mounts(barrier, defaults),
            token: Mount { defaults, ..auth::token_mount(barrier, token, revision) },
        })
    }

    /// Like [`MountTable::load`], but the table is decoded only once for each revision.
    pub fn load_shared(view: &dyn View, barrier: &Barrier) -> Result<Arc<Self>, Error> {
        let cached = view.opened(&Self::record_key(barrier), &mut || {
            let table = Self::load(view, barrier)?;
            Ok(Some((table.revision, Arc::new(table) as _)))
        })?;
        match cached {
            Some((_, table)) => table.downcast().map_err(|_| crate::stored::unknown()),
            None => Self::load(view, barrier).map(Arc::new),
        }
    }

    /// Builds the mount that a record describes, whether the record is in this table or not.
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

    /// Resolves a request's path (without `v1/`) to its mount and the path below the mount.
    pub fn resolve<'t, 'p>(&'t self, path: &'p str) -> Option<(&'t Mount, &'p str)> {
        let mount = self.at_or_above(path)?;
        // The mount's own path without its final slash has nothing below it.
        Some((mount, path.strip_prefix(mount.path()).unwrap_or("")))
    }

    /// Returns the mount at exactly this path, with or without the final slash. Does not find built-in mounts
    /// such as `sys/`, which have no engine.
    pub fn find(&self, path: &str) -> Option<&Mount> {
        self.mounts.get(&with_slash(path))
    }

    /// Returns the mount `auth/token/`, whose settings limit the tokens that do not come from a login.
    pub fn token_mount(&self) -> &Mount {
        &self.token
    }

    pub fn iter(&self) -> impl Iterator<Item = &Mount> {
        self.mounts.values()
    }

    /// Returns the mount whose path is `path` or a prefix of it. `path` may lack the mount's final slash.
    fn at_or_above(&self, path: &str) -> Option<&Mount> {
        // Mounts never nest, so nothing sorts between a mount's path and a path below it.
        let last = self.mounts.range::<str, _>((Bound::Unbounded, Bound::Included(path))).next_back();
        match last {
            Some((mount_path, mount)) if path.starts_with(mount_path.as_str()) => Some(mount),
            _ => self.find(path),
        }
    }

    /// Returns a mount at, above or below `path`, which would prevent a new mount there. `path` must end in a
    /// slash.
    pub fn conflict(&self, path: &str) -> Option<&Mount> {
        if let Some(mount) = self.at_or_above(path) {
            return Some(mount);
        }

        // If any mount is below `path`, then so is the first mount that sorts after it.
        let (_, next) = self.mounts.range::<str, _>((Bound::Included(path), Bound::Unbounded)).next()?;
        next.path().starts_with(path).then_some(next)
    }

    /// Changes the mount with this uuid.
    ///
    /// # Errors
    /// [`Error::NotFound`]: the mount is not in the table.
    pub fn change(&mut self, uuid: &str, change: impl FnOnce(&mut Mount)) -> Result<(), Error> {
        let mount = self.mounts.values_mut().find(|mount| mount.uuid() == uuid).ok_or(Error::NotFound)?;
        change(mount);
        Ok(())
    }

    /// Returns the transaction that stores this table. It conflicts if another request has changed the table
    /// since it was loaded.
    pub fn into_txn(self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let key = Self::record_key(ctx.barrier);
        let record = TableRecord {
            mounts: self.mounts.into_values().map(|mount| mount.record).collect(),
            dropped: self.dropped,
            moves: self.moves,
            token: Some(self.token.record),
            trash_retention_s: self.trash_retention_s,
            trashed: self.trashed,
            protected: self.protected,
            account_check: self.account_check,
            defaults: Some(self.defaults).filter(|defaults| *defaults != MountDefaults::default()),
        };

        let payload = Zeroizing::new(record.encode_to_vec());
        let sealed = ctx.barrier.seal(&key, TABLE_PATH, &payload, ctx.rng).map_err(|error| match error {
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
    /// Returns the mount's path, including the final slash.
    pub fn path(&self) -> &str {
        &self.record.path
    }

    pub fn uuid(&self) -> &str {
        &self.record.uuid
    }

    pub fn accessor(&self) -> &str {
        &self.record.accessor
    }

    /// Returns the type of the engine or login method. KV is `kv` in both versions, and the built-in `sys/`
    /// is `system`.
    pub fn engine_type(&self) -> &str {
        &self.record.engine_type
    }

    /// Whether the mount keeps versions (KV v2).
    pub fn is_versioned(&self) -> bool {
        self.is_kv() && self.record.options.get("version").is_some_and(|version| version == "2")
    }

    /// Whether this is a KV mount of either version.
    pub fn is_kv(&self) -> bool {
        !self.is_auth() && matches!(self.engine_type(), KV_TYPE | GENERIC_TYPE)
    }

    /// Marks the upgrade as finished: all of the mount's KV v1 records have been converted to KV v2.
    pub fn end_upgrade(&mut self) {
        self.record.upgrading = false;
    }

    /// Returns when the mount began to keep versions, in Unix milliseconds.
    pub fn upgraded_ms(&self) -> u64 {
        self.record.upgraded_ms.max(self.record.created_ms)
    }

    /// Whether a KV v1 mount is being turned into a KV v2 one: some of its secrets are still stored
    /// without versions.
    pub fn is_upgrading(&self) -> bool {
        self.record.upgrading
    }

    /// Whether `listing_visibility` shows the mount to callers without a token.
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

    /// Returns the default lifetime of the mount's leases and tokens, in seconds.
    pub fn effective_default_lease_s(&self) -> u64 {
        if self.is_auth() { self.default_session_s() } else { self.default_lease_s_or(LEASE_DEFAULT_S) }
    }

    /// Returns the default lifetime of a login or of a user's SSH certificate, in seconds.
    pub fn default_session_s(&self) -> u64 {
        self.default_lease_s_or(if self.record.has_short_lifetimes {
            SESSION_DEFAULT_S
        } else {
            LEASE_DEFAULT_S
        })
    }

    fn default_lease_s_or(&self, built_in_s: u64) -> u64 {
        or_default(self.record.default_lease_s, or_default(self.defaults.default_lease_s, built_in_s))
    }

    /// Whether the mount or the cluster's configuration sets a maximum lifetime.
    pub fn has_max_lease(&self) -> bool {
        self.record.max_lease_s > 0 || self.defaults.max_lease_s > 0
    }

    /// Returns the maximum lifetime of the mount's leases and tokens, in seconds.
    pub fn effective_max_lease_s(&self) -> u64 {
        or_default(self.record.max_lease_s, self.defaults.effective_max_lease_s())
    }

    /// Returns the settings for locking users out after wrong passwords. The cluster's defaults fill in what
    /// the mount does not set.
    pub fn lockout(&self) -> LockoutConfig {
        let defaults = match self.defaults.ldap_lockout {
            Some(ldap_defaults) if self.engine_type() == "ldap" => ldap_defaults,
            _ => self.defaults.lockout,
        };

        let own = self.record.lockout.unwrap_or_default();
        LockoutConfig {
            threshold: or_default(own.threshold, defaults.threshold),
            duration_s: or_default(own.duration_s, defaults.duration_s),
            counter_reset_s: or_default(own.counter_reset_s, defaults.counter_reset_s),
            disabled: self.record.lockout.unwrap_or(defaults).disabled,
        }
    }

    /// Starts a transaction that conflicts if the mount is disabled, moved or reconfigured before it is
    /// applied (I7).
    pub fn guarded_txn(&self, ctx: &Context<'_>) -> Txn {
        let mut txn = Txn::default();
        txn.require(MountTable::record_key(ctx.barrier), self.table_revision);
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

/// Returns `default` if `value` is 0, which in the records of mounts means "not set".
fn or_default(value: u64, default: u64) -> u64 {
    if value == 0 { default } else { value }
}

pub fn with_slash(path: &str) -> String {
    if path.ends_with('/') { path.to_owned() } else { [path, "/"].concat() }
}
