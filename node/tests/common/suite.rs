//! What `deploy/build/setup` has installed for the tests. Under plain cargo that may be nothing.

use std::io::Write as _;
use std::path::{Path, PathBuf};

/// A target of the Makefile that runs tests. Its setup includes that of the ones before it.
#[derive(Clone, Copy)]
pub enum Suite {
    Basic,
    /// With outside servers, a browser or root.
    External,
    #[allow(dead_code, reason = "not every program has such tests")]
    Extended,
}

impl Suite {
    /// Whether the suite's programs are not installed. It then reports the test as skipped.
    pub fn is_skipped(self) -> bool {
        let target = match self {
            Self::Basic => "test",
            Self::External => "test-external",
            Self::Extended => "test-all",
        };
        let is_missing = !installed("setup").join(target).exists();
        if is_missing {
            // Cargo would hide what `eprintln!` prints in a test that passes.
            writeln!(std::io::stderr(), "SKIPPED: `make {target}` installs what this test needs")
                .expect("standard error is open");
        }
        is_missing
    }
}

/// A path in cargo's target folder, where the setup installs.
pub fn installed(path: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(path)
}
