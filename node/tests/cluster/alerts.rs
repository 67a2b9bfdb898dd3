//! The rules, the dashboard and the metrics of `deploy/monitoring`, checked against each other, a
//! real Prometheus and a real cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::harness::{Cluster, eventually, free_port, plain_client};
use super::suite::{Suite, installed};

/// How long alerts wait here, in place of the rules' own times.
const FOR: &str = "        for: 4s";
/// Longer than any alert takes to fire.
const CALM: Duration = Duration::from_secs(8);
/// Alerts that depend on the machine and on its load, and the one for the root token that the tests use.
const IGNORED: [&str; 6] = [
    "ConclaveUnusualRequests",
    "ConclaveDiskFillsUp",
    "ConclaveDiskSlow",
    "ConclaveDiskHangs",
    "ConclaveDiskNearlyFull",
    "ConclaveLongLink",
];

fn monitoring() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the project").join("deploy/monitoring")
}

fn promtool(arguments: &[&str], file: &Path) {
    let output = Command::new(installed("venv/bin/promtool"))
        .args(arguments)
        .arg(file)
        .output()
        .expect("promtool runs");
    let told = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&told));
}

fn read(name: &str) -> String {
    std::fs::read_to_string(monitoring().join(name)).expect("a file of deploy/monitoring")
}

/// The queries of all panels, as Grafana would send them.
fn queries_of_dashboard() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().expect("targets"));
    let queries = targets.map(|target| target["expr"].as_str().expect("a query"));
    queries.map(|query| query.replace("$__rate_interval", "1m").replace("$job", "conclave")).collect()
}

#[test]
fn each_alert_fires_when_it_should_and_only_then() {
    if Suite::External.is_skipped() {
        return;
    }
    promtool(&["test", "rules"], &monitoring().join("rules_test.yml"));
    promtool(&["check", "config", "--syntax-only"], &monitoring().join("prometheus.yml"));
    let (rules, tests, docs) = (
        read("rules.yml"),
        read("rules_test.yml"),
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/operating/monitoring.md"))
            .expect("the page"),
    );
    let alerts: Vec<_> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(alerts.len() >= 10, "{alerts:?}");
    for alert in alerts {
        let fires =
            tests.split("alertname: ").any(|test| test.starts_with(&format!("{alert}\n        exp_alerts")));
        assert!(fires, "no test raises {alert}");
        assert!(docs.contains(&format!("### {alert}\n")), "the docs do not say what to do about {alert}");
    }
}

/// A running Prometheus; it ends with this.
struct Prometheus {
    address: String,
    process: Child,
    _folder: tempfile::TempDir,
}

impl Prometheus {
    fn start(cluster: &Cluster, rules: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let quick =
            |line: &str| if line.trim().starts_with("for: ") { FOR.to_owned() } else { line.to_owned() };
        let rules: Vec<_> = rules.lines().map(quick).collect();
        std::fs::write(folder.path().join("rules.yml"), rules.join("\n")).expect("written");
        std::fs::write(folder.path().join("token"), &cluster.root_token).expect("written");
        let targets: Vec<_> = cluster
            .nodes
            .iter()
            .map(|node| node.api_addr.trim_start_matches("https://").to_owned())
            .collect();
        // The example configuration, with this cluster's addresses.
        let config = read("prometheus.yml")
            .replace("15s", "2s")
            .replace("/etc/prometheus/conclave-ca.pem", cluster.ca_cert().to_str().expect("a path"))
            .replace("/etc/prometheus/conclave-token", "token")
            .replace("n1.example:8200, n2.example:8200, n3.example:8200", &targets.join(", "));
        assert!(!config.contains("example:8200"), "{config}");
        std::fs::write(folder.path().join("prometheus.yml"), config).expect("written");
        let address = format!("127.0.0.1:{}", free_port());
        let log = std::fs::File::create(folder.path().join("log")).expect("a log");
        let process = Command::new(installed("venv/bin/prometheus"))
            .current_dir(folder.path())
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("prometheus runs");
        Self { address, process, _folder: folder }
    }

    async fn ask(&self, path: &str) -> Value {
        let answer = plain_client().get(format!("http://{}/api/v1/{path}", self.address)).send().await;
        let Ok(answer) = answer else { return Value::Null };
        answer.json().await.unwrap_or_default()
    }

