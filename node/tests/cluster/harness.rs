//! Real clusters for tests: `conclave dev` starts them, tests kill, restart, grow and question their nodes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use reqwest::{Client, Method, StatusCode};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// The program under test.
pub const CONCLAVE: &str = env!("CARGO_BIN_EXE_conclave");
/// For a cleared environment: as `deploy/build/isolate` does, these keep a program from a cloud's metadata service.
pub const NO_METADATA: [(&str, &str); 3] = [
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("GCE_METADATA_HOST", "127.0.0.1:1"),
    ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1"),
];
/// Longest wait for an expected event on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// With these, a node that is delayed is not taken for dead.
pub const LONG_TIMEOUTS: &[(&str, &str)] = &[
    ("CONCLAVE_HEARTBEAT_MS", "300"),
    ("CONCLAVE_ELECTION_TIMEOUT_MIN_MS", "1000"),
    ("CONCLAVE_ELECTION_TIMEOUT_MAX_MS", "1300"),
];

#[derive(Deserialize)]
struct ClusterFile {
    ca_cert: PathBuf,
    root_token: String,
    unseal_keys: Vec<String>,
    nodes: Vec<Node>,
}

/// One server process.
#[derive(Clone, Deserialize)]
pub struct Node {
    pub id: String,
    pub api_addr: String,
    pub cluster_addr: String,
    /// 0 while the node has no process.
    pid: i32,
    pub data_dir: PathBuf,
    pub log: PathBuf,
    pub zone: Option<String>,
    /// The program of this node, from its next start on.
    #[serde(skip, default = "under_test")]
    pub program: PathBuf,
}

fn under_test() -> PathBuf {
    CONCLAVE.into()
}

/// A running cluster; its processes and files end with it.
pub struct Cluster {
    pub dir: tempfile::TempDir,
    pub root_token: String,
    pub unseal_keys: Vec<String>,
    pub nodes: Vec<Node>,
    client: Client,
    children: Vec<Child>,
}

/// An answer, read to its end.
pub struct Answer {
    pub status: u16,
    pub headers: reqwest::header::HeaderMap,
    pub text: String,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    /// The error messages of a refusal.
    pub fn errors(&self) -> String {
        let messages = self.json()["errors"].as_array().cloned().unwrap_or_default();
        messages.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("; ")
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", self.text);
        self
    }
}

impl Cluster {
    /// `nodes` unsealed voters with `secret/` as KV version 2.
    pub fn start(nodes: usize) -> Self {
        Self::start_with(nodes, &[])
    }

    pub fn start_with(nodes: usize, environment: &[(&str, &str)]) -> Self {
        Self::start_by(CONCLAVE.as_ref(), nodes, environment)
    }

    /// Started by another program than the one under test, and with it until the nodes name another.
    pub fn start_by(program: &Path, nodes: usize, environment: &[(&str, &str)]) -> Self {
        Self::start_dev(program, &["--nodes", &nodes.to_string()], environment)
    }

    /// A node in each of `zones`, such as `a,a,b`. Those in the zones `non_voters` do not vote.
    pub fn start_in_zones(zones: &str, non_voters: &str) -> Self {
        Self::start_dev(CONCLAVE.as_ref(), &["--zones", zones, "--non-voters", non_voters], &[])
    }

    fn start_dev(program: &Path, flags: &[&str], environment: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let folder = dir.path().join("c");
        let output = Command::new(program)
            .args(["dev", "--detach", "--json", "--base-port", "0"])
            .args(flags)
            .arg("--dir")
            .arg(&folder)
            .envs(environment.iter().copied())
            .output()
            .expect("conclave runs");
        assert!(output.status.success(), "conclave dev: {}", String::from_utf8_lossy(&output.stderr));
        let file: ClusterFile = serde_json::from_slice(&output.stdout).expect("cluster.json");
        let client = trusting(&file.ca_cert);
        let ClusterFile { root_token, unseal_keys, mut nodes, .. } = file;
        for node in &mut nodes {
            program.clone_into(&mut node.program);
            for address in [&node.api_addr, &node.cluster_addr] {
                conclave_ports::take_over(address).expect("the port's lock");
            }
        }
        Self { dir, root_token, unseal_keys, nodes, client, children: Vec::new() }
    }

