//! One simulated machine: a disk, a wall clock, and the server on a runtime of its own, whose time
//! is the simulation's.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail};
use conclave_drivers::ExternalExecutor;
use conclave_proto::secret::Secret;
use conclave_server::certificates::{ClusterCa, Identity, NodeKey, PeerIdentity};
use conclave_server::cluster::Cluster;
use conclave_server::config::{ApiTls, Config};
use conclave_server::failure::StartError;
use conclave_server::membership::config::Formation;
use conclave_server::membership::transport::Transport;
use conclave_server::node::Node;
use conclave_server::pipeline::{Answer, Call, Service};
use conclave_server::raft::{Environment, RaftError};
use conclave_server::recovery::loss::Loss;
use conclave_server::recovery::task::rejoin;
use conclave_server::routes::TABLE;
use conclave_server::routes::peer::PeerService;
use conclave_server::seal::auto::Seal;
use conclave_server::task;
use conclave_server::telemetry::logging::LogFormat;
use conclave_storage::durable;
use conclave_storage::types::Suffrage;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::database::SimDatabase;
use crate::disk::SimDisk;
use crate::net::Net;
use crate::random::Dice;
use crate::tuning::Tuning;

/// The root token of every simulated cluster.
pub const ROOT_TOKEN: &str = "simulated-root-token";
/// The key that unseals the simulated nodes.
pub const SEAL_KEY: [u8; 32] = [7; 32];
/// When simulated time begins, Unix milliseconds.
pub const EPOCH_MS: u64 = 1_800_000_000_000;
/// How long a server waits for a leader before it says that there is none.
const REQUEST_WAIT: Duration = Duration::from_millis(1_500);
const DEFAULT_REQUEST_WAIT: Duration = Duration::from_secs(5);

/// A machine whose runtime is further behind the simulation than this must have been paused.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The rates of monotonic clocks, in thousandths. Leases allow one clock to be 4/3 as fast as another.
const CLOCK_RATES: [u32; 3] = [870, 1_000, 1_150];

/// Settings that all machines share.
#[derive(Default)]
pub struct Settings {
    pub snapshot_after_entries: u64,
    pub entries_kept: u64,
    /// Whether requests wait as long as with the default settings.
    pub waits_as_default: bool,
}

pub struct Host {
    pub node_id: u64,
    pub zone: String,
    pub suffrage: Suffrage,
    pub stale_fallback: Duration,
    /// The Raft settings for the server's next start.
    pub tuning: Tuning,
    /// Draws the rate of its monotonic clock at each start. `None`: that clock is exact.
    pub drift: Option<Dice>,
    /// Whether the node comes back under another Raft id after it has lost its data.
    pub rejoins: bool,
    pub disk: Arc<SimDisk>,
    directory: PathBuf,
    net: Arc<Net>,
    database: Arc<SimDatabase>,
    /// The wall clock's offset in milliseconds. It is added to the simulation's time with wrapping, so it can
    /// be negative.
    wall_offset_ms: Arc<AtomicU64>,
    /// The simulation's time, as this machine's wall clock sees it pass.
    now_us: Arc<AtomicU64>,
    running: Option<Running>,
    /// How often the server was started.
    pub lives: u64,
    pub paused: bool,
    /// The server judged its stored data to be lost, and stays away.
    pub lost: bool,
    /// The settings with which the node forms a cluster by itself, and its transport to the other nodes'
    /// APIs.
    pub formation: Option<(Formation, Arc<dyn Transport>)>,
}

struct Running {
    service: Arc<Service>,
    runtime: Runtime,
    /// The runtime's time that stands for the simulation's at `began_us`.
    base: Instant,
    began_us: u64,
    tuning: Tuning,
    /// The result of [`serve`].
    ended: Arc<Mutex<Option<Result<Loss, StartError>>>>,
    /// The sender of the stop signal, kept alive for the tasks of the server.
    _stop: watch::Sender<bool>,
}

/// The place for an answer. Once the server that was asked is gone, only the client still holds it.
pub type Slot = Arc<Mutex<Option<Answer>>>;

