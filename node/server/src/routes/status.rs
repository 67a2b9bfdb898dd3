//! Health, seal status and leader: open to all, without an envelope, about this node only.

use conclave_api::cluster::init::{SealStatus, StaticKeyStatus};
use conclave_api::cluster::node::{ClusterIdentity, Readiness};
use conclave_runtime::clock::wall_clock_ms;
use conclave_schema::{Invalid, Object, Request, Response, Value};
use conclave_system::hold;
use conclave_system::seal::SealConfig;
use conclave_system::seal::slot::STATIC;

use crate::cluster::Cluster;
use crate::doctor::health::{self, Problem};
use crate::failure::{Failure, STATUS_REMOVED};
use crate::pipeline::{Answer, Bare, Call, Service};
use crate::seal::auto::{Seal, SealError};
use crate::version::{self, API_VERSION};

/// Returns the version of the API followed by that of the build, for clients that choose their requests by
/// the server's version.
pub fn version() -> String {
    format!("{API_VERSION}+conclave.{}", version::current().replace('+', "."))
}

/// The status code of an unsealed node that cannot serve. Vault uses it for a standby without an active node.
const STATUS_NOT_SERVING: u16 = 474;

/// All codes are checked, whichever applies, so that a mistyped one is noticed before it is needed.
#[derive(Request)]
pub struct HealthQuery {
    /// A follower that serves answers with the leader's status code.
    #[api(with = switch)]
    standbyok: bool,
    /// The status code of the leader. Default: 200.
    #[api(kind = Integer, with = status_code)]
    activecode: Option<u16>,
    /// The status code of a follower. Default: 429.
    #[api(kind = Integer, with = status_code)]
    standbycode: Option<u16>,
    /// The status code of an unsealed node that cannot serve. Default: 474.
    #[api(kind = Integer, with = status_code)]
    haunhealthycode: Option<u16>,
    /// The status code of a node that serves only stale reads. Default: a follower's.
    #[api(kind = Integer, with = status_code)]
    stalecode: Option<u16>,
    /// The status code of a sealed or starting node. Default: 503.
    #[api(kind = Integer, with = status_code)]
    sealedcode: Option<u16>,
    /// The status code of a node without a cluster. Default: 501.
    #[api(kind = Integer, with = status_code)]
    uninitcode: Option<u16>,
    /// The status code of a node that was removed. Default: 530.
    #[api(kind = Integer, with = status_code)]
    removedcode: Option<u16>,
}

/// Reads a boolean query parameter. Its name without a value also turns it on.
fn switch(query: &Object, name: &str) -> Result<bool, Invalid> {
    Ok(matches!(
        query.get(name).and_then(Value::as_str),
        Some("" | "1" | "t" | "T" | "true" | "TRUE" | "True")
    ))
}

fn status_code(query: &Object, name: &str) -> Result<Option<u16>, Invalid> {
    match query.get(name).and_then(Value::as_str).map(str::parse) {
        None => Ok(None),
        Some(Ok(code @ 100..600)) => Ok(Some(code)),
        Some(_) => Err(Invalid::new(format!("the query parameter '{name}' must be an HTTP status code"))),
    }
}

#[derive(Response)]
pub struct NodeHealth {
    initialized: bool,
    sealed: bool,
    standby: bool,
    performance_standby: bool,
    replication_performance_mode: String,
    replication_dr_mode: String,
    /// In Unix seconds.
    server_time_utc: u64,
    version: String,
    #[api(flatten)]
    readiness: Readiness,
    /// The node serves only stale reads, which may be this old.
    #[api(omit_empty)]
    stale_for_ms: Option<u64>,
    #[api(omit_empty)]
    warnings: Vec<String>,
    /// Set only at an unsealed follower.
    #[api(omit_empty)]
    ha_connection_healthy: Option<bool>,
    #[api(omit_empty)]
    removed_from_cluster: bool,
    /// Why the node joins its cluster again.
    #[api(omit_empty)]
    rejoining: Option<String>,
    #[api(flatten)]
    cluster: Option<ClusterIdentity>,
}

#[derive(Response)]
pub struct LeaderStatus {
    ha_enabled: bool,
    is_self: bool,
    performance_standby: bool,
    performance_standby_last_remote_wal: u64,
    raft_committed_index: u64,
    raft_applied_index: u64,
    #[api(flatten)]
    readiness: Readiness,
    #[api(omit_empty)]
    leader_address: Option<String>,
    #[api(omit_empty)]
    leader_cluster_address: Option<String>,
}

