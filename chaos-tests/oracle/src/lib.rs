//! Judges a cluster by its clients' observations: could one correct server have given these answers?
//!
//! - [`history`]: the recorded requests and answers; [`access`]: those of access control.
//!   [`register`] sorts the history by key; [`location`] derives a secret's engine and path from its
//!   key.
//! - The checkers, each a function of a history: [`linearizable`], [`acknowledged`], [`cas`],
//!   [`idempotency`], [`monotonic`], [`stale`], [`list`], [`versions`], [`expiry`], and for access
//!   control [`revocation`], [`token_life`], [`lockout`], [`wrapping`], [`lease_count`],
//!   [`second_factor`], [`signed_login`]. [`order`] and [`tokens`] hold the certain facts that some
//!   of them build on.
//! - [`judge`] runs all checkers, and [`verdict`] has the types in which they report. The program
//!   `conclave-oracle` judges a history in a file.
//! - [`fork`] judges the two branches of a history in which a site was promoted.
//! - [`delivery`] judges no history, but the files that agents have written for applications.
//! - [`availability`] says which requests must be served during faults, and how soon.
//!
//! This crate never talks to a server, so it can also judge a history that was made by hand or by a simulation.

pub mod access;
pub mod acknowledged;
pub mod availability;
pub mod cas;
pub mod delivery;
pub mod expiry;
pub mod fork;
pub mod history;
pub mod idempotency;
pub mod judge;
pub mod lease_count;
pub mod linearizable;
pub mod list;
pub mod location;
pub mod lockout;
pub mod monotonic;
pub mod order;
pub mod random;
pub mod register;
pub mod revocation;
pub mod second_factor;
pub mod signed_login;
pub mod stale;
#[cfg(test)]
mod testing;
pub mod token_life;
pub mod tokens;
pub mod verdict;
pub mod versions;
pub mod wrapping;
