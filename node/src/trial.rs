//! The program of `make try` and `make demo`: the full program, in which no fault can be turned on.
//!
//! It links the very crates that the tests are built from, so that `make test` need not compile them again.
//! Those crates have fail points and planted bugs in them, which this program disables before it does anything else.

use std::process::ExitCode;

mod main;

fn main() -> ExitCode {
    conclave_faults::disable();
    main::main()
}
