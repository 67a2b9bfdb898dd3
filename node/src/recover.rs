//! `conclave operator recover`: a cluster whose quorum is lost for good begins anew with one remaining member.
//!
//! It works on a stopped node's directory. By default it only describes what it would do. It refuses while a
//! member that it would exclude still answers: that one could go on without this node, and there would be two
//! clusters. The recovery is recorded in the directory, and logged at every later start.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use conclave_core::restore::Recovery;
use conclave_kernel::fields::moment_ms_of;
use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ms;
use conclave_runtime::dns::Names;
use conclave_storage::recover::OfflineStore;
use conclave_storage::types::Node;
use conclave_storage::{Options, durable};
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::time::Instant;

use crate::identity::{Identity, IdentityStore, Link, LiveTls};
use crate::raft::peer_book::PeerBook;
use crate::raft::{dial, epoch};

/// One line of JSON for each recovery of this directory, the newest last.
pub const RECOVERIES_FILE: &str = "recoveries.jsonl";
/// How long each of the other members is given to answer, all at once.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts to reach one.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);

/// Describes the recovery of the member in `data_dir`, and does it if `apply`.
///
/// # Errors
/// An error message: the directory is in use, damaged or no member's, or a member that would be left out answers.
pub fn run(data_dir: &Path, apply: bool) -> Result<Value, String> {
    // First, since it locks the directory.
    let remains = OfflineStore::open(data_dir, &Options::default()).map_err(|error| error.to_string())?;
    let remains = remains.ok_or_else(|| no_member(data_dir))?;
    let identity = IdentityStore::open(data_dir).and_then(|store| store.load());
    let identity = identity.map_err(|error| error.to_string())?.ok_or_else(|| no_member(data_dir))?;
    let own = identity.peer().ok_or_else(|| no_member(data_dir))?;
    let excluded: Vec<(u64, Node)> = remains
        .membership()
        .nodes()
        .filter(|(id, _)| **id != own.node_id)
        .map(|(id, node)| (*id, node.clone()))
        .collect();
    if remains.membership().get_node(&own.node_id).is_none() {
        return Err("this node was no longer a member when it stopped: recover another node".to_owned());
    }
    let names = PeerBook::names_at(data_dir).map_err(|error| error.to_string())?;
    let answering = answering(identity.clone(), &names, &excluded)?;
    if !answering.is_empty() {
        return Err(format!(
            "{} still answers: the cluster is not lost. Start the remaining nodes: a cluster with a majority \
             of its members needs no recovery, and a lost member can be removed with `conclave operator raft \
             remove-peer`. To recover without it, stop it for good first",
            answering.join(", ")
        ));
    }
    let last = remains.last();
    let mut report = json!({
        "node": identity.name(),
        "node_id": own.node_id,
        "cluster_id": own.cluster_id.to_string(),
        "last_term": last.map_or(0, |last| last.committed_leader_id().term),
        "last_index": last.map_or(0, |last| last.index()),
        "applied_index": remains.applied_index(),
        "excluded": excluded.iter().map(|(id, node)| json!({
            "node_id": id, "node": node.name, "cluster_addr": node.cluster_addr,
        })).collect::<Vec<_>>(),
        "recovered": apply,
    });
    if apply {
        // Recorded first, so that no recovery can go unrecorded.
        note(data_dir, &report).map_err(|error| format!("cannot write {RECOVERIES_FILE}: {error}"))?;
        let forced = remains.make_sole_member(own.node_id).map_err(|error| error.to_string())?;
        epoch::settle_recovery(data_dir, forced).map_err(|error| error.to_string())?;
        report["last_term"] = forced.committed_leader_id().term.into();
        report["last_index"] = forced.index().into();
    }
    Ok(report)
}

/// Logs this directory's recoveries, when the node starts.
pub fn log_recoveries(data_dir: &Path) {
    let Ok(noted) = std::fs::read_to_string(data_dir.join(RECOVERIES_FILE)) else { return };
    for recovery in noted.lines() {
        tracing::warn!(
            recovery,
            "this node's cluster was recovered without its quorum: writes may have been lost"
        );
    }
}

/// The ids of the members that recoveries of this directory have left out.
pub fn excluded_ids(data_dir: &Path) -> Vec<u64> {
    let recoveries = noted(data_dir).into_iter();
    let excluded =
        recoveries.flat_map(|recovery| recovery["excluded"].as_array().cloned().unwrap_or_default());
    excluded.filter_map(|member| member["node_id"].as_u64()).collect()
}

/// Where the recoveries of this directory have cut the cluster's history.
pub fn recoveries(data_dir: &Path) -> Vec<Recovery> {
    let parse = |noted: &Value| {
        Some(Recovery { last_index: noted["last_index"].as_u64()?, at_ms: moment_ms_of(&noted["time"])? })
    };
    noted(data_dir).iter().filter_map(parse).collect()
}

fn noted(data_dir: &Path) -> Vec<Value> {
    let noted = std::fs::read_to_string(data_dir.join(RECOVERIES_FILE)).unwrap_or_default();
    noted.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn no_member(data_dir: &Path) -> String {
    format!("{} is not the data directory of a cluster member", data_dir.display())
}

/// The names of the members that prove to be there, by their certificates.
fn answering(identity: Identity, names: &Names, members: &[(u64, Node)]) -> Result<Vec<String>, String> {
    let tls = LiveTls::new(identity).map_err(|error| error.to_string())?;
    let runtime = Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let asked = members.iter().map(|(id, node)| {
        let tls = &tls;
        async move {
            loop {
                if dial::handshake(tls, names, *id, &node.cluster_addr, Link::Calls).await.is_ok() {
                    return Some(format!("{} ({})", node.name, node.cluster_addr));
                }
                if Instant::now() + ATTEMPT_PAUSE >= deadline {
                    return None;
                }
                tokio::time::sleep(ATTEMPT_PAUSE).await;
            }
        }
    });
    Ok(runtime.block_on(futures::future::join_all(asked)).into_iter().flatten().collect())
}

fn note(data_dir: &Path, report: &Value) -> std::io::Result<()> {
    let mut noted = report.clone();
    noted["time"] = time_text(wall_clock_ms()).into();
    let path = data_dir.join(RECOVERIES_FILE);
    let mut file = std::fs::OpenOptions::new().create(true).append(true).open(&path)?;
    writeln!(file, "{noted}")?;
    file.sync_all()?;
    durable::sync_parent(&path)
}
