//! How much time the machine itself has taken from a request. No fault touches what is measured here.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;

/// Half of the time for which a server lets a request wait. If the machine took as much, no outcome says anything about the server.
pub const STARVED: Duration = Duration::from_millis(2500);
const PAUSE: Duration = Duration::from_millis(50);
/// A pause and a sync that take longer than this together have met a stall.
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
    pub took: Duration,
    /// The number of runnable threads on the machine, per processor.
    pub runnable: f64,
}

/// Measures how long it takes to sleep and then sync a file beside the nodes' disks, until `stop` is set.
/// This runs on the clients' threads, so their delays count too.
pub async fn watch(path: PathBuf, stop: Arc<AtomicBool>) -> anyhow::Result<Vec<Sample>> {
    let file = Arc::new(File::create(&path)?);
    let processors = std::thread::available_parallelism()?.get() as f64;
    let (mut samples, mut began) = (Vec::new(), Instant::now());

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

/// How much longer a request between these moments may have taken because of the machine.
pub fn allowance(samples: &[Sample], from: Instant, until: Instant) -> Duration {
    let first = samples.partition_point(|sample| sample.began + sample.took + AFTERMATH < from);
    let near = &samples[first..samples.partition_point(|sample| sample.began <= until)];
    let stalled: Duration = near.iter().map(|sample| sample.took.saturating_sub(USUAL)).sum();
    let waiting: f64 = near.iter().map(|sample| (sample.runnable - 1.0).max(0.0)).sum();
    STALL_WEIGHT * stalled + PER_WAITING.mul_f64(waiting / near.len().max(1) as f64)
}
