//! The running Raft node of a member: its replica, its peers, and how to read, propose and find the leader.

pub mod backups;
pub mod behind;
pub mod clock;
pub mod cold_start;
pub mod contacts;
pub mod cuts;
pub mod fault;
pub mod files;
mod format;
pub mod history;
pub mod lag;
pub mod last_reads;
pub mod long_read;
pub mod pace;
mod replica;
pub mod reported;
pub mod restarts;
pub mod slowness;
pub mod space;
pub mod watchers;
pub mod writers;
pub mod zones;

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_kernel::hold::Hold;
use conclave_kernel::{Barrier, Context, Error, View};
use conclave_proto::log::Txn;
use conclave_proto::peer::{ProposeRequest, Reason, StateHash, StatusResponse};
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use conclave_storage::types::{Node as Address, RaftMetrics};
use conclave_storage::{LogReader, Opened, StateReader, StateView, StorageError};
use conclave_system::backup_schedule::Schedule;
use conclave_system::restore::Recovery;
use conclave_system::seal::{self, SealConfig};
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::contacts::{Contacts, Probe, SILENCE_MAX};
use self::fault::Faults;
use self::replica::Replica;
pub use self::replica::record;
use self::reported::Reported;
use self::watchers::{WATCHED_KINDS, Watchers};
use crate::backup::local::LocalBackups;
use crate::backup::slot::{self, RestoreMarker, Slot};
use crate::backup::{Draft, DraftError, handover};
use crate::certificates::{ClusterId, IdentityError, LiveTls, certificate_der};
use crate::config::Config;
use crate::failure::Failure;
use crate::fair::Queues;
use crate::raft::{
    Deadlines, Environment, Fence, JumpLimit, Member, Membership, PeerBook, PeerError, Peers, ProposeError,
    Proposer, RaftError, RaftNode, RaftNodeConfig, ReadIndexError, ReadIndexService, Role, WallClock,
    system_clock,
};
use crate::seal::{SealState, Unsealed};
use crate::version;

/// Pause before a transaction is offered to the leader again.
const PROPOSE_PAUSE: Duration = Duration::from_millis(20);
/// How long a request that timed out may take to find out whether there is a leader: the error message
/// depends on it.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_millis(200);
/// A leadership proof that is at most this old shows that there is a leader.
const PROOF_AGE_MAX: Duration = Duration::from_secs(1);
/// How long a node that stops waits for its disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The running part of a member: its Raft node, its replica of the state, its seal, and what it knows of the other members.
pub struct Cluster {
    pub cluster_id: ClusterId,
    pub node_id: u64,
    pub reader: StateReader,
    pub log: LogReader,
    pub read_index: ReadIndexService,
    pub peers: Peers,
    pub deadlines: Deadlines,
    pub membership: Membership,
    pub fence: Arc<Fence>,
    pub book: Arc<PeerBook>,
    pub seal: SealState,
    /// The last known status of each other member.
    pub contacts: Contacts,
    pub behind: behind::Behind,
    /// When Raft was started.
    started: Instant,
    /// Held while this node, as leader, adds an admitted node to the membership or removes one.
    pub admitting: tokio::sync::Mutex<()>,
    /// Held while this node replaces its key or certificate.
    pub replacing_key: tokio::sync::Mutex<()>,
    /// The fair queues for this node's scarce resources.
    pub queues: Queues,
    pub last_reads: last_reads::LastReads,
    /// The subscriptions to events at this node.
    pub watchers: Watchers,
    /// At the leader: client activity that the members have reported.
    pub reported: Reported,
    /// At the leader: the turns in which the replicas of services restart.
    pub restarts: restarts::Restarts,
    /// The backups that this node's configuration asks for.
    pub backup: Option<Schedule>,
    /// The recoveries that this node's data directory has been through.
    pub recoveries: Vec<Recovery>,
    pub files: Arc<files::DataFiles>,
    pub space: space::SpaceLimits,
    pub writers: writers::Writers,
    /// The members whose state differed from this node's when they were last compared.
    pub differing: parking_lot::Mutex<std::collections::BTreeSet<u64>>,
    /// The record of the clocks' last jump, as it was last read from the state.
    pub clock_jump: parking_lot::Mutex<Option<clock::RecordedJump>>,
    /// When this node began to refuse the root key to a member, by the member's ID.
    pub refused_unseals: parking_lot::Mutex<std::collections::BTreeMap<u64, Instant>>,
    pub cold_start: cold_start::ColdStart,
    /// `None` in a simulation.
    local_backups: Option<LocalBackups>,
    faults: Faults,
    format: format::AdoptedFormat,
    proposer: Proposer,
    raft: RaftNode,
    tls: Arc<LiveTls>,
    wall_clock: WallClock,
    request_wait: Duration,
}

