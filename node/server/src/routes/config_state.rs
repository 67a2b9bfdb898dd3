//! `sys/config/state/sanitized`: the settings that this node runs with.

use conclave_kernel::mount::LockoutConfig;
use conclave_schema::Response;

use crate::config::ApiTls;
use crate::config::listener::ListenerSettings;
use crate::node::Node;
use crate::raft::ReadProof;
use crate::telemetry::logging::LogFormat;

const NS_PER_S: u64 = 1_000_000_000;

/// Under Vault's names where it has them. Each setting is named here, so that a new one with a secret cannot slip in.
#[derive(Response)]
pub struct SanitizedConfig {
    api_addr: String,
    cluster_addr: String,
    cluster_name: Option<String>,
    enable_ui: bool,
    listeners: Vec<SanitizedListener>,
    log_format: String,
    log_level: String,
    seals: Vec<SanitizedSeal>,
    service_registration: Option<SanitizedRegistration>,
    storage: SanitizedStorage,
    user_lockout_configs: Vec<SanitizedLockout>,
    block_cache_bytes: usize,
    election_timeout_max_ms: Option<u64>,
    election_timeout_min_ms: Option<u64>,
    heartbeat_ms: Option<u64>,
    peer_unseal: bool,
    read_proof: String,
    request_wait_ms: u64,
    stale_fallback_s: u64,
    stale_max_s: u64,
}

#[derive(Response)]
struct SanitizedListener {
    #[api(rename = "type")]
    kind: String,
    config: SanitizedListenerConfig,
}

#[derive(Response)]
struct SanitizedListenerConfig {
    address: String,
    cluster_address: String,
    /// In bytes.
    max_request_size: usize,
    tls_disable: bool,
}

#[derive(Response)]
struct SanitizedSeal {
    #[api(rename = "type")]
    kind: String,
    disabled: bool,
}

#[derive(Response)]
struct SanitizedRegistration {
    #[api(rename = "type")]
    kind: String,
}

#[derive(Response)]
struct SanitizedStorage {
    #[api(rename = "type")]
    kind: String,
    raft: SanitizedRaft,
}

#[derive(Response)]
struct SanitizedRaft {
    node_id: String,
    path: String,
}

/// 0 stands for the default.
#[derive(Response)]
struct SanitizedLockout {
    #[api(rename = "type")]
    kind: String,
    lockout_threshold: u64,
    /// In nanoseconds.
    lockout_duration: u64,
    /// In nanoseconds.
    lockout_counter_reset: u64,
    disable_lockout: bool,
}

impl SanitizedLockout {
    fn new(method: &str, lockout: LockoutConfig) -> Self {
        Self {
            kind: method.to_owned(),
            lockout_threshold: lockout.threshold,
            lockout_duration: lockout.duration_s.saturating_mul(NS_PER_S),
            lockout_counter_reset: lockout.counter_reset_s.saturating_mul(NS_PER_S),
            disable_lockout: lockout.disabled,
        }
    }
}

pub fn sanitized(node: &Node) -> SanitizedConfig {
    let config = &node.config;
    let own = node.address();
    let listener = |listener: &ListenerSettings| {
        let settings = SanitizedListenerConfig {
            address: listener.address.to_string(),
            cluster_address: config.cluster_listen.to_string(),
            max_request_size: listener.body_bytes_max,
            tls_disable: matches!(listener.tls, ApiTls::Disabled),
        };
        SanitizedListener { kind: "tcp".to_owned(), config: settings }
    };

    let seals = config
        .seals
        .iter()
        .map(|seal| SanitizedSeal { kind: seal.kind().to_owned(), disabled: seal.is_disabled() });
    let mut seals: Vec<_> = seals.collect();
    if seals.is_empty() {
        seals.push(SanitizedSeal { kind: "shamir".to_owned(), disabled: false });
    }

    let defaults = config.mount_defaults;
    SanitizedConfig {
        api_addr: own.api_addr,
        cluster_addr: format!("https://{}", own.cluster_addr),
        cluster_name: config.cluster_name.clone(),
        enable_ui: config.ui,
        listeners: config.listeners.iter().map(listener).collect(),
        log_format: if config.log_format == LogFormat::Json { "json" } else { "standard" }.to_owned(),
        log_level: config.log_level.clone(),
        seals,
        service_registration: config
            .service_registration
            .as_ref()
            .map(|_| SanitizedRegistration { kind: "kubernetes".to_owned() }),
        storage: SanitizedStorage {
            kind: "raft".to_owned(),
            raft: SanitizedRaft {
                node_id: config.node_name.clone(),
                path: config.data_dir.display().to_string(),
            },
        },
        user_lockout_configs: vec![
            SanitizedLockout::new("userpass", defaults.lockout),
            SanitizedLockout::new("ldap", defaults.ldap_lockout.unwrap_or(defaults.lockout)),
        ],
        block_cache_bytes: config.cache.block_bytes(),
        election_timeout_max_ms: config.election_timeout_max_ms,
        election_timeout_min_ms: config.election_timeout_min_ms,
        heartbeat_ms: config.heartbeat_ms,
        peer_unseal: config.peer_unseal,
        read_proof: match config.read_proof {
            ReadProof::Lease => "lease".to_owned(),
            ReadProof::Quorum => "quorum".to_owned(),
        },
        request_wait_ms: config.request_wait.as_millis() as u64,
        stale_fallback_s: config.stale_fallback.as_secs(),
        stale_max_s: config.stale_max.as_secs(),
    }
}
