//! Gauges of work that keeps failing in other systems, and of how late due work is. A background task sets
//! them, because they read many records.

use conclave_kernel::failing::{Work, overview};
use conclave_kernel::hold::Hold;
use conclave_kernel::{Error, due};
use conclave_system::hold::Backlog;
use conclave_system::lease;
use metrics::gauge;

use crate::cluster::Cluster;
use crate::registry::ENGINES;
use crate::telemetry::metrics::{
    FAILING_SECONDS, HELD_WORK, LATE_SECONDS, LEASES_IRREVOCABLE, PASSWORDS_FAILING, ROTATIONS_FAILING,
};

/// Sets the gauges. Unless this node `leads`, it sets only the gauge of irrevocable leases. May read many
/// records.
pub fn observe(cluster: &Cluster, leads: bool) -> Result<(), Error> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(()) };
    let barrier = &unsealed.barrier;
    cluster.plan(&unsealed, |ctx| {
        let view = ctx.view;
        let now_ms = ctx.now_ms;
        let revocations = overview(view, barrier, Work::Revocation, now_ms)?;
        let irrevocable = revocations.count + lease::revoke::unreadable(view, barrier)?.len() as u64;
        gauge!(LEASES_IRREVOCABLE).set(irrevocable as f64);
        if !leads {
            return Ok(());
        }

        let seconds = |ms: u64| ms as f64 / 1_000.0;
        let rotations = overview(view, barrier, Work::Rotation, now_ms)?;
        gauge!(ROTATIONS_FAILING).set(rotations.count as f64);
        let passwords = overview(view, barrier, Work::Password, now_ms)?;
        gauge!(PASSWORDS_FAILING).set(passwords.count as f64);

        for (work, seen) in
            [(Work::Revocation, revocations), (Work::Rotation, rotations), (Work::Password, passwords)]
        {
            let failing_ms = seen.oldest_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
            gauge!(FAILING_SECONDS, "work" => work.name()).set(seconds(failing_ms));
        }

        let backlog = match Hold::load(view, barrier)? {
            Some(hold) => conclave_system::hold::backlog(&hold, ctx, ENGINES)?,
            None => Backlog { late_ms: due::late_ms(view, now_ms)?, ..Backlog::default() },
        };
        gauge!(LATE_SECONDS).set(seconds(backlog.late_ms));
        gauge!(HELD_WORK, "work" => Work::Revocation.name()).set(backlog.revocations as f64);
        gauge!(HELD_WORK, "work" => Work::Rotation.name()).set(backlog.rotations as f64);
        Ok(())
    })
}
