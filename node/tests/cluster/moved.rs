//! All nodes have new addresses at once, as after a move of virtual machines.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::harness::{CONCLAVE, Cluster, eventually, free_port};

/// Longest time until there is a leader and all data.
const BACK_WITHIN: Duration = Duration::from_secs(15);

/// Stops all nodes, and gives them other addresses on other hosts.
async fn move_all(cluster: &mut Cluster) {
    for node in 0..cluster.nodes.len() {
        if cluster.is_running(node) {
            cluster.stop(node).await;
        }
        let host = format!("127.0.0.{}", 10 + node);
        cluster.nodes[node].api_addr = format!("https://{host}:{}", free_port());
        cluster.nodes[node].cluster_addr = format!("{host}:{}", free_port());
    }
}

fn start_all(cluster: &mut Cluster, nodes: &[usize], join_addr: &str) {
    for node in nodes {
        cluster.restart_with(*node, &["--join-addr", join_addr]);
    }
}

/// Unseals one node as an operator does on that machine: the node's certificate covers the old
/// addresses, and the machine itself.
async fn unseal(cluster: &Cluster, node: usize) {
    let address: SocketAddr = cluster.nodes[node].api_addr.split("://").last().unwrap().parse().unwrap();
    let authority = reqwest::Certificate::from_pem(&std::fs::read(cluster.ca_cert()).unwrap()).unwrap();
    let client = reqwest::Client::builder().tls_certs_only([authority]).resolve("localhost", address);
    let client = client.timeout(Duration::from_secs(5)).build().unwrap();
    for key in &cluster.unseal_keys {
        eventually("the node takes a key", async || {
            let url = format!("https://localhost:{}/v1/sys/unseal", address.port());
            let sent = client.put(url).body(json!({ "key": key }).to_string()).send().await;
            sent.is_ok_and(|answer| answer.status() == 200)
        })
        .await;
    }
}

async fn check_back(cluster: &Cluster, nodes: &[usize], began: Instant) {
    // Peers unseal no node at a new address.
    for node in nodes {
        unseal(cluster, *node).await;
    }
    for node in nodes {
        cluster.wait_for_health(*node, &[200, 429]).await;
        assert_eq!(cluster.get(*node, "x").await.as_deref(), Some("1"));
    }
    let took = began.elapsed();
    assert!(took < BACK_WITHIN, "it took {took:?}");
    eventually("the membership has the new addresses", async || {
        let answer = cluster.call(nodes[0], "GET", "sys/cluster/members", Value::Null).await;
        nodes.iter().all(|node| answer.text.contains(&cluster.nodes[*node].cluster_addr))
    })
    .await;
    cluster.put(nodes[0], "y", "2").await.expect(200);
}

#[tokio::test]
async fn nodes_that_all_moved_find_each_other_by_any_one_of_them() {
    let mut cluster = Cluster::start(3);
    cluster.put(0, "x", "1").await.expect(200);
    move_all(&mut cluster).await;
    let began = Instant::now();
    // The second node names itself.
    let second = cluster.nodes[1].api_addr.clone();
    start_all(&mut cluster, &[0, 1, 2], &second);
    check_back(&cluster, &[0, 1, 2], began).await;

    // Once more, with their addresses exchanged among themselves, and one that stays down.
    for node in 0..3 {
        cluster.stop(node).await;
    }
    let former = cluster.nodes.clone();
    for node in 0..3 {
        cluster.nodes[node].api_addr.clone_from(&former[(node + 1) % 3].api_addr);
        cluster.nodes[node].cluster_addr.clone_from(&former[(node + 1) % 3].cluster_addr);
    }
    let began = Instant::now();
    let third = cluster.nodes[2].api_addr.clone();
    start_all(&mut cluster, &[0, 2], &third);
    check_back(&cluster, &[0, 2], began).await;
    // It comes back long after the others, and finds them.
    start_all(&mut cluster, &[1], &third);
    check_back(&cluster, &[1], Instant::now()).await;
}

