//! Non-voters, spares, the zone that leads, and a planned switch between two sites.

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};

use super::elsewhere::unseal;
use super::harness::{Answer, Cluster, eventually};
use super::program::Person;

pub const SETTINGS: &str = "sys/storage/raft/autopilot/configuration";
pub const SWITCH: &str = "sys/cluster/switch";

/// Waits until the members, in the order of their names, are these: `v` votes, `n` is a non-voter, and `s` a spare.
pub async fn wait_for_members(cluster: &Cluster, at: usize, expected: &str) {
    eventually(&format!("the members are {expected}"), async || {
        let answer = cluster.call(at, "GET", "sys/cluster/members", Value::Null).await.json();
        let mut members = answer["data"]["members"].as_array().cloned().unwrap_or_default();
        members.sort_by_key(|member| member["id"].to_string());
        let letter = |member: &Value| match (member["suffrage"].as_str(), member["role"] == "learner") {
            (Some("voter"), false) => 'v',
            (Some("non-voter"), true) => 'n',
            (Some("spare"), true) => 's',
            _ => '?',
        };
        members.iter().map(letter).eq(expected.chars())
    })
    .await;
}

async fn demote(cluster: &Cluster, at: usize, name: &str) -> Answer {
    cluster.call(at, "POST", "sys/storage/raft/demote", json!({ "server_id": name })).await
}

#[track_caller]
pub fn assert_refused(answer: Answer, status: u16, words: &str) {
    let errors = answer.expect(status).errors();
    assert!(errors.contains(words), "{errors}");
}

#[tokio::test]
async fn a_switch_fails_no_request_and_outlasts_the_nodes_configuration() {
    let mut cluster = Cluster::start_in_zones("a,a,a,b,b", "b");
    wait_for_members(&cluster, 3, "vvvnn").await;
    for (path, body, words) in [
        (SWITCH, json!({ "zone": "bb" }), "a, b"),
        (SWITCH, json!({ "zone": "b" }), "from 3 to 2"),
        (SETTINGS, json!({ "leader_zone": "aa" }), "a, b"),
        (SETTINGS, json!({ "leader_zone": "b" }), "site switch"),
    ] {
        assert_refused(cluster.call(3, "POST", path, body).await, 400, words);
    }
    cluster.call(3, "POST", SETTINGS, json!({ "leader_zone": "a" })).await.expect(204);

    let is_over = Cell::new(false);
    let clients = async {
        for round in (0_usize..).take_while(|_| !is_over.get()) {
            cluster.put(round % 5, "key", &round.to_string()).await.expect(200);
            assert_eq!(cluster.get((round + 2) % 5, "key").await, Some(round.to_string()));
        }
    };
    let operator = async {
        for (zone, voters) in [("b", "n4, n5"), ("a", "n1, n2, n3"), ("b", "n4, n5"), ("b", "n4, n5")] {
            let line = format!("operator site switch -force {zone}");
            let printed = Person::new(&cluster).run_as_root(0, &line).await.expect(0).text;
            assert!(voters.split(", ").all(|name| printed.contains(name)), "{printed}");
        }
        is_over.set(true);
    };
    tokio::join!(clients, operator);
    wait_for_members(&cluster, 3, "nnnvv").await;
    assert_eq!(cluster.call(0, "GET", SETTINGS, Value::Null).await.json()["data"]["leader_zone"], "b");

    for node in 0..3 {
        cluster.kill(node).await;
    }
    assert_refused(cluster.call(3, "POST", SWITCH, json!({ "zone": "a" })).await, 503, "n1 does not answer");
    // n1 comes back empty, and asks for a vote.
    std::fs::remove_dir_all(&cluster.nodes[0].data_dir).unwrap();
    let made = cluster.call(3, "POST", "sys/cluster/join-token", json!({ "replace": "n1" })).await.json();
    let member = cluster.nodes[3].api_addr.clone();
    cluster
        .restart_with(0, &["--join-addr", &member, "--join-token", made["data"]["token"].as_str().unwrap()]);
    cluster.wait_for_health(0, &[429]).await;
    wait_for_members(&cluster, 0, "nnnvv").await;

    demote(&cluster, 0, "n4").await.expect(204);
    assert_refused(demote(&cluster, 0, "n5").await, 400, "only voter");
    assert_refused(demote(&cluster, 0, "n6").await, 400, "no member");
    wait_for_members(&cluster, 0, "nnnnv").await;
}

