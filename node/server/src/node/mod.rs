//! One node: its settings, its identity, and its cluster once it belongs to one.

pub mod ballast;
pub mod comparison;
pub mod connections;
mod parting;
mod recovery;
pub mod upgrade;

use std::net::TcpListener;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use conclave_drivers::{ExternalExecutor, PooledExecutor};
use conclave_faults::failpoint::{Point, hit};
use conclave_proto::peer::RejoinResponse;
use conclave_proto::text_file;
use conclave_storage::types::Node as Address;
use conclave_storage::{Opened, Options, StorageError, Store, durable, format, marker};
use futures::FutureExt as _;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::DropGuard;

use self::comparison::Comparisons;
use self::connections::Connections;
use crate::audit::{Activities, AuditLog};
use crate::certificates::ca::certificates_in;
use crate::certificates::{
    FileCertificate, Identity, IdentityError, IdentityStore, LiveTls, NodeKey, PeerIdentity, validity_of,
};
use crate::cluster::Cluster;
use crate::cluster::fault::Faults;
use crate::config::listener::ListenerSettings;
use crate::config::{ApiTls, Config};
use crate::disk::Disk;
use crate::failure::StartError;
use crate::membership::entry::{OwnEntry, certificate_names};
use crate::membership::{FormationState, discovery, newcomer, outside_mark};
use crate::raft::roster::epoch;
use crate::raft::roster::fence::FENCE_FILE;
use crate::raft::roster::peer_book::{PEER_BOOK_FILE, PeerBook};
use crate::raft::transport::rollback_check::ROLLBACK_CHECK_WAIT;
use crate::raft::{ClusterHandler, Environment, Fence, RaftError};
use crate::recovery::loss::{Cause, Data, open_storage};
use crate::recovery::loss::{LOSS_FILE, Loss};
use crate::telemetry::jobs::Jobs;

/// How long a node that moved may take to find another member, before it takes part without having asked any.
const MOVED_PATIENCE: Duration = Duration::from_secs(8);
/// Connections that wait at a port until they are accepted.
const QUEUED_CONNECTIONS_MAX: usize = 128;

/// The initial reason why a node that lost its data has not rejoined.
const NOT_ASKED_YET: &str = "its cluster has not been asked yet";

/// A running server's state, shared by all its parts.
pub struct Node {
    pub config: Config,
    pub identity: IdentityStore,
    pub tls: Arc<LiveTls>,
    /// `None` in a simulation, which has no metrics.
    pub prometheus: Option<PrometheusHandle>,
    /// Set in a simulation.
    pub(crate) environment: Option<Environment>,
    /// Makes changes in other systems.
    pub executor: Arc<dyn ExternalExecutor>,
    cluster: ArcSwapOption<Cluster>,
    /// Held by the operation that makes this node a member: init or join, one at a time.
    bootstrap: Mutex<Bootstrap>,
    /// Bound at startup, so that a port that is in use is reported immediately. `None` in a simulation.
    cluster_port: Option<TcpListener>,
    pub comparisons: Comparisons,
    /// Turns true when the node has a cluster.
    joined: watch::Sender<bool>,
    /// The handler that answers other nodes.
    peer_service: OnceLock<Arc<dyn ClusterHandler>>,
    /// The data loss from which this member must recover before it takes part again.
    loss: parking_lot::Mutex<Option<Loss>>,
    /// Why this member does not take part, and what it waits for.
    rejoining: ArcSwapOption<String>,
    has_moved: bool,
    is_duplicate: AtomicBool,
    /// Whether the node has lost its data and cannot be readmitted with its own key.
    pub must_join_anew: AtomicBool,
    pub connections: Arc<Connections>,
    audit: Arc<AuditLog>,
    /// What clients did at this node, until it is reported.
    pub activities: Activities,
    /// The operator's own certificates of the API, in the order of the listeners.
    api_certificates: parking_lot::Mutex<Vec<Arc<FileCertificate>>>,
    pub formation: FormationState,
    pub entry: OwnEntry,
    /// Why this node cannot go on.
    pub faults: Faults,
    pub jobs: Jobs,
    /// The disk of the data directory.
    pub disk: Disk,
    /// The disk of the audit files.
    pub audit_disk: Disk,
}

/// The parts that a node keeps ready until it belongs to a cluster.
#[derive(Default)]
pub struct Bootstrap {
    storage: Option<Data>,
    /// While a node that has withdrawn holds this, it tells the others which data it has.
    reporting: Option<DropGuard>,
    /// The key for all attempts with a join token, if the node's own key cannot be used.
    pub joining_key: Option<NodeKey>,
}

