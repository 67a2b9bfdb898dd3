//! Revokes the secrets of very many leases in bulk ([`bulk`]), before each lease is processed by itself, and
//! remembers which secrets are gone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_drivers::ExternalExecutor;
use conclave_kernel::due::{Entry, Item};
use conclave_kernel::external_change::ExternalChange;
use conclave_runtime::blocking::run_blocking;
use conclave_system::lease::bulk::{self, Page};
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::leadership;
use crate::cluster::Cluster;
use crate::registry::ENGINES;

/// For how long a pass starts new pages, and how long a page may take. All other due work waits meanwhile.
const PASS_MAX: Duration = Duration::from_secs(2);
const PAGE_MAX: Duration = Duration::from_secs(1);
/// Pause after a pass in which a revocation failed: a database that hangs must not hold up the others again and again.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);
/// If more lease ids than this are in memory, the next pass forgets them. Their revocations are then
/// repeated.
const REVOKED_MAX: usize = 100_000;

/// The ids of leases whose secrets are gone.
pub type Revoked = Arc<BTreeSet<String>>;

#[derive(Default)]
pub struct BulkRevocation {
    revoked: Revoked,
    /// The key in the index of due work up to which passes were made.
    covered: Vec<u8>,
    paused_until: Option<Instant>,
}

impl BulkRevocation {
    pub fn revoked(&self) -> Revoked {
        Arc::clone(&self.revoked)
    }

    /// Frees the memory, once nothing is due any more.
    pub fn forget(&mut self) {
        *self = Self { paused_until: self.paused_until, ..Self::default() };
    }

    /// Makes a pass of bulk revocations if the next due `entries` are the first of very many leases.
    pub async fn run_before(
        &mut self,
        entries: &[Entry],
        cluster: &Cluster,
        executor: &Arc<dyn ExternalExecutor>,
    ) {
        let is_owner = |entry: &Entry| matches!(entry.item, Item::Owner(_));
        let is_new = |entry: &&Entry| match &entry.item {
            Item::Lease(id) => entry.key > self.covered && !self.revoked.contains(id),
            Item::Owner(_) => entry.key > self.covered,
            Item::Token(_) | Item::Record { .. } => false,
        };

        let began = Instant::now();
        if self.paused_until.is_some_and(|until| began < until) {
            return;
        }

        // Prefer the entry of an owner to that of a single lease.
        let Some(first) = entries.iter().filter(is_new).min_by_key(|entry| !is_owner(entry)) else { return };
        let Some(at_ms) = leadership::confirm(cluster).await else { return };

        if self.revoked.len() > REVOKED_MAX {
            self.forget();
        }
        self.covered.clone_from(&first.key);

        let mut from = None;
        let mut under_way = JoinSet::new();
        // A page is read while the one before it is revoked.
        while let Some(Page { revocations, next }) = read_page(cluster, at_ms, first, from.as_deref()) {
            if !is_owner(first)
                && let Some(last) = &next
            {
                self.covered.clone_from(last);
            }
            if revocations.is_empty() || !self.finish(&mut under_way).await {
                break;
            }

            under_way.spawn(revoke(Arc::clone(executor), revocations));
            from = next;
            if from.is_none() || began.elapsed() >= PASS_MAX {
                break;
            }
        }
        self.finish(&mut under_way).await;
    }

    /// Waits for the page that is under way, and returns whether all of it was revoked.
    async fn finish(&mut self, under_way: &mut JoinSet<Vec<Option<String>>>) -> bool {
        let Some(Ok(ids)) = under_way.join_next().await else { return true };
        let are_all_revoked = ids.iter().all(Option::is_some);
        Arc::make_mut(&mut self.revoked).extend(ids.into_iter().flatten());
        if !are_all_revoked {
            self.paused_until = Some(Instant::now() + FAILURE_PAUSE);
        }
        are_all_revoked
    }
}

/// Reads a page of revocations. Returns `None` on an error, which is reported when each lease is processed by
/// itself.
fn read_page(cluster: &Cluster, at_ms: u64, first: &Entry, from: Option<&[u8]>) -> Option<Page> {
    let unsealed = cluster.seal.unsealed()?;
    run_blocking(|| cluster.plan_at(Some(at_ms), &unsealed, |ctx| bulk::page(ctx, ENGINES, first, from))).ok()
}

/// Runs the revocations concurrently. Returns the lease id for each that succeeded, and `None` for each that
/// failed.
async fn revoke(
    executor: Arc<dyn ExternalExecutor>,
    revocations: Vec<(String, ExternalChange)>,
) -> Vec<Option<String>> {
    let deadline = Instant::now() + PAGE_MAX;
    let results = join_all(revocations.iter().map(|(_, change)| executor.change(change, deadline))).await;
    revocations.into_iter().zip(results).map(|((id, _), result)| result.ok().map(|()| id)).collect()
}