/// Reports the node's health as a status code, for load balancers. Each code can be overridden in the query.
/// `standbyok` does not hide that a node cannot serve at all: only the parameter for that case, such as
/// `sealedcode`, changes its code.
pub fn health(service: &Service, call: &Call) -> Result<Answer<Bare<NodeHealth>>, Failure> {
    let query = HealthQuery::parse(&call.query.first_fields())?;
    let cluster = service.node().cluster().filter(|cluster| cluster.is_initialized());
    let sealed = cluster.as_ref().is_none_or(|cluster| cluster.seal.is_sealed());
    let leads = cluster.as_ref().is_some_and(|cluster| leads(cluster));
    let fenced = cluster.as_ref().is_some_and(|cluster| cluster.fence.is_fenced());

    let uninitialized = query.uninitcode.unwrap_or(501);
    let removed = query.removedcode.unwrap_or(STATUS_REMOVED);
    let sealed_code = query.sealedcode.unwrap_or(503);
    let active = query.activecode.unwrap_or(200);
    let standby = query.standbycode.unwrap_or(429);
    let not_serving = query.haunhealthycode.unwrap_or(STATUS_NOT_SERVING);
    let stale = query.stalecode.unwrap_or(if query.standbyok { active } else { standby });

    let problems = health::problems(service.node());
    let allows_reads = |problem: &Problem| {
        matches!(problem, Problem::NoMajority { .. } | Problem::NoLeader { .. } | Problem::Waiting(_))
    };
    let fallback_age = cluster.as_ref().and_then(|cluster| service.fallback_age(cluster));
    let stale_for = if problems.iter().all(allows_reads) { fallback_age } else { None };
    let rejoining = service.node().rejoining();
    let is_starting = service.node().is_starting()
        || crate::membership::routes::seal_join::awaited_shares(service.node()).is_some();

    let status = match &cluster {
        None if rejoining.is_some() || is_starting => sealed_code,
        None => uninitialized,
        Some(_) if fenced => removed,
        Some(_) if sealed => sealed_code,
        Some(_) if stale_for.is_some() => stale,
        Some(_) if !problems.is_empty() => not_serving,
        Some(_) if leads || query.standbyok => active,
        Some(_) => standby,
    };

    let unsealed_cluster = if sealed { None } else { cluster.as_ref() };
    let follower = if leads || fenced { None } else { unsealed_cluster };
    let body = NodeHealth {
        initialized: cluster.is_some() || rejoining.is_some() || is_starting,
        sealed,
        standby: !leads,
        performance_standby: false,
        replication_performance_mode: "disabled".to_owned(),
        replication_dr_mode: "disabled".to_owned(),
        server_time_utc: wall_clock_ms() / 1000,
        version: version(),
        readiness: Readiness {
            serving: problems.is_empty() && stale_for.is_none(),
            ..readiness(service, &problems)
        },
        stale_for_ms: stale_for.map(|age| age.as_millis() as u64),
        warnings: warnings(service),
        ha_connection_healthy: follower.map(|cluster| !cluster.is_cut_off()),
        removed_from_cluster: fenced,
        rejoining: rejoining.as_deref().cloned(),
        cluster: unsealed_cluster.map(|cluster| identity(service, cluster)),
    };
    Ok(Answer::bare(status, &body))
}

pub fn seal_status(service: &Service) -> Answer<Bare<SealStatus>> {
    let cluster = service.node().cluster();
    let config = cluster.as_ref().and_then(|cluster| cluster.seal_config());
    let attempt = cluster.as_ref().map(|cluster| cluster.seal.attempt()).unwrap_or_default();
    let sealed = cluster.as_ref().is_none_or(|cluster| cluster.seal.is_sealed());
    let unsealed_cluster = if sealed { None } else { cluster.as_ref() };

    // Before initialization, report the configured seal, so that clients which initialize the cluster ask for
    // recovery keys and not for unseal keys.
    let own = service.node().config.seals.iter().find(|seal| !seal.is_disabled());
    let unseals_itself = config.as_ref().map_or(own.is_some(), SealConfig::is_automatic);

    let mut body = SealStatus {
        kind: config.as_ref().map_or(own.map_or("shamir", Seal::kind), SealConfig::seal_type).to_owned(),
        initialized: config.is_some(),
        sealed,
        threshold: config.as_ref().map_or(0, SealConfig::threshold),
        shares: config.as_ref().map_or(0, SealConfig::shares),
        progress: attempt.progress.into(),
        nonce: attempt.nonce,
        recovery_seal: unseals_itself,
        version: version(),
        migration: false,
        storage_type: "raft".to_owned(),
        recovery_seal_type: unseals_itself.then(|| "shamir".to_owned()),
        static_key: None,
        hold: cluster.as_ref().and_then(|cluster| cluster.hold()).map(|hold| hold::api::status(&hold)),
        warnings: warnings(service),
        readiness: readiness(service, &health::problems(service.node())),
        cluster: unsealed_cluster.map(|cluster| identity(service, cluster)),
    };

    if let Some((shares, threshold, progress)) =
        crate::membership::routes::seal_join::awaited_shares(service.node())
    {
        body = SealStatus { initialized: true, sealed: true, shares, threshold, progress, ..body };
    }
    if let Some(cluster) = &cluster
        && let Some(config) = &config
    {
        add_seals(&mut body, cluster, config);
    }
    Answer::bare(200, &body)
}

