//! `conclave join`, typed as the server prints it: it answers when the node is admitted, or gives
//! the reason why not.

use std::process::{Command, Output};

use serde_json::{Value, json};

use super::harness::{CONCLAVE, Cluster, eventually, free_port};

async fn token(cluster: &Cluster) -> String {
    let answer = cluster.call(cluster.leader().await, "POST", "sys/cluster/join-token", Value::Null).await;
    answer.expect(200).json()["data"]["token"].as_str().unwrap().to_owned()
}

/// Runs the program with these variables and no others that it reads.
fn run(arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    Command::new(CONCLAVE)
        .args(arguments)
        .env_clear()
        .envs(crate::harness::NO_METADATA)
        .envs(variables.iter().copied())
        .output()
        .unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[output.stdout.as_slice(), &output.stderr].concat()).into_owned()
}

/// `conclave join` at `node`, with nothing set up but the node's address.
fn join(cluster: &Cluster, node: usize, member: usize, token: &str) -> Output {
    let addr = cluster.nodes[member].api_addr.clone();
    run(&["join", "--addr", &addr, "--token", token], &[("VAULT_ADDR", &cluster.nodes[node].api_addr)])
}

#[tokio::test]
async fn the_command_that_join_token_prints_works_as_printed_on_a_new_node() {
    let mut cluster = Cluster::start(1);
    cluster.put(0, "x", "1").await.expect(200);
    let ca_cert = cluster.ca_cert();
    let asked = run(
        &["join-token"],
        &[
            ("VAULT_ADDR", &cluster.nodes[0].api_addr),
            ("VAULT_CACERT", ca_cert.to_str().unwrap()),
            ("VAULT_TOKEN", &cluster.root_token),
        ],
    );
    let printed = text(&asked);
    let line = printed.lines().find_map(|line| line.trim().strip_prefix("conclave ")).expect(&printed);
    let new = cluster.add_node("n2");
    cluster.restart(new);
    eventually("the new server listens", async || {
        tokio::net::TcpStream::connect(cluster.nodes[new].api_addr.trim_start_matches("https://"))
            .await
            .is_ok()
    })
    .await;
    let arguments: Vec<&str> = line.split_whitespace().collect();
    let joined = run(&arguments, &[("VAULT_ADDR", &cluster.nodes[new].api_addr)]);
    assert!(joined.status.success(), "{}", text(&joined));
    cluster.wait_for_voters(0, 2).await;
    cluster.wait_for_health(new, &[429, 200]).await;
    assert_eq!(cluster.get(new, "x").await.as_deref(), Some("1"));
    // Once more changes nothing.
    assert!(run(&arguments, &[("VAULT_ADDR", &cluster.nodes[new].api_addr)]).status.success());
    assert_eq!(cluster.members(0).await.len(), 2);
}

#[tokio::test]
async fn a_removed_node_joins_again_and_its_old_data_is_set_aside() {
    let mut cluster = Cluster::start(3);
    cluster.put(0, "x", "1").await.expect(200);
    let removed = cluster.follower().await;
    let leader = cluster.leader().await;
    let name = cluster.nodes[removed].id.clone();
    for again_after_restart in [false, true] {
        let body = json!({ "server_id": name });
        cluster.call(leader, "POST", "sys/storage/raft/remove-peer", body).await.expect(204);
        cluster.wait_for_health(removed, &[530]).await;
        if again_after_restart {
            cluster.stop(removed).await;
            cluster.restart(removed);
            cluster.wait_for_health(removed, &[530]).await;
        }
        let refused = join(&cluster, removed, leader, "cj1.wrong");
        assert_eq!(refused.status.code(), Some(2), "{}", text(&refused));
        assert!(text(&refused).contains("join token"), "{}", text(&refused));
        assert_eq!(cluster.health(removed).await, Some(530), "a token that is refused changes nothing");

        let joined = join(&cluster, removed, leader, &token(&cluster).await);
        assert!(joined.status.success(), "{}", text(&joined));
        cluster.wait_for_voters(leader, 3).await;
        cluster.wait_for_health(removed, &[429, 200]).await;
        assert_eq!(cluster.get(removed, "x").await.as_deref(), Some("1"));
        cluster.put(removed, "x", "1").await.expect(200);
    }
    eventually("the old data is deleted, since the cluster has all of it", async || {
        conclave_server::recovery::aside::folders(&cluster.nodes[removed].data_dir).unwrap().is_empty()
    })
    .await;
    assert_eq!(cluster.log_of(removed).matches("has set its data aside").count(), 2);
    // It is a member like any other after a restart as well.
    cluster.stop(removed).await;
    cluster.restart(removed);
    cluster.wait_for_health(removed, &[429, 200]).await;
}

#[tokio::test]
async fn a_member_of_another_cluster_and_a_node_that_left_get_a_remedy() {
    let (cluster, mut other) = (Cluster::start(1), Cluster::start(2));
    other.put(0, "x", "1").await.expect(200);
    let token = token(&cluster).await;
    let addr = cluster.nodes[0].api_addr.clone();
    let asked =
        |node: &str, token: &str| run(&["join", "--addr", &addr, "--token", token], &[("VAULT_ADDR", node)]);
    let mover = other.follower().await;
    let address = other.nodes[mover].api_addr.clone();
    let refused = asked(&address, &token);
    assert_eq!(refused.status.code(), Some(2), "{}", text(&refused));
    assert!(text(&refused).contains("another cluster") && text(&refused).contains("conclave leave"));
    let refused = asked(&address, "nonsense");
    assert_eq!(refused.status.code(), Some(2), "{}", text(&refused));

    other.call(mover, "POST", "sys/cluster/leave", Value::Null).await.expect(204);
    let refused = asked(&address, &token);
    assert!(text(&refused).contains("restart it"), "{}", text(&refused));
    other.stop(mover).await;
    other.restart(mover);
    eventually("it joins the other cluster", async || asked(&address, &token).status.success()).await;
    cluster.wait_for_voters(0, 2).await;
    assert_eq!(other.get(1 - mover, "x").await.as_deref(), Some("1"));
}

#[tokio::test]
async fn joining_reports_that_others_cannot_reach_the_node() {
    let cluster = Cluster::start(1);
    let [api, listen, nowhere] =
        [free_port(), free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let data_dir = cluster.dir.path().join("n2");
    let mut server = Command::new(CONCLAVE)
        .args(["server", "--node-name", "n2", "--api-listen", &api, "--cluster-listen", &listen])
        .args(["--cluster-addr", &nowhere, "--log-level", "error", "--data-dir"])
        .arg(data_dir)
        .spawn()
        .unwrap();
    eventually("the node listens", async || tokio::net::TcpStream::connect(&api).await.is_ok()).await;
    let (member, token) = (cluster.nodes[0].api_addr.clone(), token(&cluster).await);
    let joined =
        run(&["join", "--addr", &member, "--token", &token], &[("VAULT_ADDR", &format!("https://{api}"))]);
    server.kill().unwrap();
    server.wait().unwrap();
    let told = text(&joined);
    assert_eq!(joined.status.code(), Some(2), "{told}");
    assert!(told.contains("cannot reach it at") && told.contains(&nowhere), "{told}");
}
