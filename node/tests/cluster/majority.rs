//! No command and no cleanup leaves the cluster without a living majority, and slow members are named.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::harness::{Answer, CONCLAVE, Cluster, LONG_TIMEOUTS, eventually, free_port};
use super::program::Person;

const SETTINGS: &str = "sys/storage/raft/autopilot/configuration";

/// A cluster and its nodes, the leader first.
async fn start<const NODES: usize>() -> (Cluster, [usize; NODES]) {
    let cluster = Cluster::start_with(NODES, LONG_TIMEOUTS);
    let leader = cluster.leader().await;
    (cluster, std::array::from_fn(|step| (leader + step) % NODES))
}

async fn remove(cluster: &Cluster, at: usize, node: usize) -> Answer {
    cluster
        .call(at, "POST", "sys/storage/raft/remove-peer", json!({ "server_id": cluster.nodes[node].id }))
        .await
}

/// Waits until the command prints a line with all these parts.
async fn prints(cluster: &Cluster, at: usize, command: &str, parts: &[&str]) {
    eventually(&format!("{command} prints {parts:?}"), async || {
        let printed = Person::new(cluster).run_as_root(at, command).await.text;
        printed.lines().any(|line| parts.iter().all(|part| line.contains(part)))
    })
    .await;
}

async fn gauge(cluster: &Cluster, at: usize, family: &str, node: usize) -> f64 {
    let metrics = cluster.call(at, "GET", "sys/metrics?format=prometheus", Value::Null).await.text;
    let name = format!("{family}{{member=\"{}\"}} ", cluster.nodes[node].id);
    metrics.lines().find_map(|line| line.strip_prefix(&name)).expect("the gauge").parse().unwrap()
}

#[tokio::test]
async fn a_removal_that_leaves_no_living_majority_is_refused_with_the_right_order() {
    let (mut cluster, [leader, living, dead]) = start().await;
    cluster.kill(dead).await;
    let order = format!("'conclave operator raft remove-peer {}'", cluster.nodes[dead].id);
    for node in [living, leader] {
        let removal = remove(&cluster, living, node).await.expect(400);
        let departure = cluster.call(node, "POST", "sys/cluster/leave", Value::Null).await.expect(400);
        assert!(removal.errors().contains(&order) && departure.errors().contains(&order), "{}", removal.text);
        cluster.put(node, "x", "1").await.expect(200);
    }
    remove(&cluster, living, dead).await.expect(204);
    remove(&cluster, living, leader).await.expect(204);
    remove(&cluster, living, living).await.expect(400);
    cluster.put(living, "x", "2").await.expect(200);
}

#[tokio::test]
async fn of_two_removals_at_once_only_one_is_made_if_both_are_too_many() {
    let (mut cluster, [leader, one, other, dead]) = start().await;
    cluster.kill(dead).await;
    let (first, second) = tokio::join!(remove(&cluster, leader, one), remove(&cluster, leader, other));
    assert!(
        matches!((first.status, second.status), (204, 400) | (400, 204)),
        "{}{}",
        first.text,
        second.text
    );
    cluster.put(leader, "x", "1").await.expect(200);
}

#[tokio::test]
async fn leadership_is_not_handed_to_a_dead_or_sealed_node() {
    let (mut cluster, [leader, sealed, dead]) = start().await;
    cluster.call(sealed, "PUT", "sys/seal", Value::Null).await.expect(204);
    cluster.kill(dead).await;
    let refused = cluster.call(leader, "PUT", "sys/step-down", Value::Null).await.expect(400).errors();
    for (node, why) in [(sealed, "is sealed"), (dead, "does not answer")] {
        assert!(refused.contains(&format!("{} {why}", cluster.nodes[node].id)), "{refused}");
    }
    remove(&cluster, leader, dead).await.expect(204);
    // The last node with keys stays.
    cluster.call(leader, "POST", "sys/cluster/leave", Value::Null).await.expect(400);
    cluster.put(leader, "x", "1").await.expect(200);
}

