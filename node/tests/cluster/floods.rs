//! A client that floods a node delays only itself, and operators learn who it is.

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::harness::{Cluster, LONG_TIMEOUTS, eventually};

const MIB: usize = 1024 * 1024;
const METRICS: &str = "sys/metrics?format=prometheus";

async fn read(cluster: &Cluster, node: usize, path: &str) -> String {
    cluster.call(node, "GET", path, Value::Null).await.expect(200).text
}

async fn queued(cluster: &Cluster, node: usize, resource: &str) -> usize {
    let name = format!("conclave_queued_requests{{resource=\"{resource}\"}} ");
    read(cluster, node, METRICS)
        .await
        .lines()
        .find_map(|line| line.strip_prefix(&name)?.parse().ok())
        .unwrap()
}

/// Sends the head of a request, on a connection of its own.
async fn begin(
    cluster: &Cluster,
    node: usize,
    request: &str,
    header: &str,
    bytes: usize,
) -> TlsStream<TcpStream> {
    let mut stream = cluster.open_tls(node).await;
    let head = format!("{request} HTTP/1.1\r\nHost: x\r\n{header}\r\nContent-Length: {bytes}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

/// Takes a caller's share and fills the queue, with bodies that never come.
async fn fill(cluster: &Cluster, node: usize, token: &str) -> Vec<TlsStream<TcpStream>> {
    let header = format!("X-Vault-Token: {token}");
    let streams =
        join_all((0..40).map(|_| begin(cluster, node, "POST /v1/secret/data/x", &header, 4 * MIB))).await;
    eventually("the queue is full", async || queued(cluster, node, "bodies").await >= 32).await;
    streams
}

async fn assert_throttled(mut stream: TlsStream<TcpStream>, status: u16, words: &str) {
    let mut answer = Vec::new();
    while !answer.trim_ascii_end().ends_with(b"}") {
        assert!(stream.read_buf(&mut answer).await.unwrap() > 0);
    }
    let answer = String::from_utf8(answer).unwrap();
    for part in [&format!("HTTP/1.1 {status}"), "retry-after: 1", "send fewer at once", words] {
        assert!(answer.contains(part), "{part}: {answer}");
    }
}

#[tokio::test]
async fn large_requests_of_one_caller_wait_apart_and_are_refused_at_each_api() {
    let cluster = Cluster::start_with(3, LONG_TIMEOUTS);
    let (node, leader) = (cluster.follower().await, cluster.leader().await);
    let made = cluster.call(node, "POST", "auth/token/create", json!({ "display_name": "importer" })).await;
    let auth = made.expect(200).json()["auth"].clone();
    let (token, accessor) = (auth["client_token"].as_str().unwrap(), auth["accessor"].as_str().unwrap());
    let _flood = fill(&cluster, node, token).await;

    let value = "x".repeat(400_000);
    cluster.put(node, "other", &value).await.expect(200);
    assert!(cluster.get(node, "other").await == Some(value));
    let bearer = format!("Authorization: Bearer {token}");
    for (request, words) in [
        ("POST /v1/secret/data/x", "errors"),
        ("POST /v1/projects/secret/secrets/x:addVersion", "RESOURCE_EXHAUSTED"),
        ("PUT /secrets/x?api-version=7.4", "Throttled"),
    ] {
        assert_throttled(begin(&cluster, node, request, &bearer, 60_000).await, 429, words).await;
    }

    let doctor = read(&cluster, 3 - node - leader, "sys/doctor").await;
    let label = &doctor.split_once("with large requests: ").expect("a finding").1[.."token:12345678".len()];
    assert!(doctor.contains(&format!("{label} (token-importer)")) && !doctor.contains(token), "{doctor}");
    for text in [read(&cluster, node, METRICS).await, cluster.log_of(node)] {
        assert!(text.contains(label) && !text.contains(token) && !text.contains(accessor), "{text}");
    }
    eventually("members names it", async || {
        read(&cluster, leader, "sys/cluster/members").await.contains(label)
    })
    .await;
    eventually("an alert names it", async || {
        let alerts = read(&cluster, leader, "sys/alerts").await;
        alerts.contains("heavy-caller") && alerts.contains(accessor)
    })
    .await;

    // Before its body is read, a caller of AWS's API has only its key ID.
    let _flood = fill(&cluster, leader, "Credential=KEY").await;
    let signed =
        "Authorization: AWS4-HMAC-SHA256 Credential=KEY/x\r\nX-Amz-Target: secretsmanager.PutSecretValue";
    assert_throttled(begin(&cluster, leader, "POST /", signed, 60_000).await, 400, "ThrottlingException")
        .await;
}

/// All callers without a valid token have one share, and those of AWS's API are among them.
#[tokio::test]
async fn bodies_that_never_come_give_way_to_other_callers() {
    let cluster = Cluster::start(1);
    let _stalled = fill(&cluster, 0, "unknown").await;
    let large = json!({ "data": { "value": "x".repeat(60_000) } });
    cluster.call_as(0, "another", "POST", "secret/data/x", large).await.expect(403);
}

#[tokio::test]
async fn a_login_passes_a_flood_from_its_own_address_which_ends_with_its_client() {
    let cluster = Cluster::start_with(1, &[("CONCLAVE_UNAUTHENTICATED_METRICS_ACCESS", "true")]);
    cluster.call(0, "POST", "sys/auth/userpass", json!({ "type": "userpass" })).await.expect(204);
    let password = json!({ "password": "correct-horse" });
    for name in ["ann", "eve"] {
        cluster.call(0, "POST", &format!("auth/userpass/users/{name}"), password.clone()).await.expect(204);
    }
    let login = async |name: &str| {
        cluster
            .call_as(0, "", "POST", &format!("auth/userpass/login/{name}"), password.clone())
            .await
            .expect(200)
    };
    login("eve").await;
    let (body, mut flood) = (password.to_string(), Vec::new());
    for _ in 0..600 {
        flood.push(begin(&cluster, 0, "POST /v1/auth/userpass/login/eve", "Accept: */*", body.len()).await);
    }
    for stream in &mut flood {
        stream.write_all(body.as_bytes()).await.unwrap();
    }
    eventually("it is named", async || {
        read(&cluster, 0, "sys/doctor").await.contains("address:127.0.0.1 (auth/userpass/login/eve)")
    })
    .await;
    login("ann").await;
    assert!(queued(&cluster, 0, "password_hashes").await > 0, "Ann has waited for all");
    let open = read(&cluster, 0, METRICS).await;
    assert!(
        open.contains("conclave_heavy_callers{resource=\"password_hashes\"} 1") && !open.contains("address:")
    );

    drop(flood);
    login("eve").await;
    let leases = cluster.call(0, "LIST", "sys/leases/lookup/auth/userpass/login/eve/", Value::Null).await;
    assert!(leases.expect(200).json()["data"]["keys"].as_array().unwrap().len() < 600);
}

/// They share one HTTP/2 connection. A patch is small, and its proposal large.
#[tokio::test]
async fn a_burst_of_large_writes_waits_and_is_made_once() {
    let cluster = Cluster::start(1);
    let value = "x".repeat(400_000);
    let write = async |number: usize| {
        cluster.put(0, &number.to_string(), &value).await.expect(200);
        let (path, patch) = (format!("secret/data/{number}"), json!({ "data": { "more": "1" } }));
        let headers = [("Content-Type", "application/merge-patch+json")];
        cluster.try_call(0, "PATCH", &path, patch, &headers).await.unwrap().expect(200).json()
    };
    let mut writes: FuturesUnordered<_> = (0..48).map(write).collect();
    while let Some(patched) = writes.next().await {
        assert_eq!(patched["data"]["version"], 2);
    }
}
