//! Measures stalls of the machine that runs the test, so that the servers are not blamed for them. No injected fault
//! affects these measurements.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;

/// A request is not judged if the machine may have delayed it by this much, because its outcome then says nothing
/// about the server. This is half of the time for which a server lets a request wait.
pub const STARVED: Duration = Duration::from_millis(2500);
const PAUSE: Duration = Duration::from_millis(50);
/// The time that one pause and one sync may take together. Any more counts as a stall.
const USUAL: Duration = Duration::from_millis(100);
/// A stall leaves queues and elections behind, so its length is multiplied by this weight. It also counts if
/// it ended at most `AFTERMATH` before the request.
const STALL_WEIGHT: u32 = 3;
const AFTERMATH: Duration = Duration::from_secs(3);
/// The allowance for each thread that waits for a processor, averaged over the processors.
const PER_WAITING: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub began: Instant,
    /// How long the pause and the sync took together.
    pub took: Duration,
    /// The number of runnable threads on the machine, per processor.
    pub runnable: f64,
}

/// Measures how long it takes to sleep and then sync a file beside the nodes' disks, until `stop` is set.
/// This runs on the clients' threads, so their delays count too.
pub async fn watch(path: PathBuf, stop: Arc<AtomicBool>) -> anyhow::Result<Vec<Sample>> {
    let file = Arc::new(File::create(&path)?);
    let processors = std::thread::available_parallelism()?.get() as f64;
    let mut samples = Vec::new();
    let mut began = Instant::now();

    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(PAUSE).await;
        let load = std::fs::read_to_string("/proc/loadavg")?;
        let runnable: f64 = load.split([' ', '/']).nth(3).context("/proc/loadavg is too short")?.parse()?;

        let file = Arc::clone(&file);
        tokio::task::spawn_blocking(move || file.write_all_at(b".", 0).and_then(|()| file.sync_all()))
            .await??;
        let took = began.elapsed();
        // The current thread is one of the runnable threads, and does not count.
        samples.push(Sample { began, took, runnable: (runnable - 1.0) / processors });
        began += took;
    }

    std::fs::remove_file(path)?;
    Ok(samples)
}

/// Returns how much the machine may have delayed a request that was in flight from `from` until `until`.
pub fn allowance(samples: &[Sample], from: Instant, until: Instant) -> Duration {
    let first = samples.partition_point(|sample| sample.began + sample.took + AFTERMATH < from);
    let near = &samples[first..samples.partition_point(|sample| sample.began <= until)];

    let stalled: Duration = near.iter().map(|sample| sample.took.saturating_sub(USUAL)).sum();
    let waiting: f64 = near.iter().map(|sample| (sample.runnable - 1.0).max(0.0)).sum();
    STALL_WEIGHT * stalled + PER_WAITING.mul_f64(waiting / near.len().max(1) as f64)
}
