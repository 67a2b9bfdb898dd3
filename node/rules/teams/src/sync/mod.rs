//! Syncs keep the keys of an environment at a platform where it is deployed.
//!
//! A run compares three things: the environment (`source`), the platform's list, and the ledger of the keys that
//! the sync has written (`project/sync_ledger.rs`).
//! These rules hold:
//!
//! 1. A name is in the ledger before it is written (I8). Only such names are deleted, after all writes have succeeded.
//! 2. A key of the same name that the sync has not written stops the run, unless somebody lets it take that key over.
//! 3. All names, sizes and counts are checked before the first write (`limits`).
//! 4. An environment that cannot be read, or has lost a whole secret, is a failure. It never counts as empty.
//! 5. Only changes are sent.
//! 6. The platform is listed every hour. Missing keys are written again. Changed keys are reported, and overwritten only
//!    by a requested run or a new value.
//! 7. Removing a sync leaves the platform's keys.
//! 8. A destination is a reader. It gets what the environment's services get, and needs a maintainer, and approval
//!    where changes do.

pub mod api;
mod carriers;
mod comparison;
mod limits;
pub mod run;
mod settings;
mod source;
pub mod status;

pub use self::carriers::{Carrier, carriers, undelivered};
