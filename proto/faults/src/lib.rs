//! The faults that chaos tests can activate in a server.
//!
//! - [`planted`]: bugs that a harness must detect, or its clean runs prove nothing;
//! - [`failpoint`]: points before and after every durable step, at which a server can be stopped.
//!
//! Each fault is a row in a table, which the harness and the documentation use, and one call in the code that
//! it affects. Without the Cargo feature that call is a constant, and nothing of it is compiled in. No
//! release is built with it.

#[cfg(feature = "fail-points")]
mod armed;
mod bugs;
mod checker;
pub mod failpoint;
pub mod planted;
mod points;
mod setting;

pub use bugs::{BUGS, Bug, PlantedBug, Scope};
pub use checker::Checker;