impl Host {
    pub fn new(
        node_id: u64,
        directory: PathBuf,
        net: Arc<Net>,
        disk: Arc<SimDisk>,
        database: Arc<SimDatabase>,
    ) -> Self {
        Self {
            node_id,
            zone: String::new(),
            suffrage: Suffrage::Voter,
            stale_fallback: Duration::ZERO,
            tuning: Tuning::default(),
            drift: None,
            rejoins: false,
            disk,
            directory,
            net,
            database,
            wall_offset_ms: Arc::default(),
            now_us: Arc::default(),
            running: None,
            lives: 0,
            paused: false,
            lost: false,
            formation: None,
        }
    }

    pub fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Returns whether clients can reach the node. Its API is open once it takes part in a cluster.
    pub fn serves(&self) -> bool {
        self.cluster().is_some()
    }

    /// Returns whether the server is up and not paused.
    pub fn runs(&self) -> bool {
        self.is_up() && !self.paused
    }

    pub fn set_wall_offset_ms(&self, offset_ms: i64) {
        self.wall_offset_ms.store(offset_ms.cast_unsigned(), Ordering::Relaxed);
    }

    pub fn cluster(&self) -> Option<Arc<Cluster>> {
        self.running.as_ref()?.service.node().cluster()
    }

    pub fn node(&self) -> Option<&Arc<Node>> {
        Some(self.running.as_ref()?.service.node())
    }

    pub fn raft_id(&self) -> Option<u64> {
        self.node()?.tls.peer().ok().map(|peer| peer.node_id)
    }