impl Cluster {
    /// Starts Raft on `storage`. Other nodes are not answered until [`RaftNode::serve`] is called.
    pub async fn start(
        config: &Config,
        tls: Arc<LiveTls>,
        storage: Opened,
        environment: Option<Environment>,
        faults: Faults,
        recoveries: Vec<Recovery>,
    ) -> Result<Arc<Self>, RaftError> {
        let peer = tls.peer()?;
        let mut options = config.raft_options();
        options.clock_jump_limit = config.max_clock_jump.map(|max| JumpLimit {
            max_ms: u64::try_from(max.as_millis()).unwrap_or(u64::MAX),
            applies_at_start: clock::RecordedJump::is_kept(&storage.reader),
        });
        if let Some(given) = &environment {
            options.entries_kept = given.entries_kept;
        }

        let local_backups =
            environment.is_none().then(|| LocalBackups::new(&config.data_dir, peer.cluster_id.to_string()));
        let has_earlier_data = storage.reader.applied_index() > 0 && environment.is_none();
        let wall_clock = environment.as_ref().map_or_else(system_clock, |given| given.clock.clone());
        let raft_config = RaftNodeConfig {
            data_dir: config.data_dir.clone(),
            options,
            tls: Arc::clone(&tls),
            clock: wall_clock.clone(),
            calls: Handle::current(),
            environment,
        };

        storage.reader.changes().follow(WATCHED_KINDS);
        let log = storage.log.reader();
        let last_index = log.last().map_or(0, |last| last.index).max(storage.reader.applied_index());
        let data_ms = storage.reader.view(|view| view.time_ms());
        let cold_start = cold_start::ColdStart::new(has_earlier_data, last_index, data_ms);
        let raft = RaftNode::start(raft_config, storage).await?;

        // A failure of Raft is a fault of the node, and so ends the process.
        tokio::spawn({
            let failure = raft.failure();
            let faults = faults.clone();
            async move {
                if let Some(why) = failure.await {
                    faults.report(why);
                }
            }
        });

        Ok(Arc::new(Self {
            faults,
            files: Arc::new(files::DataFiles::new(raft.reader().clone(), &config.data_dir)),
            space: space::SpaceLimits::default(),
            writers: writers::Writers::default(),
            differing: parking_lot::Mutex::default(),
            clock_jump: parking_lot::Mutex::default(),
            format: format::AdoptedFormat::load(
                &config.data_dir,
                config.max_storage_format,
                has_earlier_data,
            ),
            refused_unseals: parking_lot::Mutex::default(),
            cold_start,
            local_backups,
            cluster_id: peer.cluster_id,
            node_id: peer.node_id,
            reader: raft.reader().clone(),
            log,
            read_index: raft.read_index.clone(),
            deadlines: raft.deadlines.clone(),
            peers: raft.peers.clone(),
            membership: raft.membership.clone(),
            fence: Arc::clone(&raft.fence),
            book: Arc::clone(&raft.book),
            seal: SealState::new(&config.data_dir, config.seals.clone(), config.cache),
            contacts: Contacts::default(),
            behind: behind::Behind::default(),
            started: Instant::now(),
            admitting: tokio::sync::Mutex::default(),
            replacing_key: tokio::sync::Mutex::default(),
            queues: Queues::default(),
            last_reads: last_reads::LastReads::default(),
            watchers: Watchers::default(),
            reported: Reported::default(),
            restarts: restarts::Restarts::default(),
            backup: config.backup.clone(),
            recoveries,
            proposer: raft.proposer.clone(),
            raft,
            tls,
            wall_clock,
            request_wait: config.request_wait,
        }))
    }