    /// A node that is not started yet, with the contents of the folder `c` of `dir`: its data
    /// directory is `c/data`.
    pub fn of_folder(dir: tempfile::TempDir, id: &str, root_token: &str) -> Self {
        let ca_cert = dir.path().join("c/data/tls/ca.pem");
        let client = if ca_cert.exists() { trusting(&ca_cert) } else { plain_client() };
        let (root_token, unseal_keys) = (root_token.to_owned(), Vec::new());
        let mut cluster =
            Self { dir, root_token, unseal_keys, nodes: Vec::new(), client, children: Vec::new() };
        let node = cluster.add_node(id);
        cluster.nodes[node].data_dir = cluster.dir.path().join("c/data");
        cluster
    }

    pub fn ca_cert(&self) -> PathBuf {
        self.nodes[0].data_dir.join("tls/ca.pem")
    }

    /// A request with the root token.
    pub async fn call(&self, node: usize, method: &str, path: &str, body: Value) -> Answer {
        let answer = self.try_call(node, method, path, body, &[]).await;
        answer.unwrap_or_else(|error| panic!("{method} {path}: {error:?}\n{}", self.log_of(node)))
    }

    /// A request with this token.
    pub async fn call_as(&self, node: usize, token: &str, method: &str, path: &str, body: Value) -> Answer {
        self.try_call(node, method, path, body, &[("X-Vault-Token", token)])
            .await
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// A request with the root token and more headers; an error if the node cannot be reached.
    pub async fn try_call(
        &self,
        node: usize,
        method: &str,
        path: &str,
        body: Value,
        headers: &[(&str, &str)],
    ) -> Result<Answer, reqwest::Error> {
        let mut headers = headers.to_vec();
        if !headers.iter().any(|(name, _)| *name == "X-Vault-Token") {
            headers.push(("X-Vault-Token", &self.root_token));
        }
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        self.raw(node, method, &format!("/v1/{path}"), body, &headers).await
    }

    /// A request exactly as given.
    pub async fn raw(
        &self,
        node: usize,
        method: &str,
        path: &str,
        body: Vec<u8>,
        headers: &[(&str, &str)],
    ) -> Result<Answer, reqwest::Error> {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let mut request = self.client.request(method, format!("{}{path}", self.nodes[node].api_addr));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.body(body).send().await?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        Ok(Answer { status, headers, text: response.text().await? })
    }

    /// A GET whose path no client library has tidied up; returns everything that came back.
    pub async fn exact_get(&self, node: usize, path: &[u8]) -> String {
        let head = format!(
            " HTTP/1.1\r\nHost: x\r\nX-Vault-Token: {}\r\nConnection: close\r\n\r\n",
            self.root_token
        );
        let mut stream = self.open_tls(node).await;
        stream.write_all(&[b"GET ", path, head.as_bytes()].concat()).await.expect("sent");
        let mut answer = Vec::new();
        // A server may close without TLS's own goodbye once it has refused.
        let _cut_off = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    }

    /// A connection to the API port on which nothing has been sent yet.
    pub async fn open_tcp(&self, node: usize) -> TcpStream {
        let authority = self.nodes[node].api_addr.split("://").last().expect("a URL");
        TcpStream::connect(authority).await.expect("the node is reachable")
    }

    /// As [`Cluster::open_tcp`], after the TLS handshake.
    pub async fn open_tls(&self, node: usize) -> TlsStream<TcpStream> {
        let mut roots = rustls::RootCertStore::empty();
        let pem = std::fs::read(self.ca_cert()).expect("the authority's certificate");
        roots.add(CertificateDer::from_pem_slice(&pem).expect("a certificate")).expect("an authority");
        let config = rustls::ClientConfig::builder_with_provider(conclave_tls::provider().into())
            .with_safe_default_protocol_versions()
            .expect("ciphers")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = "localhost".try_into().expect("a name");
        let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
        connector.connect(name, self.open_tcp(node).await).await.expect("TLS")
    }

    pub async fn put(&self, node: usize, path: &str, value: &str) -> Answer {
        self.call(node, "POST", &format!("secret/data/{path}"), json!({ "data": { "value": value } })).await
    }

    /// The value at `path`, read linearizably; `None` if there is none.
    pub async fn get(&self, node: usize, path: &str) -> Option<String> {
        let answer = self.call(node, "GET", &format!("secret/data/{path}"), Value::Null).await;
        match StatusCode::from_u16(answer.status) {
            Ok(StatusCode::OK) => answer.json()["data"]["data"]["value"].as_str().map(str::to_owned),
            Ok(StatusCode::NOT_FOUND) => None,
            _ => panic!("{}: {}", answer.status, answer.text),
        }
    }

    pub async fn health(&self, node: usize) -> Option<u16> {
        Some(self.try_call(node, "GET", "sys/health", Value::Null, &[]).await.ok()?.status)
    }

    pub async fn wait_for_health(&self, node: usize, expected: &[u16]) {
        eventually(&format!("health of {} in {expected:?}", self.nodes[node].id), async || {
            self.health(node).await.is_some_and(|status| expected.contains(&status))
        })
        .await;
    }

    /// Waits until each running node is unsealed and answers clients. A member counts as alive before that.
    pub async fn wait_until_all_serve(&self) {
        for node in (0..self.nodes.len()).filter(|node| self.is_running(*node)) {
            self.wait_for_health(node, &[200, 429]).await;
        }
    }

    /// The position of the leader, as a running node knows it.
    pub async fn leader(&self) -> usize {
        let mut found = None;
        eventually("a leader", async || {
            for node in 0..self.nodes.len() {
                if self.is_running(node) && self.health(node).await == Some(200) {
                    found = Some(node);
                    return true;
                }
            }
            false
        })
        .await;
        found.expect("found above")
    }

    pub async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.nodes.len()).find(|node| *node != leader && self.is_running(*node)).expect("a follower")
    }

    pub fn is_running(&self, node: usize) -> bool {
        Pid::from_raw(self.nodes[node].pid).is_some_and(|pid| test_kill_process(pid).is_ok())
    }

    pub fn signal(&self, node: usize, signal: Signal) {
        kill_process(self.pid(node), signal).expect("the process is there");
        // The other threads work on until the one that takes SIGSTOP gets a processor.
        let began = Instant::now();
        while signal == Signal::STOP && !self.is_paused(node) {
            assert!(began.elapsed() < PATIENCE, "{} does not pause", self.nodes[node].id);
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn is_paused(&self, node: usize) -> bool {
        let Ok(threads) = std::fs::read_dir(format!("/proc/{}/task", self.nodes[node].pid)) else {
            return true;
        };
        threads
            .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("status")).ok())
            .all(|status| status.contains("State:\tT"))
    }

    /// SIGKILL: the process ends in the middle of any operation.
    pub async fn kill(&mut self, node: usize) {
        self.signal(node, Signal::KILL);
        self.wait_for_end(node).await;
    }

    /// SIGTERM, and waits for an orderly end.
    pub async fn stop(&mut self, node: usize) {
        self.signal(node, Signal::TERM);
        self.wait_for_end(node).await;
    }

    pub async fn wait_for_end(&mut self, node: usize) {
        let began = Instant::now();
        // Not `wait`: a node that stops waits for this thread to close its connections.
        while !self.has_ended(node) {
            assert!(began.elapsed() < PATIENCE, "{} does not end", self.nodes[node].id);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Forgets a process that has ended, since the system soon gives its ID to another.
    pub fn has_ended(&mut self, node: usize) -> bool {
        let pid = self.nodes[node].pid;
        self.children.retain_mut(|child| {
            child.id() as i32 != pid || child.try_wait().expect("a child can be waited for").is_none()
        });
        let has_ended = !self.is_running(node);
        if has_ended {
            self.nodes[node].pid = 0;
        }
        has_ended
    }

    /// Starts the node again, as it was.
    pub fn restart(&mut self, node: usize) {
        self.restart_with(node, &[]);
    }

    pub fn restart_with(&mut self, node: usize, more: &[&str]) {
        let command = command(&self.nodes[node], more);
        self.spawn(node, command);
    }

    /// Starts the node again, with more variables.
    pub fn restart_in(&mut self, node: usize, environment: &[(&str, &str)]) {
        let mut command = command(&self.nodes[node], &[]);
        command.envs(environment.iter().copied());
        self.spawn(node, command);
    }

    /// Starts the node by this command.
    pub fn spawn(&mut self, node: usize, mut command: Command) {
        let child = command.spawn().expect("conclave runs");
        self.nodes[node].pid = i32::try_from(child.id()).expect("a process id");
        self.children.push(child);
    }

    /// Starts a new node that joins by itself; returns its position.
    pub async fn grow(&mut self, id: &str) -> usize {
        let leader = self.leader().await;
        let answer = self.call(leader, "POST", "sys/cluster/join-token", Value::Null).await.expect(200);
        let token = answer.json()["data"]["token"].as_str().expect("a token").to_owned();
        let position = self.add_node(id);
        let member = self.nodes[leader].api_addr.clone();
        self.restart_with(position, &["--join-addr", &member, "--join-token", &token]);
        position
    }

    /// A place for another node, not started yet.
    pub fn add_node(&mut self, id: &str) -> usize {
        let folder = self.dir.path().join("c");
        self.nodes.push(Node {
            id: id.to_owned(),
            api_addr: format!("https://127.0.0.1:{}", free_port()),
            cluster_addr: format!("127.0.0.1:{}", free_port()),
            pid: 0,
            zone: None,
            data_dir: folder.join(id),
            log: folder.join(format!("{id}.log")),
            program: under_test(),
        });
        self.nodes.len() - 1
    }

    /// Names and roles of all members, as the node at `node` lists them.
    pub async fn members(&self, node: usize) -> Vec<(String, String)> {
        let answer = self.call(node, "GET", "sys/cluster/members", Value::Null).await.expect(200);
        let members = answer.json()["data"]["members"].as_array().expect("members").clone();
        let text = |value: &Value| value.as_str().expect("text").to_owned();
        members.iter().map(|member| (text(&member["id"]), text(&member["role"]))).collect()
    }

    pub async fn wait_for_voters(&self, node: usize, count: usize) {
        eventually(&format!("{count} voters"), async || {
            let answer = self.try_call(node, "GET", "sys/cluster/members", Value::Null, &[]).await;
            let Ok(answer) = answer else { return false };
            if answer.status != 200 {
                return false;
            }
            let members = answer.json()["data"]["members"].as_array().cloned().unwrap_or_default();
            members.len() == count && members.iter().all(|member| member["role"] != "learner")
        })
        .await;
    }

    /// The node's log, for a failing test and for looking for what must not be in it.
    pub fn log_of(&self, node: usize) -> String {
        std::fs::read_to_string(&self.nodes[node].log).unwrap_or_default()
    }

    fn pid(&self, node: usize) -> Pid {
        Pid::from_raw(self.nodes[node].pid).expect("the node has a process")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in 0..self.nodes.len() {
            if let Some(pid) = Pid::from_raw(self.nodes[node].pid) {
                // SIGCONT first, so that a paused process dies too.
                let _gone = kill_process(pid, Signal::CONT);
                let _gone = kill_process(pid, Signal::KILL);
            }
            if std::thread::panicking() {
                let log = self.log_of(node);
                let tail: Vec<_> = log.lines().rev().take(15).collect();
                eprintln!("--- {} (newest first)\n{}", self.nodes[node].id, tail.join("\n"));
            }
        }
        for child in &mut self.children {
            drop(child.wait());
        }
    }
}

fn command(node: &Node, more: &[&str]) -> Command {
    let listen = node.api_addr.split("://").last().expect("a URL");
    let log = File::options().append(true).create(true).open(&node.log).expect("the log can be written");
    let mut command = Command::new(&node.program);
    command
        .arg("server")
        .args(["--node-name", &node.id, "--data-dir"])
        .arg(&node.data_dir)
        .args(["--api-listen", listen, "--api-addr", &node.api_addr])
        .args(["--cluster-listen", &node.cluster_addr, "--cluster-addr", &node.cluster_addr])
        .args(node.zone.iter().flat_map(|zone| ["--zone", zone.as_str()]))
        .args(more)
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("a file can be cloned"))
        .stderr(log);
    command
}

/// For a node without TLS.
pub fn plain_client() -> Client {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    Client::builder().tls_certs_only([]).build().expect("a client")
}

fn trusting(ca_cert: &Path) -> Client {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let pem = std::fs::read(ca_cert).expect("the authority's certificate");
    Client::builder()
        .tls_certs_only([reqwest::Certificate::from_pem(&pem).expect("a certificate")])
        .timeout(Duration::from_secs(20))
        // A test that waits for a process blocks its only thread, and so answers no ping. The node then closes the
        // connection after 50 seconds, and the client would notice that only by losing its next request.
        .pool_idle_timeout(Duration::from_secs(30))
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .expect("a client")
}

pub fn free_port() -> u16 {
    conclave_ports::unused(1).expect("a free port")[0]
}

/// Waits until `holds`, or fails the test.
#[track_caller]
pub fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let place = std::panic::Location::caller();
    async move {
        let began = Instant::now();
        while !holds().await {
            assert!(began.elapsed() < PATIENCE, "{place}: not within {PATIENCE:?}: {what}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