    pub fn leads(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.raft().raft().is_leader())
    }

    /// Returns the Raft settings with which the running server was started.
    pub fn present_tuning(&self) -> Option<Tuning> {
        Some(self.running.as_ref()?.tuning)
    }

    /// Calls `look` inside the node's runtime, so that it sees the node's own clock. Returns `None` if the
    /// server is down.
    pub fn inside<T>(&self, look: impl FnOnce(&Node) -> T) -> Option<T> {
        let running = self.running.as_ref()?;
        let _entered = running.runtime.enter();
        Some(look(running.service.node()))
    }

    /// Ends the server, and gives the machine an empty disk.
    ///
    /// # Errors
    /// Its folder cannot be emptied.
    pub fn empty(&mut self, disk: Arc<SimDisk>) -> Result<()> {
        self.crash(false);
        std::fs::remove_dir_all(&self.directory)?;
        std::fs::create_dir(&self.directory)?;
        (self.disk, self.lives, self.lost) = (disk, 0, false);
        Ok(())
    }

    /// Copies the machine's data. The copy replaces an earlier one with the same number.
    pub fn copy_data(&self, number: usize) -> Result<Arc<SimDisk>> {
        replace_folder(&self.directory.with_extension(format!("copy{number}")), &self.directory)?;
        Ok(self.disk.copy())
    }

    /// Gives a server that is down the data that [`Host::copy_data`] has copied under this number.
    pub fn put_back(&mut self, number: usize, copy: Arc<SimDisk>) -> Result<()> {
        self.disk = copy;
        replace_folder(&self.directory, &self.directory.with_extension(format!("copy{number}")))
    }

    /// Starts the server on what the disk holds. The server takes part in its cluster once it has asked the
    /// other nodes.
    ///
    /// # Errors
    /// The server does not start.
    pub fn start(&mut self, settings: &Settings, now_us: u64) -> Result<()> {
        if self.lost {
            return Ok(());
        }

        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        // The server's parts keep each other alive, and with them the directory's lock, until their process
        // ends. In the simulation, no process ends.
        durable::remove(&self.directory.join("LOCK"))?;
        self.now_us.store(now_us, Ordering::Relaxed);
        tracing::info!(n = self.node_id, ms = now_us / 1_000, tuning = ?self.tuning, "a start");

        let entered = runtime.enter();
        let executor = Arc::clone(&self.database) as Arc<dyn ExternalExecutor>;
        let node = match Node::open_in(self.environment(settings), executor, self.config(settings)) {
            Ok(node) => node,
            Err(error) => return self.lose(Err(error)),
        };
        if let Some((_, transport)) = &self.formation {
            node.formation.use_transport(Arc::clone(transport));
        }

        let service = Arc::new(Service::new(Arc::clone(&node), &TABLE));
        node.serve_peers(Arc::new(PeerService(Arc::clone(&service))));
        let (stop, stopping) = watch::channel(false);
        let ended = Arc::new(Mutex::new(None));
        let (serving, end) = (serve(Arc::clone(&service), stopping, self.rejoins), Arc::clone(&ended));
        tokio::spawn(async move { *end.lock() = Some(serving.await) });

        let (base, tuning) = (Instant::now(), self.tuning);
        drop(entered);
        self.running = Some(Running { service, runtime, base, began_us: now_us, tuning, ended, _stop: stop });
        self.lives += 1;
        self.paused = false;
        Ok(())
    }

    /// Marks the host as lost if the server ended because it gave up its data. Fails for any other reason.
    fn lose(&mut self, ended: Result<Loss, StartError>) -> Result<()> {
        let gave_up = |error: &StartError| match error {
            StartError::Storage(storage) => storage.is_damage(),
            StartError::Raft(RaftError::LogLost) | StartError::DamagedAlone { .. } => true,
            _ => false,
        };
        let reason = match ended {
            Ok(loss) => loss.reason().to_owned(),
            Err(error) if gave_up(&error) && !self.rejoins => error.to_string(),
            Err(error) => bail!("node {} cannot run: {error}", self.node_id),
        };

        tracing::info!(node_id = self.node_id, reason, "lost what it had stored");
        self.lost = true;
        Ok(())
    }

    /// Ends the server at once; with `power`, what was not synced is lost.
    pub fn crash(&mut self, power: bool) {
        self.net.down(self.node_id, power);
        drop(self.running.take());
        self.paused = false;
        self.net.freeze(self.node_id, false);
        if power {
            self.disk.cut_power();
        }
    }

    /// Runs all work of this machine that is due by `now_us`.
    ///
    /// # Errors
    /// The server cannot start its part of the cluster.
    pub fn step(&mut self, now_us: u64) -> Result<()> {
        let _machine = tracing::error_span!("host", n = self.node_id, ms = now_us / 1_000).entered();
        self.now_us.store(now_us, Ordering::Relaxed);
        if let Some(running) = self.running.as_ref().filter(|_| !self.paused) {
            let until = running.base + Duration::from_micros(now_us.saturating_sub(running.began_us));
            running.runtime.block_on(async {
                let behind = until.saturating_duration_since(Instant::now());
                if behind > PAUSE_MIN {
                    // The machine was paused. Its clock jumps first, and only then does anything run.
                    tokio::time::advance(behind - PAUSE_MIN).await;
                }
                tokio::time::sleep_until(until).await;
            });

            let ended = running.ended.lock().take();
            if let Some(ended) = ended {
                self.crash(false);
                return self.lose(ended);
            }
        }
        Ok(())
    }

    /// Gives the server the identity of a member whose Raft id is the machine's number, and starts its part
    /// of the cluster.
    ///
    /// # Errors
    /// The server does not take the identity, or does not start its cluster.
    pub fn join(&mut self, ca: &ClusterCa) -> Result<()> {
        let running = self.running.as_ref().context("the server is down")?;
        let node = running.service.node();
        let key = NodeKey::generate()?;
        let pem = ca.issue(&key.csr_pem()?, self.node_id, &[], SystemTime::now())?;
        let peer = PeerIdentity { cluster_id: ca.cluster_id(), node_id: self.node_id };
        node.adopt(Identity::member(name(self.node_id), peer, key, pem, ca.certificate_pem())?)?;

        running.runtime.block_on(async {
            let mut bootstrap = node.lock_bootstrap().await;
            node.start_cluster(&mut bootstrap).await
        })?;
        Ok(())
    }

    /// Sends a request to the server, as a client's connection would.
    pub fn ask(&self, mut call: Call) -> Slot {
        let slot = Slot::default();
        if let Some(running) = &self.running {
            let (service, answered) = (Arc::clone(&running.service), Arc::clone(&slot));
            running.runtime.spawn(async move {
                let answer = service.answer(&mut call).await;
                *answered.lock() = Some(answer);
            });
        }
        slot
    }

    /// Runs a task of the harness on the machine.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(running) = &self.running {
            running.runtime.spawn(task);
        }
    }

    fn environment(&mut self, settings: &Settings) -> Environment {
        let (now_us, offset_ms) = (Arc::clone(&self.now_us), Arc::clone(&self.wall_offset_ms));
        let clock = move || {
            let true_ms = EPOCH_MS + now_us.load(Ordering::Relaxed) / 1_000;
            true_ms.wrapping_add(offset_ms.load(Ordering::Relaxed))
        };
        let rate = self.drift.as_mut().map_or(1_000, |dice| *dice.pick(&CLOCK_RATES));
        Environment {
            transport: self.net.transport(self.node_id),
            disk: self.disk.handle(),
            clock: Arc::new(clock),
            clock_rate: f64::from(rate) / 1_000.0,
            entries_kept: settings.entries_kept,
        }
    }

    fn config(&self, settings: &Settings) -> Config {
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
        Config {
            node_name: name(self.node_id),
            zone: self.zone.clone(),
            suffrage: self.suffrage,
            data_dir: self.directory.clone(),
            api_listen: nowhere,
            api_addr: format!("http://{}", name(self.node_id)),
            cluster_listen: nowhere,
            cluster_addr: format!("{}:1", name(self.node_id)),
            tls: ApiTls::Disabled,
            listeners: Vec::new(),
            tls_names: Vec::new(),
            service_registration: None,
            ui: false,
            cluster_name: None,
            pid_file: None,
            mount_defaults: Default::default(),
            warnings: Vec::new(),
            service_account_dir: self.directory.clone(),
            namespace_alias: None,
            is_rehearsal: false,
            join: None,
            formation: self.formation.as_ref().map(|(formation, _)| formation.clone()).unwrap_or_default(),
            seals: vec![Seal::key_file(self.directory.with_file_name("seal-key"))],
            peer_unseal: true,
            request_wait: if settings.waits_as_default { DEFAULT_REQUEST_WAIT } else { REQUEST_WAIT },
            is_request_wait_set: !settings.waits_as_default,
            stale_max: Duration::MAX,
            stale_fallback: self.stale_fallback,
            max_clock_jump: Some(Duration::from_secs(3 * 86_400)),
            max_storage_format: None,
            read_proof: self.tuning.read_proof,
            unauthenticated_metrics_access: false,
            heartbeat_ms: self.tuning.heartbeat_ms,
            election_timeout_min_ms: self.tuning.election_timeouts_ms.map(|(shortest, _)| shortest),
            election_timeout_max_ms: self.tuning.election_timeouts_ms.map(|(_, longest)| longest),
            snapshot_after_entries: Some(settings.snapshot_after_entries),
            entries_kept: Some(settings.entries_kept),
            cache: conclave_storage::CacheBudget::default(),
            audit: conclave_server::audit::settings::Settings::default(),
            backup: None,
            log_level: String::new(),
            log_format: LogFormat::Text,
            dev_root_token: Some(Secret::new(ROOT_TOKEN.to_owned())),
        }
    }
}

