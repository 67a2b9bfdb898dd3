//! `sys/metrics`, which matters most when a node cannot check tokens: before it has a cluster, and
//! while it is sealed.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use reqwest::Client;
use serde_json::{Value, json};

use super::harness::{CONCLAVE, Cluster, eventually, free_port, plain_client};

/// One server over plain HTTP; it ends with this.
struct Server {
    client: Client,
    base: String,
    process: Child,
}

impl Server {
    async fn start(folder: &Path, environment: &[(&str, &str)]) -> Self {
        let port = free_port();
        let process = Command::new(CONCLAVE)
            .args(["server", "--node-name", "n1", "--tls-disable", "--data-dir"])
            .arg(folder.join("n1"))
            .args(["--api-listen", &format!("127.0.0.1:{port}")])
            .args(["--cluster-listen", &format!("127.0.0.1:{}", free_port())])
            .envs(environment.iter().copied())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("conclave runs");
        let server = Self { client: plain_client(), base: format!("http://127.0.0.1:{port}/v1"), process };
        eventually("the node answers", async || {
            server.client.get(format!("{}/sys/health", server.base)).send().await.is_ok()
        })
        .await;
        server
    }

    async fn put(&self, path: &str, token: &str, body: Value) -> (u16, Value) {
        let request = self.client.put(format!("{}/{path}", self.base)).header("X-Vault-Token", token);
        let answer = request.body(body.to_string()).send().await.expect("an answer");
        (answer.status().as_u16(), answer.json().await.unwrap_or_default())
    }

    /// Asks for the metrics without naming a format in the query.
    async fn accepting(&self, media_types: &str) -> String {
        let request = self.client.get(format!("{}/sys/metrics", self.base)).header("Accept", media_types);
        request.send().await.expect("an answer").text().await.expect("text")
    }

    /// As Prometheus asks.
    async fn metrics(&self, token: &str) -> (u16, String) {
        let url = format!("{}/sys/metrics?format=prometheus", self.base);
        let request =
            if token.is_empty() { self.client.get(url) } else { self.client.get(url).bearer_auth(token) };
        let answer = request.send().await.expect("an answer");
        (answer.status().as_u16(), answer.text().await.expect("text"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[track_caller]
fn has(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(text.lines().any(|told| told == *line), "{line} is not in\n{text}");
    }
}

/// Names of samples whose family has no description.
fn without_help(text: &str) -> Vec<&str> {
    let described: BTreeSet<_> =
        text.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split(' ').next()).collect();
    let samples = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let names = samples.filter_map(|line| line.split(['{', ' ']).next());
    names
        .filter(|name| {
            let mut parts = ["_bucket", "_sum", "_count"].iter().filter_map(|part| name.strip_suffix(part));
            !described.contains(name) && !parts.any(|family| described.contains(family))
        })
        .collect()
}

#[tokio::test]
async fn a_node_shows_its_own_metrics_without_a_cluster_and_while_sealed() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path(), &[]).await;
    let (status, text) = server.metrics("").await;
    assert_eq!(status, 200);
    has(&text, &["conclave_initialized 0", "conclave_sealed 1", "conclave_serving 0"]);
    assert!(text.contains("conclave_disk_free_bytes") && !text.contains("conclave_requests_total"), "{text}");

    let keys = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let (_, made) = server.put("sys/init", "", keys).await;
    let (key, root) = (made["keys"][0].as_str().unwrap(), made["root_token"].as_str().unwrap());
    for token in ["", root] {
        let (status, text) = server.metrics(token).await;
        assert_eq!(status, 200, "a sealed node can check no token");
        has(&text, &["conclave_initialized 1", "conclave_sealed 1", "conclave_members 1"]);
        assert!(!text.contains("conclave_requests_total") && !text.contains("conclave_leases"), "{text}");
    }

