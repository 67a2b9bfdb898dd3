//! Work that blocks its thread, and the share of the processors that it may take.

use tokio::runtime::{Handle, RuntimeFlavor};

pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns how many processors long reads and password hashes may use: half of them, and at least one.
pub fn spare_processors() -> usize {
    (processors() / 2).max(1)
}

/// Runs a step that may take long. On a multi-threaded runtime, other threads take over this thread's tasks
/// meanwhile.
pub fn run_blocking<T>(run: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(run),
        _ => run(),
    }
}
