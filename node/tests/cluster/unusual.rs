//! Alerts about unusual requests: a client is one client, whichever nodes it uses and whichever leads.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::time::Duration;

use serde_json::{Value, json};

use super::harness::{Cluster, LONG_TIMEOUTS, eventually};

const POLICY: &str = r#"path "secret/data/*" { capabilities = ["read"] }"#;
/// Alerts are about what is recorded.
const AUDIT: [(&str, &str); 1] = [("CONCLAVE_AUDIT_FILE", "audit.log")];
/// Longer than it takes until a request is judged.
const JUDGED: Duration = Duration::from_secs(3);

/// Rule, client and count of the alerts, the oldest first, without those about the tests' own root token.
async fn alerts(cluster: &Cluster, node: usize) -> Vec<(String, String, u64)> {
    let answer = cluster.call(node, "GET", "sys/alerts", Value::Null).await.expect(200).json();
    let alerts = answer["data"]["alerts"].as_array().unwrap().iter().rev();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let told = alerts
        .map(|alert| (text(&alert["rule"]), text(&alert["display_name"]), alert["count"].as_u64().unwrap()));
    told.filter(|(rule, ..)| rule != "root-token").collect()
}

/// Waits until the alerts are these.
async fn expect_alerts(cluster: &Cluster, expected: &[(&str, &str, u64)]) {
    let expected: Vec<_> =
        expected.iter().map(|(rule, client, count)| (rule.to_string(), client.to_string(), *count)).collect();
    eventually(&format!("{expected:?}"), async || alerts(cluster, 0).await == expected).await;
}

async fn write(cluster: &Cluster, path: &str, body: Value) -> Value {
    let answer = cluster.call(0, "POST", path, body).await;
    assert!(matches!(answer.status, 200 | 204), "{path}: {}", answer.text);
    if answer.text.is_empty() { Value::Null } else { answer.json() }
}

/// The token of a new user with an entity of their own.
async fn log_in(cluster: &Cluster, name: &str) -> String {
    let body = json!({ "password": "pw", "token_policies": "reader" });
    write(cluster, &format!("auth/userpass/users/{name}"), body).await;
    let answer = write(cluster, &format!("auth/userpass/login/{name}"), json!({ "password": "pw" })).await;
    answer["auth"]["client_token"].as_str().unwrap().to_owned()
}

async fn start() -> Cluster {
    start_with(&[]).await
}

async fn start_with(environment: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::start_with(3, &[AUDIT.as_slice(), environment].concat());
    write(&cluster, "sys/policies/acl/reader", json!({ "policy": POLICY })).await;
    write(&cluster, "sys/auth/userpass", json!({ "type": "userpass" })).await;
    for name in ["a", "b", "c"] {
        cluster.put(0, name, "canary-value").await.expect(200);
    }
    cluster
}

async fn read(cluster: &Cluster, token: &str, name: &str) {
    for node in 0..cluster.nodes.len() {
        let path = format!("secret/data/{name}");
        cluster.call_as(node, token, "GET", &path, Value::Null).await.expect(200);
    }
}

#[tokio::test]
async fn a_first_read_is_one_for_the_cluster_and_not_for_each_node_or_after_a_restart() {
    let mut cluster = start().await;
    write(&cluster, "sys/alerts/rules/first-read", json!({ "learning_time": "5s" })).await;
    let token = log_in(&cluster, "ann").await;
    read(&cluster, &token, "a").await;
    tokio::time::sleep(Duration::from_secs(7)).await;
    read(&cluster, &token, "a").await;
    tokio::time::sleep(JUDGED).await;
    expect_alerts(&cluster, &[]).await;
    read(&cluster, &token, "b").await;
    expect_alerts(&cluster, &[("first-read", "userpass-ann", 1)]).await;
    // All nodes in turn, so that each change of the leader is among it.
    for node in 0..3 {
        cluster.stop(node).await;
        cluster.restart_in(node, &AUDIT);
        cluster.wait_for_health(node, &[200, 429]).await;
        eventually("there is a leader", async || cluster.put(node, "c", "x").await.status == 200).await;
    }
    read(&cluster, &token, "a").await;
    read(&cluster, &token, "b").await;
    tokio::time::sleep(JUDGED).await;
    expect_alerts(&cluster, &[("first-read", "userpass-ann", 1)]).await;
    read(&cluster, &token, "c").await;
    expect_alerts(&cluster, &[("first-read", "userpass-ann", 2)]).await;
}

