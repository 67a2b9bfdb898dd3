//! Copies of data directories are started beside their originals, or in their place.

use super::*;
use crate::harness::LONG_TIMEOUTS;

#[tokio::test]
async fn copies_of_all_nodes_change_nothing_and_are_named() {
    let mut cluster = Cluster::start_with(3, LONG_TIMEOUTS);
    let members = async |cluster: &Cluster| {
        let listed =
            cluster.call(0, "GET", "sys/storage/raft/configuration", Value::Null).await.expect(200).json();
        Vec::from_iter(
            listed["data"]["config"]["servers"]
                .as_array()
                .unwrap()
                .iter()
                .map(|server| server["address"].clone()),
        )
    };
    let before = members(&cluster).await;
    for are_outdated in [false, true] {
        let mut copies = Vec::new();
        for node in 0..3 {
            let name = format!("copy-{node}-{are_outdated}");
            let added = cluster.add_node(&name);
            cluster.nodes[added].id = cluster.nodes[node].id.clone();
            cluster.nodes[added].data_dir = snapshot(&cluster, node, &name);
            copies.push(added);
        }
        if are_outdated {
            cluster.put(0, "later", "later").await.expect(200);
        }
        copies.iter().for_each(|copy| cluster.restart(*copy));
        for (node, copy) in copies.into_iter().enumerate() {
            wait_for_reason(&cluster, copy, "a copy of a member that is running").await;
            cluster.put(node, "meanwhile", "written").await.expect(200);
        }
        assert_eq!(members(&cluster).await, before);
    }
    let report = shell(&cluster, 0).run("conclave doctor", 2);
    for node in 0..3 {
        assert!(
            report.contains(&format!("A copy of {} was started at 127.0.0.1", cluster.nodes[node].id)),
            "{report}"
        );
        cluster.stop(node).await;
    }
    (0..3).for_each(|node| cluster.restart(node));
    for node in 0..3 {
        unseal(&cluster, node).await;
        assert_eq!(cluster.get(node, "later").await.as_deref(), Some("later"));
        assert_eq!(folders_aside(&cluster, node), [""; 0]);
    }
}

/// Node 2 is stopped, and has missed that `x` became `new`. Then the others die, and node 1 gets an older copy of its directory.
async fn with_write_only_at_node_0(restarts_after_the_copy: bool) -> Cluster {
    let mut cluster = settled(Cluster::start(3)).await;
    cluster.put(0, "x", "old").await.expect(200);
    assert_eq!(cluster.get(2, "x").await.as_deref(), Some("old"));
    if !restarts_after_the_copy {
        cluster.stop(2).await;
    }
    let older = snapshot(&cluster, 1, "older");
    if restarts_after_the_copy {
        cluster.stop(1).await;
        cluster.restart(1);
        cluster.wait_for_health(1, SERVING).await;
        let book = cluster.nodes[2].data_dir.join("peers.json");
        eventually("node 2 knows of that start", async || {
            std::fs::read_to_string(&book).unwrap().contains(r#"{"starts":2"#)
        })
        .await;
        cluster.stop(2).await;
    }
    cluster.put(0, "x", "new").await.expect(200);
    cluster.kill(0).await;
    cluster.kill(1).await;
    copy(&older, &cluster.nodes[1].data_dir);
    cluster.restart(1);
    cluster.wait_for_health(1, &[503]).await;
    cluster.restart(2);
    cluster
}

#[tokio::test]
async fn a_member_that_was_away_at_its_start_refuses_an_older_copy_before_it_votes() {
    let mut cluster = with_write_only_at_node_0(true).await;
    wait_for_reason(&cluster, 1, "its data is an older copy").await;
    assert_eq!(folders_aside(&cluster, 1), [""; 0], "no majority has offered other data");
    cluster.restart(0);
    for node in [0, 2, 1] {
        unseal(&cluster, node).await;
        assert_eq!(cluster.get(node, "x").await.as_deref(), Some("new"));
    }
}

#[tokio::test]
async fn a_node_that_has_diverged_stops_serving_and_its_write_can_be_recovered() {
    let mut cluster = with_write_only_at_node_0(false).await;
    unseal(&cluster, 2).await;
    for write in 0..8 {
        cluster.put(2, "other", &write.to_string()).await.expect(200);
    }
    // No member can tell that node 1 is a copy.
    let book = cluster.nodes[0].data_dir.join("peers.json");
    let mut known: Value = serde_json::from_slice(&std::fs::read(&book).unwrap()).unwrap();
    known["heard"] = json!({});
    std::fs::write(book, known.to_string()).unwrap();
    cluster.restart(0);
    eventually("the node has the cluster's value", async || {
        let read = cluster.try_call(0, "GET", "secret/data/x", Value::Null, &[]).await;
        let Some(read) = read.ok().filter(|read| read.status == 200) else { return false };
        assert_eq!(read.json()["data"]["data"]["value"], "old");
        true
    })
    .await;
    let doctor = shell(&cluster, 2);
    doctor.finding("lost-writes").await;
    assert!(doctor.run("conclave operator lost", 0).contains("secret/x"));
    for node in 0..3 {
        cluster.kill(node).await;
    }
    let (data_dir, folder) = (cluster.nodes[0].data_dir.display(), folders_aside(&cluster, 0).remove(0));
    doctor.run(&format!("conclave operator recover -data-dir={data_dir} -from={folder} -apply"), 0);
    cluster.restart(0);
    unseal(&cluster, 0).await;
    assert_eq!(cluster.get(0, "x").await.as_deref(), Some("new"));
    cluster.grow("n4").await;
    cluster.wait_for_voters(0, 2).await;
}

#[tokio::test]
async fn the_doctor_says_which_data_is_left_without_a_majority() {
    let mut cluster = Cluster::start(3);
    Acknowledged::write(&cluster, "kept").await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let finding = shell(&cluster, 0).finding("no-majority").await.to_string();
    assert!(
        finding.contains("n1 has entries up to") && finding.contains("the data of n2 is unknown"),
        "{finding}"
    );
}
