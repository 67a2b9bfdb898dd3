//! The metrics that every request adds to. Each processor gathers its samples, and hands many of them to the recorder at once.

use std::sync::LazyLock;
use std::time::Duration;

use conclave_runtime::per_cpu::PerCpu;
use metrics::{Counter, Histogram, counter, histogram};
use parking_lot::Mutex;

use super::vault_counters;
use super::{BARRIER_SECONDS, OPERATION_LABELS, REQUEST_SECONDS, REQUESTS};

/// Samples that a processor gathers at most.
const GATHERED_MAX: usize = 256;
const STATUS_CLASSES: [&str; 3] = ["2xx", "4xx", "5xx"];

static GATHERED: LazyLock<PerCpu<Mutex<Vec<Sample>>>> = LazyLock::new(PerCpu::default);

enum Sample {
    /// An answered request. `operation` and `class` are indexes into [`OPERATION_LABELS`] and
    /// [`STATUS_CLASSES`].
    Request {
        operation: usize,
        class: usize,
        elapsed: Duration,
        /// The timer under which Vault would count the request, if any.
        timer: Option<vault_counters::Counter>,
    },
    Barrier(Duration),
}

/// The metrics of one operation. They are cached, because finding them by their labels costs as much as a
/// lookup in the state.
struct Operation {
    by_class: [Counter; STATUS_CLASSES.len()],
    seconds: Histogram,
}

/// Counts one answered request.
pub fn request(operation: &'static str, status: u16, elapsed: Duration, is_login: bool) {
    // Vault answers status checks and requests over a rate limit before its timers begin.
    let timer = if operation == "status" || status == 429 {
        None
    } else if is_login {
        Some(vault_counters::Counter::Login)
    } else {
        Some(vault_counters::Counter::Request)
    };

    let Some(operation) = OPERATION_LABELS.iter().position(|label| *label == operation) else { return };
    gather(Sample::Request { operation, class: status_class(status), elapsed, timer });
}

/// Returns the index of a status in [`STATUS_CLASSES`]. A response such as "304 Not Modified" is a success.
fn status_class(status: u16) -> usize {
    match status {
        ..400 => 0,
        400..500 => 1,
        _ => 2,
    }
}

/// Records how long one read waited for its read index.
pub fn barrier(elapsed: Duration) {
    gather(Sample::Barrier(elapsed));
}

/// Hands all gathered samples to the recorder.
pub fn flush() {
    for gathered in GATHERED.iter() {
        record(&mut gathered.lock());
    }
}

fn gather(sample: Sample) {
    let mut gathered = GATHERED.local().lock();
    gathered.push(sample);
    if gathered.len() >= GATHERED_MAX {
        record(&mut gathered);
    }
}

fn record(samples: &mut Vec<Sample>) {
    static OPERATIONS: LazyLock<[Operation; OPERATION_LABELS.len()]> = LazyLock::new(|| {
        OPERATION_LABELS.map(|operation| Operation {
            by_class: STATUS_CLASSES
                .map(|class| counter!(REQUESTS, "operation" => operation, "status" => class)),
            seconds: histogram!(REQUEST_SECONDS, "operation" => operation),
        })
    });
    static BARRIER: LazyLock<Histogram> = LazyLock::new(|| histogram!(BARRIER_SECONDS));

    for sample in samples.drain(..) {
        match sample {
            Sample::Request { operation, class, elapsed, timer } => {
                OPERATIONS[operation].by_class[class].increment(1);
                OPERATIONS[operation].seconds.record(elapsed);
                if let Some(timer) = timer {
                    timer.add("", 1e3 * elapsed.as_secs_f64());
                }
            }
            Sample::Barrier(elapsed) => BARRIER.record(elapsed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unmodified_crl_does_not_count_as_a_server_error() {
        let classes = [200, 304, 404, 503].map(|status| STATUS_CLASSES[status_class(status)]);
        assert_eq!(classes, ["2xx", "2xx", "4xx", "5xx"]);
    }
}