#[tokio::test]
async fn refusals_at_several_nodes_add_up_and_a_revoked_token_is_noticed_at_any() {
    // Counts below a threshold are in the leader's memory, and an election would lose them.
    let cluster = start_with(LONG_TIMEOUTS).await;
    let token = log_in(&cluster, "bob").await;
    for number in 0..9 {
        cluster.call_as(number % 3, &token, "GET", "sys/mounts", Value::Null).await.expect(403);
    }
    tokio::time::sleep(JUDGED).await;
    expect_alerts(&cluster, &[]).await;
    cluster.call_as(0, &token, "GET", "sys/mounts", Value::Null).await.expect(403);
    expect_alerts(&cluster, &[("refusals", "userpass-bob", 10)]).await;

    let other = log_in(&cluster, "eve").await;
    read(&cluster, &other, "a").await;
    tokio::time::sleep(JUDGED).await;
    write(&cluster, "auth/token/revoke", json!({ "token": other })).await;
    cluster.call_as(2, &other, "GET", "secret/data/a", Value::Null).await.expect(403);
    let refusals = ("refusals", "userpass-bob", 10);
    expect_alerts(&cluster, &[refusals, ("revoked-token", "userpass-eve", 1)]).await;

    // A token that never was is no revoked one.
    cluster.call_as(1, "hvs.canary", "GET", "secret/data/a", Value::Null).await.expect(403);
    tokio::time::sleep(JUDGED).await;
    assert_eq!(alerts(&cluster, 1).await.len(), 2);

    // What was raised is told, without tokens or values.
    let leader = cluster.leader().await;
    let log = std::fs::read_to_string(cluster.nodes[leader].data_dir.join("audit/audit.log")).unwrap();
    let records: Vec<_> = log.lines().filter(|line| line.contains(r#""type":"alert""#)).collect();
    assert!(records.iter().any(|record| record.contains("revoked-token")), "{records:?}");
    let metrics = cluster.call(leader, "GET", "sys/metrics?format=prometheus", Value::Null).await.text;
    assert!(metrics.contains(r#"conclave_alerts_total{rule="revoked-token"} 1"#), "{metrics}");
    let shown = cluster.call(0, "GET", "sys/alerts", Value::Null).await.text;
    for text in records.iter().copied().chain([metrics.as_str(), &shown]) {
        assert!(!text.contains("canary-value") && !text.contains(&other) && !text.contains(&token));
    }
}

#[tokio::test]
async fn a_webhook_gets_each_new_alert_and_one_that_hangs_holds_nothing_up() {
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", receiver.local_addr().unwrap());
    let received = std::thread::spawn(move || {
        // The first connection is never answered.
        let _hanging = receiver.accept().unwrap();
        let (mut stream, _) = receiver.accept().unwrap();
        let mut text = Vec::new();
        let mut part = [0; 4096];
        while !text.ends_with(br#""conclave/alert"}"#) {
            let count = stream.read(&mut part).unwrap();
            assert!(count > 0, "{}", String::from_utf8_lossy(&text));
            text.extend_from_slice(&part[..count]);
        }
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
        String::from_utf8(text).unwrap()
    });
    let cluster = start().await;
    write(&cluster, "sys/alerts/rules/root-token", json!({ "enabled": false })).await;
    write(&cluster, "sys/alerts/webhook", json!({ "url": url })).await;
    tokio::time::sleep(JUDGED).await;
    let token = log_in(&cluster, "ann").await;
    for _ in 0..10 {
        cluster.call_as(1, &token, "GET", "sys/mounts", Value::Null).await.expect(403);
    }
    expect_alerts(&cluster, &[("refusals", "userpass-ann", 10)]).await;
    let received = tokio::task::spawn_blocking(move || received.join().unwrap()).await.unwrap();
    assert!(
        received.contains("webhook-signature: v1,") && received.contains(r#""rule":"refusals""#),
        "{received}"
    );
    assert!(!received.contains(&token));
}

#[tokio::test]
async fn alerts_are_for_callers_with_sudo_and_their_settings_refuse_nonsense() {
    let cluster = start().await;
    let token = log_in(&cluster, "ann").await;
    cluster.call_as(0, &token, "GET", "sys/alerts", Value::Null).await.expect(403);
    for (path, body, words) in [
        ("sys/alerts/rules/nothing", json!({ "threshold": 1 }), "the rules are"),
        ("sys/alerts/rules/refusals", json!({ "threshold": "many" }), "threshold"),
        ("sys/alerts/silences/x", json!({ "ttl": "1h" }), "silence everything"),
        ("sys/alerts/webhook", json!({ "url": "http://siem.example/" }), "https://"),
    ] {
        let refused = cluster.call(1, "POST", path, body).await.expect(400);
        assert!(refused.errors().contains(words), "{}", refused.errors());
    }
    // A secret as people type it.
    write(&cluster, "sys/alerts/silences/x", json!({ "path": "secret/a", "ttl": "1h" })).await;
    let silence = cluster.call(2, "GET", "sys/alerts/silences/x", Value::Null).await.expect(200).json();
    assert_eq!(silence["data"]["path"], "secret/data/a");
}

#[tokio::test]
async fn a_client_that_reads_much_from_a_node_that_is_cut_off_is_told_once_the_node_is_back() {
    let mut cluster = start_with(&[("CONCLAVE_STALE_MAX_S", "3600")]).await;
    write(&cluster, "sys/alerts/rules/stale-reads", json!({ "threshold": 20 })).await;
    let token = log_in(&cluster, "ann").await;
    read(&cluster, &token, "a").await;
    let survivor = cluster.follower().await;
    let others: Vec<_> = (0..3).filter(|node| *node != survivor).collect();
    for node in &others {
        cluster.kill(*node).await;
    }
    let headers = [("X-Vault-Token", token.as_str()), ("X-Conclave-Consistency", "stale")];
    for _ in 0..20 {
        let answer = cluster.try_call(survivor, "GET", "secret/data/a", Value::Null, &headers).await.unwrap();
        assert!(answer.expect(200).header("x-conclave-stale-for").is_some());
    }
    for node in others {
        cluster.restart_in(node, &AUDIT);
        cluster.wait_for_health(node, &[200, 429]).await;
    }
    expect_alerts(&cluster, &[("stale-reads", "userpass-ann", 20)]).await;
}
