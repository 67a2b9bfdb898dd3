//! Whether this node is sealed, and how it becomes unsealed: by shares, by an automatic seal, or by a peer.
//!
//! The root key and the keyring live here, in memory, while the node is unsealed. A node that has stopped Raft
//! keeps the root key in `node/comparison.rs`. A node that an operator sealed stays sealed over restarts until
//! an operator unseals it: peers must not undo that.

pub mod auto;
pub mod config;
mod folders;
mod proofs;
pub mod routes;
pub(crate) mod task;
pub mod ticket;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::{ArcSwapOption, Guard};
use conclave_access::review::lock_out::LastSearch;
use conclave_access::token::TokenCaches;
use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::{Kind, RootKey, plain_key};
use conclave_kernel::view::Values;
use conclave_kernel::{Barrier, Error, MountTable, View};
use conclave_proto::log::Txn;
use conclave_runtime::per_cpu::PerCpu;
use conclave_storage::{CacheBudget, durable, marker};
use conclave_system::cloud_api::signature::SigningKeys;
use conclave_system::seal::{self, Progress, SealConfig, StaticKey, UnsealProgress};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::auto::Seal;
use self::folders::Folders;
pub use self::proofs::{Proof, Proofs};
use crate::audit::Salts;
use crate::backup::slot::RestoreMarker;

/// Marks, in the data directory, that an operator sealed this node.
pub const MARKER: &str = "sealed-by-operator";

/// The most announced root keys that a node keeps. Several operators may try to replace the key at once.
const ANNOUNCED_MAX: usize = 16;

/// The keys and caches of an unsealed node.
pub struct Unsealed {
    pub barrier: Arc<Barrier>,
    pub root_key: Arc<RootKey>,
    /// Revision of the keyring's record, to notice a newer one.
    pub keyring_revision: u64,
    /// Data that was decrypted with these keys, and is dropped with them.
    pub caches: Caches,
}

impl Unsealed {
    /// Makes `txn` conflict if the keyring changes: a node that lags must not store anything under a key that was replaced.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: `view` already has newer keys.
    pub fn guard(&self, view: &dyn View, txn: &mut Txn) -> Result<(), Error> {
        if txn.is_empty() {
            return Ok(());
        }

        let revision = keyring_revision(view)?;
        if revision > self.keyring_revision {
            return Err(Error::Corrupt("the keyring has changed meanwhile: try again".to_owned()));
        }
        txn.require(plain_key(Kind::Keyring), revision);
        Ok(())
    }

    /// Returns the keys that authenticate a backup with this `wrapped` keyring, or `None` if this cluster has
    /// never had them.
    pub fn backup_barrier(&self, wrapped: Option<&[u8]>) -> Option<Barrier> {
        let cluster_id = self.barrier.cluster_id();
        let keyring = self.barrier.keyring().earlier_version(&self.root_key, cluster_id, wrapped)?;
        Some(Barrier::new(*cluster_id, keyring))
    }
}

/// For the leader: empties the transactions that [`Unsealed::guard`] has tied to a keyring before `revision`. They would
/// conflict anyway, but the log would keep their values.
pub fn redact_outdated(txns: &mut [Txn], revision: u64) {
    for txn in txns {
        let guard = txn.preconditions.iter_mut().find(|guard| Kind::Keyring.matches(&guard.key));
        if let Some(guard) = guard.filter(|guard| (1..revision).contains(&guard.revision)) {
            // No record has this revision, so the empty transaction never counts as applied.
            guard.revision = u64::MAX;
            txn.writes.clear();
        }
    }
}

/// Records that are opened and decoded once for each revision.
pub struct Caches {
    pub tokens: PerCpu<TokenCaches>,
    pub mounts: ArcSwapOption<MountTable>,
    pub audit_salts: PerCpu<ArcSwapOption<Salts>>,
    pub signing_keys: PerCpu<SigningKeys>,
    pub folders: Folders,
    pub listings: conclave_kv::cloud::Indexes,
    pub values: PerCpu<Values>,
    pub administrator: Mutex<LastSearch>,
}

