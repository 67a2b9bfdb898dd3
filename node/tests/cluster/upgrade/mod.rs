//! Nodes of an earlier release become today's, one after the other, while clients work: `make
//! upgrade` runs these.
//!
//! `CONCLAVE_FROM` names the earlier program. All tests but those of `together` need release 0.6.0 or later.
//! `CONCLAVE_MIXED_S` is how long a cluster stays half upgraded.

mod access;
mod elections;
mod load;
mod together;
mod withdrawn;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use conclave_storage::format;
use serde_json::Value;

use super::harness::{CONCLAVE, Cluster, eventually};
use load::Load;

const MIXED_S: u64 = 120;
/// How long clients work between two steps.
const STEP: Duration = Duration::from_secs(3);
/// How long a leader leads before it steps down, in a mixed cluster.
const REIGN: Duration = Duration::from_secs(2);
/// Snapshots are made and sent meanwhile, between nodes of both releases.
const SETTINGS: &[(&str, &str)] =
    &[("CONCLAVE_SNAPSHOT_AFTER_ENTRIES", "500"), ("CONCLAVE_ENTRIES_KEPT", "100")];

fn earlier() -> PathBuf {
    let program = std::env::var_os("CONCLAVE_FROM").map(PathBuf::from);
    program
        .filter(|program| program.is_file())
        .expect("CONCLAVE_FROM names the earlier program: run `make upgrade`")
}

/// Starts a cluster of the earlier release.
async fn start() -> Cluster {
    let cluster = Cluster::start_by(&earlier(), 3, SETTINGS);
    load::prepare(&cluster).await;
    // Release 0.6.0 begins with the first format, until the nodes have heard of each other.
    eventually("the data is marked as the earlier release's", async || {
        (0..3).all(|node| format_of(&cluster, node) == format::OLDEST_LIVE)
    })
    .await;
    cluster
}

fn is_new(cluster: &Cluster, node: usize) -> bool {
    cluster.nodes[node].program.as_os_str() == CONCLAVE
}

/// Stops the node as an operator does and starts it by the other program.
async fn replace(cluster: &mut Cluster, node: usize, program: PathBuf) {
    println!("{} is now of {}", cluster.nodes[node].id, program.display());
    cluster.stop(node).await;
    cluster.nodes[node].program = program;
    cluster.restart_in(node, SETTINGS);
    cluster.wait_for_health(node, &[200, 429]).await;
    tokio::time::sleep(STEP).await;
}

/// The nodes, the leader of now first, second or last.
async fn order(cluster: &Cluster, place: usize) -> Vec<usize> {
    let leader = cluster.leader().await;
    let mut order: Vec<usize> = (0..cluster.nodes.len()).filter(|node| *node != leader).collect();
    order.insert(place, leader);
    order
}

/// Hashes of a node's state, by the index of the entry that they were made at.
async fn hashes(cluster: &Cluster, node: usize) -> BTreeMap<u64, String> {
    let told = cluster.call(node, "GET", "sys/host-info", Value::Null).await.expect(200).json();
    let hashes = told["data"]["state"]["hashes"].as_array().cloned().unwrap_or_default();
    let hash = |at: &Value| Some((at["index"].as_u64()?, at["hash"].as_str()?.to_owned()));
    hashes.iter().filter_map(hash).collect()
}

/// All nodes have a hash at one index, and the same.
async fn check_states(cluster: &Cluster) {
    eventually("the nodes have hashed their states at one index", async || {
        let mut all = Vec::new();
        for node in 0..cluster.nodes.len() {
            all.push(hashes(cluster, node).await);
        }
        let common: BTreeSet<u64> =
            all[0].keys().filter(|index| all.iter().all(|of| of.contains_key(index))).copied().collect();
        for index in &common {
            assert!(all.iter().all(|of| of[index] == all[0][index]), "the states differ at entry {index}");
        }
        !common.is_empty()
    })
    .await;
    for node in 0..cluster.nodes.len() {
        assert!(
            !cluster.log_of(node).contains("state differs"),
            "{} found a difference",
            cluster.nodes[node].id
        );
    }
}