impl Node {
    pub fn open(config: Config, prometheus: PrometheusHandle) -> Result<Arc<Self>, StartError> {
        ballast::release_for_start(&config.data_dir)?;
        finish_leaving(&config)?;

        // The store is opened first, because it locks the directory against other processes.
        let (storage, loss) = open_storage(&config.data_dir, || open_store(&config, None))?;
        let cluster_port = bind_cluster_port(&config)?;

        let executor = Arc::new(PooledExecutor::new(config.service_account_dir.clone()));
        Self::open_with(config, storage, Some(cluster_port), loss, Some(prometheus), None, executor)
    }

    /// As [`Node::open`], for a simulation: no port is opened.
    pub fn open_in(
        environment: Environment,
        executor: Arc<dyn ExternalExecutor>,
        config: Config,
    ) -> Result<Arc<Self>, StartError> {
        finish_leaving(&config)?;
        let (storage, loss) = open_storage(&config.data_dir, || open_store(&config, Some(&environment)))?;
        Self::open_with(config, storage, None, loss, None, Some(environment), executor)
    }

    fn open_with(
        config: Config,
        storage: Data,
        cluster_port: Option<TcpListener>,
        loss: Option<Loss>,
        prometheus: Option<PrometheusHandle>,
        environment: Option<Environment>,
        executor: Arc<dyn ExternalExecutor>,
    ) -> Result<Arc<Self>, StartError> {
        let identity = IdentityStore::open(&config.data_dir)?;
        let names = certificate_names(&config, config.formation.entries());
        let own = identity.load_or_create_provisional(&config.node_name, &names, SystemTime::now())?;

        let is_empty = matches!(&storage, Data::Open(storage) if storage.reader.applied_index() == 0);
        // Data without a member's identity cannot take part in its cluster, and must not become part of a new
        // one.
        if own.peer().is_none() && !is_empty {
            return Err(StartError::Orphaned(config.data_dir));
        }

        let own_id = own.peer().map(|peer| peer.node_id);
        let entry = OwnEntry::open(&config, own_id.is_some()).map_err(StartError::Entry)?;

        if own_id.is_none() && environment.is_none() {
            newcomer::create_token(&config.data_dir).map_err(StartError::Entry)?;
        }

        let disk = Disk::default();
        if let Err(error) = disk.measure(&config.data_dir) {
            tracing::warn!(%error, "the free disk space cannot be determined");
        }

        Ok(Arc::new(Self {
            tls: LiveTls::new(own)?,
            identity,
            prometheus,
            environment,
            executor,
            cluster: ArcSwapOption::empty(),
            bootstrap: Mutex::new(Bootstrap { storage: Some(storage), ..Bootstrap::default() }),
            cluster_port,
            comparisons: Comparisons::default(),
            joined: watch::Sender::new(false),
            peer_service: OnceLock::new(),
            rejoining: ArcSwapOption::from_pointee(loss.as_ref().map(|loss| loss.explain(NOT_ASKED_YET))),
            loss: parking_lot::Mutex::new(loss),
            faults: Faults::default(),
            jobs: Jobs::default(),
            formation: FormationState::default(),
            has_moved: has_moved(&config, &entry.address(&config), own_id)?,
            entry,
            is_duplicate: AtomicBool::new(false),
            must_join_anew: AtomicBool::new(false),
            connections: Connections::within(connections::open_files_max()),
            disk,
            audit_disk: Disk::default(),
            api_certificates: parking_lot::Mutex::default(),
            activities: Activities::default(),
            audit: AuditLog::open(&config.audit, &config.node_name)?,
            config,
        }))
    }

    /// Where clients and the other nodes reach this one.
    pub fn address(&self) -> Address {
        self.entry.address(&self.config)
    }

    pub fn certificate_names(&self) -> Vec<String> {
        self.entry.certificate_names(&self.config)
    }

    /// Closes the connections with which other nodes have probed this empty node's cluster port. Nothing
    /// accepts them yet, and a full backlog would make the port stop answering.
    pub fn clear_cluster_port(&self) {
        if let Ok(_nobody_joins) = self.bootstrap.try_lock()
            && self.cluster().is_none()
            && let Some(port) = &self.cluster_port
            && port.set_nonblocking(true).is_ok()
        {
            port.incoming().take(QUEUED_CONNECTIONS_MAX).map_while(Result::ok).for_each(drop);
        }
    }

