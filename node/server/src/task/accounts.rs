//! Revokes the tokens that have outlived their user or role in a state that an earlier release has made.
//!
//! Every node of this release refuses such tokens from the start. This deletes them, with their leases, once the upgrade can
//! no longer be undone. The same happens after a backup of an earlier release is restored.

use std::sync::Arc;
use std::time::Duration;

use conclave_access::token::{clear, live};
use conclave_kernel::mount::AccountCheck;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;
use conclave_runtime::blocking::run_blocking;

use super::background_job::commit;
use super::leadership::unsealed_leader;
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::telemetry::jobs::Job;

const PAUSE: Duration = Duration::from_secs(1);
const IDLE_PERIOD: Duration = Duration::from_secs(4);

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        if !cluster.has_newest_format() {
            continue;
        }
        let Some(unsealed) = unsealed_leader(&cluster) else { continue };
        let planned = run_blocking(|| cluster.plan(&unsealed, plan));
        let count = planned.as_ref().ok().and_then(|planned| Some(planned.as_ref()?.1));
        if commit(&cluster, planned.map(|planned| Some(planned?.0)), &job).await == Ok(true) {
            tracing::info!(
                count,
                "revoked the tokens of the users and roles that were deleted before the upgrade"
            );
        }
    }
}

/// Plans the check unless it was made, and returns the number of tokens that it revokes.
fn plan(ctx: &mut Context<'_>) -> Result<Option<(Txn, u64)>, Error> {
    let table = MountTable::load_shared(ctx.view, ctx.barrier)?;
    if table.account_check.is_some() || !RestoreMarker::load(ctx.view)?.is_whole() {
        return Ok(None);
    }

    let revoked_tokens = live::count_without_account(ctx)?;
    let account_check = Some(AccountCheck { at_ms: ctx.now_ms, revoked_tokens });
    let mut txn = MountTable { account_check, ..MountTable::clone(&table) }.into_txn(ctx)?;
    for mount in table.iter().filter(|mount| mount.is_auth() && revoked_tokens > 0) {
        clear::put_for_accounts(ctx, &mut txn, mount)?;
    }
    Ok(Some((txn, revoked_tokens)))
}