pub fn leader(service: &Service) -> Result<Answer<Bare<LeaderStatus>>, Failure> {
    let cluster = service.node().cluster().ok_or(Failure::Sealed)?;
    if cluster.fence.is_fenced() {
        return Err(Failure::Fenced);
    }
    if cluster.seal.is_sealed() {
        return Err(Failure::Sealed);
    }

    let raft = cluster.raft_metrics();
    // A node that is cut off names no leader, because the last leader that it knew may be long dead.
    let leader = if cluster.is_cut_off() { None } else { cluster.leader() };
    let node = leader.and_then(|id| cluster.node(id));
    let body = LeaderStatus {
        ha_enabled: true,
        is_self: leader == Some(cluster.node_id),
        performance_standby: false,
        performance_standby_last_remote_wal: 0,
        raft_committed_index: raft.local_committed.map_or(0, |id| id.index),
        raft_applied_index: cluster.reader.applied_index(),
        readiness: readiness(service, &health::problems(service.node())),
        leader_cluster_address: node.as_ref().map(|node| format!("https://{}", node.cluster_addr)),
        leader_address: node.map(|node| node.api_addr),
    };
    Ok(Answer::bare(200, &body))
}

/// Returns whether this node is the leader and is not cut off.
pub fn leads(cluster: &Cluster) -> bool {
    cluster.leader() == Some(cluster.node_id) && !cluster.is_cut_off()
}

fn readiness(service: &Service, problems: &[Problem]) -> Readiness {
    let serving = problems.is_empty();
    let commands = if serving { Vec::new() } else { health::commands(service.node()) };
    Readiness { serving, reasons: problems.iter().map(Problem::described).collect(), commands }
}

/// Returns the conditions that need an operator's attention, although the node serves.
fn warnings(service: &Service) -> Vec<String> {
    let node = service.node();
    let mut all =
        Vec::from_iter(node.api_certificates().iter().find_map(|certificate| certificate.warning()));
    if let Some(cluster) = node.cluster() {
        let present = crate::doctor::warnings::ALL
            .iter()
            .filter(|warning| !warning.findings(node, &cluster).is_empty());
        all.extend(present.map(|warning| format!("{}: run 'conclave doctor'", warning.summary)));
    }
    all
}

/// Adds warnings about the automatic seals that do not work. Anybody may read the seal status, so the reasons
/// are given only while the node waits for its keys, when nobody can use a token.
fn add_seals(body: &mut SealStatus, cluster: &Cluster, config: &SealConfig) {
    let waits = cluster.waits_for_keys();
    for slot in config.slots() {
        let name = &slot.name;
        let proof = cluster.seal.proofs.get(name);
        if slot.is_direct()
            && let Some(proof) = &proof
        {
            let status = match proof {
                Ok(_) => StaticKeyStatus::Present,
                Err(SealError::WrongKey(_)) => StaticKeyStatus::Wrong,
                Err(_) => StaticKeyStatus::Missing,
            };
            body.static_key = Some(status.into());
        }

        let warning = match proof {
            Some(Err(error)) if waits => format!("this node waits for the seal {name}: {error}"),
            None if waits && slot.kind != STATIC => {
                format!("this node waits for the seal {name}: it has not answered yet")
            }
            Some(Err(_)) => format!("the seal {name} does not work: 'conclave operator seals list' says why"),
            _ => continue,
        };
        body.warnings.push(warning);
    }
}

fn identity(service: &Service, cluster: &Cluster) -> ClusterIdentity {
    let cluster_name = service.node().config.cluster_name.clone().unwrap_or_else(|| cluster.name());
    ClusterIdentity { cluster_name, cluster_id: cluster.uuid() }
}