/// Runs a node as its process does. Unless `rejoins` is set, returns at once if the node finds at its start
/// that it has lost its data.
async fn serve(
    service: Arc<Service>,
    stopping: watch::Receiver<bool>,
    rejoins: bool,
) -> Result<Loss, StartError> {
    let node = Arc::clone(service.node());
    let loss = match rejoin::resume(&node).await? {
        Some(loss) if !rejoins => return Ok(loss),
        loss => loss,
    };

    tokio::spawn(task::run(service, stopping));
    tokio::select! {
        fault = node.faults.first() => Err(StartError::Fault(fault.message)),
        Err(error) = rejoin::readmit(Arc::clone(&node), loss), if rejoins => Err(error),
    }
}

fn replace_folder(folder: &Path, original: &Path) -> Result<()> {
    if folder.exists() {
        std::fs::remove_dir_all(folder)?;
    }
    std::fs::create_dir(folder)?;
    for entry in std::fs::read_dir(original)? {
        let name = entry?.file_name();
        let (from, to) = (original.join(&name), folder.join(&name));
        if from.is_symlink() {
            std::os::unix::fs::symlink(from.read_link()?, to)?;
        } else if from.is_dir() {
            replace_folder(&to, &from)?;
        } else {
            std::fs::copy(from, to)?;
        }
    }
    Ok(())
}

pub fn name(node_id: u64) -> String {
    format!("n{node_id}")
}