    /// The alerts that fire now, with the member that each is about.
    async fn firing(&self) -> BTreeSet<String> {
        let answer = self.ask("alerts").await;
        let alerts = answer["data"]["alerts"].as_array().cloned().unwrap_or_default();
        let firing = alerts.iter().filter(|alert| alert["state"] == "firing");
        let name = |alert: &Value| {
            let labels = &alert["labels"];
            let (name, member) = (labels["alertname"].as_str(), labels["member"].as_str());
            format!("{} {}", name.unwrap_or_default(), member.unwrap_or_default()).trim_end().to_owned()
        };
        firing.map(name).filter(|alert| !IGNORED.iter().any(|ignored| alert.starts_with(ignored))).collect()
    }

    /// Waits until exactly these alerts fire, and checks that they keep firing.
    async fn expect(&self, alerts: &[String]) {
        let expected: BTreeSet<_> = alerts.iter().cloned().collect();
        let mut firing = BTreeSet::new();
        eventually(&format!("{expected:?} fire"), async || {
            firing = self.firing().await;
            firing == expected
        })
        .await;
        tokio::time::sleep(CALM).await;
        assert_eq!(self.firing().await, expected);
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[tokio::test]
async fn a_real_prometheus_alerts_of_a_dead_member_and_of_a_lost_majority() {
    if Suite::External.is_skipped() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let prometheus = Prometheus::start(&cluster, &read("rules.yml"));
    eventually("all nodes are scraped", async || {
        let answer = prometheus.ask("query?query=sum(conclave_serving)").await;
        answer["data"]["result"][0]["value"][1] == "3"
    })
    .await;
    for query in queries_of_dashboard() {
        let answer = prometheus.ask(&format!("query?query={}", percent(&query))).await;
        assert_eq!(answer["status"], "success", "{query}: {answer}");
    }
    let lacking = ["ConclaveNoBackupSchedule".to_owned()];
    let and_lacking = |alerts: &[String]| [alerts, &lacking].concat();
    prometheus.expect(&lacking).await;

    let leader = cluster.leader().await;
    let others: Vec<_> = (0..3).filter(|node| *node != leader).collect();
    let down = |node: usize| format!("ConclaveMemberDown {}", cluster.nodes[node].id);
    let (first, second) = (down(others[0]), down(others[1]));
    cluster.kill(others[0]).await;
    prometheus.expect(&and_lacking(std::slice::from_ref(&first))).await;
    cluster.kill(others[1]).await;
    prometheus.expect(&and_lacking(&[first, second, "ConclaveNoMajority".to_owned()])).await;
    for node in others {
        cluster.restart(node);
    }
    cluster.wait_until_all_serve().await;
    prometheus.expect(&lacking).await;

    let schedule = json!({ "interval": "1h", "storage_type": "local", "path_prefix": cluster.dir.path() });
    cluster.call(0, "PUT", "sys/storage/raft/snapshot-auto/config/hourly", schedule).await.expect(204);
    eventually("nothing is lacking, and the disk of each audit file is measured", async || {
        let disks = prometheus.ask("query?query=count(conclave_audit_disk_free_bytes)").await;
        let firing = prometheus.firing().await;
        disks["data"]["result"][0]["value"][1] == "3" && !lacking.iter().any(|alert| firing.contains(alert))
    })
    .await;
}

#[tokio::test]
async fn the_usual_rules_for_vault_fire_too() {
    if Suite::External.is_skipped() {
        return;
    }
    let rules = [
        ("Sealed", "vault_core_unsealed == 0"),
        ("NoActiveNode", "sum(vault_core_active) < 1"),
        ("Unhealthy", "vault_autopilot_healthy < 1"),
        ("NoTolerance", "vault_autopilot_failure_tolerance < 1"),
    ];
    let rules = rules.map(|(alert, expr)| json!({ "alert": alert, "expr": expr }));
    let cluster = Cluster::start(1);
    let prometheus =
        Prometheus::start(&cluster, &json!({ "groups": [{ "name": "vault", "rules": rules }] }).to_string());
    prometheus.expect(&["NoTolerance".to_owned()]).await;
    cluster.call(0, "PUT", "sys/seal", json!({})).await.expect(204);
    prometheus.expect(&["NoTolerance", "Sealed", "NoActiveNode", "Unhealthy"].map(str::to_owned)).await;
}

fn percent(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
