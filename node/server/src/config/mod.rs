//! The server's settings, from flags, variables and files: our TOML, and Vault's HCL and JSON.
//!
//! Flags take precedence, followed by `CONCLAVE_*` variables, TOML files, `VAULT_*` and `BAO_*` variables,
//! and Vault's files. In TOML an unknown key is an error, so that a misspelt key cannot go unnoticed. In
//! Vault's files it is a warning, as it is in Vault. A key that restricts access is either honoured or
//! refused, never ignored.

mod audit;
mod declared;
pub(crate) mod files;
pub mod listener;
mod settings;
mod sockaddr;
#[cfg(test)]
mod tests;
mod toml_file;
mod unused_flags;
mod variables;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use conclave_hcl::{Block, ConfigError};
use conclave_kernel::mount::MountDefaults;
use conclave_proto::secret::Secret;
use conclave_storage::CacheBudget;
use conclave_storage::types::Suffrage;
use conclave_system::backup_schedule::Schedule;

use self::declared::Declared;
pub use self::declared::check_text;
use self::listener::ListenerSettings;
use self::settings::Settings;
pub use self::settings::{CheckFormat, DevArgs, ServerArgs, with_two_dashes};
use self::sockaddr::Network;
use self::variables::Variables;
use crate::audit::settings::Settings as AuditSettings;
use crate::membership::config as membership_config;
use crate::membership::config::Formation;
use crate::raft::{RaftOptions, ReadProof};
use crate::seal::config as seal_config;
use crate::seal::config::Seal;
use crate::telemetry::logging::{self, LogFormat};

/// Longest name of a node, in bytes.
const NODE_NAME_BYTES_MAX: usize = 64;
/// The error message for a zone that [`is_zone`] rejects.
pub const ZONE_SYNTAX: &str = "zone must be at most 64 letters, digits, '-', '_' or '.'";
/// How long a request waits for a leader, by default.
const REQUEST_WAIT_MS: u64 = 5_000;
/// For how long a node that is cut off still answers what operators need to end an outage.
const OUTAGE_STALE_MAX: Duration = Duration::from_secs(3_600);
/// Where Kubernetes mounts a pod's service account, by default.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Files that Vault and OpenBao keep in the folder of `storage "raft"` or `storage "file"`.
const VAULTS_DATA: [&str; 4] = ["vault.db", "raft/raft.db", "core/_keyring", "core/_seal-config"];

/// A server's configuration, checked and complete.
#[derive(Debug)]
pub struct Config {
    pub node_name: String,
    /// The node's zone. Empty if it has none.
    pub zone: String,
    /// The suffrage that the node asks for when it first joins. From then on, the membership decides.
    pub suffrage: Suffrage,
    pub data_dir: PathBuf,
    /// All listeners of the API.
    pub listeners: Vec<ListenerSettings>,
    /// The address of the listener that `api_addr` leads to.
    pub api_listen: SocketAddr,
    /// The URL at which clients reach this node, unless its `retry_join` entry gives another: see
    /// `Node::address`.
    pub api_addr: String,
    pub cluster_listen: SocketAddr,
    /// The `host:port` at which the other nodes reach this node, unless its `retry_join` entry gives another.
    pub cluster_addr: String,
    /// The TLS of the listener that `api_addr` leads to.
    pub tls: ApiTls,
    /// More names for the certificate that the cluster issues.
    pub tls_names: Vec<String>,
    pub join: Option<Join>,
    pub formation: Formation,
    /// The automatic seals. If there are none, key shares unseal the node.
    pub seals: Vec<Seal>,
    pub peer_unseal: bool,
    pub request_wait: Duration,
    /// Whether the operator has set `request_wait`. If not, the wait grows while disks or links are slow.
    pub is_request_wait_set: bool,
    /// Maximum age of a stale read, and of the permissions that it was checked against.
    pub stale_max: Duration,
    /// Like `stale_max`, for reads that name no consistency. If it is zero, such reads are never stale.
    pub stale_fallback: Duration,
    pub max_clock_jump: Option<Duration>,
    pub max_storage_format: Option<u32>,
    pub read_proof: ReadProof,
    /// Whether all listeners serve the metrics without a token.
    pub unauthenticated_metrics_access: bool,
    pub heartbeat_ms: Option<u64>,
    pub election_timeout_min_ms: Option<u64>,
    pub election_timeout_max_ms: Option<u64>,
    pub snapshot_after_entries: Option<u64>,
    pub entries_kept: Option<u64>,
    pub cache: CacheBudget,
    pub log_level: String,
    pub log_format: LogFormat,
    pub audit: AuditSettings,
    /// The configured backup schedule, beside those created through the API.
    pub backup: Option<Schedule>,
    /// Directory with `ca.crt` and `token` of the node's pod, if it runs in one.
    pub service_account_dir: PathBuf,
    /// The name of a namespace that stands for the root.
    pub namespace_alias: Option<String>,
    /// Whether this is the node of `import vault -rehearse`, which calls no other system and exits when its
    /// standard input closes.
    pub is_rehearsal: bool,
    /// The root token that `init` makes; only `server -dev` and `conclave dev` set it.
    pub dev_root_token: Option<Secret<String>>,
    pub service_registration: Option<ServiceRegistration>,
    /// Whether the node serves the web console.
    pub ui: bool,
    /// The name that this node shows for its cluster.
    pub cluster_name: Option<String>,
    pub pid_file: Option<PathBuf>,
    /// The defaults for mounts. They apply to the whole cluster while this node is the leader.
    pub mount_defaults: MountDefaults,
    /// Warnings about the configuration, such as keys and flags that have no effect.
    pub warnings: Vec<String>,
}

