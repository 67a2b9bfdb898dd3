//! Starts Raft on its own threads, serves the cluster port, and hands out the parts that the rest of the node uses.
//!
//! The order is: storage, Raft, the parts, and only then the port, whose handler may need the parts. Dropping the
//! node ends all of it at once, as a crash would; [`RaftNode::stop`] lets Raft finish what it is writing.

use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conclave_consensus::Machine;
use conclave_node_certificates::{IdentityError, LiveTls};
use conclave_runtime::dns::Names;
use conclave_storage::types::{Fatal, RaftMetrics};
use conclave_storage::{Opened, Raft, SnapshotInbox, StateReader};
use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::dependencies::Dependencies;
use crate::environment::Environment;
use crate::leadership::lease::LeaderLease;
use crate::leadership::{Call, Leadership, leader_id};
use crate::membership::Membership;
use crate::options::{RaftOptions, RaftOptionsError};
use crate::promotion::Promotions;
use crate::proposer::Proposer;
use crate::read_index::ReadIndexService;
use crate::roster::deadlines::Deadlines;
use crate::roster::fence::{Fence, FenceError};
use crate::roster::incarnation::{Incarnation, Rejection};
use crate::roster::peer_book::PeerBook;
use crate::roster::progress::LocalProgress;
use crate::roster::{Memberships, Roster};
use crate::runtime::RaftRuntime;
use crate::server::handler::ClusterHandler;
use crate::server::service::PeerService;
use crate::server::{self, Services};
use crate::tasks::clock_check;
use crate::tasks::driver::{Driver, watch_leader};
use crate::tasks::leader_check;
use crate::tasks::ping;
use crate::timing::clock::{ClusterClock, WallClock, boot_clock, runtime_clock};
use crate::timing::silence::Silence;
use crate::transport::dial::Dialer;
use crate::transport::log_bound;
use crate::transport::network::Network;
use crate::transport::peers::Peers;
use crate::transport::rollback_check::{self, ROLLBACK_CHECK_WAIT, StartupGate};

/// How often an idle node confirms a read index. That updates its cluster time and its measure of how stale its
/// state is, and shows whether it is still a member.
const PULSE_INTERVAL: Duration = Duration::from_secs(1);
/// Least time between two rounds of asking members about a caller that this node does not know.
const INQUIRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a member may take to answer when it is asked about an unknown caller.
const INQUIRY_TIMEOUT: Duration = Duration::from_millis(500);

/// How long Raft's threads may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why Raft did not start or the port is not served.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Options(#[from] RaftOptionsError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Fence(#[from] FenceError),
    #[error("the cluster port cannot be served: {0}")]
    Io(#[from] std::io::Error),
    #[error("the node's epoch cannot be read: {0}")]
    Epoch(std::io::Error),
    #[error("raft: {0}")]
    Raft(String),
    /// The node may have voted and acknowledged writes that it no longer knows of, so it must never vote with
    /// an empty log (I12).
    #[error(
        "this node was a member and its log is gone: remove it from its cluster, empty its data directory \
         and join it again"
    )]
    LogLost,
}

/// What a node needs to start Raft.
pub struct RaftNodeConfig {
    /// The directory with the files of the fence, the peer book and the epoch.
    pub data_dir: PathBuf,
    pub options: RaftOptions,
    /// The node's TLS identity. It must be a member's, because the node id is read from its certificate.
    pub tls: Arc<LiveTls>,
    pub clock: WallClock,
    /// The runtime of everything that is not Raft: calls between nodes are served there.
    pub calls: Handle,
    /// Set in a simulation, whose clock then replaces `clock`.
    pub environment: Option<Environment>,
}

/// A running member.
pub struct RaftNode {
    node_id: u64,
    raft: Raft,
    reader: StateReader,
    inbox: SnapshotInbox,
    roster: Arc<Roster>,
    dialer: Dialer,
    clock: Arc<ClusterClock>,
    pub(crate) dependencies: Dependencies,
    pub deadlines: Deadlines,
    pub read_index: ReadIndexService,
    pub proposer: Proposer,
    pub peers: Peers,
    pub membership: Membership,
    pub promotions: Arc<Promotions>,
    pub fence: Arc<Fence>,
    pub book: Arc<PeerBook>,
    pub lease: Arc<LeaderLease>,
    /// This node's incarnation as it was at the start, before the node took part in the cluster.
    own: Incarnation,
    startup_gate: StartupGate,
    tls: Arc<LiveTls>,
    calls: Handle,
    stop: CancellationToken,
    /// Cancelled when Raft has ended.
    ended: CancellationToken,
    /// Cancelled when an invariant of consensus has failed.
    broken: CancellationToken,
    /// Declared last, so that it is dropped after the other fields.
    runtime: Mutex<Option<RaftRuntime>>,
}

