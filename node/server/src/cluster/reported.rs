//! The leader's queue of client activity that the members have reported, until it is checked for alerts.

use conclave_proto::peer::Activity;
use parking_lot::Mutex;

use crate::telemetry::metrics;

/// The most activities that may wait: at a member while there is no leader, and at the leader until they are
/// checked.
pub const WAITING_MAX: usize = 20_000;

/// The name of this work in logs and metrics.
pub const WHAT: &str = "raising alerts";

#[derive(Default)]
pub struct Reported(Mutex<Vec<Activity>>);

impl Reported {
    /// Queues activities. Any that exceed [`WAITING_MAX`] are dropped.
    pub fn add(&self, activities: Vec<Activity>) {
        let mut waiting = self.0.lock();
        let room = WAITING_MAX.saturating_sub(waiting.len());
        if activities.len() > room {
            metrics::background_failure(WHAT, "overload");
        }
        waiting.extend(activities.into_iter().take(room));
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn take(&self) -> Vec<Activity> {
        std::mem::take(&mut self.0.lock())
    }
}