/// `service_registration "kubernetes"`: the pod whose labels show this node's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceRegistration {
    /// The pod's namespace. The default is the service account's namespace.
    pub namespace: Option<String>,
    /// The pod's name. The default is the host name.
    pub pod_name: Option<String>,
}

/// A callback that creates the temporary data directory of a node that keeps no data.
pub type Temporary<'a> = &'a mut dyn FnMut() -> Result<PathBuf, String>;

/// Where the API's certificate comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiTls {
    /// Issued and rotated by the cluster's own authority.
    Cluster,
    /// The operator's files, read again when they change.
    Files { certificate: PathBuf, key: PathBuf },
    /// Plain HTTP: for tests and behind a TLS proxy on the same host.
    Disabled,
}

/// A member of the cluster, through which the node joins at its first start, or finds the others when their
/// addresses have changed.
#[derive(Debug)]
pub struct Join {
    pub addr: String,
    /// The join token. A node that is already a member does not need it.
    pub token: Option<Secret<String>>,
}

impl Config {
    /// Like `stale_max`, for the routes that show the nodes' condition, and no secret.
    pub fn stale_max_of_status(&self) -> Duration {
        self.stale_max.max(OUTAGE_STALE_MAX)
    }

    pub fn raft_options(&self) -> RaftOptions {
        let defaults = RaftOptions::default();
        let options = RaftOptions {
            snapshot_after_entries: self.snapshot_after_entries.unwrap_or(defaults.snapshot_after_entries),
            entries_kept: self.entries_kept.unwrap_or(defaults.entries_kept),
            read_proof: self.read_proof,
            set_request_wait: self.is_request_wait_set,
            ..defaults
        };
        options.with_timeouts(self.heartbeat_ms, self.election_timeout_min_ms, self.election_timeout_max_ms)
    }

    /// Loads the configuration without creating any folder, not even for in-memory storage.
    pub fn load(args: ServerArgs) -> Result<Self, ConfigError> {
        Self::load_with(args, None, &mut || Ok(std::env::temp_dir().join("conclave-in-memory")))
    }

    /// Loads the configuration. `dev` is the TLS setup that `server -dev` has prepared, and `temporary`
    /// creates the data directory for in-memory storage.
    pub fn load_with(
        args: ServerArgs,
        dev: Option<ApiTls>,
        temporary: Temporary<'_>,
    ) -> Result<Self, ConfigError> {
        Self::load_in(args, dev, temporary, Variables(&|name| std::env::var(name).ok()), Network::REAL)
    }