    pub fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.load_full()
    }

    /// Like [`Node::cluster`], for brief use. It is cheaper, because it writes to no memory that other
    /// threads use.
    pub fn borrow_cluster(&self) -> arc_swap::Guard<Option<Arc<Cluster>>> {
        self.cluster.load()
    }

    /// Returns when this node's certificates expire, by their purpose. A certificate that cannot be read is
    /// left out.
    pub fn certificate_expiries(&self) -> Vec<(&'static str, SystemTime)> {
        let identity = self.tls.identity();
        let api = match &self.config.tls {
            ApiTls::Disabled => None,
            ApiTls::Cluster => Some(identity.certificate_pem().to_owned()),
            ApiTls::Files { certificate, .. } => text_file::read(certificate).ok().map(|pem| pem.to_string()),
        };

        // Clients may still have the authority's earlier certificate.
        let mut authorities = certificates_in(identity.ca_pem());
        let clients_trust_it = matches!(self.config.tls, ApiTls::Cluster);
        let authority = if clients_trust_it { authorities.last() } else { authorities.next() };

        let own = [
            ("api", api),
            ("node", Some(identity.certificate_pem().to_owned())),
            ("authority", authority.map(str::to_owned)),
        ];
        let expiry = |(name, pem): (&'static str, Option<String>)| {
            let (_, not_after) = validity_of(&pem?).ok()?;
            Some((name, not_after))
        };
        own.into_iter().filter_map(expiry).collect()
    }

    /// The operator's own certificates for the API.
    pub fn api_certificates(&self) -> Vec<Arc<FileCertificate>> {
        self.api_certificates.lock().clone()
    }

    pub fn audit(&self) -> &Arc<AuditLog> {
        &self.audit
    }

    /// Returns a receiver whose value is true while the node takes part in a cluster.
    pub fn joined(&self) -> watch::Receiver<bool> {
        self.joined.subscribe()
    }

    /// Sets the handler that answers other nodes. The first call counts.
    pub fn serve_peers(&self, handler: Arc<dyn ClusterHandler>) {
        let _already_set = self.peer_service.set(handler);
    }

    /// Returns the TLS configuration for a listener of the API, or `None` for plain HTTP.
    pub fn api_tls(
        &self,
        listener: &ListenerSettings,
    ) -> Result<Option<Arc<rustls::ServerConfig>>, StartError> {
        let unrestricted = match &listener.tls {
            ApiTls::Disabled => return Ok(None),
            ApiTls::Cluster => self.tls.api_server()?,
            ApiTls::Files { certificate, key } => {
                let loaded = FileCertificate::load(certificate, key).map_err(StartError::Certificate)?;
                self.api_certificates.lock().push(Arc::clone(&loaded));
                self.tls.beside(&*loaded.server_config().map_err(StartError::Certificate)?)
            }
        };
        listener.handshake.restrict(unrestricted).map(Some).map_err(StartError::ClientAuthorities)
    }

    /// Reopens the audit files and reloads the API's certificates, which the operator may have rotated or
    /// renewed.
    pub fn reload(&self) {
        self.audit.reopen();
        for certificate in self.api_certificates() {
            certificate.reload();
        }
    }

    /// Holds off any other attempt to found or join a cluster.
    pub async fn lock_bootstrap(&self) -> tokio::sync::MutexGuard<'_, Bootstrap> {
        self.bootstrap.lock().await
    }

    /// Starts Raft under the identity that the node has by now.
    ///
    /// # Errors
    /// [`StartError::Rejected`]: the node must stand down ([`Node::stand_down`]). All other errors are
    /// fatal.
    pub async fn start_cluster(
        self: &Arc<Self>,
        bootstrap: &mut Bootstrap,
    ) -> Result<Arc<Cluster>, StartError> {
        if let Some(cluster) = self.cluster() {
            return Ok(cluster);
        }

        let Some(Data::Open(storage)) = bootstrap.storage.take() else { return Err(StartError::Again) };
        let peer_service = self.peer_service.get().ok_or(StartError::Again)?;
        let environment = self.environment.clone();
        let faults = self.faults.clone();
        let recoveries = crate::recovery::record::list(&self.config.data_dir);
        let cluster =
            Cluster::start(&self.config, Arc::clone(&self.tls), *storage, environment, faults, recoveries)
                .await?;

        bootstrap.reporting = None;
        self.comparisons.report_on(&cluster);
        match &self.environment {
            None => cluster.raft().serve(self.cluster_listener()?, Arc::clone(peer_service))?,
            Some(given) => {
                let stopped = cluster.raft().failure().map(drop).boxed();
                given.transport.serve(cluster.raft().services(Arc::clone(peer_service)), stopped);
            }
        }

        // Before it takes part, the node asks the other members whether its data is an older copy, or
        // belongs to another history than theirs.
        let patience = if self.has_moved { MOVED_PATIENCE } else { ROLLBACK_CHECK_WAIT };
        let checks = futures::future::join(cluster.raft().recall(patience), self.check_history());
        let rejection = tokio::select! {
            biased;
            (recalled, compared) = checks => recalled.or(compared),
            // The members to ask may have moved, so they may have to be found first.
            never = discovery::run(&self.config, &self.tls, &cluster, || self.address().cluster_addr) => match never {},
        };
        if let Some(rejection) = rejection {
            cluster.stop().await;
            return Err(StartError::Rejected(rejection));
        }

        self.cluster.store(Some(Arc::clone(&cluster)));
        cluster.raft().take_part();
        self.joined.send_replace(true);
        self.comparisons.unseal(&cluster);
        Ok(cluster)
    }

    /// Returns a handle of the cluster port for one server. The port stays bound when that server ends.
    fn cluster_listener(&self) -> Result<TcpListener, StartError> {
        let port = self.cluster_port.as_ref().ok_or(StartError::Again)?;
        port.try_clone().map_err(|error| StartError::Raft(error.into()))
    }

    /// Whether the other members knew this one at another address when it started.
    pub fn has_moved(&self) -> bool {
        self.has_moved
    }

    /// Whether this node is a member and does not take part yet.
    pub fn is_starting(&self) -> bool {
        self.cluster.load().is_none() && self.tls.peer().is_ok()
    }

    /// Why this member does not take part at present, if it has lost its stored data.
    pub fn rejoining(&self) -> Option<Arc<String>> {
        self.rejoining.load_full()
    }

    /// Takes the data loss from which this member must recover before it takes part again. The caller is
    /// responsible for the recovery.
    pub fn take_loss(&self) -> Option<Loss> {
        self.loss.lock().take()
    }

    /// Sets why this member does not take part. Unauthenticated clients may read the reason, so details belong
    /// in the log instead.
    pub fn set_rejoin_reason(&self, reason: String) {
        self.rejoining.store(Some(Arc::new(reason)));
    }

    /// Becomes the member that `identity` names. Any data from an earlier membership is set aside.
    ///
    /// # Errors
    /// [`StartError`]: the node cannot go on.
    pub async fn join_as(
        self: &Arc<Self>,
        bootstrap: &mut Bootstrap,
        identity: Identity,
    ) -> Result<Arc<Cluster>, StartError> {
        if let Some(former) = self.cluster.swap(None) {
            self.joined.send_replace(false);
            let reason = "it was removed from its cluster".to_owned();
            let is_same_cluster = identity.peer().is_some_and(|peer| peer.cluster_id == former.cluster_id);
            let cause = if is_same_cluster { Cause::Replaced } else { Cause::OtherCluster };
            let ended_markers = [crate::seal::MARKER, LEFT_MARKER];
            if let Err(error) = self.part(bootstrap, former, cause, reason, &ended_markers).await {
                // The node is now neither the old member nor the new one. After a restart it belongs to no
                // cluster, and can join one.
                self.faults.report(format!(
                    "the data of the cluster that this node was removed from cannot be set \
                                     aside: {error}"
                ));
                return Err(error);
            }
        }

        self.replace_kept_data(bootstrap).await?;
        self.adopt(identity)?;
        hit(Point::JoinAdopted);
        if self.must_join_anew.swap(false, Ordering::Relaxed) {
            tracing::info!("this node was readmitted, as an empty learner");
        }

        Loss::settle(&self.config.data_dir)?;
        let cluster = self.start_cluster(bootstrap).await?;
        self.rejoining.store(None);
        Ok(cluster)
    }

    /// Returns the start time of the epoch that this node is in, or waits to rejoin.
    pub fn epoch_began_ms(&self) -> Result<u64, StartError> {
        if let Some(cluster) = self.cluster() {
            return Ok(cluster.epochs().current().began_ms);
        }
        let data_dir = &self.config.data_dir;
        let stored = epoch::record_at(data_dir).map_err(StartError::Rejoining)?.last_committed();
        Ok(Loss::pending(data_dir)?.map_or(stored, |loss| loss.epoch()).began_ms)
    }

    /// Whether this node left its cluster, and has not been started since.
    pub fn has_left(&self) -> bool {
        self.config.data_dir.join(LEFT_MARKER).exists()
    }

    /// Continues under the new id in the cluster's `response`, unless the node has joined in another way
    /// meanwhile.
    ///
    /// # Errors
    /// [`StartError`]: the node cannot go on.
    pub async fn rejoined(self: &Arc<Self>, response: RejoinResponse) -> Result<(), StartError> {
        let mut bootstrap = self.lock_bootstrap().await;
        if self.cluster().is_some() {
            return Ok(());
        }

        let identity = identity_from(&self.tls.identity(), response)?;
        self.replace_kept_data(&mut bootstrap).await?;
        self.adopt(identity)?;
        Loss::settle(&self.config.data_dir)?;
        self.start_cluster(&mut bootstrap).await?;
        self.rejoining.store(None);
        Ok(())
    }

    /// Makes `identity` this node's, on disk and for all new connections.
    pub fn adopt(&self, identity: Identity) -> Result<(), IdentityError> {
        self.identity.adopt(&identity)?;
        self.tls.replace(identity)
    }
}

