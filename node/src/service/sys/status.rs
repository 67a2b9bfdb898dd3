//! Health, seal status and leader: open to all, without an envelope, about this node only.

use conclave_core::seal::SealConfig;
use conclave_core::seal::slot::STATIC;
use conclave_runtime::clock::wall_clock_ms;
use serde_json::{Map, Value, json};

use crate::auto_seal::{Seal, SealError};
use crate::cluster::Cluster;
use crate::failure::{Failure, STATUS_REMOVED};
use crate::health::{self, Problem};
use crate::service::Service;
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::version::{API_VERSION, VERSION};

/// For clients that choose their requests by the server's version: the version of the API, and that of the build.
pub fn version() -> String {
    format!("{API_VERSION}+conclave.{}", VERSION.replace('+', "."))
}

/// The status of an unsealed node that cannot serve; Vault's for a standby without an active node.
const STATUS_NOT_SERVING: u16 = 474;

/// The node's health as a status code, for load balancers. Each code can be overridden in the query, and none but its own changes
/// the answer of a node that cannot serve.
pub fn health(service: &Service, call: &Call) -> Result<Answer, Failure> {
    let code = |name: &str, default: u16| match call.query.first(name) {
        None => Ok(default),
        Some(text) => match text.parse() {
            Ok(code) if (100..600).contains(&code) => Ok(code),
            _ => Err(Failure::invalid(format!("the query parameter '{name}' must be an HTTP status code"))),
        },
    };
    let standby_ok =
        matches!(call.query.first("standbyok"), Some("" | "1" | "t" | "T" | "true" | "TRUE" | "True"));
    let cluster = service.node().cluster().filter(|cluster| cluster.is_initialized());
    let sealed = cluster.as_ref().is_none_or(|cluster| cluster.seal.is_sealed());
    let leads = cluster.as_ref().is_some_and(|cluster| leads(cluster));
    let fenced = cluster.as_ref().is_some_and(|cluster| cluster.fence.is_fenced());
    // All are checked, whichever applies, so that a mistyped one is noticed before it is needed.
    let uninitialized = code("uninitcode", 501)?;
    let removed = code("removedcode", STATUS_REMOVED)?;
    let sealed_code = code("sealedcode", 503)?;
    let active = code("activecode", 200)?;
    let standby = code("standbycode", 429)?;
    let not_serving = code("haunhealthycode", STATUS_NOT_SERVING)?;
    let stale = code("stalecode", if standby_ok { active } else { standby })?;
    let problems = health::problems(service.node());
    let allows_reads = |problem: &Problem| {
        matches!(problem, Problem::NoMajority { .. } | Problem::NoLeader { .. } | Problem::Waiting(_))
    };
    let stale_for = cluster
        .as_ref()
        .and_then(|cluster| service.fallback_age(cluster))
        .filter(|_| problems.iter().all(allows_reads));
    let (rejoining, is_starting) = (service.node().rejoining(), service.node().is_starting());
    let is_starting = is_starting || super::seal_join::awaited_shares(service.node()).is_some();
    let status = match &cluster {
        None if rejoining.is_some() || is_starting => sealed_code,
        None => uninitialized,
        Some(_) if fenced => removed,
        Some(_) if sealed => sealed_code,
        Some(_) if stale_for.is_some() => stale,
        Some(_) if !problems.is_empty() => not_serving,
        Some(_) if leads || standby_ok => active,
        Some(_) => standby,
    };
    let mut body = json!({
        "initialized": cluster.is_some() || rejoining.is_some() || is_starting,
        "sealed": sealed,
        "standby": !leads,
        "performance_standby": false,
        "replication_performance_mode": "disabled",
        "replication_dr_mode": "disabled",
        "server_time_utc": wall_clock_ms() / 1000,
        "version": version(),
    });
    let fields = body.as_object_mut().expect("built as an object");
    add_problems(fields, &problems);
    if let Some(age) = stale_for {
        fields.insert("serving".to_owned(), json!(false));
        fields.insert("stale_for_ms".to_owned(), json!(age.as_millis() as u64));
    }
    add_warnings(fields, service);
    if let Some(cluster) = cluster.as_ref().filter(|_| !leads && !sealed && !fenced) {
        fields.insert("ha_connection_healthy".to_owned(), json!(!cluster.is_cut_off()));
    }
    if fenced {
        fields.insert("removed_from_cluster".to_owned(), json!(true));
    }
    if let Some(reason) = rejoining {
        fields.insert("rejoining".to_owned(), json!(*reason));
    }
    if let Some(cluster) = cluster.filter(|_| !sealed) {
        add_cluster_name(fields, service, &cluster);
    }
    Ok(Answer::bare(status, &body))
}