#[tokio::test]
async fn a_removed_node_finds_no_way_back_by_a_move() {
    let mut cluster = Cluster::start(3);
    cluster.put(0, "x", "1").await.expect(200);
    let removed = cluster.follower().await;
    cluster.kill(removed).await;
    let leader = cluster.leader().await;
    let name = cluster.nodes[removed].id.clone();
    cluster
        .call(leader, "POST", "sys/storage/raft/remove-peer", json!({ "server_id": name }))
        .await
        .expect(204);
    let left: Vec<usize> = (0..3).filter(|node| *node != removed).collect();
    move_all(&mut cluster).await;
    let began = Instant::now();
    let addr = cluster.nodes[left[0]].api_addr.clone();
    start_all(&mut cluster, &[removed, left[0], left[1]], &addr);
    check_back(&cluster, &left, began).await;
    // No member gives it a certificate for its new address any more.
    eventually("it is fenced", async || {
        cluster.log_of(removed).contains("removed from its cluster and is fenced")
    })
    .await;
    assert_eq!(cluster.members(left[0]).await.len(), 2);
}

/// The commands of the page, with the node that each is typed at. Long ones go on behind a
/// backslash, and comments are not typed.
fn commands_of_the_page() -> Vec<(usize, String)> {
    let page = super::lost::recovery_section("New addresses for all nodes").replace("\\\n", "");
    let typed = page.lines().filter_map(|line| line.strip_prefix('n')?.split_once("$ "));
    typed
        .map(|(node, line)| {
            let line = line.split('#').next().unwrap_or(line).trim();
            (node.parse::<usize>().unwrap() - 1, line.to_owned())
        })
        .collect()
}

#[tokio::test]
async fn the_commands_of_the_page_bring_a_moved_cluster_back() {
    let mut cluster = Cluster::start(3);
    cluster.put(0, "x", "1").await.expect(200);
    let mut ports = Vec::new();
    for node in 0..3 {
        cluster.stop(node).await;
        ports.push([free_port(), free_port()]);
        cluster.nodes[node].api_addr = format!("https://127.0.0.{}:{}", node + 11, ports[node][0]);
        cluster.nodes[node].cluster_addr = format!("127.0.0.{}:{}", node + 11, ports[node][1]);
    }
    let (mut variables, mut keys) = (BTreeMap::new(), cluster.unseal_keys.clone().into_iter());
    variables.insert("VAULT_TOKEN".to_owned(), cluster.root_token.clone());
    let commands = commands_of_the_page();
    assert_eq!(commands.len(), 6);
    for (node, line) in commands {
        let mut line = line.replace("/var/lib/conclave", cluster.nodes[node].data_dir.to_str().unwrap());
        for (other, [api, peers]) in ports.iter().enumerate() {
            line =
                line.replace(&format!("10.1.0.{}:8200", other + 1), &format!("127.0.0.{}:{api}", other + 11));
            line = line
                .replace(&format!("10.1.0.{}:8201", other + 1), &format!("127.0.0.{}:{peers}", other + 11));
        }
        line = line.replace("127.0.0.1:8200", &format!("127.0.0.1:{}", ports[node][0]));
        let mut words = line.split_whitespace();
        let program = words.next().unwrap();
        if program == "export" {
            variables.extend(words.map(|word| {
                let (name, value) = word.split_once('=').unwrap();
                (name.to_owned(), value.to_owned())
            }));
            continue;
        }
        assert_eq!(program, "conclave");
        let mut command = Command::new(CONCLAVE);
        command.args(words);
        if line.contains(" server ") {
            let log = File::options().append(true).create(true).open(&cluster.nodes[node].log).unwrap();
            // Each has a machine of its own in the page.
            command.env("CONCLAVE_API_LISTEN", format!("0.0.0.0:{}", ports[node][0]));
            command.env("CONCLAVE_CLUSTER_LISTEN", format!("0.0.0.0:{}", ports[node][1]));
            command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
            cluster.spawn(node, command);
            continue;
        }
        command.envs(&variables);
        let times = if line.contains("unseal") { 3 } else { 1 };
        for _ in 0..times {
            let key = keys.next().unwrap_or_default();
            // An operator does not type the moment the servers are started.
            eventually(&line, async || {
                let mut typed = command.stdin(Stdio::piped()).spawn().unwrap();
                // A command that reads no key may have ended already.
                drop(typed.stdin.take().unwrap().write_all(format!("{key}\n").as_bytes()));
                typed.wait().unwrap().success()
            })
            .await;
        }
    }
    check_back(&cluster, &[0, 1, 2], Instant::now()).await;
}