    fn load_in(
        args: ServerArgs,
        dev: Option<ApiTls>,
        temporary: Temporary<'_>,
        variables: Variables<'_>,
        network: Network,
    ) -> Result<Self, ConfigError> {
        if args.recovery {
            return Err(fault(
                "there is no recovery mode: 'conclave operator recover-root' creates a root token, and \
                 'conclave operator recover' recovers from the loss of a majority",
            ));
        }

        let mut declared = Declared::read(&args.config, network)?;
        variables.apply(&mut declared)?;
        for flag in &args.unused.0 {
            let why =
                if flag.starts_with("log-") { declared::NO_LOG_FILE } else { "this flag has no effect" };
            declared.warnings.push(format!("-{flag}: {why}"));
        }

        let mut settings = args.settings.or(declared.take_settings());
        // A variable that is left over from development must not give a real cluster a known root token.
        settings.dev_root_token = variables.0("CONCLAVE_DEV_ROOT_TOKEN");
        if settings.dev_root_token.is_some() && settings.dev_cluster != Some(true) {
            return Err(fault(
                "CONCLAVE_DEV_ROOT_TOKEN is set, and a server takes no fixed root token: unset it, or use 'conclave dev -root-token'",
            ));
        }
        if let Some(tls) = dev {
            variables.apply_dev(&args.dev, tls, &mut settings, &mut declared)?;
        } else if declared.is_in_memory {
            if settings.data_dir.is_some() {
                return Err(fault(
                    "storage \"inmem\" contradicts data_dir, or the path of another storage: keep one",
                ));
            }
            declared.warnings.push("storage \"inmem\": this node loses all data when it stops".to_owned());
        }

        if let Some(refusal) = declared.other_storage.take() {
            return Err(refusal);
        }
        if declared.listeners.is_empty()
            && let Some(refusal) = declared.other_listener.take()
        {
            return Err(refusal);
        }

        if declared.is_in_memory {
            settings.data_dir = Some(temporary().map_err(ConfigError)?);
            // No other node ever calls an in-memory node. Let the system choose its cluster port, so that it
            // does not collide with a server on a neighbouring port.
            settings.cluster_listen.get_or_insert(SocketAddr::from(([127, 0, 0, 1], 0)));
        }

        apply_proxy_setting(&settings);
        let mut config = Self::complete(settings, declared)?;
        if args.dev.is_on() {
            // A development server uses no automatic seal, not even one that variables name.
            config.seals.clear();
        }
        Ok(config)
    }

    /// Fills in the defaults, reads the remaining blocks, and checks the result.
    fn complete(mut settings: Settings, declared: Declared) -> Result<Self, ConfigError> {
        let expand = |name: &str, text: Option<String>| {
            let expanded = text.map(|text| declared.network.expand(&text)).transpose();
            expanded.map_err(|reason| ConfigError(format!("{name}: {reason}")))
        };
        let api_addr = expand("api_addr", settings.api_addr.take())?;
        let cluster_addr = expand("cluster_addr", settings.cluster_addr.take())?;
        let listeners = listener::complete(declared.listeners, &settings, api_addr.as_deref())?;
        let api_listen = listeners[0].address;
        let tls = listeners[0].tls.clone();
        let cluster_listen = settings.cluster_listen.unwrap_or_else(|| listener::cluster_address(&listeners));
        let host = host_name();
        let scheme = if tls == ApiTls::Disabled { "http" } else { "https" };

        let join = join(settings.join_addr, settings.join_token)?;
        let data_dir = settings.data_dir.ok_or_else(|| {
            fault("data_dir is not set: set it, or the path of storage \"raft\", to a folder for the data")
        })?;
        refuse_vaults_data(&data_dir)?;

        let mut warnings = declared.warnings;
        let mut audit_dir = settings.audit_dir;
        let mut devices = settings.audit.unwrap_or_default();
        devices.extend(audit::read(declared.audit, &mut audit_dir, &mut warnings)?);
        let mut audit = AuditSettings::complete(audit_dir, settings.audit_file, devices, &data_dir)
            .map_err(|error| ConfigError(error.to_string()))?;
        audit.extra_folders = audit::extra_folders(settings.audit_extra_dirs);

        let backup = settings.backup.complete().map_err(|error| ConfigError(format!("backup: {error}")))?;
        let blocks = membership_config::Blocks {
            retry_join: declared.retry_join,
            initialize: declared.initialize,
            founding: declared.founding,
        };
        let formation = Formation {
            gives_api_addr: api_addr.is_none(),
            gives_cluster_addr: cluster_addr.is_none() && cluster_listen.ip().is_unspecified(),
            ..membership_config::read(blocks, &mut warnings)?
        };

        let config = Self {
            node_name: settings.node_name.unwrap_or_else(|| host.clone()),
            zone: settings.zone.unwrap_or_default().trim().to_owned(),
            suffrage: suffrage(
                settings.non_voter.unwrap_or(declared.non_voter),
                settings.spare == Some(true),
            )?,
            data_dir,
            audit,
            backup,
            api_addr: api_addr.unwrap_or_else(|| format!("{scheme}://{}", reachable(api_listen, &host))),
            listeners,
            api_listen,
            cluster_addr: match cluster_addr {
                Some(given) => host_and_port(given, cluster_listen.port()),
                None => reachable(cluster_listen, &host),
            },
            cluster_listen,
            tls,
            tls_names: tls_names(settings.tls_names.unwrap_or_default())?,
            join,
            formation,
            seals: seal_config::read(declared.seals, settings.seal_key_file, &mut warnings)?,
            peer_unseal: settings.peer_unseal.unwrap_or(true),
            request_wait: Duration::from_millis(settings.request_wait_ms.unwrap_or(REQUEST_WAIT_MS)),
            is_request_wait_set: settings.request_wait_ms.is_some(),
            stale_max: Duration::from_secs(settings.stale_max_s.or(settings.stale_fallback_s).unwrap_or(0)),
            max_clock_jump: max_clock_jump(settings.max_clock_jump_s)?,
            max_storage_format: settings.max_storage_format,
            stale_fallback: Duration::from_secs(settings.stale_fallback_s.unwrap_or_default()),
            read_proof: settings.read_proof.unwrap_or_default(),
            unauthenticated_metrics_access: settings.unauthenticated_metrics_access.unwrap_or(false),
            heartbeat_ms: settings.heartbeat_ms,
            election_timeout_min_ms: settings.election_timeout_min_ms,
            election_timeout_max_ms: settings.election_timeout_max_ms,
            snapshot_after_entries: settings.snapshot_after_entries,
            entries_kept: settings.entries_kept,
            cache: cache_budget(settings.cache_mib, settings.block_cache_mib)?,
            log_level: logging::parse_filter(&settings.log_level.unwrap_or_default()).map_err(ConfigError)?,
            log_format: settings.log_format.unwrap_or(LogFormat::Text),
            service_account_dir: settings
                .service_account_dir
                .unwrap_or_else(|| PathBuf::from(SERVICE_ACCOUNT_DIR)),
            namespace_alias: settings.namespace_alias,
            is_rehearsal: settings.rehearsal == Some(true),
            dev_root_token: settings.dev_root_token.map(Secret::new),
            service_registration: declared.service_registration,
            ui: declared.ui.unwrap_or(true),
            cluster_name: declared.cluster_name,
            pid_file: declared.pid_file,
            mount_defaults: declared.mount_defaults,
            warnings,
        };

        config.check()?;
        Ok(config)
    }

