//! Silence never shows that there is no cluster. `wire/forming.py` has the other tests of founding and admission.

use serde_json::Value;

use super::harness::{Cluster, eventually};

async fn status(cluster: &Cluster, node: usize) -> Value {
    let answer = cluster.try_call(node, "GET", "sys/seal-status", Value::Null, &[]).await;
    answer.map(|answer| answer.json()).unwrap_or_default()
}

#[tokio::test]
async fn an_emptied_first_node_founds_no_second_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (config, key) = (dir.path().join("all.hcl"), dir.path().join("seal.key"));
    std::fs::create_dir(dir.path().join("c")).unwrap();
    let mut cluster = Cluster::of_folder(dir, "n1", "");
    cluster.add_node("n2");
    cluster.add_node("n3");
    let mut text = "founding {}\n".to_owned();
    for node in &mut cluster.nodes {
        node.api_addr = node.api_addr.replace("https", "http");
        text.push_str(&format!("retry_join {{ leader_api_addr = \"{}\" }}\n", node.api_addr));
    }
    std::fs::write(&config, text).unwrap();
    std::fs::write(&key, [7; 32]).unwrap();
    let flags =
        ["--tls-disable", "--config", config.to_str().unwrap(), "--seal-key-file", key.to_str().unwrap()];
    // The first comes last, so that the cluster forms in the same way with the planted bug.
    for node in [2, 1, 0] {
        cluster.restart_with(node, &flags);
        eventually("it answers", async || status(&cluster, node).await.is_object()).await;
    }
    for node in 0..3 {
        cluster.wait_for_health(node, &[200, 429]).await;
    }
    let founded = status(&cluster, 0).await["cluster_id"].take();
    for node in 0..3 {
        cluster.kill(node).await;
    }
    std::fs::remove_dir_all(&cluster.nodes[0].data_dir).unwrap();
    // As on a new machine, which has only been given the key.
    let _not_written_yet = std::fs::remove_file(key.with_file_name(".conclave-cluster-of-n1"));
    cluster.restart_with(0, &flags);
    let mut seen = Value::Null;
    eventually("it decides", async || {
        seen = status(&cluster, 0).await;
        seen["initialized"] == true || seen["reasons"].to_string().contains("prove that they are empty")
    })
    .await;
    assert_eq!(seen["initialized"], false, "a second cluster beside {founded}: {seen}");
    assert!(seen["reasons"].to_string().contains(&cluster.nodes[2].api_addr), "{seen}");
    cluster.restart_with(1, &flags);
    eventually("it finds the cluster", async || {
        let id = founded.as_str().unwrap().replace('-', "");
        status(&cluster, 0).await["reasons"].to_string().contains(&format!("cluster {id} has no majority"))
    })
    .await;
}