    pub fn raft(&self) -> &RaftNode {
        &self.raft
    }

    pub fn raft_metrics(&self) -> RaftMetrics {
        self.raft.metrics()
    }

    /// Returns how long this node's disk syncs currently take. The result grows while a sync hangs.
    pub fn sync_latency(&self) -> Duration {
        self.reader.disk_latency().sustained()
    }

    /// Stops Raft and flushes the data, unless the disk is too slow for that.
    pub async fn stop(&self) {
        self.raft.stop().await;

        let files = Arc::clone(&self.files);
        let flush = conclave_storage::blocking(move || files.close());
        if tokio::time::timeout(FLUSH_TIMEOUT, flush).await.is_err() {
            tracing::warn!("the disk is too slow to flush the data, which stays in the write-ahead logs");
        }
    }

    /// Returns why this node is about to give up its data although no operator has removed it, or `None` if it is not.
    pub fn parting_reason(&self) -> Option<String> {
        if let Some(rejection) = self.raft.roster().incarnations.rejection() {
            return Some(rejection.to_string());
        }
        self.epochs().departure().map(|departure| departure.reason())
    }

    /// Returns the cluster's display name, which is the same on all nodes.
    pub fn name(&self) -> String {
        format!("conclave-{}", &self.cluster_id.to_string()[..8])
    }

    pub fn uuid(&self) -> String {
        uuid::Uuid::from_bytes(*self.cluster_id.as_bytes()).to_string()
    }

    /// Returns the certificate of the cluster's CA, in DER.
    pub fn ca_certificate_der(&self) -> Result<Vec<u8>, IdentityError> {
        let missing = || IdentityError::Certificate("the cluster's authority cannot be read".to_owned());
        self.tls.identity().peer_credential().and_then(|own| certificate_der(&own.ca_pem)).ok_or_else(missing)
    }

    /// Runs `read` on one consistent view of this node's state.
    pub fn view<T>(&self, read: impl FnOnce(&dyn View) -> T) -> T {
        self.reader.view(|view| read(&self.replica(view)))
    }

    /// Like [`Cluster::view`], but also passes the cluster's time as a leader counts it, in Unix
    /// milliseconds.
    pub fn view_now<T>(&self, read: impl FnOnce(&dyn View, u64) -> T) -> T {
        self.view_at(None, read)
    }

    /// Like [`Cluster::view_now`], but much cheaper for a few records. `read` may run twice: see
    /// [`StateReader::read_optimistic`].
    pub fn optimistic_now<T>(&self, read: impl Fn(&dyn View, u64) -> T) -> T {
        self.optimistic_at(None, read)
    }

    /// Like [`Cluster::view_now`], but at the time `at_ms` of a read index, if one is given.
    pub fn view_at<T>(&self, at_ms: Option<u64>, read: impl FnOnce(&dyn View, u64) -> T) -> T {
        self.reader.view(|view| read(&self.replica(view), self.time_at(at_ms, view.time_ms())))
    }

    /// Like [`Cluster::optimistic_now`], but at the time `at_ms` of a read index, if one is given.
    pub fn optimistic_at<T>(&self, at_ms: Option<u64>, read: impl Fn(&dyn View, u64) -> T) -> T {
        self.reader.read_optimistic(|view| {
            let replica = Replica { has_own_time: at_ms.is_some(), ..self.replica(view) };
            read(&replica, self.time_at(at_ms, view.time_ms()))
        })
    }

