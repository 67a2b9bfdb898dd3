//! Gathers which secrets this node's clients have read, and commits that periodically, so that a read needs
//! no log entry of its own.

use std::collections::HashSet;
use std::hash::BuildHasher as _;

use conclave_kernel::MountTable;
use conclave_kv::last_read::{HOUR_MS, Read, plan_note};
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use conclave_runtime::per_cpu::PerCpu;
use parking_lot::Mutex;

use super::Cluster;
use crate::failure::Failure;

/// Limits per processor: on the secrets remembered as noted in this hour, and on the reads that wait to be
/// committed.
const NOTED_MAX: usize = 500_000;
const PENDING_MAX: usize = 200_000;
/// Reads in one transaction.
const BATCH: usize = 512;

#[derive(Default)]
pub struct LastReads {
    gathered: PerCpu<Mutex<Gathered>>,
    /// The reads that the last commit left over. The lock lets only one commit run at a time.
    uncommitted: tokio::sync::Mutex<Vec<Read>>,
    /// Asks for a commit before the next periodic one.
    pub urgent: tokio::sync::Notify,
}

#[derive(Default)]
struct Gathered {
    hour_ms: u64,
    /// The secrets that were noted in this hour. They are kept as hashes, so that only a secret's first read
    /// allocates.
    noted: HashSet<u64>,
    pending: Vec<Read>,
}

impl LastReads {
    /// Queues a read of a secret for the next commit, unless this processor has noted one in the same hour.
    pub fn note(&self, mount_uuid: &str, path: &str, now_ms: u64) {
        let hour_ms = now_ms - now_ms % HOUR_MS;
        let mut gathered = self.gathered.local().lock();
        if gathered.hour_ms != hour_ms || gathered.noted.len() >= NOTED_MAX {
            gathered.hour_ms = hour_ms;
            gathered.noted.clear();
        }

        let hash = gathered.noted.hasher().hash_one((mount_uuid, path));
        if gathered.pending.len() < PENDING_MAX && gathered.noted.insert(hash) {
            gathered.pending.push(Read { mount_uuid: mount_uuid.to_owned(), path: path.to_owned(), hour_ms });
        }
    }
}

impl Cluster {
    /// Commits the gathered reads. If that fails or is cancelled, the remaining reads wait for the next call.
    pub async fn commit_last_reads(&self) -> Result<(), Failure> {
        let mut reads = self.last_reads.uncommitted.lock().await;
        for gathered in self.last_reads.gathered.iter() {
            if reads.len() < PENDING_MAX {
                reads.extend(std::mem::take(&mut gathered.lock().pending));
            }
        }

        if reads.is_empty() || self.is_cut_off() {
            return Ok(());
        }

        // Sort the reads, so that of two reads of one secret, the later hour is written last.
        run_blocking(|| reads.sort_unstable());
        reads.dedup();

        while !reads.is_empty() {
            let first = reads.len().saturating_sub(BATCH);
            if !self.commit_batch(&reads[first..]).await? {
                return Ok(());
            }
            reads.truncate(first);
        }
        reads.shrink_to_fit();
        Ok(())
    }

    /// Commits one batch of reads. Returns `false` if it conflicted because the mounts changed meanwhile.
    async fn commit_batch(&self, reads: &[Read]) -> Result<bool, Failure> {
        self.refresh_keys()?;
        let unsealed = self.seal.unsealed().ok_or(Failure::Sealed)?;
        let txn = run_blocking(|| {
            self.plan(&unsealed, |ctx| {
                plan_note(ctx, &*MountTable::load_shared(ctx.view, ctx.barrier)?, reads)
            })
        })?;
        Ok(txn.is_empty() || matches!(self.propose_with_retries(txn).await?, Outcome::Applied { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_noted_once_an_hour_for_each_processor() {
        let reads = LastReads::default();
        for now_ms in (0..1_000).chain(HOUR_MS..HOUR_MS + 1_000) {
            reads.note("mount", "a", now_ms);
        }
        let pending: Vec<Read> =
            reads.gathered.iter().flat_map(|gathered| gathered.lock().pending.clone()).collect();
        assert!(pending.len() <= 2 * reads.gathered.iter().count());
        let hours: HashSet<u64> = pending.iter().map(|read| read.hour_ms).collect();
        assert_eq!(hours, HashSet::from([0, HOUR_MS]));
    }
}
