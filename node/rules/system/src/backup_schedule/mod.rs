//! Scheduled backups: when, where to, how many are kept, and how the last ones went.
//!
//! ```text
//! api:       schedules are written, read and deleted, each with its status
//! schedule:  the settings of one; also read from a node's configuration
//! settings:  the same as requests and responses spell them
//! file:      the names of its files
//! retention: which backups are kept
//! status:    which node makes the next backup, and when; the results of the last ones
//! ```
//!
//! Schedules and statuses are records of the replicated state. A node claims a backup by a transaction that
//! requires the status to be unchanged. So exactly one node makes the backup, however many believe that they
//! lead.

pub mod api;
pub mod file;
mod retention;
mod schedule;
mod settings;
pub mod status;

use std::collections::BTreeMap;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, View, stored};
use conclave_proto::log::Txn;

pub use self::retention::Retention;
pub use self::schedule::{Destination, Encryption, Keys, S3, Schedule};
pub use self::settings::{BackupSchedule, FIELDS};
pub use self::status::{Good, Run, Status};

/// The schedule that the `[backup]` section of the nodes' configuration sets.
pub const CONFIGURED: &str = "config-file";
/// Maximum number of schedules of a cluster. Each has a record that the nodes look at all the time.
const SCHEDULES_MAX: usize = 16;

/// All schedules that were written through the API, by name.
#[derive(Debug, Default)]
pub struct Schedules {
    revision: u64,
    pub by_name: BTreeMap<String, Schedule>,
}

impl Schedules {
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`]: the schedules cannot be read.
    pub fn load(view: &dyn View, barrier: &Barrier) -> Result<Self, Error> {
        let stored = stored::load(view, barrier, &plain_key(Kind::BackupSchedules), 0)?;
        Ok(stored.map_or_else(Self::default, |found| Self { revision: found.revision, by_name: found.value }))
    }

    fn plan_save(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        let key = plain_key(Kind::BackupSchedules);
        txn.require(key.clone(), self.revision);
        stored::put(ctx, txn, &key, "backup schedules", &self.by_name, 0)
    }
}
