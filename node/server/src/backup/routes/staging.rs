//! The steps of a restore: fill the spare slot, merge it with the state in use, and switch slots by a single write.
//!
//! The cluster serves meanwhile, so the merge is repeated for the keys that change. Writes are paused while
//! the last changes are merged. The switch applies only if that pause is still in force, so the merge misses
//! no acknowledged write.
//!
//! Replacing 1.6 million records in place would stop all nodes for 50 seconds. Going through the log also
//! lets a node that was down make the same switch when it is back.
//!
//! If more than 400,000 keys change, everything is merged again. The pause is a record: every other
//! transaction requires its absence, and the switch requires it and deletes it. It expires, so that a killed
//! node holds nobody up for long. If the last round outlasts it, the switch conflicts, and the next pause is
//! twice as long.

use std::collections::VecDeque;
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::{Backup, Kind, plain_key};
use conclave_kernel::hold::{self, Hold};
use conclave_kernel::restore::{undo_key, unsaved_state_key};
use conclave_kernel::stored::has_expired;
use conclave_kernel::{Context, Error, View};
use conclave_proto::backoff;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use conclave_storage::ChangedKeys;
use conclave_system::restore::{Lineage, Merger};
use conclave_system::seal;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::upload::newest_keys;
use crate::backup::handover::Handover;
use crate::backup::slot::{self, PAUSE_KEY, RestoreMarker, Slot};
use crate::backup::{self, Contents, FormatError, Record, part_of};
use crate::cluster::Cluster;
use crate::cluster::backups::replaced_state_ms;
use crate::failure::Failure;

/// The approximate size of the records in one transaction. Other writes wait while one is applied.
const PIECE_BYTES: usize = 256 * 1024;
/// The maximum number of records that one transaction deletes.
const PIECE_DELETES: usize = 4000;
/// The maximum number of pieces that were read from the file and wait to be written.
const PIECES_WAITING_MAX: usize = 2;
/// A restore that has written nothing for this long counts as abandoned.
const GIVEN_UP_MS: u64 = 10 * 60 * 1000;
/// Maximum number of attempts for a piece whose outcome is not known.
const TRIES_MAX: usize = 20;
/// The most attempts at the switch. An attempt fails if the keys or the nodes change at that moment, or if
/// the pause of writes runs out.
const SWITCHES_MAX: u32 = 10;
/// The maximum number of log entries that are made to drop records which expired during the restore. Each
/// entry drops up to 256 records.
const EXPIRED_PIECES_MAX: usize = 64;
/// How often the restore's note is renewed while there is nothing else to write. See [`Staging`].
const RENEWAL: Duration = Duration::from_secs(60);
/// Writes are paused once a round of the merge has had at most this many keys, or after `ROUNDS_MAX` rounds.
const FEW_KEYS: usize = 500;
const ROUNDS_MAX: usize = 8;
/// How long writes are paused at the first attempt to switch. The time doubles with each attempt, for slow clusters.
const PAUSE_MS: u64 = 2_000;
const PAUSE_MS_MAX: u64 = 32_000;
/// How long a failed restore tries to remove its note.
const CLEANUP: Duration = Duration::from_secs(2);

/// A restore in progress. It writes a record with its ID, the *note*. Each of its transactions requires that
/// the note is unchanged, and renews it. So of two concurrent restores, the later one wins.
pub(super) struct Staging<'a> {
    cluster: &'a Cluster,
    marker: RestoreMarker,
    /// This restore's ID, which the note contains.
    id: [u8; 16],
    /// The revision of the note, as this restore last wrote it.
    note_revision: u64,
    /// When the note was last written.
    note_written_at: Instant,
    /// Collects the keys that change in the slot in use.
    changed: Arc<ChangedKeys>,
}

impl<'a> Staging<'a> {
    /// Begins a restore by writing its note. Each transaction requires that `marker` is unchanged, because
    /// after another switch of slots it would delete the records being served. The state that the last restore
    /// replaced must be saved.
    pub(super) async fn begin(cluster: &'a Cluster, marker: RestoreMarker) -> Result<Self, Failure> {
        let changed = cluster.reader.changes().collect_keys(match marker.slot {
            Slot::First => |key| slot::has_slots(key) && !slot::is_second(key),
            Slot::Second => slot::is_second,
        });
        let note_revision =
            cluster.view(|view| view.stamp(&slot::note_key()))?.map_or(0, |note| note.revision);
        let mut staging = Self {
            cluster,
            marker,
            id: rand::random(),
            note_revision,
            note_written_at: Instant::now(),
            changed,
        };

        let mut txn = Txn::default();
        txn.delete(PAUSE_KEY);
        // Delete the spare slot's mount table, so that the half-filled slot is never taken for a complete state.
        txn.delete(plain_key(Kind::Mounts));
        staging.write(staging.target().place(txn)).await?;
        hit(Point::RestoreMarked);
        Ok(staging)
    }

