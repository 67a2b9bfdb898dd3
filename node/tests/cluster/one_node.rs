//! Commands for one node never choose it by themselves: not from a list of addresses, and not behind a load
//! balancer.

use serde_json::Value;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::doctor::Shell;
use super::harness::Cluster;

const NO_TOLERANCE: &str = "tolerates no further failure";

/// Starts a TCP load balancer that passes connections to these nodes in turn, and returns its URL. With one
/// node it is a port forward.
async fn balancer(cluster: &Cluster, nodes: &[usize]) -> String {
    let address_of = |node: &usize| cluster.nodes[*node].api_addr.trim_start_matches("https://").to_owned();
    let backends: Vec<_> = nodes.iter().map(address_of).collect();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());

    tokio::spawn(async move {
        for backend in backends.into_iter().cycle() {
            let (mut client, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut node = TcpStream::connect(backend).await?;
                copy_bidirectional(&mut client, &mut node).await
            });
        }
    });
    url
}

fn list_of(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(|node| node.api_addr.as_str()).collect::<Vec<_>>().join(",")
}

/// Returns the line that a refusal suggests for the node `name`.
#[track_caller]
fn suggested<'a>(refusal: &'a str, name: &str) -> &'a str {
    let is_for_node =
        |line: &&str| line.starts_with("    conclave ") && line.split(' ').any(|word| word == name);
    refusal.lines().find(is_for_node).unwrap_or_else(|| panic!("no line for {name}: {refusal}"))
}

async fn sealed_nodes(cluster: &Cluster) -> Vec<usize> {
    let mut sealed = Vec::new();
    for node in 0..cluster.nodes.len() {
        if cluster.call(node, "GET", "sys/seal-status", Value::Null).await.json()["sealed"] == true {
            sealed.push(node);
        }
    }
    sealed
}

/// Runs every command that is meant for one node at `address`, which stands for all three.
async fn refuses_and_suggests(cluster: &Cluster, address: &str) {
    let shell = Shell::at(cluster, 0, &cluster.root_token);
    let refuse = |command: &str| {
        let refusal = shell.run(&format!("VAULT_ADDR={address} conclave {command}"), 1);
        assert!(refusal.contains("this command is for one node"), "{command}: {refusal}");
        assert!(!refusal.contains("canary"), "{command}: {refusal}");
        refusal
    };
    for command in [
        "operator init",
        "operator unseal canary",
        "operator static-seal -add",
        "operator raft join https://127.0.0.1:1",
        "join -addr=https://127.0.0.1:1 -token=canary",
        "monitor -timeout=5",
        "debug -duration=1s -output=$HOME/bundle",
        "write -f sys/seal",
        "write -f sys/cluster/leave",
        "write sys/unseal key=canary",
        "delete sys/loggers/http",
    ] {
        refuse(command);
    }
    let [seal, leave, loggers] = ["operator seal", "leave", "write sys/loggers level=debug"].map(refuse);
    assert!(sealed_nodes(cluster).await.is_empty());
    assert_eq!(cluster.members(0).await.len(), 3);

    // The suggested commands reach the node that they name, and no other.
    shell.run(suggested(&loggers, "n2"), 0);
    for node in 0..3 {
        let levels = cluster.call(node, "GET", "sys/loggers", Value::Null).await.expect(200).json();
        assert_eq!(levels["data"]["core"] == "debug", node == 1, "{levels}");
    }

    assert!(shell.run(suggested(&seal, "n3"), 0).contains("The node is sealed: n3"));
    assert_eq!(sealed_nodes(cluster).await, [2]);

    let removed = shell.run(suggested(&leave, "n3"), 0);
    assert!(removed.contains(&format!("Without n3, the cluster {NO_TOLERANCE}")), "{removed}");
    cluster.wait_for_voters(0, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_addresses_is_refused() {
    let cluster = Cluster::start(3);
    refuses_and_suggests(&cluster, &list_of(&cluster)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_balancer_is_refused() {
    let cluster = Cluster::start(3);
    refuses_and_suggests(&cluster, &balancer(&cluster, &[0, 1, 2]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_node_that_is_named_acts() {
    let cluster = Cluster::start(3);
    let shell = Shell::at(&cluster, 0, &cluster.root_token);
    let list = list_of(&cluster);

    // The server refuses a request that is meant for another node.
    let misdirected = cluster.try_call(0, "PUT", "sys/seal", Value::Null, &[("X-Conclave-Node", "n2")]).await;
    assert!(misdirected.unwrap().expect(400).errors().contains("has reached n1"));

    // This load balancer always picks the same node, so only the name shows the mistake.
    let sticky = balancer(&cluster, &[0]).await;
    let refusal = shell.run(&format!("conclave leave -node=n3 -address={sticky}"), 1);
    assert!(refusal.contains("answered by n1, and not by n3"), "{refusal}");
    shell.run(&format!("conclave operator seal -node=n4 -address={list}"), 1);
    assert!(sealed_nodes(&cluster).await.is_empty());

    // A list still serves reads, and what any node passes on to the leader.
    assert!(shell.run(&format!("conclave status -address={list}"), 0).contains("This describes only n1"));
    shell.run(&format!("conclave operator step-down -address={list}"), 0);

    shell.run(&format!("conclave operator seal -node=n2 -address={list}"), 0);
    assert_eq!(sealed_nodes(&cluster).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_forward_works_and_a_removal_warns_when_no_failure_is_tolerated() {
    let mut cluster = Cluster::start(5);
    let shell = Shell::at(&cluster, 0, &cluster.root_token);
    let forward = balancer(&cluster, &[4]).await;

    // A CA certificate in a pipe can be read only once.
    let seal = format!(
        "echo \"$(/bin/cat $VAULT_CACERT)\" | conclave operator seal -ca-cert=/dev/stdin -address={forward}"
    );
    assert!(shell.run(&seal, 0).contains("The node is sealed: n5"));
    for key in &cluster.unseal_keys {
        shell.run(&format!("conclave operator unseal -address={forward} {key}"), 0);
    }
    cluster.wait_for_health(4, &[200, 429]).await;

    let left = shell.run(&format!("conclave leave -address={forward}"), 0);
    assert!(left.contains("The node n5 (") && !left.contains(NO_TOLERANCE), "{left}");

    // Three voters remain, but one of them is down.
    cluster.stop(1).await;
    cluster.leader().await;
    let left = Shell::at(&cluster, 3, &cluster.root_token).run("conclave leave", 0);
    assert!(left.contains(NO_TOLERANCE) && left.contains("it stops if n1 or n3 does"), "{left}");
}
