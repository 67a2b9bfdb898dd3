//! Requests for access to an environment, or for a change of its secrets, which another person approves or refuses.
//!
//! ```text
//! pending -> active -> ended      access        An emergency begins at the second step, and raises an alert.
//!         -> applied              a change
//!         -> refused | cancelled | expired
//! ```
//!
//! A decision, its effect, its alert and its message to the webhook are one transaction.

pub mod approver;
pub mod exposure;
mod notice;
pub mod reads;
mod record;
mod report;
pub mod revoke;
mod steps;
pub(crate) mod sync;
#[cfg(test)]
mod tests;

pub(crate) use self::record::open_ids;
pub use self::report::{list, pending_proposal, show};
pub(crate) use self::steps::name_of;
pub use self::steps::{Asked, Grounds, Opened, Verdict, ask_for_access, decide, open};
