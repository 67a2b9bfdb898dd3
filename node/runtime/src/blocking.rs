//! Work that blocks its thread, and the share of the processors that it may take.

use tokio::runtime::{Handle, RuntimeFlavor};

pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Processors that long reads and hashes of passwords may use: half of them.
pub fn spare_processors() -> usize {
    (processors() / 2).max(1)
}

/// Runs a step that may take long, while others take over the other work of its thread.
pub fn run_blocking<T>(run: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(run),
        _ => run(),
    }
}