    fn check(&self) -> Result<(), ConfigError> {
        if !is_node_name(&self.node_name) {
            return Err(fault("node_name must be 1 to 64 letters, digits, '-', '_' or '.'"));
        }
        if !is_zone(&self.zone) {
            return Err(fault(ZONE_SYNTAX));
        }
        if !self.api_addr.starts_with("http://") && !self.api_addr.starts_with("https://") {
            return Err(fault("api_addr must be a URL such as https://node1.example:8200"));
        }
        if self.cluster_addr.contains("://") || !self.cluster_addr.contains(':') {
            return Err(fault("cluster_addr must be host:port or a URL, such as node1.example:8201"));
        }
        if self.stale_fallback > self.stale_max {
            return Err(ConfigError(format!(
                "stale_fallback_s is more than stale_max_s ({}): lower it, or raise stale_max_s",
                self.stale_max.as_secs()
            )));
        }
        if self.mount_defaults.default_lease_s > self.mount_defaults.effective_max_lease_s() {
            return Err(fault(
                "default_lease_ttl is longer than max_lease_ttl: lower it, or raise max_lease_ttl",
            ));
        }
        Ok(())
    }

    /// Returns the host of `api_addr`, as a certificate names it.
    pub fn api_host(&self) -> &str {
        let rest = self.api_addr.split_once("://").map_or(self.api_addr.as_str(), |(_, rest)| rest);
        let authority = rest.split('/').next().unwrap_or(rest);
        match authority.strip_prefix('[') {
            Some(v6) => v6.split(']').next().unwrap_or(v6),
            None => authority.rsplit_once(':').map_or(authority, |(host, _)| host),
        }
    }
}

/// Reads only the seals from a configuration file or folder. The rest of the configuration may be incomplete.
pub fn seals_in(path: &Path) -> Result<Vec<seal_config::Seal>, ConfigError> {
    let mut declared = Declared::read(&[path.to_owned()], Network::EXAMPLE)?;
    let settings = declared.take_settings();
    apply_proxy_setting(&settings);
    seal_config::read(declared.seals, settings.seal_key_file, &mut Vec::new())
}

