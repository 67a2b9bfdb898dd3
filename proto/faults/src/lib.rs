//! The faults that chaos tests can activate in a server.
//!
//! - [`planted`]: bugs that a harness must detect, or its clean runs prove nothing;
//! - [`failpoint`]: points before and after every durable step, at which a server can be stopped.
//!
//! Each fault is a row in a table, which the harness uses, and one call in the code that it affects.
//! Without the Cargo features `planted-bugs` and `fail-points`, these calls compile to nothing.
//! No release is built with the features. The program of `make try` shares the tests' build, and calls [`disable`].

#[cfg(feature = "fail-points")]
mod armed;
mod bugs;
mod checker;
pub mod failpoint;
pub mod planted;
mod points;
mod setting;

use std::sync::atomic::{AtomicBool, Ordering};

pub use bugs::{BUGS, Bug, PlantedBug, Scope};
pub use checker::Checker;

static DISABLED: AtomicBool = AtomicBool::new(false);

/// Makes this process ignore every variable and file that would turn on a fault. This cannot be undone.
/// A program must call it first of all, since the faults read their settings only once.
pub fn disable() {
    DISABLED.store(true, Ordering::Relaxed);
}

/// Whether this process has called [`disable`].
pub fn is_disabled() -> bool {
    DISABLED.load(Ordering::Relaxed)
}