impl RaftNode {
    /// Starts Raft on `storage`. The node takes part as soon as [`RaftNode::serve`] is called as well.
    pub async fn start(config: RaftNodeConfig, storage: Opened) -> Result<Self, StartError> {
        let RaftNodeConfig { data_dir, options, tls, clock, calls, environment } = config;
        let peer = tls.peer()?;
        let node_id = peer.node_id;
        let raft_config = options.config(peer.cluster_id.to_string())?;

        // Read what the node keeps outside its storage.
        let fence = Arc::new(Fence::open(&data_dir, node_id)?);
        let book = Arc::new(PeerBook::open(&data_dir, node_id)?);
        let roster = Roster::new();
        roster.trust(tls.clone());
        roster.epochs.open(&data_dir, storage.log.vote()).map_err(StartError::Epoch)?;

        // A simulation replaces the runtime, the network and the clocks.
        let is_real = environment.is_none();
        let clock_rate = environment.as_ref().map_or(1.0, |given| given.clock_rate);
        let clock = environment.as_ref().map_or(clock, |given| given.clock.clone());
        let (runtime, dialer) =
            runtime_and_dialer(environment, options.threads, &tls, book.names(), &calls, &roster)?;
        let steady = if is_real { boot_clock() } else { runtime_clock() };
        let clock = Arc::new(ClusterClock::new(clock, steady).with_limit(options.clock_jump_limit));

        let vote = storage.log.vote().map(|vote| leader_id(vote.leader_id)).unwrap_or_default();
        let machine = Machine::start(node_id, options.settings(), vote, book.promise());
        let (leadership, machine_calls) = Leadership::new(machine, clock_rate);
        let network = Network::new(node_id, dialer.clone(), fence.clone(), clock.clone(), leadership.clone());

        // Count this start, and read the progress from the disk, before Raft can change the storage.
        let starts = book.count_start()?;
        let own = roster.incarnations.begin(LocalProgress::from_storage(&storage, starts));
        let Opened { log, state_machine, reader, inbox } = storage;
        let raft = runtime
            .spawn(Raft::new(node_id, raft_config, network.clone(), log, state_machine))
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?
            .map_err(|error| StartError::Raft(error.to_string()))?;

        // A former member whose log has no membership has lost that log.
        let at_start = read_memberships(&raft).await?;
        let (effective, _) = &at_start;
        if fence.was_member() && crate::roster::log_index(effective).is_none() {
            let _stopped = raft.shutdown().await;
            runtime.stop(STOP_TIMEOUT).await;
            return Err(StartError::LogLost);
        }

        roster.incarnations.metrics.get_or_init(|| raft.metrics());
        let newcomer = if fence.was_member() { None } else { Some(node_id) };
        roster.follow(raft.server_metrics(), at_start, newcomer);

        let lease = Arc::new(LeaderLease::new(raft.clone(), leadership.clone(), is_real));
        let peers = Peers::new(dialer.clone(), fence.clone());
        let silence = Silence::new(options.election_timeouts().map(|set| set.end), roster.health.clone());
        let disk = reader.disk_latency().clone();
        let deadlines =
            Deadlines { node_id, roster: roster.clone(), disk, is_fixed: options.set_request_wait };
        let dependencies = Dependencies {
            roster: roster.clone(),
            deadlines: deadlines.clone(),
            node_id,
            raft: raft.clone(),
            reader: reader.clone(),
            peers: peers.clone(),
            fence: fence.clone(),
            clock: clock.clone(),
            lease: lease.clone(),
            leadership,
            silence: Arc::new(silence),
        };

        let read_index = ReadIndexService::start(dependencies.clone());
        let proposer = Proposer::start(runtime.handle(), dependencies.clone(), options.lease_promise());
        let node = Self {
            node_id,
            membership: Membership::new(dependencies.clone(), proposer.clone()),
            promotions: Promotions::new(dependencies.clone(), read_index.clone()),
            lease,
            raft,
            reader,
            inbox,
            roster,
            dialer,
            clock,
            dependencies,
            deadlines,
            read_index,
            proposer,
            peers,
            fence,
            book,
            own,
            startup_gate: StartupGate::default(),
            tls,
            calls,
            stop: CancellationToken::new(),
            ended: CancellationToken::new(),
            broken: CancellationToken::new(),
            runtime: Mutex::new(Some(runtime)),
        };
        node.begin_tasks(&options, network, machine_calls);
        Ok(node)
    }