    /// Returns the later of the read index's time and the state's time.
    ///
    /// A leader that has not yet applied its whole log reports an earlier time than the state will have at
    /// that index. At that earlier time, records that were deleted as expired would still be valid.
    fn time_at(&self, at_ms: Option<u64>, state_ms: u64) -> u64 {
        at_ms.unwrap_or_else(|| self.raft.now_ms(state_ms)).max(state_ms)
    }

    fn replica<'a>(&'a self, view: &'a StateView<'a>) -> Replica<'a> {
        Replica {
            view,
            faults: &self.faults,
            seal: &self.seal,
            clock: self.raft.clock(),
            has_own_time: false,
            slot: Cell::new(None),
        }
    }

    /// Like [`Cluster::view`], but reads the given slot, whether it is in use or not.
    pub fn view_slot<T>(&self, slot: Slot, read: impl FnOnce(&dyn View) -> T) -> T {
        self.reader.view(|view| read(&Replica { slot: Cell::new(Some(slot)), ..self.replica(view) }))
    }

    /// Loads the restore marker, which says which slot is in use and whether it can be served.
    pub fn marker(&self) -> Result<RestoreMarker, Error> {
        self.reader.read_optimistic(|view| RestoreMarker::load(&self.replica(view)))
    }

    /// Returns the hold on due work from this node's state, for display. Also returns `None` if the node is
    /// sealed or the hold cannot be read.
    pub fn hold(&self) -> Option<Hold> {
        let unsealed = self.seal.unsealed()?;
        let hold = self.optimistic_now(|view, _| Hold::load(view, &unsealed.barrier));
        hold.inspect_err(|error| tracing::warn!(%error, "the hold cannot be read")).ok()?
    }

    /// Adopts the keyring in this node's state if it is newer than the one in memory. Returns whether it was
    /// newer.
    ///
    /// # Errors
    /// The keyring cannot be read.
    pub fn refresh_keys(&self) -> Result<bool, Error> {
        if self.reader.read_optimistic(|view| self.seal.is_current(&self.replica(view)))? {
            return Ok(false);
        }
        hit(Point::RotateCommitted);
        self.view(|view| self.seal.refresh(view))
    }

    /// Returns the configuration of the cluster's seal, or `None` if there is none or it cannot be read.
    pub fn seal_config(&self) -> Option<SealConfig> {
        let config = self.view(|view| seal::load_config(view));
        let config =
            config.inspect_err(|error| tracing::error!(%error, "the seal's configuration cannot be read"));
        config.ok()?.map(|(config, _)| config)
    }

    /// Whether this node is sealed, and may unseal by itself.
    pub fn waits_for_keys(&self) -> bool {
        let is_barred = self.seal.stays_sealed() || self.fence.is_fenced();
        self.seal.is_sealed() && !is_barred && self.seal.pending_keys().is_none()
    }

    /// Whether the cluster has its keys. This is still false while `init` runs.
    pub fn is_initialized(&self) -> bool {
        self.seal_config().is_some()
    }

    /// Copies this node's present state into the folder `scratch`, for a backup. Blocks on the disk.
    pub fn draft_backup(&self, scratch: &Path) -> Result<Draft, DraftError> {
        self.draft_with(|barrier| Draft::take(&self.reader, barrier, self.cluster_id.to_string(), scratch))
    }

    /// Calls `take` with this node's keys, and again if the root key was replaced meanwhile.
    pub fn draft_with(
        &self,
        take: impl Fn(Arc<Barrier>) -> Result<Draft, DraftError>,
    ) -> Result<Draft, DraftError> {
        let keys = || {
            self.refresh_keys().map_err(std::io::Error::other)?;
            self.seal.unsealed().ok_or(DraftError::Sealed)
        };

        loop {
            let before = keys()?;
            let draft = take(Arc::clone(&before.barrier))?;
            // The file must be signed with the keyring that it contains.
            if Arc::ptr_eq(&before.root_key, &keys()?.root_key) {
                return Ok(draft);
            }
        }
    }

    /// Completes the handover after a restore: re-encrypts the cluster's own records with the pending keys,
    /// and then unseals this node with those keys. Does nothing if no keys are pending.
    ///
    /// # Errors
    /// The takeover cannot be committed now and is retried later, or the backup was modified.
    pub async fn take_over(&self) -> Result<(), Failure> {
        while let Some(pending_keys) = self.seal.pending_keys() {
            let step = self.view_now(|view, now_ms| {
                self.plan_on(view, now_ms, &pending_keys.barrier, |ctx| {
                    handover::next_step(ctx, &pending_keys.root_key)
                })
            });
            match step {
                Ok(Some(txn)) => {
                    // If two nodes do this at once, one transaction conflicts, and the next round sees the
                    // result of the other.
                    self.propose_with_retries(txn).await?;
                }
                Ok(None) => {
                    self.view(|view| self.seal.activate_pending_keys(view, &pending_keys))?;
                    tracing::info!("unsealed after a restore");
                }
                Err(error) => {
                    self.seal.discard_pending_keys(&pending_keys);
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    /// Plans on the current view, at the cluster's time.
    pub fn plan<T>(&self, unsealed: &Unsealed, plan: impl FnOnce(&mut Context<'_>) -> T) -> T {
        self.plan_at(None, unsealed, plan)
    }

    /// Like [`Cluster::plan`], between calls to other systems. It takes the keys only for the plan, because the node may
    /// be sealed while such a call waits.
    pub fn plan_unsealed<T>(
        &self,
        plan: impl FnOnce(&mut Context<'_>) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let unsealed = self.seal.unsealed().ok_or(Failure::Sealed)?;
        Ok(run_blocking(|| self.plan(&unsealed, plan))?)
    }

    /// Like [`Cluster::plan`], but at the time `at_ms` of a read index, if one is given.
    pub fn plan_at<T>(
        &self,
        at_ms: Option<u64>,
        unsealed: &Unsealed,
        plan: impl FnOnce(&mut Context<'_>) -> T,
    ) -> T {
        self.view_at(at_ms, |view, now_ms| self.plan_on(view, now_ms, &unsealed.barrier, plan))
    }

    /// Like [`Cluster::plan`], but on the caller's view and at the caller's time.
    pub fn plan_on<T>(
        &self,
        view: &dyn View,
        now_ms: u64,
        barrier: &Barrier,
        plan: impl FnOnce(&mut Context<'_>) -> T,
    ) -> T {
        let agreed_ms = self.agreed_ms(now_ms);
        plan(&mut Context { view, barrier, now_ms, agreed_ms, rng: &mut rand::rng() })
    }

    /// Proposes a transaction to the current leader and waits for its outcome.
    ///
    /// # Errors
    /// A [`ProposeError`]. An outcome that does not arrive within `request_wait` is reported as unknown.
    pub async fn propose(&self, txn: Txn) -> Result<Outcome, ProposeError> {
        let marker = self.marker().map_err(|error| {
            tracing::error!(%error, "a transaction was not proposed");
            ProposeError::NotTaken
        })?;
        self.propose_stored_until(marker.map_txn(txn), Instant::now() + self.request_wait).await
    }

    /// As [`Cluster::propose`], with a deadline, for a transaction that already has stored keys ([`slot`]).
    pub async fn propose_stored_until(&self, txn: Txn, deadline: Instant) -> Result<Outcome, ProposeError> {
        let can_be_paused =
            txn.preconditions.iter().any(|known| known.revision == 0 && known.key == slot::PAUSE_KEY);
        let outcome = self.proposer.propose(txn, deadline).await?;

        // While a restore pauses writes, wait before reporting the conflict. A new plan would only conflict again.
        while can_be_paused && matches!(outcome, Outcome::Conflict { .. }) && self.are_writes_paused() {
            if self.deadlines.has_passed(deadline) {
                return Err(ProposeError::NotTaken);
            }
            tokio::time::sleep(PROPOSE_PAUSE).await;
        }
        Ok(outcome)
    }

    fn are_writes_paused(&self) -> bool {
        self.optimistic_now(|view, now_ms| {
            let pause = view.stamp(slot::PAUSE_KEY);
            matches!(pause, Ok(Some(pause)) if pause.expires_at_ms > now_ms)
        })
    }

    /// At the leader: accepts the transactions that another node proposes.
    ///
    /// # Errors
    /// A [`ProposeError`]: none of the transactions was or will be appended.
    pub fn accept(&self, request: ProposeRequest) -> Result<(), ProposeError> {
        self.proposer.accept(request)
    }

    /// Like [`Cluster::propose`], but retries until a leader takes the transaction or `request_wait` has
    /// passed.
    pub async fn propose_with_retries(&self, txn: Txn) -> Result<Outcome, Failure> {
        self.propose_stored(self.marker()?.map_txn(txn)).await
    }

    /// As [`Cluster::propose_with_retries`], for a transaction that already has stored keys.
    pub async fn propose_stored(&self, txn: Txn) -> Result<Outcome, Failure> {
        let deadline = Instant::now() + self.request_wait;
        while !self.deadlines.has_passed(deadline) {
            match self.propose_stored_until(txn.clone(), deadline).await {
                Ok(outcome) => return Ok(outcome),
                // A retry could apply the transaction twice.
                Err(ProposeError::Unknown) => return Err(Failure::Unknown),
                Err(error @ ProposeError::TooLarge) => return Err(Failure::TooLarge(error.to_string())),
                Err(ProposeError::NotTaken | ProposeError::Overloaded) => {}
            }
            self.leader_change(PROPOSE_PAUSE).await;
        }
        Err(self.out_of_time(self.request_wait).await)
    }

    /// Returns the failure for a request that changed nothing and timed out after `waited`. The failure says
    /// whether a leader was missing.
    pub async fn out_of_time(&self, waited: Duration) -> Failure {
        // Use a timeout that cannot be extended, because the request has already used up its grace period.
        let look = tokio::time::timeout(
            LEADER_CHECK_TIMEOUT,
            self.read_index.catch_up(Instant::now() + LEADER_CHECK_TIMEOUT),
        );
        match look.await.unwrap_or(Err(ReadIndexError::Timeout)) {
            Err(ReadIndexError::Fenced) => Failure::Fenced,
            // A busy node may need longer than `LEADER_CHECK_TIMEOUT` to confirm the leader, so a recent
            // confirmation counts as well.
            Err(_) if self.read_index.age().is_none_or(|age| age > PROOF_AGE_MAX) => {
                Failure::NoLeader { waited }
            }
            _ => Failure::OutOfTime { waited },
        }
    }

    /// Whether this node has been without a leader for longer than an election takes, so that it cannot serve
    /// linearizable requests.
    pub fn is_cut_off(&self) -> bool {
        let Some(age) = self.read_index.age() else { return true };
        // The first comparison saves looking up the grace period while all is well.
        age > SILENCE_MAX && age > SILENCE_MAX + self.raft.roster().health.call_grace()
    }

    /// Returns the node that this node believes to be the leader. Use it to choose which node to ask, never
    /// to decide that a request may be answered.
    pub fn leader(&self) -> Option<u64> {
        self.raft.leader()
    }

    /// Waits until the leader changes, at most this long.
    pub async fn leader_change(&self, wait: Duration) {
        self.raft.leader_change(self.leader(), wait).await;
    }

    pub fn members(&self) -> Vec<Member> {
        self.membership.members()
    }

    /// Returns the time that most members' clocks agree on at the cluster's time `now_ms`, for checking
    /// timestamps of other systems. Falls back to `now_ms` if no agreement is known.
    pub fn agreed_ms(&self, now_ms: u64) -> u64 {
        self.raft.agreed_ms(now_ms)
    }

    /// Whether this node has the cluster's time from a leader, and not from its own clock.
    pub fn knows_time(&self) -> bool {
        self.raft.knows_time()
    }

    /// Returns a member's name, addresses and zone.
    pub fn node(&self, node_id: u64) -> Option<Address> {
        self.member(node_id).map(|member| member.node)
    }

    pub fn member(&self, node_id: u64) -> Option<Member> {
        self.members().into_iter().find(|member| member.node_id == node_id)
    }

    pub fn find_member(&self, name: &str) -> Option<Member> {
        self.members().into_iter().find(|member| member.node.name == name)
    }

    /// The other members that vote.
    pub fn other_voters(&self) -> Vec<Member> {
        let votes = |member: &Member| member.node_id != self.node_id && member.role != Role::Learner;
        self.members().into_iter().filter(votes).collect()
    }

    /// Returns the callers whose requests a member delays or refuses because they send too many. Never show
    /// them to clients without a token.
    pub fn heavy_callers_of(&self, node_id: u64) -> Vec<String> {
        if node_id == self.node_id {
            return self.queues.heavy.list().iter().map(ToString::to_string).collect();
        }
        let contact = self.contacts.get(node_id).filter(|contact| contact.is_reached());
        contact.map(|contact| contact.heavy_callers).unwrap_or_default()
    }

    /// Returns why this node cannot serve, as of its last round of contacts. Reasons that describe an outage
    /// are left out if the outage has ended since.
    pub fn own_reasons(&self) -> Vec<Reason> {
        let mut reasons = self.contacts.own_reasons();
        if !self.is_cut_off() {
            reasons.retain(|why| !["no_majority", "no_leader", "waiting"].contains(&why.code.as_str()));
        }
        reasons
    }

    /// This node's own status.
    pub fn own_status(&self) -> Result<StatusResponse, StorageError> {
        let raft = self.raft_metrics();
        let recorded = self.reader.state_hashes()?.pop();
        let latest = self.reader.state_hash()?;

        Ok(StatusResponse {
            disk_space: self.space.own(),
            last_log_term: Some(self.raft.last_log_term()),
            latest_hash: Some(StateHash { index: latest.index, hash: latest.hash.to_vec().into() }),
            node_id: self.node_id,
            sealed: self.seal.is_sealed(),
            term: raft.current_term,
            applied_index: self.reader.durable_index(),
            leader_id: self.leader().unwrap_or(0),
            version: version::current().to_owned(),
            hash_index: recorded.as_ref().map_or(0, |hash| hash.index),
            state_hash: recorded.map_or_else(Default::default, |hash| hash.hash.to_vec().into()),
            last_log_index: raft.last_log_index.unwrap_or(0),
            heavy_callers: self.heavy_callers_of(self.node_id),
            wall_clock_ms: (self.wall_clock)(),
            contacts: self.contacts.to_report(),
            storage_format: self.format.target(),
            adopted_format: self.format.get(),
            reasons: self.own_reasons(),
            sync_latency_us: Some(self.sync_latency().as_micros() as u64),
        })
    }

    /// Asks another member for its status, and remembers the answer, or that there was none.
    pub async fn probe_member(&self, node_id: u64, deadline: Instant) {
        let probe = Probe { at: Instant::now(), wall_ms: (self.wall_clock)() };
        match self.ask_status(node_id, deadline).await {
            Some(status) => self.contacts.hear(node_id, probe, &status),
            None => self.contacts.miss(node_id),
        }
    }

    /// Asks a member for its own status. Returns `None` if it does not answer by `deadline`.
    pub async fn ask_status(&self, node_id: u64, deadline: Instant) -> Option<StatusResponse> {
        if node_id == self.node_id {
            return self.own_status().ok();
        }
        let status: Result<_, PeerError> = self.peers.status(node_id, deadline).await;
        status.ok()
    }
}
