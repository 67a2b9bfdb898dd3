//! The record of the recoveries that a data directory has had ([`crate::recovery::command::recover`]).
//!
//! It is `recoveries.jsonl`. The audit log has no record of such a recovery.

use std::io::Write as _;
use std::path::Path;

use conclave_kernel::fields::moment_ms_of;
use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ms;
use conclave_storage::durable;
use conclave_storage::types::Node;
use conclave_system::restore::Recovery;
use serde_json::Value;

/// One line of JSON for each recovery of this directory, the newest last.
pub const RECOVERIES_FILE: &str = "recoveries.jsonl";

/// Logs this directory's recoveries, when the node starts.
pub fn log(data_dir: &Path) {
    let Ok(text) = std::fs::read_to_string(data_dir.join(RECOVERIES_FILE)) else { return };
    for recovery in text.lines() {
        tracing::warn!(
            recovery,
            "this node's cluster was recovered without its quorum: writes may have been lost"
        );
    }
}

/// The ids of the members that recoveries of this directory have left out.
pub fn excluded_ids(data_dir: &Path) -> Vec<u64> {
    let recoveries = read_all(data_dir).into_iter();
    let excluded =
        recoveries.flat_map(|recovery| recovery["excluded"].as_array().cloned().unwrap_or_default());
    excluded.filter_map(|member| member["node_id"].as_u64()).collect()
}

/// Returns the members that the last recovery has left out.
pub fn last_excluded(data_dir: &Path) -> Vec<(u64, Node)> {
    let Some(recovery) = read_all(data_dir).pop() else { return Vec::new() };
    let parse = |member: &Value| {
        let text = |field: &str| Some(member[field].as_str()?.to_owned());
        // The note of an earlier release has no pin, so that member's key cannot be checked, and it is skipped.
        let node = Node {
            name: text("node")?,
            cluster_addr: text("cluster_addr")?,
            key_pin: text("key_pin")?,
            ..Node::default()
        };
        Some((member["node_id"].as_u64()?, node))
    };
    recovery["excluded"].as_array().into_iter().flatten().filter_map(parse).collect()
}

/// Where the recoveries of this directory have cut the cluster's history.
pub fn list(data_dir: &Path) -> Vec<Recovery> {
    let parse = |entry: &Value| {
        Some(Recovery { last_index: entry["last_index"].as_u64()?, at_ms: moment_ms_of(&entry["time"])? })
    };
    read_all(data_dir).iter().filter_map(parse).collect()
}

fn read_all(data_dir: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(data_dir.join(RECOVERIES_FILE)).unwrap_or_default();
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Appends the `report` of a recovery to the file, with the present time, and syncs it.
pub fn note(data_dir: &Path, report: &Value) -> std::io::Result<()> {
    let mut entry = report.clone();
    entry["time"] = time_text(wall_clock_ms()).into();
    let path = data_dir.join(RECOVERIES_FILE);
    let mut file = std::fs::OpenOptions::new().create(true).append(true).open(&path)?;
    writeln!(file, "{entry}")?;
    file.sync_all()?;
    durable::sync_parent(&path)
}
