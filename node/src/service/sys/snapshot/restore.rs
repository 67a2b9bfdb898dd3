//! Restores a backup.
//!
//! The whole file is verified first. Then its records are written through Raft, in pieces, into the slot that
//! is not in use, and a single write switches slots: before it nothing has changed, and after it every node
//! has the whole backup. The old records are deleted in the background (`cluster/sweep.rs`).
//!
//! A backup of another cluster brings its keys along: from then on every node is sealed by them, and the cluster's own
//! records wait until an operator gives them ([`crate::backup::handover`]). It also puts the cluster on hold
//! ([`conclave_kernel::hold`]), even if an earlier restore has brought these keys already.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::seal;
use conclave_faults::failpoint::{Point, hit};
use conclave_kernel::crypto::{Backup, Kind, plain_key};
use conclave_kernel::hold::{self, Hold};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use conclave_proto::peer::StatusResponse;
use conclave_proto::txn::Outcome;
use conclave_storage::format;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::upload::{self, is_own, newest_keys};
use crate::backup::handover::Handover;
use crate::backup::slot::{self, RestoreMarker, Slot};
use crate::backup::{self, Contents, FormatError, Record, part_of, room};
use crate::cluster::{Cluster, sweep};
use crate::failure::Failure;
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::service::{Service, plan};

/// Bytes of records in one transaction, about: other writes wait while one is applied.
const PIECE_BYTES: usize = 256 * 1024;
/// Copies of the state that must fit on the disk: the restored records, and their log entries.
const COPIES: u64 = 2;
/// Records that one transaction deletes.
const PIECE_DELETES: usize = 1000;
/// Records that were read and wait to be brought in.
const RECORDS_WAITING_MAX: usize = 64;
/// How long after its last piece a restore counts as given up.
const GIVEN_UP_MS: u64 = 10 * 60 * 1000;
/// Maximum number of attempts for a piece whose outcome is not known.
const TRIES_MAX: usize = 20;
/// How often the switch is planned anew when the keys or the nodes change at that moment.
const SWITCHES_MAX: usize = 10;
/// Entries that are made at most to drop records that expired while they were brought in: 256 records each.
const EXPIRED_PIECES_MAX: usize = 64;
/// How long a member may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a member that does not answer is asked again, and the pause before that.
const MEMBER_PATIENCE: Duration = Duration::from_secs(10);
const MEMBER_PAUSE: Duration = Duration::from_millis(200);

pub async fn restore(service: &Service, cluster: &Arc<Cluster>, call: &Call) -> Result<Answer, Failure> {
    // Checked again after the upload, unless this very request has used the token up.
    let was_allowed = is_still_authorized(cluster, call);
    let (file, contents) = upload::take(service, call).await?;
    // The upload may have taken hours.
    service.read_index(cluster).await?;
    if was_allowed && !is_still_authorized(cluster, call) {
        return Err(Failure::TokenNotValid);
    }
    let unsealed = newest_keys(cluster)?;
    let is_own = is_own(&contents, &unsealed);
    if !is_own {
        check_foreign(&contents, call.path.ends_with("-force"))?;
        check_reversible(cluster, &contents).await?;
    }
    let data_dir = &service.node().config.data_dir;
    room::check(&cluster.reader, data_dir, COPIES).map_err(|error| Failure::invalid(error.to_string()))?;
    check_members(cluster, data_dir).await?;
    // A task of its own: a restore must not stop halfway because the client or a proxy disconnects.
    let (cluster, request_id) = (Arc::clone(cluster), call.request_id.clone());
    let restored = tokio::spawn(async move {
        tracing::warn!(request_id, is_own, "restoring a backup");
        let restored = import_backup(&cluster, file, &contents, is_own).await;
        match &restored {
            Ok(()) => tracing::warn!(request_id, "restored a backup"),
            Err(failure) => {
                tracing::warn!(request_id, why = %failure.messages().concat(), "a restore failed")
            }
        }
        restored
    });
    restored.await.map_err(Failure::internal)??;
    Ok(Answer::no_content())
}

async fn import_backup(
    cluster: &Cluster,
    file: File,
    contents: &Contents,
    is_own: bool,
) -> Result<(), Failure> {
    sweep::finish_carry_over(cluster).await.map_err(nothing_changed)?;
    let mut import = Import::begin(cluster).await.map_err(nothing_changed)?;
    hit(Point::RestoreMarked);
    import.clear().await.map_err(nothing_changed)?;
    hit(Point::RestoreDeleted);
    import.fill(file, is_own).await.map_err(nothing_changed)?;
    hit(Point::RestoreFinish);
    import.switch(contents, is_own).await?;
    import.end().await;
    hit(Point::RestoreFinished);
    // Before the answer, because the restore may have replaced the keys that this node holds.
    cluster.refresh_keys()?;
    Ok(())
}