    /// Spawns the background tasks, which run until the node stops.
    fn begin_tasks(&self, options: &RaftOptions, network: Network, machine_calls: mpsc::Receiver<Call>) {
        self.spawn(self.roster.incarnations.clone().judge_by(self.book.clone()));
        self.spawn(stop_when_rejected(self.dependencies.clone()));

        // `publish_changes` returns when Raft has ended. Dropping the guard then cancels `ended`.
        let roster = self.roster.clone();
        let metrics = self.raft.server_metrics();
        let ended = self.ended.clone().drop_guard();
        self.spawn(async move {
            roster.publish_changes(metrics).await;
            drop(ended);
        });
        self.spawn(network.catch_ups.clone().run(self.raft.clone(), self.reader.clone(), self.inbox.clone()));

        let dependencies = &self.dependencies;
        let driver = Driver {
            dependencies: dependencies.clone(),
            options: options.clone(),
            network,
            read_index: self.read_index.clone(),
            book: self.book.clone(),
            startup_gate: self.startup_gate.clone(),
            updating_epoch: Arc::default(),
        };
        let broken = self.broken.clone();
        self.spawn(async move {
            if let Err(panic) = AssertUnwindSafe(driver.run(machine_calls)).catch_unwind().await {
                // Unlike other panics, this one may be logged: the consensus machine sees no secret.
                tracing::error!(
                    reason = panic.downcast_ref::<String>(),
                    "an invariant of consensus has failed"
                );
                broken.cancel();
            }
        });

        self.spawn(watch_leader(dependencies.clone(), self.dialer.clone()));
        self.spawn(ping::run(dependencies.clone()));
        self.spawn(ping::keep_connected(dependencies.clone()));
        self.spawn(leader_check::run(dependencies.clone(), self.membership.clone(), options.clone()));
        self.spawn(follow_membership(dependencies.clone(), self.dialer.clone(), self.book.clone()));
        self.spawn(self.promotions.clone().run(self.startup_gate.clone()));
        self.spawn(keep_read_index_fresh(self.read_index.clone()));
        self.spawn(ask_about_unknown_callers(dependencies.clone()));
        self.spawn(clock_check::run(
            self.node_id,
            self.roster.clone(),
            self.peers.clone(),
            self.clock.clone(),
        ));
        self.spawn(log_bound::run(self.raft.clone(), self.reader.clone(), options.log_bytes_kept));
    }

    /// Asks the other members what they remember of this node, and returns a reason why it must not take
    /// part, if there is one. The cluster port must already be served. `patience` is how long to wait for the
    /// first answer.
    pub async fn recall(&self, patience: Duration) -> Option<Rejection> {
        // Only the data of a member can be an older copy, and only a node with a key can ask about it.
        if self.own.progress.starts == 0 || !self.fence.was_member() || self.tls.lacks_peer_key() {
            return None;
        }

        let membership = self.roster.committed();
        let others = membership.membership().nodes().map(|(node_id, _)| *node_id);
        let others = others.filter(|other| *other != self.node_id).collect();

        // Also ask the members for their epochs. If another site was promoted while this one was down, this
        // site then learns of that before it elects a leader.
        let survey = self.promotions.survey(ROLLBACK_CHECK_WAIT);
        let asked =
            futures::future::join(rollback_check::ask(&self.peers, self.own, others, patience), survey);
        tokio::select! {
            biased;
            rejection = self.roster.incarnations.rejected() => Some(rejection),
            (rejection, _) = asked => rejection,
        }
    }

    /// Lets the node vote, acknowledge entries and answer other nodes from now on.
    pub fn take_part(&self) {
        self.roster.incarnations.speak_as(Incarnation {
            takes_part: true,
            node_id: Some(self.node_id),
            ..self.own
        });
        self.startup_gate.open();
        self.dependencies.leadership.request_step();
    }