#[tokio::test]
async fn a_spare_replaces_a_dead_voter_and_leadership_goes_to_its_zone() {
    let mut cluster = Cluster::start_in_zones("a,a,a,b", "b");
    Person::new(&cluster).run_as_root(0, "operator raft demote -spare n4").await.expect(0);
    cluster.call(0, "POST", SETTINGS, json!({ "spare_promotion_threshold": 1 })).await.expect(204);
    wait_for_members(&cluster, 0, "vvvs").await;
    cluster.kill(1).await;
    wait_for_members(&cluster, 0, "vsvv").await;

    cluster.nodes[1].zone = Some("c".to_owned());
    cluster.restart(1);
    cluster.wait_for_health(1, &[429]).await;
    wait_for_members(&cluster, 1, "vsvv").await;
    Person::new(&cluster).run_as_root(0, "operator raft promote n2").await.expect(0);
    let prefer =
        async || cluster.call(0, "POST", SETTINGS, json!({ "leader_zone": "c" })).await.status == 204;
    eventually("n2 has reported its new zone", prefer).await;
    cluster.wait_for_health(1, &[200]).await;
}

#[tokio::test]
async fn a_late_voter_is_not_replaced_while_the_threshold_cannot_be_read() {
    let mut cluster = Cluster::start_in_zones("a,a,a,b", "b");
    Person::new(&cluster).run_as_root(0, "operator raft demote -spare n4").await.expect(0);
    cluster.call(0, "POST", SETTINGS, json!({ "spare_promotion_threshold": "1h" })).await.expect(204);
    for node in 0..4 {
        cluster.kill(node).await;
    }
    for node in [0, 1, 3] {
        cluster.restart(node);
        cluster.wait_for_health(node, &[503]).await;
    }
    // Longer than an election and the default threshold.
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert_eq!(unseal(&cluster, 0, &cluster.unseal_keys[..3]).await.0, 200);
    wait_for_members(&cluster, 0, "vvvs").await;
}

#[tokio::test]
async fn a_non_voter_outlasts_a_restore_and_the_cleanup_and_can_be_recovered() {
    // The spare is in the leader's zone, because those of a site that is cut off stay.
    let mut cluster = Cluster::start_in_zones("a,b,a", "b");
    cluster.put(0, "key", "saved").await.expect(200);
    let backup = cluster.dir.path().join("backup.snap");
    for line in [
        &format!("operator snapshot save {}", backup.display()),
        "operator raft demote -spare n3",
        "operator raft autopilot set-config -cleanup-dead-servers=true -min-quorum=3 -dead-server-last-contact-threshold=1m",
        "kv delete secret/key",
        &format!("operator snapshot restore {}", backup.display()),
    ] {
        Person::new(&cluster).run_as_root(1, line).await.expect(0);
    }
    assert_eq!(cluster.get(1, "key").await.as_deref(), Some("saved"));
    wait_for_members(&cluster, 0, "vns").await;

    // The non-voter is overdue first, so the removal of the spare shows that it was passed over.
    cluster.stop(1).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    cluster.kill(2).await;
    tokio::time::sleep(Duration::from_secs(50)).await;
    wait_for_members(&cluster, 0, "vn").await;
    let state = cluster.call(0, "GET", "sys/storage/raft/autopilot/state", Value::Null).await.json();
    assert_eq!(state["data"]["healthy"], false);
    let findings = Person::new(&cluster).run_as_root(0, "doctor").await.text;
    assert!(findings.contains("node-down (n2)") && !findings.contains("remove-peer"), "{findings}");

    cluster.kill(0).await;
    let recover = format!("operator recover --apply --data-dir {}", cluster.nodes[1].data_dir.display());
    Person::new(&cluster).run(1, &recover).await.expect(0);
    cluster.restart_with(1, &["--non-voter"]);
    cluster.wait_for_health(1, &[503]).await;
    assert_eq!(unseal(&cluster, 1, &cluster.unseal_keys[..3]).await.0, 200);
    wait_for_members(&cluster, 1, "v").await;
    assert_eq!(cluster.get(1, "key").await.as_deref(), Some("saved"));
}
