//! The flags of `conclave server`, and the settings that are also keys and `CONCLAVE_*` variables.

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use serde::Deserialize;

use super::unused_flags::UnusedFlags;
use crate::audit::settings::DeviceSection;
use crate::backup::config::BackupSettings;
use crate::raft::ReadProof;
use crate::telemetry::logging::LogFormat;

/// `conclave server`: run one node.
#[derive(clap::Parser)]
#[command(name = "conclave server", about = "Run one Conclave node")]
// As in Vault, the last of a repeated flag counts.
#[command(args_override_self = true)]
pub struct ServerArgs {
    /// A configuration file in TOML, or in Vault's HCL or JSON, or a folder of such files. Can be repeated.
    #[arg(long, env = "CONCLAVE_CONFIG", value_name = "FILE|FOLDER")]
    pub(super) config: Vec<PathBuf>,
    /// Only check the settings and the files that they name, and change nothing (exit code 2: there are errors).
    #[arg(long)]
    pub check: bool,
    /// Output format of --check [default: table].
    #[arg(long, value_enum, requires = "check")]
    pub format: Option<CheckFormat>,
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    pub dev: DevArgs,
    #[command(flatten)]
    pub(super) unused: UnusedFlags,
    /// Vault's recovery mode. It is not supported, and the error says what to do instead.
    #[arg(long, hide = true)]
    pub(super) recovery: bool,
}

/// The heading of the flags of development mode.
const DEV: &str = "Development";

// These flags are accepted without `--dev` or `--dev-tls`, and then have no effect. The entry scripts of
// Vault's images always pass some of them.
#[derive(clap::Args, Clone, Default)]
pub struct DevArgs {
    /// Run one unsealed node that keeps nothing, with a key-value engine at secret/. Never use it in production.
    #[arg(long, help_heading = DEV, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    dev: Option<bool>,
    /// As --dev, with TLS by a new certificate authority.
    #[arg(long, help_heading = DEV, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub dev_tls: Option<bool>,
    /// Address to listen on [env: VAULT_DEV_LISTEN_ADDRESS] [default: 127.0.0.1:8200].
    #[arg(long, help_heading = DEV, value_name = "ADDRESS")]
    pub(super) dev_listen_address: Option<String>,
    /// The root token [env: VAULT_DEV_ROOT_TOKEN_ID] [default: a random one].
    #[arg(long, help_heading = DEV, value_name = "TOKEN")]
    pub(super) dev_root_token_id: Option<String>,
    /// Do not write the root token to ~/.vault-token.
    #[arg(long, help_heading = DEV, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub dev_no_store_token: Option<bool>,
    /// Folder for the files of --dev-tls [default: a temporary one].
    #[arg(long, help_heading = DEV, value_name = "FOLDER")]
    pub dev_tls_cert_dir: Option<PathBuf>,
    /// One more name or address for the certificate of --dev-tls. Can be repeated.
    #[arg(long, help_heading = DEV, value_name = "NAME")]
    pub dev_tls_san: Vec<String>,
    /// Mount version 1 of the key-value engine at secret/, instead of version 2.
    #[arg(long, help_heading = DEV, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub dev_kv_v1: Option<bool>,
    /// Mount nothing at secret/.
    #[arg(long, help_heading = DEV, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub dev_no_kv: Option<bool>,
}

impl DevArgs {
    pub fn is_on(&self) -> bool {
        self.dev == Some(true) || self.dev_tls == Some(true)
    }
}

/// Turns Vault's spelling of flags, with one dash, into ours.
pub fn with_two_dashes(argument: &OsStr) -> OsString {
    let name = argument.as_encoded_bytes().strip_prefix(b"-").unwrap_or_default();
    let name = name.split(|byte| *byte == b'=').next().unwrap_or_default();
    let is_long = name.len() > 1
        && name[0].is_ascii_lowercase()
        && name.iter().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || *byte == b'-');
    let mut respelt = OsString::from(if is_long { "-" } else { "" });
    respelt.push(argument);
    respelt
}

