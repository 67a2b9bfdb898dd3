//! No code: this crate makes `make try` and `make test` resolve the same features of libraries, so that they share them.
//!
//! It names the dependencies that only the tests' build has, and that turn on features of others. `make try` selects the whole
//! workspace, and builds neither this crate nor these dependencies. A house rule compares the two builds.
