//! The program's version.

use conclave_faults::{failpoint, planted};
pub use conclave_proto::wire::API_VERSION;

/// Returns the program's version. Builds for tests or trials have a suffix that says so.
pub fn current() -> &'static str {
    const TRIAL: &str = concat!(env!("CARGO_PKG_VERSION"), "+trial");
    if conclave_faults::is_disabled() {
        return TRIAL;
    }

    match (planted::BUILT_IN, failpoint::BUILT_IN) {
        (false, false) if cfg!(feature = "full") => env!("CARGO_PKG_VERSION"),
        (false, false) => TRIAL,
        (true, false) => concat!(env!("CARGO_PKG_VERSION"), "+planted-bugs"),
        (false, true) => concat!(env!("CARGO_PKG_VERSION"), "+fail-points"),
        (true, true) => concat!(env!("CARGO_PKG_VERSION"), "+planted-bugs+fail-points"),
    }
}
