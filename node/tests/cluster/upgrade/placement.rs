//! Zones and suffrages wait until all members know them.

use serde_json::{Value, json};

use super::super::harness::{CONCLAVE, Cluster, eventually};
use super::super::zones::{SETTINGS, SWITCH, assert_refused, wait_for_members};
use super::{format_of, replace, start};

/// The storage format that brought them.
const PLACEMENT_SINCE: u32 = 8;

async fn zones(cluster: &Cluster) -> Vec<String> {
    let answer = cluster.call(0, "GET", "sys/cluster/members", Value::Null).await.expect(200).json();
    let members = answer["data"]["members"].as_array().expect("members");
    members.iter().map(|member| member["zone"].as_str().expect("text").to_owned()).collect()
}

async fn join_as_non_voter(cluster: &mut Cluster, node: usize) {
    let made = cluster.call(0, "POST", "sys/cluster/join-token", Value::Null).await.expect(200).json();
    let (member, token) = (cluster.nodes[0].api_addr.clone(), made["data"]["token"].as_str().expect("text"));
    cluster.restart_with(node, &["--zone=b", "--join-addr", &member, "--join-token", token, "--non-voter"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn no_leader_gives_a_non_voter_a_vote_and_zones_appear_at_the_end() {
    let (mut cluster, from) = start().await;
    if from >= PLACEMENT_SINCE {
        eprintln!("SKIPPED: the earlier release has zones");
        return;
    }
    cluster.nodes[0].zone = Some("a".to_owned());
    replace(&mut cluster, 0, CONCLAVE.into()).await;
    let fourth = cluster.add_node("n4");
    for (new_leads, words) in [(false, "admit only voters"), (true, "upgrade or start all nodes")] {
        eventually("the right release leads", async || {
            cluster.call(0, "PUT", "sys/step-down", Value::Null).await.expect(204);
            (cluster.leader().await == 0) == new_leads
        })
        .await;
        join_as_non_voter(&mut cluster, fourth).await;
        eventually("the node is refused", async || cluster.log_of(fourth).contains(words)).await;
        cluster.kill(fourth).await;
    }
    for (path, body) in [
        ("sys/storage/raft/demote", json!({ "server_id": "n2" })),
        (SWITCH, json!({ "zone": "a" })),
        (SETTINGS, json!({ "spare_promotion_threshold": "5s" })),
    ] {
        assert_refused(cluster.call(0, "POST", path, body).await, 400, "earlier release");
    }
    assert_eq!(zones(&cluster).await, ["", "", ""]);
    assert_eq!(format_of(&cluster, 0), from);

    for node in [1, 2] {
        replace(&mut cluster, node, CONCLAVE.into()).await;
    }
    join_as_non_voter(&mut cluster, fourth).await;
    cluster.wait_for_health(fourth, &[429]).await;
    wait_for_members(&cluster, 0, "vvvn").await;
    eventually("the zones are reported", async || zones(&cluster).await == ["a", "", "", "b"]).await;
}
