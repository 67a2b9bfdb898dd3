//! `sys/config/state/sanitized`: the settings that this node runs with.

use serde_json::{Value, json};

use crate::config::ApiTls;
use crate::config::listener::ListenerSettings;
use crate::logging::LogFormat;
use crate::node::Node;

/// Under Vault's names where it has them. Each setting is named here, so that a new one with a secret cannot slip in.
pub fn sanitized(node: &Node) -> Value {
    let (config, own) = (&node.config, node.address());
    let listener = |listener: &ListenerSettings| {
        let settings = json!({
            "address": listener.address.to_string(),
            "cluster_address": config.cluster_listen.to_string(),
            "max_request_size": listener.body_bytes_max,
            "tls_disable": matches!(listener.tls, ApiTls::Disabled),
        });
        json!({ "type": "tcp", "config": settings })
    };
    let seals =
        config.seals.iter().map(|seal| json!({ "type": seal.kind(), "disabled": seal.is_disabled() }));
    let mut seals: Vec<_> = seals.collect();
    if seals.is_empty() {
        seals.push(json!({ "type": "shamir", "disabled": false }));
    }
    json!({
        "api_addr": own.api_addr,
        "cluster_addr": format!("https://{}", own.cluster_addr),
        "cluster_name": config.cluster_name,
        "enable_ui": config.ui,
        "listeners": config.listeners.iter().map(listener).collect::<Value>(),
        "log_format": if config.log_format == LogFormat::Json { "json" } else { "standard" },
        "log_level": config.log_level,
        "seals": seals,
        "service_registration": config.service_registration.as_ref().map(|_| json!({ "type": "kubernetes" })),
        "storage": {
            "type": "raft",
            "raft": { "node_id": config.node_name, "path": config.data_dir.to_string_lossy() },
        },
        "block_cache_bytes": config.cache.block_bytes(),
        "election_timeout_max_ms": config.election_timeout_max_ms,
        "election_timeout_min_ms": config.election_timeout_min_ms,
        "heartbeat_ms": config.heartbeat_ms,
        "peer_unseal": config.peer_unseal,
        "read_proof": config.read_proof,
        "request_wait_ms": config.request_wait.as_millis(),
        "stale_fallback_s": config.stale_fallback.as_secs(),
        "stale_max_s": config.stale_max.as_secs(),
    })
}
