//! The state before a restore, from which engines carry over what other systems still have.

use serde::de::DeserializeOwned;

use crate::crypto::{Barrier, Kind, plain_key};
use crate::error::Error;
use crate::stored;
use crate::view::View;

/// How long settings are kept at most to revoke leases that a restore has ended, since their mount may be
/// gone.
pub const CARRIED_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;

/// The state before the restore, and when that took effect.
#[derive(Clone, Copy)]
pub struct PreRestoreState<'a> {
    pub view: &'a dyn View,
    /// Records of the present state with a lower revision are as the backup had them.
    pub restored_at: u64,
    /// Another cluster made the backup.
    pub is_foreign: bool,
}

impl PreRestoreState<'_> {
    /// Whether a record of this view is from before the restore: the others are the remains of another backup, whose restore was
    /// given up. Transactions in the restore's own log entry have its revision, and came before it.
    pub fn has(&self, revision: u64) -> bool {
        revision <= self.restored_at
    }

    pub fn load<T: DeserializeOwned>(&self, barrier: &Barrier, key: &[u8]) -> Result<Option<T>, Error> {
        let found = stored::load::<T>(self.view, barrier, key, 0)?;
        Ok(found.filter(|found| self.has(found.revision)).map(|found| found.value))
    }

    /// Whether deletion of the old state has not begun, so that a missing record was also missing before the restore. Deletion goes in
    /// key order, and the mount table has the first key.
    pub fn is_whole(&self) -> Result<bool, Error> {
        let stamp = self.view.stamp(&plain_key(Kind::Mounts))?;
        Ok(stamp.is_some_and(|stamp| self.has(stamp.revision)))
    }
}