impl Caches {
    fn new(budget: CacheBudget) -> Self {
        let tokens = TokenCaches::new(budget.decoded_entries(), budget.rights_bytes());
        Self {
            tokens: PerCpu::new(|| tokens.sharing_rights()),
            mounts: ArcSwapOption::default(),
            audit_salts: PerCpu::default(),
            signing_keys: PerCpu::default(),
            folders: Folders::default(),
            listings: Default::default(),
            values: PerCpu::new(|| Values::new(budget.decoded_entries())),
            administrator: Mutex::default(),
        }
    }
}

/// The seal of one node.
pub struct SealState {
    unsealed: ArcSwapOption<Unsealed>,
    attempt: Mutex<Option<UnsealProgress>>,
    /// The keys of a restored backup of another cluster, until the cluster's own records are encrypted with
    /// them.
    pending_keys: ArcSwapOption<PendingKeys>,
    /// Root keys that a member is about to put in force, oldest first. They let this node keep serving
    /// without a pause when the key changes.
    announced: Mutex<Vec<Arc<RootKey>>>,
    sealed: watch::Sender<bool>,
    marker: PathBuf,
    /// Held while keys are set or dropped, so that neither a refresh nor a peer can undo an operator's seal.
    gate: Mutex<()>,
    /// Whether an operator has sealed this node. This mirrors the marker file, but holds even if the file
    /// could not be written.
    by_operator: AtomicBool,
    /// The automatic seals of this node's settings.
    pub configured: Vec<Seal>,
    pub proofs: Proofs,
    cache_budget: CacheBudget,
}

/// The keys of another cluster's backup, after an operator has supplied them ([`crate::backup::handover`]).
pub struct PendingKeys {
    pub barrier: Arc<Barrier>,
    pub root_key: Arc<RootKey>,
}

/// Who or what is setting the keys.
enum Unsealer<'a> {
    Operator,
    /// An automatic seal or a peer, neither of which may undo an operator's seal.
    Automatic,
    /// A refresh with a newer keyring, which may replace only the given keys.
    Refresh(&'a Arc<Unsealed>),
}

/// Where an attempt to unseal stands.
#[derive(Default)]
pub struct AttemptStatus {
    pub progress: u8,
    pub nonce: String,
}

impl SealState {
    pub fn new(data_dir: &Path, configured: Vec<Seal>, cache_budget: CacheBudget) -> Self {
        Self {
            unsealed: ArcSwapOption::empty(),
            attempt: Mutex::new(None),
            pending_keys: ArcSwapOption::empty(),
            announced: Mutex::default(),
            sealed: watch::Sender::new(true),
            marker: data_dir.join(MARKER),
            gate: Mutex::new(()),
            // A marker that cannot be read counts as present.
            by_operator: AtomicBool::new(!matches!(marker::read(&data_dir.join(MARKER)), Ok(None))),
            configured,
            proofs: Proofs::default(),
            cache_budget,
        }
    }

    /// The key of this node's `seal_key_file`.
    pub fn key_of_file(&self) -> Option<StaticKey> {
        self.configured.iter().find_map(Seal::key_of_file)
    }

    pub fn is_sealed(&self) -> bool {
        self.unsealed.load().is_none()
    }

    pub fn unsealed(&self) -> Option<Arc<Unsealed>> {
        self.unsealed.load_full()
    }

    /// Like [`SealState::unsealed`], for brief use. It is cheaper, because it writes to no memory that other
    /// threads use.
    pub fn borrow_unsealed(&self) -> Guard<Option<Arc<Unsealed>>> {
        self.unsealed.load()
    }

