//! How scheduled backups go. The values come from the replicated state, so they are the same at every node
//! and after any restart, and the age goes on growing when there are no backups.

use conclave_core::Error;
use conclave_core::backup_schedule::{Schedules, status};
use metrics::{counter, describe_counter, describe_gauge, gauge};

use crate::cluster::Cluster;

const SCHEDULES: &str = "conclave_backup_schedules";
const AGE: &str = "conclave_backup_age_seconds";
const BYTES: &str = "conclave_backup_bytes";
const FAILURES: &str = "conclave_backup_failures_total";

pub fn describe() {
    describe_gauge!(SCHEDULES, "Backup schedules of the cluster, and that of this node's configuration.");
    describe_gauge!(
        AGE,
        "Age of the last successful backup, by schedule; before the first one, age of the schedule."
    );
    describe_gauge!(BYTES, "Size of the last successful backup, by schedule.");
    describe_counter!(FAILURES, "Failed backups, which are retried, by schedule.");
}

/// Reads the gauges, just before they are written out.
pub fn observe(cluster: &Cluster) -> Result<(), Error> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(()) };
    cluster.view_now(|view, now_ms| {
        let written = Schedules::load(view, &unsealed.barrier)?.by_name.len();
        gauge!(SCHEDULES).set((written + usize::from(cluster.backup.is_some())) as f64);
        status::each(view, &unsealed.barrier, |name, status| {
            let bytes = status.last.as_ref().map_or(0, |last| last.bytes);
            gauge!(AGE, "schedule" => name.to_owned()).set(status.age_ms(now_ms) as f64 / 1_000.0);
            gauge!(BYTES, "schedule" => name.to_owned()).set(bytes as f64);
            counter!(FAILURES, "schedule" => name.to_owned()).absolute(status.failures);
        })
    })
}