/// Whether the caller's token and policies still allow it. A token whose last use was this request is no
/// longer valid.
fn is_still_authorized(cluster: &Cluster, call: &Call) -> bool {
    plan::authorize(cluster, call).is_ok_and(|(_, verdict)| verdict.is_ok())
}

/// The outcome of a piece does not matter before the switch.
fn nothing_changed(failure: Failure) -> Failure {
    match failure {
        Failure::Unknown => Failure::Overloaded(
            "the cluster lost its leader while the backup was imported; nothing was changed: start the \
             restore again"
                .to_owned(),
        ),
        failure => failure,
    }
}

/// Refuses a backup that cannot be restored into another cluster than the one that made it, or was not meant to be.
fn check_foreign(contents: &Contents, is_forced: bool) -> Result<(), Failure> {
    let made_by =
        format!("the backup was created by the cluster {}, or modified since", contents.cluster_id());
    if !contents.restores_anywhere() {
        return Err(Failure::invalid(format!(
            "{made_by}. It lacks the keyring and the seal configuration, which only backups of later \
             versions contain, so it can be restored only into the cluster that created it; if that cluster \
             still runs, create a new backup there"
        )));
    }
    if !is_forced {
        return Err(Failure::invalid(format!(
            "{made_by}. Restoring it replaces this cluster's keys and all its secrets with those of the \
             backup: if that is intended, use the force option (sys/storage/raft/snapshot-force), and have \
             the backup's key shares ready"
        )));
    }
    Ok(())
}

/// Refuses a restore that no operator could undo: with keys that do not open the backup, only key shares of this cluster take
/// a restore back.
async fn check_reversible(cluster: &Cluster, contents: &Contents) -> Result<(), Failure> {
    if cluster.seal_config().is_some_and(|config| config.shares() > 0) {
        return Ok(());
    }
    contents.opening_seal(&cluster.seal.configured).await.map(drop).map_err(|why| {
        Failure::invalid(format!(
            "this cluster has no key shares, which would be needed to undo the restore if the backup cannot \
             be unsealed ({why}): start its nodes with a copy of the key file or of the seal block that \
             unseals the backup, or restore into a cluster that has key shares"
        ))
    })
}

/// Refuses while a member may run a release that would not find the restored records. Once the data is marked as this release's,
/// none does.
async fn check_members(cluster: &Cluster, data_dir: &Path) -> Result<(), Failure> {
    let newest = *format::READ.end();
    if format::of(data_dir).is_ok_and(|format| format == Some(newest)) {
        return Ok(());
    }
    for member in cluster.members() {
        let name = &member.node.name;
        match status_with_retries(cluster, member.node_id).await {
            Some(status) if status.storage_format >= newest => {}
            Some(status) => {
                let version = status.version;
                return Err(Failure::invalid(format!(
                    "{name} runs release {version}, which cannot take part in a restore: upgrade it first"
                )));
            }
            None => {
                return Err(Failure::invalid(format!(
                    "{name} does not answer, and may run an earlier release, which cannot take part in a restore: start it, or \
                     remove it ('conclave operator raft remove-peer {name}')"
                )));
            }
        }
    }
    Ok(())
}

/// A node that has just joined may not answer at once.
async fn status_with_retries(cluster: &Cluster, node_id: u64) -> Option<StatusResponse> {
    let until = Instant::now() + MEMBER_PATIENCE;
    loop {
        let status = cluster.status_of(node_id, Instant::now() + STATUS_TIMEOUT).await;
        if status.is_some() || Instant::now() >= until {
            return status;
        }
        tokio::time::sleep(MEMBER_PAUSE).await;
    }
}

/// A restore under way. It leaves a note, which each piece renews and requires, so that of two at once the later wins.
struct Import<'a> {
    cluster: &'a Cluster,
    marker: RestoreMarker,
    /// The id in the note.
    id: [u8; 16],
    /// The note's revision.
    noted: u64,
}