    pub(super) fn target(&self) -> Slot {
        self.marker.slot.other()
    }

    /// Overwrites the spare slot with the records of the backup.
    pub(super) async fn fill(&mut self, file: File, is_own: bool) -> Result<(), Failure> {
        let (sender, mut pieces) = mpsc::channel(PIECES_WAITING_MAX);
        let reading = tokio::task::spawn_blocking(move || send_pieces(file, is_own, &sender));

        let cluster = self.cluster;
        let slot = self.target();
        let mut from = Vec::new();
        let mut overwrite = |wanted: &mut VecDeque<Record>| {
            run_blocking(|| {
                cluster.view_slot(slot, |view| slot::overwrite(slot, view, &mut from, wanted, PIECE_DELETES))
            })
        };

        while let Some(mut wanted) = pieces.recv().await {
            // Skip expired records. If they were written, they would be counted until they are dropped.
            let now_ms = self.now_ms();
            wanted.retain(|record| !has_expired(record.expires_at_ms, now_ms));
            while !wanted.is_empty() {
                self.write(overwrite(&mut wanted)?).await?;
            }
        }
        reading.await.map_err(Failure::internal)?.map_err(unreadable)?;

        // Delete what the slot still has beyond the backup's last record.
        loop {
            let rest = overwrite(&mut VecDeque::new())?;
            if rest.is_empty() {
                break;
            }
            self.write(rest).await?;
        }
        hit(Point::RestoreDeleted);
        Ok(())
    }

    /// Merges, and switches to the restored slot. The cluster keeps its keys. `is_foreign` says whether
    /// another cluster made the backup.
    pub(super) async fn merge_and_switch(
        &mut self,
        merger: &mut Merger,
        lineage: &Lineage,
        is_foreign: bool,
    ) -> Result<(), Failure> {
        self.merge(merger).await?;

        for attempt in 0..SWITCHES_MAX {
            // Follow the changes until few are left, so that the pause is short.
            for _ in 0..ROUNDS_MAX {
                if self.merge_changes(merger).await? <= FEW_KEYS {
                    break;
                }
            }

            // Pause the writes, and merge the last changes.
            let pause_ms = backoff::doubled_ms(PAUSE_MS, attempt, PAUSE_MS_MAX);
            let mut pause = Txn::default();
            pause.put_until(PAUSE_KEY, self.id.to_vec(), self.now_ms() + pause_ms);
            self.write(pause).await?;
            let pause_revision = self.note_revision;
            self.merge_changes(merger).await?;

            // The switch requires the pause's record, so it conflicts if the pause has ended and writes have
            // resumed.
            let mut txn = self
                .cluster
                .plan(&*newest_keys(self.cluster)?, |ctx| self.plan_keeping_keys(ctx, is_foreign))?;
            txn.require(PAUSE_KEY, pause_revision);
            txn.delete(PAUSE_KEY);
            if self.try_switch(txn, lineage).await? {
                return Ok(());
            }
        }
        Err(kept_changing())
    }

    /// Switches to a backup whose keys replace the cluster's.
    pub(super) async fn hand_over(
        &mut self,
        contents: &Contents,
        lineage: &Lineage,
        is_foreign: bool,
    ) -> Result<(), Failure> {
        for _ in 0..SWITCHES_MAX {
            let txn = self
                .cluster
                .plan(&*newest_keys(self.cluster)?, |ctx| self.plan_handover(ctx, contents, is_foreign))?;
            if self.try_switch(txn, lineage).await? {
                return Ok(());
            }
        }
        Err(kept_changing())
    }

    /// Commits the switch together with the new lineage. Returns `false` if the switch conflicted and can be
    /// planned again, because no other restore has taken over.
    async fn try_switch(&mut self, mut txn: Txn, lineage: &Lineage) -> Result<bool, Failure> {
        let mut put_lineage = Txn::default();
        lineage.put(&mut put_lineage);
        txn.append(self.target().place(put_lineage));

        hit(Point::RestoreFinish);
        match self.commit(txn).await {
            Err(Failure::Overloaded(_)) if self.own_note_revision()?.is_some() => Ok(false),
            done => done.map(|()| true),
        }
    }

    async fn merge(&mut self, merger: &mut Merger) -> Result<(), Failure> {
        let cluster = self.cluster;
        let slot = self.target();
        while !merger.is_done() {
            let txn = run_blocking(|| cluster.view_slot(slot, |view| next_batch(cluster, view, merger)))?;
            self.write(slot.place(txn)).await?;
        }
        Ok(())
    }

