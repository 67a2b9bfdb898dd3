//! The program's version.

use conclave_faults::{failpoint, planted};

/// The version of the OpenBao whose API this one is.
pub const API_VERSION: &str = "2.7.2";

/// The version. Builds for tests or trials have a suffix that says so.
pub const VERSION: &str = match (planted::BUILT_IN, failpoint::BUILT_IN) {
    (false, false) if !cfg!(feature = "full") => concat!(env!("CARGO_PKG_VERSION"), "+trial"),
    (false, false) => env!("CARGO_PKG_VERSION"),
    (true, false) => concat!(env!("CARGO_PKG_VERSION"), "+planted-bugs"),
    (false, true) => concat!(env!("CARGO_PKG_VERSION"), "+fail-points"),
    (true, true) => concat!(env!("CARGO_PKG_VERSION"), "+planted-bugs+fail-points"),
};