/// Applies `proxy_from_environment`. Like the proxy variables, the setting affects the whole process,
/// including the commands that open a node's seals.
fn apply_proxy_setting(settings: &Settings) {
    if settings.proxy_from_environment == Some(false) {
        conclave_cloud::http::disable_proxies();
    }
}

fn fault(message: &str) -> ConfigError {
    ConfigError(message.to_owned())
}

/// Fails if `data_dir` holds the data of Vault or OpenBao. A node that started there would look like a Vault
/// that has lost all its secrets.
fn refuse_vaults_data(data_dir: &Path) -> Result<(), ConfigError> {
    let Some(found) = VAULTS_DATA.iter().find(|name| data_dir.join(name).exists()) else { return Ok(()) };
    Err(ConfigError(format!(
        "{} holds the data of Vault or OpenBao ({found}): choose an empty folder, and bring the data over with \
         'conclave import vault -storage=...', from a snapshot or from file storage",
        data_dir.display()
    )))
}

/// Reduces a `cluster_addr` that is given as a URL, as in Vault, to `host:port`. The scheme has no meaning.
fn host_and_port(given: String, default_port: u16) -> String {
    let Some(rest) = given.strip_prefix("https://").or_else(|| given.strip_prefix("http://")) else {
        return given;
    };

    let authority = rest.split('/').next().unwrap_or(rest);
    let has_port = authority.contains(':') && !authority.ends_with(']');
    if has_port || authority.is_empty() {
        authority.to_owned()
    } else {
        format!("{authority}:{default_port}")
    }
}

fn join(addr: Option<String>, token: Option<String>) -> Result<Option<Join>, ConfigError> {
    match (addr, token) {
        (Some(addr), token) => Ok(Some(Join { addr, token: token.map(Secret::new) })),
        (None, None) => Ok(None),
        (None, Some(_)) => Err(fault("join_token needs join_addr: set it to the API URL of a member")),
    }
}

fn tls_names(given: Vec<String>) -> Result<Vec<String>, ConfigError> {
    let names: Vec<_> = given.iter().map(|name| name.trim()).filter(|name| !name.is_empty()).collect();
    if names.iter().any(|name| name.contains('_') || rustls_pki_types::ServerName::try_from(*name).is_err()) {
        return Err(fault("tls_names must be host names or addresses, without a port or a wildcard"));
    }
    Ok(names.into_iter().map(str::to_owned).collect())
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns a listening address in a form that others can dial: an unspecified IP address is replaced by `host`.
fn reachable(listen: SocketAddr, host: &str) -> String {
    if listen.ip().is_unspecified() { format!("{host}:{}", listen.port()) } else { listen.to_string() }
}

/// Whether `name` is a valid node name: it appears in logs, addresses and tables.
pub fn is_node_name(name: &str) -> bool {
    (1..=NODE_NAME_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Whether `zone` is the name of a zone, or empty for none.
pub fn is_zone(zone: &str) -> bool {
    zone.is_empty() || is_node_name(zone)
}

fn cache_budget(mib: Option<usize>, block_mib: Option<usize>) -> Result<CacheBudget, ConfigError> {
    let budget = mib.map_or(Some(CacheBudget::default()), CacheBudget::new).ok_or_else(|| {
        ConfigError(format!("cache_mib must be from {} to {}", CacheBudget::MIB_MIN, CacheBudget::MIB_MAX))
    })?;
    Ok(block_mib.map_or(budget, |mib| budget.with_block_mib(mib)))
}

fn max_clock_jump(seconds: Option<u64>) -> Result<Option<Duration>, ConfigError> {
    // The default lets a cluster be off for a weekend.
    match seconds.unwrap_or(3 * 86_400) {
        0 => Ok(None),
        1..3_600 => Err(fault("max_clock_jump_s must be at least 3600, or 0 for no limit")),
        seconds => Ok(Some(Duration::from_secs(seconds))),
    }
}

fn suffrage(non_voter: bool, spare: bool) -> Result<Suffrage, ConfigError> {
    match (non_voter, spare) {
        (false, false) => Ok(Suffrage::Voter),
        (true, false) => Ok(Suffrage::NonVoter),
        (false, true) => Ok(Suffrage::Spare),
        (true, true) => Err(fault(
            "a node cannot be both a spare, which replaces a dead voter automatically, and a \
             non-voter, which never does: set only one of the two",
        )),
    }
}