    /// Merges the keys that have changed since the last call. Returns their number, or `usize::MAX` if it is not
    /// known which keys have changed.
    async fn merge_changes(&mut self, merger: &mut Merger) -> Result<usize, Failure> {
        // A log entry is visible a moment before its keys are collected, so wait until the collection has
        // reached the note.
        while self.cluster.reader.changes().end().index < self.note_revision {
            if self.note_written_at.elapsed() > RENEWAL {
                return Err(kept_changing());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        let key_at = |stored_key: Vec<u8>| Some(self.marker.slot.key_at(&stored_key)?.into_owned());
        let keys: Option<Vec<_>> =
            run_blocking(|| Some(self.changed.take()?.into_iter().filter_map(key_at).collect()));
        let count = keys.as_ref().map_or(usize::MAX, Vec::len);
        if count > 0 && !planted::is(Bug::LateChangesUnmerged) {
            merger.follow(keys);
            self.merge(merger).await?;
        }
        Ok(count)
    }

    /// Removes the note and any pause. If that fails, they expire by themselves.
    pub(super) async fn end(self, has_switched: bool) {
        let key = slot::note_key();
        let mut txn = Txn::default();
        txn.require(key.clone(), self.note_revision);
        txn.delete(key);
        txn.delete(PAUSE_KEY);
        if !has_switched {
            let _ends_by_itself = tokio::time::timeout(CLEANUP, self.cluster.propose_stored(txn)).await;
            return;
        }

        self.drop_expired().await;
        if let Err(error) = self.cluster.propose_stored(txn).await {
            tracing::debug!(%error, "the note of a restore stays for some minutes");
        }
        hit(Point::RestoreFinished);
    }

    fn now_ms(&self) -> u64 {
        self.cluster.optimistic_now(|_, now_ms| now_ms)
    }

    /// Drops the records that expired during the restore. The leader's search for expired records has already
    /// passed their times. Each applied log entry drops some of them, so this proposes empty transactions.
    async fn drop_expired(&self) {
        for _ in 0..EXPIRED_PIECES_MAX {
            let now_ms = self.now_ms();
            let is_due =
                matches!(self.cluster.reader.next_expiry_ms(0), Ok(Some(due_ms)) if due_ms <= now_ms);
            if !is_due || self.cluster.propose_stored(Txn::default()).await.is_err() {
                return;
            }
        }
    }

    /// Plans the switch to a state that this cluster's keys open. The keyring and the seal move to the new slot.
    fn plan_keeping_keys(&self, ctx: &mut Context<'_>, is_foreign: bool) -> Result<Txn, Error> {
        let mut txn = self.plan_marker(RestoreMarker::content(self.target(), None));
        if is_foreign {
            Hold::plan_after_restore(ctx, &mut txn)?;
        } else if let Some(held) =
            Hold::load(ctx.view, ctx.barrier)?.filter(|held| held.scope == hold::Scope::Cluster)
        {
            // Renew the hold, because everything that is restored now must be older than the hold.
            Hold { since_ms: ctx.now_ms, ..held }.put(ctx, &mut txn)?;
        }

        txn.put_until(
            unsaved_state_key(),
            ctx.now_ms.to_be_bytes().to_vec(),
            ctx.now_ms + replaced_state_ms(ctx)?,
        );

        for kind in Kind::ALL.iter().filter(|kind| part_of(&[kind.byte()]) == Some(Backup::Keys)) {
            let key = plain_key(*kind);
            let [old, new] = [self.marker.slot, self.target()].map(|slot| slot.stored_key(&key).into_owned());
            let found = ctx.view.get(&key)?;
            txn.require(old.clone(), found.as_ref().map_or(0, |record| record.revision));
            // Move the record instead of copying it. Otherwise key shares that are replaced later would still
            // open the seal in the spare slot.
            txn.delete(old);
            match found {
                Some(record) => txn.put(new, record.sealed),
                None => txn.delete(new),
            }
        }
        Ok(txn)
    }

    /// Plans the switch to a backup that brings its own keys. The records that the cluster needs to continue
    /// are handed over to those keys.
    fn plan_handover(
        &self,
        ctx: &mut Context<'_>,
        contents: &Contents,
        is_foreign: bool,
    ) -> Result<Txn, Error> {
        let (config, _) =
            seal::load_config(ctx.view)?.ok_or_else(|| Error::Corrupt("the seal is missing".to_owned()))?;
        let recipient =
            contents.recipient.as_ref().ok_or_else(|| Error::invalid("the backup names no key"))?;

        let mut own_records = Txn::default();
        let handover =
            Handover::plan(ctx, &config, recipient, contents.signed.clone(), !is_foreign, &mut own_records)?;
        let mut txn = self.plan_marker(RestoreMarker::content(self.target(), Some(&handover)));
        txn.append(own_records);
        Ok(txn)
    }

    fn plan_marker(&self, content: Vec<u8>) -> Txn {
        let key = plain_key(Kind::RestoreMarker);
        let mut txn = Txn::default();
        txn.require(key.clone(), self.marker.revision);
        txn.put(key, content);
        txn.delete(undo_key());
        txn
    }

    /// Commits a piece before the switch. Such a piece changes nothing that is served, so an unknown outcome
    /// is reported as a failure.
    async fn write(&mut self, txn: Txn) -> Result<(), Failure> {
        if txn.is_empty() && self.note_written_at.elapsed() < RENEWAL {
            return Ok(());
        }
        self.commit(txn).await.map_err(nothing_restored)?;
        self.note_written_at = Instant::now();
        Ok(())
    }

    /// Commits a piece and renews the note with it. A piece whose outcome is unknown is proposed again: the
    /// note's revision shows whether it was applied.
    async fn commit(&mut self, mut txn: Txn) -> Result<(), Failure> {
        let key = slot::note_key();
        txn.require(key.clone(), self.note_revision);
        txn.require(plain_key(Kind::RestoreMarker), self.marker.revision);
        let given_up_ms = self.now_ms() + GIVEN_UP_MS;
        txn.put_until(key, self.id.to_vec(), given_up_ms);

        let mut may_have_committed = false;
        for _ in 0..TRIES_MAX {
            match self.cluster.propose_stored(txn.clone()).await {
                Ok(Outcome::Applied { revision }) => {
                    self.note_revision = revision;
                    return Ok(());
                }
                // A newer note of this restore means that an earlier attempt was applied.
                Ok(Outcome::Conflict { .. }) => {
                    match self.own_note_revision()?.filter(|revision| *revision > self.note_revision) {
                        Some(revision) => {
                            self.note_revision = revision;
                            return Ok(());
                        }
                        None => break,
                    }
                }
                Err(Failure::Unknown) => may_have_committed = true,
                Err(failure) if !may_have_committed => return Err(failure),
                Err(_) => break,
            }
        }

        if may_have_committed {
            return Err(Failure::Unknown);
        }
        Err(Failure::Overloaded(
            "another restore has started, or the cluster has no leader: wait for it, or start the restore \
             again"
                .to_owned(),
        ))
    }

    /// Returns the revision of the note, if the note still belongs to this restore.
    fn own_note_revision(&self) -> Result<Option<u64>, Failure> {
        let note = self.cluster.view(|view| view.get(&slot::note_key()))?;
        Ok(note.filter(|note| note.sealed[..] == self.id).map(|note| note.revision))
    }
}

/// Plans the next batch of a merge into `restored`. Blocks the thread.
pub(super) fn next_batch(
    cluster: &Cluster,
    restored: &dyn View,
    merger: &mut Merger,
) -> Result<Txn, Failure> {
    cluster.view_now(|present, now_ms| {
        // Get the keys after the view was taken, so that they open all of its records.
        let unsealed = newest_keys(cluster)?;
        Ok(cluster.plan_on(restored, now_ms, &unsealed.barrier, |ctx| merger.next_batch(ctx, present))?)
    })
}

pub(super) fn unreadable(error: FormatError) -> Failure {
    Failure::Internal(format!("the verified backup could not be read again: {error}"))
}

fn kept_changing() -> Failure {
    Failure::Overloaded(
        "the cluster changed faster than the restore could follow; nothing was restored: try again"
            .to_owned(),
    )
}

/// Reports an unknown outcome as "nothing was restored", because no step before the switch changes what is
/// served.
pub(super) fn nothing_restored(failure: Failure) -> Failure {
    match failure {
        Failure::Unknown => Failure::Overloaded(
            "the cluster lost its leader while the backup was imported; nothing was restored: start the \
             restore again"
                .to_owned(),
        ),
        failure => failure,
    }
}

/// Reads the backup, and sends the records that come back in pieces of about `PIECE_BYTES`. Blocks the thread.
fn send_pieces(file: File, is_own: bool, sender: &mpsc::Sender<VecDeque<Record>>) -> Result<(), FormatError> {
    let send =
        |piece| sender.blocking_send(piece).map_err(|_| std::io::Error::other("the restore has ended"));
    let mut piece = VecDeque::new();
    let mut bytes = 0;
    backup::read(BufReader::new(file), &mut |record| {
        let comes_back = match part_of(&record.key) {
            Some(Backup::Restored(_)) => true,
            Some(Backup::Keys) => !is_own,
            _ => false,
        };
        if comes_back {
            bytes += record.key.len() + record.sealed.len();
            piece.push_back(record);
        }

        if bytes < PIECE_BYTES {
            return Ok(());
        }
        bytes = 0;
        send(std::mem::take(&mut piece))
    })?;
    Ok(send(piece)?)
}
