//! A cluster whose storage format is older than today's nodes use: it cannot be upgraded node by node, but all at once.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use conclave_storage::format::OLDEST_LIVE;
use serde_json::{Value, json};

use super::super::accidents::unseal;
use super::super::doctor::Shell;
use super::super::harness::{CONCLAVE, Cluster, eventually};
use super::{check_states, earlier, format_of};

/// Keeps release 0.6.0 at the format of 0.5.0. It has no effect on the releases before that.
const OLD_FORMAT: &[(&str, &str)] = &[("CONCLAVE_MAX_STORAGE_FORMAT", "9")];

async fn start() -> Cluster {
    let cluster = Cluster::start_by(&earlier(), 3, OLD_FORMAT);
    cluster.put(0, "kept", "from before").await.expect(200);
    assert!(format_of(&cluster, 0) < OLDEST_LIVE);
    cluster
}

/// Returns the contents of all files below `folder`, by their paths.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), std::fs::read(&path).expect("a file"));
        }
    }
    found
}

async fn stop_all(cluster: &mut Cluster) {
    for node in 0..cluster.nodes.len() {
        cluster.stop(node).await;
    }
}

async fn start_upgraded(cluster: &mut Cluster, nodes: &[usize]) {
    for node in nodes {
        cluster.nodes[*node].program = CONCLAVE.into();
        cluster.restart(*node);
    }
    // The other nodes are unsealed by this one.
    unseal(cluster, 0).await;
    cluster.wait_until_all_serve().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn one_node_alone_is_refused_and_goes_on_with_its_release() {
    let mut cluster = start().await;
    cluster.stop(0).await;
    let before = contents(&cluster.nodes[0].data_dir);

    cluster.nodes[0].program = CONCLAVE.into();
    cluster.restart(0);
    cluster.wait_for_end(0).await;
    let log = cluster.log_of(0);
    assert!(log.contains("n2 (version ") && log.contains("Stop all nodes"), "{log}");
    assert!(contents(&cluster.nodes[0].data_dir) == before, "the data was changed");

    cluster.nodes[0].program = earlier();
    cluster.restart_in(0, OLD_FORMAT);
    cluster.wait_until_all_serve().await;
    assert_eq!(cluster.get(0, "kept").await.as_deref(), Some("from before"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn all_nodes_are_stopped_and_upgraded_and_one_of_them_late() {
    let mut cluster = start().await;
    stop_all(&mut cluster).await;

    start_upgraded(&mut cluster, &[0, 1]).await;
    cluster.put(1, "new", "from today").await.expect(200);
    start_upgraded(&mut cluster, &[2]).await;
    for node in 0..3 {
        assert_eq!(cluster.get(node, "kept").await.as_deref(), Some("from before"));
        assert_eq!(cluster.get(node, "new").await.as_deref(), Some("from today"));
        assert!(format_of(&cluster, node) >= OLDEST_LIVE);
    }
    check_states(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn a_node_that_was_upgraded_alone_waits_for_the_others() {
    let mut cluster = start().await;
    stop_all(&mut cluster).await;
    cluster.nodes[2].program = CONCLAVE.into();
    cluster.restart(2);
    cluster.wait_for_health(2, &[503]).await;
    for node in [0, 1] {
        cluster.restart_in(node, OLD_FORMAT);
    }
    unseal(&cluster, 0).await;

    // Release 0.6.0 can work beside this one, and so the node serves.
    eventually("the node serves, or names the members to upgrade", async || {
        let health = cluster.call(2, "GET", "sys/health?standbyok=true", Value::Null).await;
        health.status == 200 || health.text.contains("for n1, n2 to be upgraded")
    })
    .await;
    assert!(!cluster.log_of(0).contains("refused a copy"), "{}", cluster.log_of(0));

    // A recovery beside members that serve would split the cluster.
    for key in &cluster.unseal_keys {
        cluster.call(2, "PUT", "sys/unseal", json!({ "key": key })).await.expect(200);
    }
    let refusal = cluster.call(2, "POST", "sys/cluster/recover", json!({})).await;
    let causes = ["the cluster has a leader", "may still be serving, so nothing was changed: upgrade n1, n2"];
    assert!(causes.iter().any(|cause| refusal.text.contains(cause)), "{}", refusal.text);

    for node in [0, 1] {
        cluster.stop(node).await;
    }
    start_upgraded(&mut cluster, &[0, 1]).await;
    assert_eq!(cluster.get(2, "kept").await.as_deref(), Some("from before"));
}

/// Needs release 0.5.0 or later, which has previews.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn doctor_names_the_services_of_a_preview_from_before_the_upgrade() {
    let mut cluster = start().await;
    eventually("the nodes have the format of 0.5.0", async || {
        (0..3).all(|node| format_of(&cluster, node) == 9)
    })
    .await;
    let shell = Shell::at(&cluster, 0, &cluster.root_token);
    let add = "conclave project service add docs/trial web";
    let policy = "conclave policy read project.docs.trial.read";
    let parent_rule = "path \"secret/data/docs/dev/*\"";
    shell.run("conclave project create docs", 0);
    shell.run("conclave project preview create docs/trial", 0);
    shell.run(add, 0);
    stop_all(&mut cluster).await;

    start_upgraded(&mut cluster, &[0, 1, 2]).await;
    let finding = shell.finding("preview-services").await;
    assert!(shell.run(policy, 0).contains(parent_rule));
    shell.run(finding["commands"][0].as_str().unwrap(), 0);
    shell.run(add, 0);
    shell.wait_until_gone("preview-services").await;
    assert!(!shell.run(policy, 0).contains(parent_rule));
}