/// Whether the node's cluster address differs from the one in the last membership that it knew.
fn has_moved(config: &Config, own: &Address, own_id: Option<u64>) -> Result<bool, StartError> {
    let Some(own_id) = own_id else { return Ok(false) };
    let members = PeerBook::members_at(&config.data_dir).map_err(StartError::Rejoining)?;
    Ok(members.get(&own_id).is_some_and(|known| known.cluster_addr != own.cluster_addr))
}

/// Builds the identity under which a readmitted node continues.
///
/// # Errors
/// The parts of the leader's answer do not belong together.
fn identity_from(own: &Identity, response: RejoinResponse) -> Result<Identity, StartError> {
    let peer = own.peer().ok_or(IdentityError::NotMember)?;
    let peer = PeerIdentity { node_id: response.node_id, ..peer };
    Ok(Identity::member(own.name(), peer, own.key().clone(), response.certificate_pem, response.ca_pem)?)
}

fn open_store(config: &Config, environment: Option<&Environment>) -> Result<Box<Opened>, StorageError> {
    let opened = match environment {
        None => Store::open(&config.data_dir, &Options { cache: config.cache }),
        Some(given) => Store::open_with_disk(&config.data_dir, Arc::clone(&given.disk)),
    }?;
    if format::adopt(&config.data_dir, format::OLDEST_LIVE)? {
        tracing::info!("the data of an earlier release is converted: from now on, that release refuses it");
    }
    Ok(Box::new(opened))
}