/// The earlier program refuses this node's data, and reports that it has another format.
fn refuses(cluster: &Cluster, node: usize) {
    let of = &cluster.nodes[node];
    let output = Command::new(earlier())
        .args([
            "server",
            "--node-name",
            &of.id,
            "--api-listen",
            "127.0.0.1:0",
            "--cluster-listen",
            "127.0.0.1:0",
        ])
        .arg("--data-dir")
        .arg(&of.data_dir)
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    let newest = format::READ.end();
    assert!(!output.status.success() && said.contains(&format!("has format {newest}")), "{said}");
}

fn format_of(cluster: &Cluster, node: usize) -> u32 {
    format::of(&cluster.nodes[node].data_dir).expect("a format that is read").expect("a complete directory")
}

async fn upgraded(place: usize) {
    let mut cluster = start().await;
    let load = Load::begin(&cluster).await;
    tokio::time::sleep(STEP).await;
    for node in order(&cluster, place).await {
        assert_eq!(format_of(&cluster, node), format::OLDEST_LIVE, "an earlier node can still come back");
        replace(&mut cluster, node, CONCLAVE.into()).await;
    }
    let report = load.end().await;
    report.check(&cluster).await;
    check_states(&cluster).await;
    let newest = *format::READ.end();
    if newest > format::OLDEST_LIVE {
        eventually("the data has the newest format", async || format_of(&cluster, 0) == newest).await;
        cluster.stop(0).await;
        refuses(&cluster, 0);
        cluster.restart(0);
        cluster.wait_for_health(0, &[200, 429]).await;
    } else {
        // Nothing keeps the earlier release from data of its own format, so it must be able to use it.
        for node in order(&cluster, place).await {
            replace(&mut cluster, node, earlier()).await;
        }
        cluster.put(0, "back", "again").await.expect(200);
        report.check(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn without_a_failed_request_the_leader_first() {
    upgraded(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn without_a_failed_request_the_leader_between() {
    upgraded(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn without_a_failed_request_the_leader_last() {
    upgraded(2).await;
}

/// Half upgraded, leadership moves from old to new and back, one node more is upgraded by mistake
/// and taken back.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn nodes_of_both_releases_lead_in_turns_and_one_goes_back() {
    let mut cluster = start().await;
    let load = Load::begin(&cluster).await;
    let nodes = order(&cluster, 0).await;
    replace(&mut cluster, nodes[0], CONCLAVE.into()).await;

    let mixed = std::env::var("CONCLAVE_MIXED_S").map_or(MIXED_S, |text| text.parse().expect("seconds"));
    let began = Instant::now();
    let mut moves = BTreeMap::<(bool, bool), usize>::new();
    let mut last = is_new(&cluster, cluster.leader().await);
    while began.elapsed() < Duration::from_secs(mixed) || !moves.contains_key(&(true, false)) {
        let leader = cluster.leader().await;
        cluster.call(leader, "PUT", "sys/step-down", Value::Null).await.expect(204);
        tokio::time::sleep(REIGN).await;
        let next = is_new(&cluster, cluster.leader().await);
        *moves.entry((last, next)).or_default() += 1;
        last = next;
        assert!(
            began.elapsed() < Duration::from_secs(mixed + 300),
            "leadership moves one way only: {moves:?}"
        );
    }
    println!("leadership moved, from new and to new: {moves:?}");
    check_states(&cluster).await;

    replace(&mut cluster, nodes[1], CONCLAVE.into()).await;
    replace(&mut cluster, nodes[1], earlier()).await;
    check_states(&cluster).await;
    for node in [nodes[1], nodes[2]] {
        replace(&mut cluster, node, CONCLAVE.into()).await;
    }
    load.end().await.check(&cluster).await;
    check_states(&cluster).await;
}
