//! How much programs waited for a processor or a disk of this machine, as Linux tells it (pressure
//! stall information).
//!
//! An outage is compared with these figures before a server is blamed, because no cluster elects a leader
//! while all of its nodes wait for a processor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;

use crate::client::Shared;

/// The pause between two samples. The kernel adds up its figures every two seconds.
const PAUSE: Duration = Duration::from_secs(1);
const SPAN_US: u64 = 2_000_000;

/// Microseconds in which any program had to wait, since the machine started, at one moment of the history.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    at_us: u64,
    processor_us: u64,
    disk_us: u64,
}

/// How long programs waited for a processor and for a disk, in percent of the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Waited {
    pub for_processor: u64,
    pub for_disk: u64,
}

/// Takes samples for as long as a run lasts.
pub struct Watch {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Sample>>,
}

impl Watch {
    pub fn begin(shared: Arc<Shared>) -> anyhow::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::Builder::new().name("pressure".to_owned()).spawn(move || {
            let mut samples = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                samples.extend(sample(shared.recorder.now()));
                std::thread::sleep(PAUSE);
            }
            samples
        })?;
        Ok(Self { stop, thread })
    }

    pub fn end(self) -> anyhow::Result<Vec<Sample>> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().ok().context("the watch on the machine panicked")
    }
}

/// Reads the current totals, or returns `None` if the kernel does not report them.
fn sample(at_us: u64) -> Option<Sample> {
    let total =
        |resource: &str| total_in(&std::fs::read_to_string(format!("/proc/pressure/{resource}")).ok()?);
    Some(Sample { at_us, processor_us: total("cpu")?, disk_us: total("io")? })
}

fn total_in(text: &str) -> Option<u64> {
    text.lines().find(|line| line.starts_with("some "))?.rsplit_once("total=")?.1.parse().ok()
}

/// Returns how much programs waited around the time from `from` to `until`.
pub fn around(samples: &[Sample], (from, until): (u64, u64)) -> Option<Waited> {
    let first = samples.iter().rev().find(|sample| sample.at_us <= from).or(samples.first())?;
    let last = samples.iter().find(|sample| sample.at_us >= until + SPAN_US).or(samples.last())?;
    let lasted = last.at_us.checked_sub(first.at_us).filter(|lasted| *lasted > 0)?;
    let percent = |waited: u64| (waited * 100 / lasted).min(100);
    Some(Waited {
        for_processor: percent(last.processor_us - first.processor_us),
        for_disk: percent(last.disk_us - first.disk_us),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_words_are_understood() {
        let text = "some avg10=88.88 avg60=91.87 avg300=87.12 total=1926627005\nfull avg10=0.00 total=7\n";
        assert_eq!(total_in(text), Some(1_926_627_005));
        assert_eq!(total_in("full total=7\n"), None);
    }

    #[test]
    fn waiting_is_told_for_the_time_around_an_outage() {
        let sample = |seconds: u64, processor_us, disk_us| Sample {
            at_us: seconds * 1_000_000,
            processor_us,
            disk_us,
        };
        let samples = [
            sample(0, 0, 0),
            sample(4, 0, 0),
            sample(8, 3_000_000, 1_000_000),
            sample(12, 4_000_000, 1_000_000),
        ];
        let waited = around(&samples, (4_500_000, 6_000_000));
        assert_eq!(waited, Some(Waited { for_processor: 75, for_disk: 25 }));
        assert_eq!(around(&samples[..1], (0, 1)), None, "one sample tells nothing");
        assert_eq!(around(&[], (0, 1)), None);
    }
}
