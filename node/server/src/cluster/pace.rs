//! When background tasks wake. Waking an idle process costs more than most of their rounds, so they wake together, and seldom
//! while nothing changes.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::Cluster;

/// How long after a change a task keeps using its short pause.
const IDLE_AFTER: Duration = Duration::from_secs(3);

/// Sleeps until the next multiple of `period` since the start of Raft that is at least half a period away.
pub fn tick(cluster: &Cluster, period: Duration) -> Sleep {
    sleep_until(next_tick(cluster.started, period))
}

fn next_tick(origin: Instant, period: Duration) -> Instant {
    let latest = Instant::now() + period * 3 / 2;
    latest - Duration::from_nanos(((latest - origin).as_nanos() % period.as_nanos()) as u64)
}

/// Paces a task whose work depends only on the state, the leader and the seal.
pub struct Pace<'a> {
    cluster: &'a Cluster,
    pause: Duration,
    idle_period: Duration,
    applied: watch::Receiver<u64>,
    sealed: watch::Receiver<bool>,
    /// The applied index, the leader, and whether the node was sealed, as of the last wait.
    seen: Option<(u64, Option<u64>, bool)>,
    /// When the task stops using its short pause, unless something changes before.
    idle_from: Instant,
}

impl<'a> Pace<'a> {
    pub fn new(cluster: &'a Cluster, pause: Duration, idle_period: Duration) -> Self {
        Self {
            cluster,
            pause,
            idle_period,
            applied: cluster.reader.applied(),
            sealed: cluster.seal.watch(),
            seen: None,
            idle_from: Instant::now(),
        }
    }

    /// Keeps the short pause, for work that no change will announce.
    pub fn stay_active(&mut self) {
        self.idle_from = Instant::now() + IDLE_AFTER;
    }

    /// Returns a cluster time before which the next round will begin. Work that falls due earlier needs
    /// [`Pace::stay_active`].
    pub fn horizon_ms(&self) -> u64 {
        self.cluster.now_ms() + 2 * self.idle_period.as_millis() as u64
    }

    /// Waits for the next round. If something has changed recently, waits for the short pause. In an idle
    /// cluster, waits until the next change or tick.
    pub async fn wait(&mut self) {
        let leader = self.cluster.leader();
        let present = (*self.applied.borrow_and_update(), leader, *self.sealed.borrow_and_update());
        if self.seen.replace(present) != Some(present) {
            self.stay_active();
        }

        if Instant::now() < self.idle_from {
            return sleep(self.pause).await;
        }
        tokio::select! {
            biased;
            () = tick(self.cluster, self.idle_period) => {}
            Ok(()) = self.applied.changed() => {}
            Ok(()) = self.sealed.changed() => {}
            () = self.cluster.raft().leader_change(leader, 2 * self.idle_period) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tasks_wake_together_and_never_at_once() {
        let origin = Instant::now();
        for (now_ms, tick_s) in [(0, 1), (490, 1), (990, 2), (1_003, 2)] {
            sleep_until(origin + Duration::from_millis(now_ms)).await;
            assert_eq!(next_tick(origin, Duration::from_secs(1)), origin + Duration::from_secs(tick_s));
        }
    }
}