impl<'a> Import<'a> {
    async fn begin(cluster: &'a Cluster) -> Result<Self, Failure> {
        // Each piece requires this marker: if the slots were switched meanwhile, it would delete the records
        // being served.
        let mut import = Self { cluster, marker: cluster.marker()?, id: rand::random(), noted: 0 };
        import.noted = cluster.view(|view| view.stamp(&slot::note_key()))?.map_or(0, |note| note.revision);
        import.commit(Txn::default()).await?;
        Ok(import)
    }

    fn target(&self) -> Slot {
        self.marker.slot.other()
    }

    /// Deletes the records that an earlier restore has left there.
    async fn clear(&mut self) -> Result<(), Failure> {
        let (slot, mut from) = (self.target(), Vec::new());
        loop {
            let piece =
                self.cluster.view_of(slot, |view| slot::deletes(slot, view, &mut from, PIECE_DELETES))?;
            if piece.is_empty() {
                return Ok(());
            }
            self.commit(piece).await?;
        }
    }

    async fn fill(&mut self, file: File, is_own: bool) -> Result<(), Failure> {
        let (sender, mut records) = mpsc::channel(RECORDS_WAITING_MAX);
        let reading = tokio::task::spawn_blocking(move || send_records(file, is_own, &sender));
        let (mut piece, mut bytes) = (Txn::default(), 0);
        while let Some(record) = records.recv().await {
            // Brought in, it would be counted until it is dropped.
            let now_ms = self.cluster.optimistic_now(|_, now_ms| now_ms);
            if record.expires_at_ms != 0 && record.expires_at_ms <= now_ms {
                continue;
            }
            bytes += record.key.len() + record.sealed.len();
            let stored_key = self.target().stored_key(&record.key).into_owned();
            piece.put_until(stored_key, record.sealed, record.expires_at_ms);
            if bytes >= PIECE_BYTES {
                self.commit(std::mem::take(&mut piece)).await?;
                bytes = 0;
            }
        }
        reading.await.map_err(Failure::internal)?.map_err(|error| {
            Failure::Internal(format!("the verified backup could not be read again: {error}"))
        })?;
        self.commit(piece).await
    }

    /// Switches to the restored slot. Unless `has_own_keys`, the backup's keys replace the cluster's.
    async fn switch(&mut self, contents: &Contents, has_own_keys: bool) -> Result<(), Failure> {
        for _ in 0..SWITCHES_MAX {
            let unsealed = newest_keys(self.cluster)?;
            let planned = self.cluster.plan(&unsealed, |ctx| match has_own_keys {
                true => self.plan_keeping_keys(ctx, contents),
                false => self.plan_handover(ctx, contents),
            })?;
            match self.commit(planned).await {
                Err(Failure::Overloaded(_)) if self.own_note()?.is_some() => {}
                done => return done,
            }
        }
        Err(Failure::Overloaded(
            "the cluster's keys or nodes kept changing: try again in a moment".to_owned(),
        ))
    }

    /// Takes the note away; if that fails, it ends by itself, and the old records are cleared away later.
    async fn end(self) {
        self.drop_expired().await;
        let (key, mut txn) = (slot::note_key(), Txn::default());
        txn.require(key.clone(), self.noted);
        txn.delete(key);
        if let Err(error) = self.cluster.propose_stored(txn).await {
            tracing::debug!(%error, "the note of a restore stays for some minutes");
        }
    }

    /// Records that expired during the import are behind the leader's cursor for expiry. Applying any entry
    /// drops some of them.
    async fn drop_expired(&self) {
        for _ in 0..EXPIRED_PIECES_MAX {
            let now_ms = self.cluster.optimistic_now(|_, now_ms| now_ms);
            let is_due =
                matches!(self.cluster.reader.next_expiry_ms(0), Ok(Some(due_ms)) if due_ms <= now_ms);
            if !is_due || self.cluster.propose_stored(Txn::default()).await.is_err() {
                return;
            }
        }
    }

    /// Whether this cluster made the backup. The keys do not show that: a copy has those of its original.
    fn has_made(&self, contents: &Contents) -> bool {
        contents.meta.cluster_id == self.cluster.cluster_id.to_string()
    }