fn bind_cluster_port(config: &Config) -> Result<TcpListener, StartError> {
    let addr = config.cluster_listen;
    TcpListener::bind(addr).map_err(|source| StartError::Bind { port: "cluster", addr, source })
}

/// A file in the data directory: the node has left its cluster, and erases its data at the next start.
const LEFT_MARKER: &str = "left-cluster";

/// Marks the data of the cluster that this node has just left for erasure at the next start, and wipes the
/// node's identity. What is in memory ends with the process.
pub fn forget_cluster(node: &Node) -> std::io::Result<()> {
    hit(Point::LeaveMark);
    durable::write(&node.config.data_dir.join(LEFT_MARKER), b"")?;
    hit(Point::LeaveMarked);
    node.identity.wipe().map_err(std::io::Error::other)
}

/// Erases the data of a cluster that this node has left, so that it cannot vote in another cluster with its
/// old log.
fn finish_leaving(config: &Config) -> Result<(), StartError> {
    let left = config.data_dir.join(LEFT_MARKER);
    if !left.exists() {
        return Ok(());
    }

    // A node is fenced before it marks that it has left. If it is a member without a fence, it has joined again
    // since, and the marker comes from an older copy of the directory. The fence's file does not depend on the ID.
    let fence = Fence::open(&config.data_dir, 0).map_err(RaftError::from)?;
    if fence.was_member() && !fence.is_fenced() {
        tracing::warn!("the file {LEFT_MARKER} is left over from an older copy: the data stays");
        return durable::remove(&left).map_err(StartError::Leaving);
    }

    // The marker is removed last, so that a crash in between repeats the erasure.
    Store::erase(&config.data_dir)?;
    IdentityStore::erase(&config.data_dir)?;
    let backups = config.data_dir.join(crate::backup::local::FOLDER);
    if backups.exists() {
        std::fs::remove_dir_all(backups).map_err(StartError::Leaving)?;
    }
    outside_mark::remove(config).map_err(StartError::Leaving)?;
    hit(Point::LeaveErased);
    for file in [FENCE_FILE, PEER_BOOK_FILE] {
        durable::remove(&config.data_dir.join(file)).map_err(StartError::Leaving)?;
    }
    for file in [LOSS_FILE, crate::seal::MARKER, LEFT_MARKER] {
        marker::remove(&config.data_dir.join(file)).map_err(StartError::Leaving)?;
    }
    tracing::info!("erased the data of the cluster that this node left");
    Ok(())
}