    /// Returns a channel whose value is true while the node is sealed.
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.sealed.subscribe()
    }

    /// Whether an operator sealed this node, so that it must not unseal by itself.
    pub fn stays_sealed(&self) -> bool {
        self.by_operator.load(Ordering::Relaxed)
    }

    /// Forgets all keys, until an operator unseals.
    ///
    /// # Errors
    /// The marker could not be written, so the seal would not survive a restart. The keys are gone all the
    /// same.
    pub fn seal(&self) -> std::io::Result<()> {
        let _gate = self.gate.lock();
        self.by_operator.store(true, Ordering::Relaxed);
        if planted::is(Bug::SealedInNameOnly) {
            return Ok(());
        }

        self.forget();
        hit(Point::SealMark);
        // The content tells this marker from those of earlier seals, which an older copy may bring back.
        durable::write(&self.marker, hex::encode(rand::random::<[u8; 16]>()).as_bytes())?;
        hit(Point::SealMarked);
        Ok(())
    }

    fn forget(&self) {
        self.unsealed.store(None);
        self.pending_keys.store(None);
        self.announced.lock().clear();
        *self.attempt.lock() = None;
        self.sealed.send_replace(true);
    }

    /// Accepts one key share, and unseals the node if it was the last one needed. Shares for another seal
    /// configuration are dropped only once a share for this one is valid: after a restore, operators may
    /// submit shares of two clusters.
    pub fn submit(&self, view: &dyn View, config: &SealConfig, share: &str) -> Result<AttemptStatus, Error> {
        let mut attempt = self.attempt.lock();
        let (mut progress, former) = match attempt.take() {
            Some(current) if current.config() == config => (current, None),
            former => (UnsealProgress::new(config.clone()), former),
        };
        let outcome = progress.submit(share, &mut rand::rng());
        let status = AttemptStatus { progress: progress.progress(), nonce: progress.nonce().to_owned() };
        if outcome.is_err() && former.is_some() {
            *attempt = former;
        } else {
            *attempt = Some(progress);
        }
        drop(attempt);

        match outcome? {
            Progress::Waiting { .. } => Ok(status),
            Progress::Unsealed(root_key) => {
                self.open_for(&Unsealer::Operator, view, config, Arc::new(root_key))?;
                Ok(AttemptStatus::default())
            }
        }
    }

    pub fn reset(&self) {
        *self.attempt.lock() = None;
    }

    pub fn attempt(&self) -> AttemptStatus {
        self.attempt.lock().as_ref().map_or_else(AttemptStatus::default, |attempt| AttemptStatus {
            progress: attempt.progress(),
            nonce: attempt.nonce().to_owned(),
        })
    }

    /// Unseals with a root key from a peer or an automatic seal. The key is checked against the cluster's
    /// commitment. Does nothing if an operator has sealed the node.
    pub fn open(&self, view: &dyn View, config: &SealConfig, root_key: Arc<RootKey>) -> Result<(), Error> {
        self.open_for(&Unsealer::Automatic, view, config, root_key)
    }

    fn open_for(
        &self,
        unsealer: &Unsealer<'_>,
        view: &dyn View,
        config: &SealConfig,
        root_key: Arc<RootKey>,
    ) -> Result<(), Error> {
        let barrier = Arc::new(seal::open_barrier(view, config, &root_key)?);
        let keyring_revision = keyring_revision(view)?;
        let is_handover_pending = RestoreMarker::load(view)?.is_handed_over();

        let _gate = self.gate.lock();
        let is_allowed = match unsealer {
            Unsealer::Operator => {
                self.allow_self_unseal();
                true
            }
            Unsealer::Automatic => !self.stays_sealed(),
            Unsealer::Refresh(old) => self.unsealed().is_some_and(|current| Arc::ptr_eq(&current, old)),
        };

        if !is_allowed {
            return Ok(());
        }

        // After the restore of another cluster's backup, the keys stay pending until the handover is
        // complete.
        if is_handover_pending {
            self.forget();
            self.pending_keys.store(Some(Arc::new(PendingKeys { barrier, root_key })));
        } else {
            self.unsealed.store(Some(Arc::new(Unsealed {
                barrier,
                root_key,
                keyring_revision,
                caches: Caches::new(self.cache_budget),
            })));
            self.sealed.send_replace(false);
        }
        Ok(())
    }

    /// The keys of a restored backup that are not in use yet.
    pub fn pending_keys(&self) -> Option<Arc<PendingKeys>> {
        self.pending_keys.load_full()
    }

    /// Unseals the node with these keys, now that the cluster's records are encrypted with them.
    pub fn activate_pending_keys(
        &self,
        view: &dyn View,
        pending_keys: &Arc<PendingKeys>,
    ) -> Result<(), Error> {
        self.discard_pending_keys(pending_keys);
        let (config, _) = load_config(view)?;
        self.open(view, &config, Arc::clone(&pending_keys.root_key))
    }

    pub fn discard_pending_keys(&self, pending_keys: &Arc<PendingKeys>) {
        drop(self.pending_keys.compare_and_swap(Arc::as_ptr(pending_keys), None));
    }

    /// Keeps `root_key`, so that it is at hand when the stored seal commits to it.
    pub fn announce(&self, root_key: RootKey) {
        let _gate = self.gate.lock();
        if !self.is_sealed() {
            let mut announced = self.announced.lock();
            if announced.len() == ANNOUNCED_MAX {
                announced.remove(0);
            }
            announced.push(Arc::new(root_key));
        }
    }

    /// Whether `view` has no newer keyring than this node uses. Always true while the node is sealed.
    pub fn is_current(&self, view: &dyn View) -> Result<bool, Error> {
        Ok(self.outdated_keys(view)?.is_none())
    }

    /// The keys that this node uses, if `view` has newer ones.
    fn outdated_keys(&self, view: &dyn View) -> Result<Option<Arc<Unsealed>>, Error> {
        let Some(unsealed) = &*self.borrow_unsealed() else { return Ok(None) };
        Ok((keyring_revision(view)? > unsealed.keyring_revision).then(|| Arc::clone(unsealed)))
    }

    /// Adopts the keyring in `view` if it is newer, and returns whether it was. If it belongs to a root key
    /// that was not announced here, this node becomes sealed.
    pub fn refresh(&self, view: &dyn View) -> Result<bool, Error> {
        let Some(unsealed) = self.outdated_keys(view)? else { return Ok(false) };
        let (config, _) = load_config(view)?;

        let known = self
            .announced
            .lock()
            .iter()
            .chain([&unsealed.root_key])
            .rfind(|key| config.is_root_key(key))
            .cloned();
        if let Some(root_key) = known {
            self.open_for(&Unsealer::Refresh(&unsealed), view, &config, root_key)?;
        } else {
            let _gate = self.gate.lock();
            if self.unsealed().is_some_and(|current| Arc::ptr_eq(&current, &unsealed)) {
                tracing::warn!("sealed: the root key was replaced, or a restored backup has other keys");
                self.forget();
            }
        }

        if !config.is_root_key(&unsealed.root_key) {
            unsealed.barrier.retire();
        }
        Ok(true)
    }

    fn allow_self_unseal(&self) {
        self.by_operator.store(false, Ordering::Relaxed);
        hit(Point::UnsealMark);
        if let Err(error) = marker::remove(&self.marker) {
            tracing::warn!(
                %error,
                "the marker of an operator's seal could not be removed: the node will be sealed after its \
                 next start"
            );
        }
        hit(Point::UnsealMarked);
    }
}