    /// The cluster's keys stay the same.
    fn plan_keeping_keys(&self, ctx: &mut Context<'_>, contents: &Contents) -> Result<Txn, Error> {
        // The marker outlasts the hold, which an operator may end before the earlier state has been carried
        // over.
        let mut txn = self.plan_marker(if self.has_made(contents) {
            RestoreMarker::content(self.target(), None)
        } else {
            RestoreMarker::foreign_content(self.target())
        });
        let is_held = hold::is_cluster_held(ctx.view, ctx.barrier)?;
        if is_held || !self.has_made(contents) {
            // Rewritten even if it exists: all that is restored now must be older than the hold.
            Hold::plan_after_restore(ctx, &mut txn)?;
        }
        if is_held {
            // The databases went on without a held cluster, so its state says nothing about them. Without its table of
            // mounts, nothing is carried over from it.
            txn.delete(self.marker.slot.stored_key(&plain_key(Kind::Mounts)).into_owned());
        }
        for kind in Kind::ALL.iter().filter(|kind| part_of(&[kind.byte()]) == Some(Backup::Keys)) {
            let key = plain_key(*kind);
            let found = ctx.view.get(&key)?;
            let revision = found.as_ref().map_or(0, |record| record.revision);
            txn.require(self.marker.slot.stored_key(&key).into_owned(), revision);
            if let Some(record) = found {
                txn.put(self.target().stored_key(&key).into_owned(), record.sealed);
            }
        }
        Ok(txn)
    }

    /// The backup's keys come with it, and are left the records that the cluster needs to go on.
    fn plan_handover(&self, ctx: &mut Context<'_>, contents: &Contents) -> Result<Txn, Error> {
        let (config, _) =
            seal::load_config(ctx.view)?.ok_or_else(|| Error::Corrupt("the seal is missing".to_owned()))?;
        let recipient =
            contents.recipient.as_ref().ok_or_else(|| Error::invalid("the backup names no key"))?;
        let mut left = Txn::default();
        let (signed, is_own_backup) = (contents.signed.clone(), self.has_made(contents));
        let handover = Handover::plan(ctx, &config, recipient, signed, is_own_backup, &mut left)?;
        let mut txn = self.plan_marker(RestoreMarker::content(self.target(), Some(&handover)));
        txn.append(left);
        Ok(txn)
    }

    fn plan_marker(&self, content: Vec<u8>) -> Txn {
        let (key, mut txn) = (plain_key(Kind::RestoreMarker), Txn::default());
        txn.require(key.clone(), self.marker.revision);
        txn.put(key, content);
        txn
    }

    /// Commits a piece and renews the note with it. A piece whose outcome is unknown is proposed again: the
    /// note's revision shows whether it was applied.
    async fn commit(&mut self, mut txn: Txn) -> Result<(), Failure> {
        let key = slot::note_key();
        txn.require(key.clone(), self.noted);
        txn.require(plain_key(Kind::RestoreMarker), self.marker.revision);
        let given_up_ms = self.cluster.optimistic_now(|_, now_ms| now_ms) + GIVEN_UP_MS;
        txn.put_until(key, self.id.to_vec(), given_up_ms);
        let mut may_be_made = false;
        for _ in 0..TRIES_MAX {
            match self.cluster.propose_stored(txn.clone()).await {
                Ok(Outcome::Applied { revision }) => {
                    self.noted = revision;
                    return Ok(());
                }
                Ok(Outcome::Conflict { .. }) => match self.own_note()?.filter(|noted| *noted > self.noted) {
                    Some(noted) => {
                        self.noted = noted;
                        return Ok(());
                    }
                    None => break,
                },
                Err(Failure::Unknown) => may_be_made = true,
                Err(failure) if !may_be_made => return Err(failure),
                Err(_) => break,
            }
        }
        if may_be_made {
            return Err(Failure::Unknown);
        }
        Err(Failure::Overloaded(
            "another restore has started, or the cluster has no leader: wait for it, or start the restore \
             again"
                .to_owned(),
        ))
    }

    /// The revision of the note, if it is still this restore's.
    fn own_note(&self) -> Result<Option<u64>, Failure> {
        let note = self.cluster.view(|view| view.get(&slot::note_key()))?;
        Ok(note.filter(|note| note.sealed[..] == self.id).map(|note| note.revision))
    }
}

fn send_records(file: File, is_own: bool, sender: &mpsc::Sender<Record>) -> Result<(), FormatError> {
    backup::read(BufReader::new(file), &mut |record| {
        let comes_back = match part_of(&record.key) {
            Some(Backup::Restored(_)) => true,
            Some(Backup::Keys) => !is_own,
            _ => false,
        };
        if comes_back && sender.blocking_send(record).is_err() {
            return Err(std::io::Error::other("the restore has ended"));
        }
        Ok(())
    })
    .map(drop)
}