/// Restarts the node, and returns the file that sets its fail points.
#[cfg(feature = "fail-points")]
async fn with_fail_points(cluster: &mut Cluster, node: usize) -> std::path::PathBuf {
    let file = cluster.dir.path().join("points");
    std::fs::write(&file, "").unwrap();
    cluster.stop(node).await;
    let setting = (conclave_faults::failpoint::FILE, file.to_str().unwrap());
    cluster.restart_in(node, &[&[setting], LONG_TIMEOUTS].concat());
    cluster.wait_for_health(node, &[429]).await;
    file
}

#[cfg(feature = "fail-points")]
#[tokio::test]
async fn a_hung_disk_is_named_and_its_node_does_not_count_as_living() {
    let (mut cluster, [leader, living, ill]) = start().await;
    let points = with_fail_points(&mut cluster, ill).await;
    let name = cluster.nodes[ill].id.as_str();
    std::fs::write(&points, "log-sync=sleep(600)").unwrap();
    eventually("the disk is called slow", async || {
        cluster.put(ill, "x", "1").await.expect(200);
        cluster.call(living, "GET", "sys/cluster/members", Value::Null).await.text.contains("slow_disk")
    })
    .await;
    assert_eq!(cluster.health(ill).await, Some(429));

    std::fs::write(&points, "log-sync=pause").unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let refused = remove(&cluster, living, living).await.expect(400).errors();
    assert!(refused.contains(&format!("remove-peer {name}")) && refused.contains("hangs"), "{refused}");
    prints(&cluster, living, "members", &[name, "hung disk"]).await;
    prints(&cluster, living, "doctor", &[&format!("hung-disk ({name})")]).await;
    assert!(gauge(&cluster, living, "conclave_member_sync_seconds", ill).await >= 5.0);
    let state = cluster.call(leader, "GET", "sys/storage/raft/autopilot/state", Value::Null).await.json();
    assert_eq!(state["data"]["failure_tolerance"], 0);
    remove(&cluster, leader, ill).await.expect(204);
    cluster.put(living, "x", "2").await.expect(200);
}

#[cfg(feature = "fail-points")]
#[tokio::test]
async fn a_removal_that_a_death_interrupts_is_called_pending_and_completed_later() {
    let (mut cluster, [leader, removed, dying]) = start().await;
    let points = with_fail_points(&mut cluster, dying).await;
    // The guard waits for the first sync. The kill cuts a later one short, and the list of members may take a second of that.
    std::fs::write(&points, "log-sync=1*sleep(2000)->sleep(3500)").unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let kill = async {
        eventually("the removal has begun", async || {
            cluster.call(leader, "GET", "sys/cluster/members", Value::Null).await.text.contains("removal")
        })
        .await;
        cluster.signal(dying, rustix::process::Signal::KILL);
    };
    let (operator, name) = (Person::new(&cluster), cluster.nodes[removed].id.as_str());
    let ended = tokio::join!(operator.run_as_root(removed, "leave"), kill).0.expect(2);
    let pending = format!("the removal of {name} is pending");
    assert!(ended.complaint.contains(&pending), "{}", ended.complaint);
    prints(&cluster, leader, "status", &["1 of 2 voters", &cluster.nodes[dying].id, &pending]).await;
    prints(&cluster, leader, "members", &[name, "removal pending"]).await;
    drop(operator);
    cluster.wait_for_end(dying).await;
    // If only the leader has the entry, this node could be elected without it.
    cluster.kill(removed).await;
    cluster.restart_in(dying, LONG_TIMEOUTS);
    cluster.wait_for_voters(leader, 2).await;
}

