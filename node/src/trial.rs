//! The program of `make try` and `make demo`: the full program, in which no fault can be turned on.
//!
//! It links the very crates that the tests are built from, so that `make test` need not compile them again.
//! Those crates have fail points and planted bugs in them, which this program disables before it does anything else.

#![allow(special_module_name, reason = "this program runs the very `main` of the full program")]

mod main;

use std::process::ExitCode;

fn main() -> ExitCode {
    conclave_faults::disable();
    main::main()
}