pub fn seal_status(service: &Service) -> Answer {
    let cluster = service.node().cluster();
    let config = cluster.as_ref().and_then(|cluster| cluster.seal_config());
    let attempt = cluster.as_ref().map(|cluster| cluster.seal.attempt()).unwrap_or_default();
    let sealed = cluster.as_ref().is_none_or(|cluster| cluster.seal.is_sealed());
    // Clients that make a cluster ask for recovery keys then, and not for keys that unseal.
    let own = service.node().config.seals.iter().find(|seal| !seal.is_disabled());
    let unseals_itself = config.as_ref().map_or(own.is_some(), SealConfig::is_automatic);
    let mut body = json!({
        "type": config.as_ref().map_or(own.map_or("shamir", Seal::kind), SealConfig::seal_type),
        "initialized": config.is_some(),
        "sealed": sealed,
        "t": config.as_ref().map_or(0, SealConfig::threshold),
        "n": config.as_ref().map_or(0, SealConfig::shares),
        "progress": attempt.progress,
        "nonce": attempt.nonce,
        "recovery_seal": unseals_itself,
        "version": version(),
        "migration": false,
        "storage_type": "raft",
    });
    let fields = body.as_object_mut().expect("built as an object");
    if unseals_itself {
        fields.insert("recovery_seal_type".to_owned(), "shamir".into());
    }
    if let Some((shares, threshold, given)) = super::seal_join::awaited_shares(service.node()) {
        let joining =
            json!({ "initialized": true, "sealed": true, "n": shares, "t": threshold, "progress": given });
        fields.extend(joining.as_object().cloned().unwrap_or_default());
    }
    if let Some(hold) = cluster.as_ref().and_then(|cluster| cluster.hold()) {
        fields.insert("hold".to_owned(), hold.status());
    }
    add_warnings(fields, service);
    if let (Some(cluster), Some(config)) = (&cluster, &config) {
        add_seals(fields, cluster, config);
    }
    add_problems(fields, &health::problems(service.node()));
    if let Some(cluster) = cluster.filter(|_| !sealed) {
        add_cluster_name(fields, service, &cluster);
    }
    Answer::bare(200, &body)
}

pub fn leader(service: &Service) -> Result<Answer, Failure> {
    let cluster = service.node().cluster().ok_or(Failure::Sealed)?;
    if cluster.fence.is_fenced() {
        return Err(Failure::Fenced);
    }
    if cluster.seal.is_sealed() {
        return Err(Failure::Sealed);
    }
    let raft = cluster.raft_metrics();
    // The node that this one last took for the leader may be long dead.
    let leader = cluster.leader().filter(|_| !cluster.is_cut_off());
    let mut body = json!({
        "ha_enabled": true,
        "is_self": leader == Some(cluster.node_id),
        "performance_standby": false,
        "performance_standby_last_remote_wal": 0,
        "raft_committed_index": raft.local_committed.map_or(0, |id| id.index),
        "raft_applied_index": cluster.reader.applied_index(),
    });
    let fields = body.as_object_mut().expect("built as an object");
    add_problems(fields, &health::problems(service.node()));
    if let Some(node) = leader.and_then(|id| cluster.node(id)) {
        fields.insert("leader_address".to_owned(), json!(node.api_addr));
        fields.insert("leader_cluster_address".to_owned(), json!(format!("https://{}", node.cluster_addr)));
    }
    Ok(Answer::bare(200, &body))
}

/// Whether this node leads, and not only believes it.
pub fn leads(cluster: &Cluster) -> bool {
    cluster.leader() == Some(cluster.node_id) && !cluster.is_cut_off()
}

/// Whether the node can serve now, and why not.
fn add_problems(fields: &mut Map<String, Value>, problems: &[Problem]) {
    fields.insert("serving".to_owned(), json!(problems.is_empty()));
    if !problems.is_empty() {
        fields.insert("reasons".to_owned(), problems.iter().map(Problem::to_json).collect());
    }
}

/// Adds what needs an operator's attention, although the node serves.
fn add_warnings(fields: &mut Map<String, Value>, service: &Service) {
    let node = service.node();
    let mut all =
        Vec::from_iter(node.api_certificates().iter().find_map(|certificate| certificate.warning()));
    if let Some(cluster) = node.cluster() {
        let present =
            crate::warnings::ALL.iter().filter(|warning| !warning.findings(node, &cluster).is_empty());
        all.extend(present.map(|warning| format!("{}: run 'conclave doctor'", warning.summary)));
    }
    if !all.is_empty() {
        fields.insert("warnings".to_owned(), json!(all));
    }
}

/// Adds which automatic seals do not work. Anybody may read this, so the reasons are given only while the node waits: then
/// nobody can show a token.
fn add_seals(fields: &mut Map<String, Value>, cluster: &Cluster, config: &SealConfig) {
    let waits = cluster.waits_for_keys();
    for slot in config.slots() {
        let (name, proof) = (&slot.name, cluster.seal.proofs.of(&slot.name));
        if let Some(proof) = proof.as_ref().filter(|_| slot.is_direct()) {
            let status = match proof {
                Ok(_) => "present",
                Err(SealError::WrongKey(_)) => "wrong",
                Err(_) => "missing",
            };
            fields.insert("static_key".to_owned(), status.into());
        }
        let warning = match proof {
            Some(Err(error)) if waits => format!("this node waits for the seal {name}: {error}"),
            None if waits && slot.kind != STATIC => {
                format!("this node waits for the seal {name}: it has not answered yet")
            }
            Some(Err(_)) => format!("the seal {name} does not work: 'conclave operator seals list' says why"),
            _ => continue,
        };
        if let Value::Array(warnings) = fields.entry("warnings").or_insert_with(|| json!([])) {
            warnings.push(warning.into());
        }
    }
}

fn add_cluster_name(fields: &mut Map<String, Value>, service: &Service, cluster: &Cluster) {
    let name = service.node().config.cluster_name.clone().unwrap_or_else(|| cluster.name());
    fields.insert("cluster_name".to_owned(), json!(name));
    fields.insert("cluster_id".to_owned(), json!(cluster.uuid()));
}