async fn pass_on_late(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> std::io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    while let read @ 1.. = from.read(&mut buffer).await? {
        tokio::time::sleep(Duration::from_millis(30)).await;
        to.write_all(&buffer[..read]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_long_link_is_named() {
    let (mut cluster, [leader, near, far]) = start().await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // At its old port, the others would reach it without the relay.
    cluster.nodes[far].cluster_addr = format!("127.0.0.1:{}", free_port());
    let node = cluster.nodes[far].clone();
    let mut server = std::process::Command::new(CONCLAVE);
    server.args(["server", "--node-name", &node.id, "--data-dir"]).arg(&node.data_dir);
    server.args(["--api-listen", node.api_addr.trim_start_matches("https://"), "--api-addr", &node.api_addr]);
    server.args([
        "--cluster-listen",
        &node.cluster_addr,
        "--cluster-addr",
        &relay.local_addr().unwrap().to_string(),
    ]);
    server.envs(LONG_TIMEOUTS.iter().copied()).stdout(std::fs::File::create(&node.log).unwrap());
    tokio::spawn(async move {
        while let Ok((caller, _)) = relay.accept().await {
            let Ok(called) = TcpStream::connect(&node.cluster_addr).await else { continue };
            let (caller, called) = (caller.into_split(), called.into_split());
            tokio::spawn(pass_on_late(caller.0, called.1));
            tokio::spawn(pass_on_late(called.0, caller.1));
        }
    });
    cluster.stop(far).await;
    cluster.spawn(far, server);
    let link = format!("ms to {}", cluster.nodes[far].id);
    prints(&cluster, leader, "members", &[&cluster.nodes[near].api_addr, "long link", &link]).await;
    prints(&cluster, leader, "doctor", &["long-link", &link]).await;
    // A busy machine can make a link look long before the relay has been measured.
    eventually("the gauge shows the delay", async || {
        gauge(&cluster, near, "conclave_member_round_trip_seconds", far).await >= 0.05
    })
    .await;
}

#[tokio::test]
async fn a_new_node_votes_only_after_the_time_that_is_set() {
    let mut cluster = Cluster::start(1);
    for bad in [
        json!({ "cleanup_dead_servers": true }),
        json!({ "cleanup_dead_servers": true, "min_quorum": 3, "dead_server_last_contact_threshold": 59 }),
        json!({ "min_quorum": -1 }),
        json!({ "last_contact_threshold": "soon" }),
    ] {
        cluster.call(0, "POST", SETTINGS, bad).await.expect(400);
    }
    let body = json!({ "server_stabilization_time": "1h", "max_trailing_logs": 0 });
    cluster.call(0, "POST", SETTINGS, body).await.expect(204);
    let new = cluster.grow("n2").await;
    cluster.wait_for_health(new, &[429]).await;
    let read = cluster.call(new, "GET", SETTINGS, Value::Null).await.json()["data"].take();
    assert!(read["server_stabilization_time"] == "1h0m0s" && read["max_trailing_logs"] == 1000, "{read}");
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.members(0).await[new].1, "learner");
    cluster.call(new, "POST", SETTINGS, json!({ "server_stabilization_time": 1 })).await.expect(204);
    cluster.wait_for_voters(0, 2).await;
}

/// It sleeps for a minute, the shortest threshold that can be set.
#[tokio::test]
async fn autopilot_removes_dead_nodes_down_to_its_minimum() {
    let (mut cluster, [leader, living, _, one, other]) = start().await;
    let line = "operator raft autopilot set-config -cleanup-dead-servers -min-quorum=4 \
                -dead-server-last-contact-threshold=1m";
    Person::new(&cluster).run_as_root(living, line).await.expect(0);
    let killed = std::time::Instant::now();
    cluster.kill(one).await;
    cluster.kill(other).await;
    tokio::time::sleep(Duration::from_secs(45)).await;
    let members = cluster.members(leader).await.len();
    assert!(members == 5 || killed.elapsed() > Duration::from_secs(55), "a node was removed early");
    eventually("a node is removed", async || cluster.members(leader).await.len() < 5).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.members(leader).await.len(), 4);
    cluster.call(living, "POST", SETTINGS, json!({ "min_quorum": 3 })).await.expect(204);
    cluster.wait_for_voters(leader, 3).await;
    cluster.put(living, "x", "1").await.expect(200);
}