/// The output formats of `--check`. They have the same names as in the other commands.
#[derive(Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum CheckFormat {
    #[default]
    Table,
    Json,
    #[value(alias = "yml")]
    Yaml,
}

/// Every setting, as it may stand in the file, in a flag or in the environment.
#[derive(clap::Args, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    /// This node's name, unique in the cluster [default: the host's name].
    #[arg(long, env = "CONCLAVE_NODE_NAME")]
    pub node_name: Option<String>,
    /// The site or availability zone of this node: one name for all nodes that may be lost together.
    #[arg(long, env = "CONCLAVE_ZONE")]
    pub zone: Option<String>,
    /// Join as a node that serves everything and does not vote. Later, 'operator raft promote' and 'demote' decide that.
    #[arg(long, env = "CONCLAVE_NON_VOTER", num_args = 0..=1, default_missing_value = "true")]
    pub non_voter: Option<bool>,
    /// Join as a non-voter that takes the place of a voter that dies.
    #[arg(long, env = "CONCLAVE_SPARE", num_args = 0..=1, default_missing_value = "true")]
    pub spare: Option<bool>,
    /// Directory for the node's data.
    #[arg(long, env = "CONCLAVE_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address to listen on for the API [default: 0.0.0.0:8200].
    #[arg(long, env = "CONCLAVE_API_LISTEN")]
    pub api_listen: Option<SocketAddr>,
    /// URL at which clients reach this node [default: its entry in retry_join, or derived from --api-listen].
    #[arg(long, env = "CONCLAVE_API_ADDR")]
    pub api_addr: Option<String>,
    /// Address to listen on for the other nodes [default: 0.0.0.0:8201].
    #[arg(long, env = "CONCLAVE_CLUSTER_LISTEN")]
    pub cluster_listen: Option<SocketAddr>,
    /// host:port at which the other nodes reach this node [default: derived from --cluster-listen and its entry in retry_join].
    #[arg(long, env = "CONCLAVE_CLUSTER_ADDR")]
    pub cluster_addr: Option<String>,
    /// Serve the API over plain HTTP.
    #[arg(long, env = "CONCLAVE_TLS_DISABLE", num_args = 0..=1, default_missing_value = "true")]
    pub tls_disable: Option<bool>,
    /// Certificate chain for the API (PEM) [default: one issued by the cluster].
    #[arg(long, env = "CONCLAVE_TLS_CERT_FILE", requires = "tls_key_file")]
    pub tls_cert_file: Option<PathBuf>,
    /// Private key of the API's certificate (PEM).
    #[arg(long, env = "CONCLAVE_TLS_KEY_FILE", requires = "tls_cert_file")]
    pub tls_key_file: Option<PathBuf>,
    /// More host names and addresses for the certificate that the cluster issues to this node, such as that of a
    /// load balancer.
    #[arg(long, env = "CONCLAVE_TLS_NAMES", value_delimiter = ',')]
    pub tls_names: Option<Vec<String>>,
    /// Addresses of the proxies in front of the API, such as 10.0.0.5/32. List no others: their
    /// X-Forwarded-For header is trusted to give the client's address, so anyone who controls one of these
    /// addresses can impersonate any client.
    #[arg(long, env = "CONCLAVE_TRUSTED_PROXIES", value_delimiter = ',')]
    pub trusted_proxies: Option<Vec<IpNet>>,
    /// Reach other servers through the proxies in HTTPS_PROXY and HTTP_PROXY, except those in NO_PROXY. Members and
    /// metadata services are always reached directly [default: true].
    #[arg(long, env = "CONCLAVE_PROXY_FROM_ENVIRONMENT", num_args = 0..=1, default_missing_value = "true")]
    pub proxy_from_environment: Option<bool>,
    /// API URL of a member (https://NODE:8200). A new node joins the cluster through it, with --join-token; a
    /// node that is already a member uses it to find the others when all of them have new addresses.
    #[arg(long, env = "CONCLAVE_JOIN_ADDR")]
    pub join_addr: Option<String>,
    /// Join token, from `conclave join-token` on a member.
    #[arg(long, env = "CONCLAVE_JOIN_TOKEN", hide_env_values = true)]
    pub join_token: Option<String>,
    /// File with a 32-byte key that unseals the node automatically, as the seal named static. Unlike a `seal "static"` block, it admits no new node without `retry_join`.
    #[arg(long, env = "CONCLAVE_SEAL_KEY_FILE")]
    pub seal_key_file: Option<PathBuf>,
    /// Let unsealed members unseal this node when it restarts, and let this node unseal them [default: true].
    #[arg(long, env = "CONCLAVE_PEER_UNSEAL", num_args = 0..=1, default_missing_value = "true")]
    pub peer_unseal: Option<bool>,
    /// How long a request waits for a leader, in milliseconds [default: 5000, and more while disks or links are slow].
    #[arg(long, env = "CONCLAVE_REQUEST_WAIT_MS")]
    pub request_wait_ms: Option<u64>,
    /// Maximum age of stale reads from a disconnected node, in seconds. Such a node still accepts tokens that
    /// were revoked after it was disconnected. 0 disables stale reads [default: `stale_fallback_s`].
    #[arg(long, env = "CONCLAVE_STALE_MAX_S")]
    pub stale_max_s: Option<u64>,
    /// For so many seconds, a disconnected node also gives stale answers to clients that have not asked for them, such
    /// as Vault's [default: 0].
    #[arg(long, env = "CONCLAVE_STALE_FALLBACK_S")]
    pub stale_fallback_s: Option<u64>,
    /// If the clocks are ahead of the cluster's time by more seconds than this, as after a long outage, it follows them only
    /// after a day, or when an operator accepts them. 0: no limit [default: 259200, three days].
    #[arg(long, env = "CONCLAVE_MAX_CLOCK_JUMP_S")]
    pub max_clock_jump_s: Option<u64>,
    /// Keep the cluster at this storage format, so that an upgrade can be undone. Remove it to finish the upgrade.
    #[arg(long, env = "CONCLAVE_MAX_STORAGE_FORMAT")]
    pub max_storage_format: Option<u32>,
    /// How the leader confirms its leadership before a read: by its lease, or by asking a quorum [default:
    /// lease].
    #[arg(long, env = "CONCLAVE_READ_PROOF", value_enum)]
    pub read_proof: Option<ReadProof>,
    /// Serve sys/metrics without a token, to every client that reaches the API [default: false].
    #[arg(long, env = "CONCLAVE_UNAUTHENTICATED_METRICS_ACCESS", num_args = 0..=1, default_missing_value = "true")]
    pub unauthenticated_metrics_access: Option<bool>,
    /// Raft heartbeat interval, in milliseconds.
    #[arg(long, env = "CONCLAVE_HEARTBEAT_MS")]
    pub heartbeat_ms: Option<u64>,
    /// Shortest election timeout, in milliseconds.
    #[arg(long, env = "CONCLAVE_ELECTION_TIMEOUT_MIN_MS")]
    pub election_timeout_min_ms: Option<u64>,
    /// Longest election timeout, in milliseconds.
    #[arg(long, env = "CONCLAVE_ELECTION_TIMEOUT_MAX_MS")]
    pub election_timeout_max_ms: Option<u64>,
    /// Number of log entries after which the node takes a snapshot and compacts the log.
    #[arg(long, env = "CONCLAVE_SNAPSHOT_AFTER_ENTRIES")]
    pub snapshot_after_entries: Option<u64>,
    /// Number of log entries kept after a snapshot, so that nodes that were briefly disconnected need no
    /// snapshot to catch up.
    #[arg(long, env = "CONCLAVE_ENTRIES_KEPT")]
    pub entries_kept: Option<u64>,
    /// Memory that the caches share, in MiB; at least 16 [default: 256].
    ///
    /// It is no hard limit. A quarter is for policies, entities and groups, which suffices for about 300,000 policy
    /// rules in use.
    #[arg(long, env = "CONCLAVE_CACHE_MIB")]
    pub cache_mib: Option<usize>,
    /// Memory for RocksDB's block cache, in MiB [default: a quarter of `cache_mib`].
    #[arg(long, env = "CONCLAVE_BLOCK_CACHE_MIB")]
    pub block_cache_mib: Option<usize>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,conclave_server::task=debug` [default: info].
    #[arg(long, env = "CONCLAVE_LOG_LEVEL")]
    pub log_level: Option<String>,
    /// Log format [default: text].
    #[arg(long, env = "CONCLAVE_LOG_FORMAT", value_enum)]
    pub log_format: Option<LogFormat>,
    /// Directory for audit log files [default: `audit` in the data directory].
    #[arg(long, env = "CONCLAVE_AUDIT_DIR")]
    pub audit_dir: Option<PathBuf>,
    /// More directories in which `audit enable` may name a file by its whole path [default: those that exist of
    /// /vault/logs, /vault/audit and /var/log/vault, and of the same for openbao and conclave].
    ///
    /// Each node needs its own. `audit query` searches one only while a device writes there. A file with Vault's
    /// records is renamed to before-TIME-NAME, so choose another name while Vault writes to it.
    #[arg(long, env = "CONCLAVE_AUDIT_EXTRA_DIRS", value_delimiter = ',')]
    pub audit_extra_dirs: Option<Vec<String>>,
    /// Audit log file name (in --audit-dir). Requests fail if it cannot be written. Configure other audit
    /// devices in the configuration file, as `[[audit]]`.
    #[arg(long, env = "CONCLAVE_AUDIT_FILE")]
    pub audit_file: Option<String>,
    #[arg(skip)]
    pub audit: Option<Vec<DeviceSection>>,
    #[command(flatten)]
    #[serde(default)]
    pub backup: BackupSettings,
    /// Directory with the service account of this node's pod, with which the node has Kubernetes review the
    /// tokens of clients that log in [default: /var/run/secrets/kubernetes.io/serviceaccount].
    #[arg(long, env = "CONCLAVE_SERVICE_ACCOUNT_DIR")]
    pub service_account_dir: Option<PathBuf>,
    /// A name in X-Vault-Namespace or in URLs that stands for the root, for the clients of an imported namespace.
    #[arg(long, env = "CONCLAVE_NAMESPACE_ALIAS")]
    pub namespace_alias: Option<String>,
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub rehearsal: Option<bool>,
    /// Marks a node that `conclave dev` has started.
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub dev_cluster: Option<bool>,
    #[arg(skip)]
    #[serde(skip)]
    pub dev_root_token: Option<String>,
}

impl Settings {
    /// Returns these settings, and takes each one that is not set from `lower`.
    pub fn or(self, lower: Self) -> Self {
        macro_rules! merge {
            ($($field:ident),*) => { Self { $($field: self.$field.or(lower.$field)),* } };
        }
        merge!(
            node_name,
            zone,
            non_voter,
            spare,
            data_dir,
            api_listen,
            api_addr,
            cluster_listen,
            cluster_addr,
            tls_disable,
            tls_cert_file,
            tls_key_file,
            tls_names,
            trusted_proxies,
            proxy_from_environment,
            join_addr,
            join_token,
            seal_key_file,
            peer_unseal,
            request_wait_ms,
            stale_max_s,
            stale_fallback_s,
            max_clock_jump_s,
            max_storage_format,
            read_proof,
            unauthenticated_metrics_access,
            heartbeat_ms,
            election_timeout_min_ms,
            election_timeout_max_ms,
            snapshot_after_entries,
            entries_kept,
            cache_mib,
            block_cache_mib,
            log_level,
            log_format,
            audit_dir,
            audit_extra_dirs,
            audit_file,
            audit,
            backup,
            service_account_dir,
            namespace_alias,
            rehearsal,
            dev_cluster,
            dev_root_token
        )
    }
}