fn load_config(view: &dyn View) -> Result<(SealConfig, u64), Error> {
    seal::load_config(view)?.ok_or_else(|| Error::Corrupt("the seal is missing".to_owned()))
}

pub fn keyring_revision(view: &dyn View) -> Result<u64, Error> {
    Ok(view.stamp(&plain_key(Kind::Keyring))?.map_or(0, |stamp| stamp.revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_under_an_outdated_keyring_never_reach_the_log() {
        let mut txns = [4, 5, 6].map(|revision| {
            let mut txn = Txn::default();
            txn.require(plain_key(Kind::Mounts), 1);
            txn.require(plain_key(Kind::Keyring), revision);
            txn.put(plain_key(Kind::KvV1), vec![1]);
            txn
        });
        redact_outdated(&mut txns, 5);
        assert_eq!(
            txns.map(|txn| (txn.writes.len(), txn.preconditions[1].revision)),
            [(0, u64::MAX), (1, 5), (1, 6)]
        );
    }

    #[test]
    fn an_operators_seal_outlives_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let seal = SealState::new(dir.path(), Vec::new(), CacheBudget::default());
        assert!(!seal.stays_sealed());
        seal.seal().unwrap();
        assert!(SealState::new(dir.path(), Vec::new(), CacheBudget::default()).stays_sealed());
        seal.allow_self_unseal();
        assert!(!SealState::new(dir.path(), Vec::new(), CacheBudget::default()).stays_sealed());
    }
}
