//! The program's version.

use conclave_faults::{failpoint, planted};
pub use conclave_proto::wire::API_VERSION;

/// The version. Builds for tests or trials have a suffix that says so.
pub const VERSION: &str = match (planted::BUILT_IN, failpoint::BUILT_IN) {
    (false, false) if !cfg!(feature = "full") => concat!(env!("CARGO_PKG_VERSION"), "+trial"),
    (false, false) => env!("CARGO_PKG_VERSION"),
    (true, false) => concat!(env!("CARGO_PKG_VERSION"), "+planted-bugs"),
    (false, true) => concat!(env!("CARGO_PKG_VERSION"), "+fail-points"),
    (true, true) => concat!(env!("CARGO_PKG_VERSION"), "+planted-bugs+fail-points"),
};