    /// Serves the cluster port until the node stops. Only [`RaftNode::take_part`] makes the node a part of its cluster.
    ///
    /// # Errors
    /// [`StartError::Io`] if the listener cannot be used.
    pub fn serve(
        &self,
        listener: std::net::TcpListener,
        handler: Arc<dyn ClusterHandler>,
    ) -> Result<(), StartError> {
        listener.set_nonblocking(true)?;
        let services = self.services(handler);

        let guard = self.runtime.lock();
        let runtime = guard.as_ref().ok_or_else(|| StartError::Raft("the node is stopping".into()))?;
        let _entered = runtime.handle().enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        runtime.spawn(server::serve(
            listener,
            self.tls.clone(),
            services,
            self.calls.clone(),
            self.stop.clone(),
        ));
        Ok(())
    }

    /// The services of the cluster port.
    pub fn services(&self, handler: Arc<dyn ClusterHandler>) -> Services {
        Services::new(PeerService {
            node_id: self.node_id,
            raft: self.raft.clone(),
            roster: self.roster.clone(),
            inbox: self.inbox.clone(),
            reader: self.reader.clone(),
            leadership: self.dependencies.leadership.clone(),
            silence: self.dependencies.silence.clone(),
            promotions: self.promotions.clone(),
            book: self.book.clone(),
            startup_gate: self.startup_gate.clone(),
            clock: self.clock.clone(),
            handler,
        })
    }

    pub fn node_id(&self) -> u64 {
        self.node_id
    }

    /// Returns the ID of this start of the node, which names its incarnation.
    pub fn start_id(&self) -> u64 {
        self.own.start_id
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn reader(&self) -> &StateReader {
        &self.reader
    }

    pub fn roster(&self) -> &Arc<Roster> {
        &self.roster
    }

    /// Returns the node that this node believes to be the leader. Use it to choose which node to ask, never
    /// to decide whether a read may be answered.
    pub fn leader(&self) -> Option<u64> {
        self.roster.leader()
    }

    /// Returns a copy of Raft's current metrics.
    pub fn metrics(&self) -> RaftMetrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Replaces the last snapshot by one of the present state. Does nothing while the last snapshot is held for a
    /// member that catches up.
    pub async fn renew_snapshot(&self) {
        let _stopped = self.raft.trigger().snapshot().await;
    }

    /// The term of the last entry in the log.
    pub fn last_log_term(&self) -> u64 {
        self.raft.data_metrics().borrow_watched().last_log.map_or(0, |last| last.leader_id.term)
    }

    /// Completes when Raft has ended or an invariant of consensus has failed. Yields the reason, or `None` if
    /// Raft was stopped on purpose.
    pub fn failure(&self) -> impl Future<Output = Option<String>> + use<> {
        let ended = self.ended.clone();
        let metrics = self.raft.metrics();
        let broken = self.broken.clone();
        async move {
            let is_broken = broken.run_until_cancelled(ended.cancelled()).await.is_none();
            if is_broken {
                return Some("an invariant of consensus has failed, which is a bug: report it, and start the node again".to_owned());
            }
            match &metrics.borrow_watched().running_state {
                Ok(()) | Err(Fatal::Stopped) => None,
                Err(error) => Some(error.to_string()),
            }
        }
    }

    /// Waits until this node believes in another leader than `known`, or in none. Returns after `wait` at the
    /// latest.
    pub async fn leader_change(&self, known: Option<u64>, wait: Duration) {
        let _unchanged = tokio::time::timeout(wait, self.roster.leader_changed(known)).await;
    }

    pub fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// Returns the cluster's time as far as this node knows, in Unix milliseconds. `state_ms` is the time of
    /// the view that the caller reads.
    pub fn now_ms(&self, state_ms: u64) -> u64 {
        self.clock.now_ms(state_ms)
    }

    /// Returns the time that most members' clocks agree on, for checking timestamps that other systems have
    /// set. Falls back to `cluster_ms` if no agreement is known.
    pub fn agreed_ms(&self, cluster_ms: u64) -> u64 {
        self.clock.agreed_ms(cluster_ms)
    }

    /// Whether this node has had the cluster's time from a leader since it started. If not, its time may be
    /// as wrong as its wall clock.
    pub fn knows_time(&self) -> bool {
        self.clock.led_ms().is_some()
    }

    /// Stops Raft gracefully and closes the port. Writes that are under way are finished first.
    ///
    /// Do not call this on Raft's runtime. The data directory is free when the last [`StateReader`] is
    /// dropped as well.
    pub async fn stop(&self) {
        self.stop.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }

        self.dialer.close();
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.stop(STOP_TIMEOUT).await;
        }
    }

    /// Runs `task` on Raft's runtime until the node stops. Does nothing if the node has stopped already.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = self.runtime.lock().as_ref() {
            runtime.spawn(self.stop.clone().run_until_cancelled_owned(task));
        }
    }
}