    assert_eq!(server.put("sys/unseal", "", json!({ "key": key })).await.0, 200);
    assert_eq!(server.metrics("").await.0, 403);
    assert_eq!(server.metrics("s.canary").await.0, 403);
    assert_eq!(server.put("sys/auth/up", root, json!({ "type": "userpass" })).await.0, 204);
    assert_eq!(server.put("auth/up/users/ann", root, json!({ "password": "right" })).await.0, 204);
    for password in ["wrong", "right"] {
        server.put("auth/up/login/ann", "", json!({ "password": password })).await;
    }
    let mut text = String::new();
    eventually("the node serves", async || {
        text = server.metrics(root).await.1;
        text.contains("\nconclave_serving 1\n")
    })
    .await;
    has(
        &text,
        &[
            "conclave_sealed 0",
            "conclave_majority 1",
            "conclave_members_reachable 1",
            "conclave_member_reachable{member=\"n1\"} 1",
            "conclave_logins_failed_total{method=\"userpass\"} 1",
            "conclave_logins_failed_total{method=\"approle\"} 0",
            "conclave_not_serving{reason=\"audit_blocked\"} 0",
        ],
    );
    has(&text, &["vault_core_handle_login_request_count 2", "vault_audit_log_request_failure 0"]);
    assert!(text.contains("conclave_requests_total{") && text.contains("certificate=\"authority\""));
    eventually("the leader tells what keeps failing", async || {
        text = server.metrics(root).await.1;
        text.contains("\nconclave_due_late_seconds ")
    })
    .await;
    has(&text, &["conclave_failing_seconds{work=\"rotation\"} 0", "conclave_leases_irrevocable 0"]);
    assert_eq!(without_help(&text), Vec::<&str>::new());
    drop(server);

    // Sealed again, and now open to every client by the operator's setting.
    let open = [("CONCLAVE_UNAUTHENTICATED_METRICS_ACCESS", "true")];
    let server = Server::start(folder.path(), &open).await;
    let (status, text) = server.metrics("").await;
    assert_eq!(status, 200);
    has(&text, &["conclave_sealed 1"]);
    assert!(text.contains("conclave_requests_total{"), "{text}");
}

#[tokio::test]
async fn monitoring_that_was_set_up_for_vault_gets_its_format() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path(), &[("CONCLAVE_UNAUTHENTICATED_METRICS_ACCESS", "true")]).await;
    for accepted in ["application/openmetrics-text;version=1.0.0,*/*;q=0.1", "a/b, prometheus/telemetry"] {
        has(&server.accepting(accepted).await, &["vault_core_unsealed 0"]);
    }

    // Telegraf parses the time by Go's layout, and these values as integers.
    let mut metrics = Value::Null;
    eventually("an interval with the request ends", async || {
        server.put("sys/mounts/a", "", json!({})).await;
        metrics = serde_json::from_str(&server.accepting("application/json").await).unwrap();
        metrics["Samples"][0]["Count"] != 0
    })
    .await;
    assert_eq!(metrics["Samples"][0]["Name"], "vault.core.handle_request");
    jiff::civil::DateTime::strptime("%F %T +0000 UTC", metrics["Timestamp"].as_str().unwrap()).unwrap();
    for (list, fields) in [("Gauges", &["Value"][..]), ("Counters", &["Count", "Sum", "Min", "Max"])] {
        for entry in metrics[list].as_array().unwrap() {
            assert!(fields.iter().all(|field| entry[field].is_i64()), "{entry}");
        }
    }
    let unsealed = json!({ "Name": "vault.core.unsealed", "Value": 0, "Labels": {} });
    assert!(metrics["Gauges"].as_array().unwrap().contains(&unsealed), "{metrics}");

    let for_others: Value = serde_json::from_str(&server.accepting("*/*").await).unwrap();
    assert!(for_others["Gauges"].to_string().contains("conclave_request_seconds_sum"), "{for_others}");
}

#[tokio::test]
async fn sealed_members_do_not_count_as_healthy() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let reports = async |lines: [&str; 2]| {
        eventually(&format!("the leader reports {lines:?}"), async || {
            let answer = cluster.call(leader, "GET", "sys/metrics", Value::Null).await.json();
            let gauges = answer["Gauges"].as_array().cloned().unwrap_or_default();
            let told =
                Vec::from_iter(gauges.iter().map(|gauge| format!("{} {}", gauge["Name"], gauge["Value"])));
            lines.iter().all(|line| told.iter().any(|one| one.replace('"', "") == *line))
        })
        .await;
    };
    reports(["vault.autopilot.healthy 1", "vault.autopilot.failure_tolerance 1"]).await;

    cluster.call((leader + 1) % 3, "PUT", "sys/seal", json!({})).await.expect(204);
    reports(["vault.autopilot.healthy 0", "vault.autopilot.failure_tolerance 0"]).await;
    reports(["conclave_members_reachable 3", "conclave_raft_failure_tolerance 1"]).await;

    let state = cluster.call(leader, "GET", "sys/storage/raft/autopilot/state", Value::Null).await.json();
    assert_eq!(state["data"]["healthy"], false, "{state}");
    assert_eq!(state["data"]["failure_tolerance"], 0, "{state}");
}
