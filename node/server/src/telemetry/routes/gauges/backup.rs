//! Gauges of scheduled backups. A schedule's values come from the replicated state, so they are the same at
//! every node and survive restarts, and the age keeps growing while no backup succeeds.

use conclave_kernel::Error;
use conclave_system::backup_schedule::{CONFIGURED, Schedules, status};
use metrics::{counter, gauge};

use crate::cluster::Cluster;
use crate::telemetry::metrics::{
    BACKUP_AGE, BACKUP_BYTES, BACKUP_FAILURES, BACKUP_INTERVAL, BACKUP_SCHEDULES,
};

/// Reads the gauges, just before they are written out.
pub fn observe(cluster: &Cluster) -> Result<(), Error> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(()) };
    cluster.view_now(|view, now_ms| {
        let written = Schedules::load(view, &unsealed.barrier)?.by_name;
        gauge!(BACKUP_SCHEDULES).set((written.len() + usize::from(cluster.backup.is_some())) as f64);
        let configured = cluster.backup.iter().map(|schedule| (CONFIGURED, schedule));
        for (name, schedule) in
            written.iter().map(|(name, schedule)| (name.as_str(), schedule)).chain(configured)
        {
            gauge!(BACKUP_INTERVAL, "schedule" => name.to_owned()).set(schedule.interval_s as f64);
        }
        status::each(view, &unsealed.barrier, |name, status| {
            let bytes = status.last.as_ref().map_or(0, |last| last.bytes);
            gauge!(BACKUP_AGE, "schedule" => name.to_owned()).set(status.age_ms(now_ms) as f64 / 1_000.0);
            gauge!(BACKUP_BYTES, "schedule" => name.to_owned()).set(bytes as f64);
            counter!(BACKUP_FAILURES, "schedule" => name.to_owned()).absolute(status.failures);
        })
    })
}