impl Drop for RaftNode {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Reads the effective and the committed membership from Raft.
async fn read_memberships(raft: &Raft) -> Result<Memberships, StartError> {
    raft.with_raft_state(|state| {
        (state.membership_state.effective().clone(), state.membership_state.committed().clone())
    })
    .await
    .map_err(|error| StartError::Raft(error.to_string()))
}

/// Creates Raft's runtime and the dialer for other nodes. A simulated node uses the current runtime and the
/// simulation's transport.
fn runtime_and_dialer(
    environment: Option<Environment>,
    threads: usize,
    tls: &Arc<LiveTls>,
    names: &Names,
    calls: &Handle,
    roster: &Arc<Roster>,
) -> Result<(RaftRuntime, Dialer), StartError> {
    if let Some(Environment { transport, .. }) = environment {
        return Ok((RaftRuntime::current(), Dialer::over(transport, roster.clone())));
    }

    let runtime = RaftRuntime::start(threads)?;
    let raft = runtime.handle().clone();
    let dialer = Dialer::new(tls.clone(), names.clone(), roster.clone(), raft, calls.clone());
    Ok((runtime, dialer))
}

/// Passes every committed membership to the fence, and drops the connections to nodes that left.
async fn follow_membership(dependencies: Dependencies, dialer: Dialer, book: Arc<PeerBook>) {
    let Dependencies { node_id, roster, reader, fence, .. } = dependencies;
    let mut changes = roster.changes();
    let mut applied = reader.applied();
    loop {
        let (effective, committed) = roster.memberships();
        let applied_index = *applied.borrow_and_update();
        fence.observe_membership(&committed, applied_index);
        book.note_members(effective.membership().nodes());

        // A membership without this node may be from before it joined, and says nothing about its peers.
        let knows = |node_id: u64| {
            [&effective, &committed].iter().any(|set| set.membership().get_node(&node_id).is_some())
        };
        if knows(node_id) {
            dialer.retain(knows);
        }

        // Neither wait can fail, because this task keeps both senders alive.
        tokio::select! {
            _ = changes.changed() => {}
            // A node that joins counts as a member as soon as it has applied a membership that includes it.
            _ = applied.changed(), if !fence.was_member() => {}
        }
    }
}

/// Fences this node and stops Raft once the node is rejected, because it must not answer, vote or change its
/// data any more.
async fn stop_when_rejected(dependencies: Dependencies) {
    dependencies.roster.incarnations.rejected().await;
    dependencies.fence.fence_in_memory();
    let _stopped_already = dependencies.raft.shutdown().await;
}

/// Confirms a read index regularly while no client reads. That keeps the cluster's time and the measured
/// staleness of the state up to date, and lets this node notice that it was removed.
async fn keep_read_index_fresh(read_index: ReadIndexService) {
    loop {
        if read_index.age().is_none_or(|age| age >= PULSE_INTERVAL) {
            // Only the side effects of the proof matter here. A reader gets any error itself.
            let _unproven = read_index.catch_up(Instant::now() + PULSE_INTERVAL).await;
        }
        tokio::time::sleep(PULSE_INTERVAL).await;
    }
}

/// Asks the known members for their membership whenever an unknown node calls, because they may know that
/// node.
async fn ask_about_unknown_callers(dependencies: Dependencies) {
    loop {
        dependencies.roster.unknown_caller_seen().await;
        let members: Vec<u64> =
            dependencies.roster.committed().membership().nodes().map(|(node_id, _)| *node_id).collect();
        for node_id in members.into_iter().filter(|node_id| *node_id != dependencies.node_id) {
            // `Peers::status` adopts the membership in the answer if it is newer.
            let _unreachable = dependencies.peers.status(node_id, Instant::now() + INQUIRY_TIMEOUT).await;
        }
        tokio::time::sleep(INQUIRY_PAUSE).await;
    }
}
