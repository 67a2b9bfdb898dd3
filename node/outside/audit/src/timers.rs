//! A pool of reusable timers. Starting or stopping a timer takes a lock of the whole runtime, whereas moving
//! a running timer to a later moment takes no lock.

use std::pin::Pin;
use std::time::Duration;

use conclave_runtime::per_cpu::PerCpu;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

/// Maximum number of spare timers for each processor.
const SPARE_MAX: usize = 64;

/// The spare timers for the tasks of one runtime. A spare timer that expires wakes the task that used it
/// last, which does no harm.
#[derive(Default)]
pub(super) struct Timers(PerCpu<Mutex<Vec<Pin<Box<Sleep>>>>>);

impl Timers {
    /// Returns the output of `future`, or `None` if it does not finish within `limit`.
    pub(super) async fn timeout<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        let deadline = Instant::now() + limit;
        let spare = self.0.local();
        let mut timer = spare.lock().pop().unwrap_or_else(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().reset(deadline);

        let output = tokio::select! {
            biased;
            output = future => Some(output),
            () = &mut timer => None,
        };

        let mut spare = spare.lock();
        if spare.len() < SPARE_MAX {
            spare.push(timer);
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_wait_has_its_whole_limit_and_no_more() {
        let (timers, limit) = (Timers::default(), Duration::from_secs(2));
        for pause in [Duration::ZERO, limit / 4, 2 * limit] {
            assert!(timers.timeout(limit, sleep(limit / 2)).await.is_some());
            sleep(pause).await;
            let began = Instant::now();
            assert!(timers.timeout(limit, pending::<()>()).await.is_none());
            assert_eq!(began.elapsed(), limit);
        }
    }
}
