//! Three nodes of one system on loopback, ready to serve: how to start, ask, kill and bring back each.

mod site;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use http::Method;
use serde::Deserialize;
use serde_json::json;
use tempfile::TempDir;

use crate::arguments::Arguments;
use crate::http::Api;
use crate::load::{AppRole, Prepared, Work};
use crate::process::Process;
use crate::say;
use crate::tls::Authority;
pub use site::Site;

/// Longest wait for a node to serve after it was started, or for a leader after one was lost.
const READY: Duration = Duration::from_secs(120);
const NODES: usize = 3;

pub struct Cluster {
    pub name: &'static str,
    pub token: String,
    pub nodes: Vec<Node>,
    /// The CA of the nodes' certificates, or `None` if the cluster serves without TLS.
    pub authority: Option<Authority>,
    /// Shares to unseal a restarted node with; empty where its peers do that.
    unseal: Vec<String>,
    /// The shares that unseal Conclave's first node after all nodes have ended, when no peer can do it.
    key_shares: Vec<String>,
    /// The folder with the data, which is removed when the cluster is dropped. It is the last field, so that
    /// the processes end first.
    folder: TempDir,
}

/// Whether every request is written to an audit log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Audit {
    Off,
    /// One file on each node.
    File,
}

/// Whether clients connect with TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tls {
    Off,
    On,
}

pub struct Node {
    pub name: String,
    pub address: String,
    pub process: Process,
}

/// `cluster.json` of `conclave dev`, as far as it is needed here.
#[derive(Deserialize)]
struct DevCluster {
    ca_cert: Option<PathBuf>,
    root_token: String,
    unseal_keys: Vec<String>,
    nodes: Vec<DevNode>,
}

#[derive(Deserialize)]
struct DevNode {
    id: serde_json::Value,
    api_addr: String,
    cluster_addr: String,
    pid: i32,
    log: PathBuf,
}

impl Cluster {
    /// Starts Conclave and OpenBao as people run them: with TLS and an audit log.
    pub async fn both_as_deployed(arguments: &Arguments) -> anyhow::Result<[Self; 2]> {
        let conclave = Self::start_conclave(&arguments.conclave, Audit::File, Tls::On, None, NODES).await?;
        Ok([
            conclave,
            Self::start_openbao(&arguments.bao(), Audit::File, Tls::On, &mut Site::default()).await?,
        ])
    }

    /// Starts only Conclave, with TLS and an audit log.
    pub async fn as_deployed(program: &Path) -> anyhow::Result<Self> {
        Self::start_conclave(program, Audit::File, Tls::On, None, NODES).await
    }

    /// Starts Conclave without TLS.
    pub async fn conclave(program: &Path, audit: Audit) -> anyhow::Result<Self> {
        Self::start_conclave(program, audit, Tls::Off, None, NODES).await
    }

    /// Starts Conclave without TLS and audit log. The data stays in `dir`, and a cluster that is already
    /// there starts again.
    pub async fn conclave_in(program: &Path, dir: &Path) -> anyhow::Result<Self> {
        Self::start_conclave(program, Audit::Off, Tls::Off, Some(dir), NODES).await
    }

    /// Starts one node of Conclave without TLS, with the default audit log.
    pub async fn single_conclave(program: &Path) -> anyhow::Result<Self> {
        let cluster = Self::start_conclave(program, Audit::File, Tls::Off, None, 1).await?;
        cluster.sync_audit_log().await?;
        Ok(cluster)
    }

    /// Starts OpenBao without TLS.
    pub async fn openbao(program: &Path, audit: Audit) -> anyhow::Result<Self> {
        Self::start_openbao(program, audit, Tls::Off, &mut Site::default()).await
    }

    async fn start_conclave(
        program: &Path,
        audit: Audit,
        tls: Tls,
        dir: Option<&Path>,
        node_count: usize,
    ) -> anyhow::Result<Self> {
        say(format_args!("starting Conclave, nodes: {node_count}"));
        let folder = tempfile::Builder::new().prefix("conclave-bench-").tempdir()?;
        let dir = dir.map_or_else(|| folder.path().join("cluster"), Path::to_owned);
        let output = Command::new(program)
            .args([
                "dev",
                "--nodes",
                &node_count.to_string(),
                "--base-port",
                "0",
                "--detach",
                "--json",
                "--dir",
            ])
            .arg(&dir)
            .envs(crate::process::NO_METADATA)
            .args((tls == Tls::Off).then_some("--no-tls"))
            .output()
            .with_context(|| format!("cannot run {}", program.display()))?;
        anyhow::ensure!(output.status.success(), "conclave dev: {}", String::from_utf8_lossy(&output.stderr));

        let described: DevCluster = serde_json::from_slice(&std::fs::read(dir.join("cluster.json"))?)?;
        let mut nodes = Vec::new();
        for node in described.nodes {
            conclave_ports::take_over(&node.api_addr)?;
            conclave_ports::take_over(&node.cluster_addr)?;
            let name = node.id.as_str().map_or_else(|| node.id.to_string(), str::to_owned);
            nodes.push(Node { name, address: node.api_addr, process: Process::adopt(node.pid, &node.log)? });
        }
        let authority = described.ca_cert.filter(|_| tls == Tls::On).map(|file| Authority::read(&file));
        let cluster = Self {
            authority: authority.transpose()?,
            name: "Conclave",
            token: described.root_token,
            nodes,
            unseal: Vec::new(),
            key_shares: described.unseal_keys,
            folder,
        };
        cluster.ready().await?;

        if audit == Audit::File {
            // Records are not synced, to match OpenBao's default, which leaves it to the system when to
            // write.
            let device = json!({"type": "file", "options": {"file_path": "bench.log", "sync": "false"}});
            cluster.api(0).put("sys/audit/bench", &device).await?;
        }
        Ok(cluster)
    }

    /// Replaces Conclave's audit device by one with the default settings, which syncs each record before its request goes on.
    pub async fn sync_audit_log(&self) -> anyhow::Result<()> {
        let device = json!({"type": "file", "options": {"file_path": "synced.log"}});
        self.api(0).put("sys/audit/synced", &device).await?;
        self.api(0).accepted(http::Method::DELETE, "sys/audit/bench", None).await?;
        Ok(())
    }

    /// Starts OpenBao with integrated storage and its default settings.
    async fn start_openbao(program: &Path, audit: Audit, tls: Tls, site: &mut Site) -> anyhow::Result<Self> {
        say("starting three OpenBao nodes");
        let mut cluster = Self::empty("OpenBao")?;
        let folder = cluster.folder.path();
        let (authority, listener) =
            (tls == Tls::On).then(|| Authority::for_openbao(folder)).transpose()?.unzip();
        cluster.authority = authority;
        for node in 0..NODES {
            cluster.nodes.push(openbao_node(program, folder, node, audit, listener.as_deref(), site).await?);
        }

        cluster.initialise().await?;
        cluster.join_openbao(site).await?;
        cluster.complete().await?;
        Ok(cluster)
    }

    fn empty(name: &'static str) -> anyhow::Result<Self> {
        Ok(Self {
            name,
            token: String::new(),
            nodes: Vec::new(),
            authority: None,
            unseal: Vec::new(),
            key_shares: Vec::new(),
            folder: tempfile::Builder::new().prefix(&format!("{}-bench-", name.to_lowercase())).tempdir()?,
        })
    }

    /// Waits for the nodes that join, and mounts `secret/`.
    async fn complete(&self) -> anyhow::Result<()> {
        self.ready().await?;
        // OpenBao's autopilot makes the two other nodes voters after ten quiet seconds. Before that, the
        // cluster would not survive the death of its leader.
        self.wait_for_voters().await?;

        self.api(0).put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).await?;
        tokio::time::sleep(Duration::from_secs(2)).await;
        // OpenBao refuses requests until it has prepared the mount.
        eventually("the mount serves", async || Ok(self.api(0).get("secret/config").await?.status == 200))
            .await
    }

    /// Initialises and unseals the first node, and waits until it leads.
    async fn initialise(&mut self) -> anyhow::Result<()> {
        let first = self.api(0);
        eventually("the first node answers", async || Ok(first.get("sys/init").await?.status.is_success()))
            .await?;

        let shares = json!({"secret_shares": 1, "secret_threshold": 1});
        // OpenBao answers only after its first election, which alone takes up to ten seconds.
        let made = first.call_within(READY, Method::PUT, "sys/init", Some(&shares)).await?.json()?;
        self.token = made["root_token"].as_str().context("init gives a root token")?.to_owned();
        self.unseal = vec![made["keys_base64"][0].as_str().context("init gives a share")?.to_owned()];

        self.unseal_node(0).await?;
        eventually("the first node leads", async || Ok(first.get("sys/health").await?.status == 200)).await
    }

    async fn join_openbao(&self, site: &mut Site) -> anyhow::Result<()> {
        let mut join = json!({"leader_api_addr": site.join_address(&self.nodes[0]).await?});
        if let Some(authority) = &self.authority {
            join["leader_ca_cert"] = std::fs::read_to_string(&authority.file)?.into();
        }
        for node in 1..NODES {
            self.api(node).put("sys/storage/raft/join", &join).await?;
            self.unseal_node(node).await?;
        }
        Ok(())
    }

    async fn wait_for_voters(&self) -> anyhow::Result<()> {
        let api = self.api(0);
        eventually("all nodes vote", async || {
            let state = api.get("sys/storage/raft/autopilot/state").await?.json()?;
            Ok(state["data"]["voters"].as_array().is_some_and(|voters| voters.len() == self.nodes.len()))
        })
        .await
    }

    pub fn api(&self, node: usize) -> Api {
        let address = &self.nodes[node].address;
        match &self.authority {
            Some(authority) => Api::trusting(address, &self.token, authority.roots.clone()),
            None => Api::new(address, &self.token),
        }
    }

    /// Creates an AppRole whose secret ID may be used any number of times.
    pub async fn app_role(&self) -> anyhow::Result<AppRole> {
        let api = self.api(self.leader().await?);
        api.put("sys/auth/approle", &json!({"type": "approle"})).await?;
        api.put("auth/approle/role/bench", &json!({"token_ttl": "1h"})).await?;
        let role = api.get("auth/approle/role/bench/role-id").await?.json()?;
        let secret = api.put("auth/approle/role/bench/secret-id", &json!({})).await?.json()?;
        let field = |answer: &serde_json::Value, name: &str| {
            let text = answer["data"][name].as_str().map(str::to_owned);
            text.with_context(|| format!("no {name} in the answer"))
        };
        Ok(AppRole { role_id: field(&role, "role_id")?, secret_id: field(&secret, "secret_id")? })
    }

    /// Creates a token whose policy allows only the measured requests. Checking it costs more than checking
    /// root's.
    pub async fn application_token(&self) -> anyhow::Result<String> {
        let api = self.api(self.leader().await?);
        let policy = "path \"secret/data/bench/*\" { capabilities = [\"create\", \"read\", \"update\"] }\n\
                      path \"transit/*\" { capabilities = [\"create\", \"update\"] }\n\
                      path \"database/creds/*\" { capabilities = [\"read\"] }";
        api.put("sys/policies/acl/bench", &json!({ "policy": policy })).await?;
        let made =
            api.put("auth/token/create", &json!({"policies": ["bench"], "ttl": "24h"})).await?.json()?;
        made["auth"]["client_token"].as_str().map(str::to_owned).context("no token in the answer")
    }

    /// Creates transit keys to encrypt and sign with, and returns a ciphertext.
    pub async fn transit(&self) -> anyhow::Result<String> {
        let api = self.api(self.leader().await?);
        api.put("sys/mounts/transit", &json!({"type": "transit"})).await?;
        api.put("transit/keys/bench", &json!({})).await?;
        for key_type in ["ed25519", "ecdsa-p256", "rsa-2048"] {
            api.put(&format!("transit/keys/bench-{key_type}"), &json!({"type": key_type})).await?;
        }
        let body = Work::Encrypt.body(&Prepared::default())?.context("an encryption has a text")?;
        let made = api.put("transit/encrypt/bench", &body).await?.json()?;
        made["data"]["ciphertext"].as_str().map(str::to_owned).context("no ciphertext in the answer")
    }

    /// Sends `count` PUTs to `node`, `at_once` at a time. `request` makes each from its number.
    ///
    /// # Errors
    /// Fails with the error of the first request that fails.
    pub async fn put_many(
        &self,
        node: usize,
        at_once: u64,
        count: u64,
        request: impl Fn(u64) -> (String, serde_json::Value) + Clone + Send + 'static,
    ) -> anyhow::Result<()> {
        let request = move |number| {
            let (path, body) = request(number);
            (path, Some(body))
        };
        self.api(node).many(at_once, count, request).await
    }

    pub fn data_folder(&self) -> &Path {
        self.folder.path()
    }

    /// Waits until a node reports itself as leader, and returns its index.
    pub async fn leader(&self) -> anyhow::Result<usize> {
        let deadline = Instant::now() + READY;
        loop {
            for node in 0..self.nodes.len() {
                let Ok(answer) = self.api(node).get("sys/leader").await else { continue };
                if answer.status.is_success() && answer.json()?["is_self"] == true {
                    return Ok(node);
                }
            }
            anyhow::ensure!(Instant::now() < deadline, "{}: no leader within {READY:?}", self.name);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Fails if another node than `node` leads by now, because the figures are then not those of the leader.
    pub async fn expect_leader(&self, node: usize) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.leader().await? == node,
            "{}: the leader changed while it was measured",
            self.name
        );
        Ok(())
    }

    /// Starts a killed node again and returns when it serves, unsealed.
    pub async fn bring_back(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes[node].process.restart()?;
        if !self.unseal.is_empty() {
            self.unseal_node(node).await?;
        }
        self.serves(node).await
    }

    /// Kills all nodes of Conclave, starts them again after `outage`, and returns when all serve.
    pub async fn interrupt(&mut self, outage: Duration) -> anyhow::Result<()> {
        self.nodes.iter_mut().for_each(|node| node.process.kill());
        tokio::time::sleep(outage).await;
        self.nodes.iter_mut().try_for_each(|node| node.process.restart())?;

        let (first, mut shares) = (self.api(0), self.key_shares.iter().cycle());
        eventually("the first node is unsealed", async || {
            Ok(first.put("sys/unseal", &json!({"key": shares.next()})).await?.json()?["sealed"] == false)
        })
        .await?;
        self.ready().await
    }

    /// Returns when `node` is unsealed and part of the cluster.
    pub async fn serves(&self, node: usize) -> anyhow::Result<()> {
        let api = self.api(node);
        let healthy = async || Ok(matches!(api.get("sys/health").await?.status.as_u16(), 200 | 429));
        let Node { name, process, .. } = &self.nodes[node];
        eventually("the node serves", healthy)
            .await
            .with_context(|| format!("{} {name}; its log ends:\n{}", self.name, process.end_of_log()))
    }

    async fn ready(&self) -> anyhow::Result<()> {
        for node in 0..self.nodes.len() {
            self.serves(node).await?;
        }
        self.leader().await.map(|_| ())
    }

    async fn unseal_node(&self, node: usize) -> anyhow::Result<()> {
        let api = self.api(node);
        eventually("the node answers", async || Ok(api.get("sys/seal-status").await?.status.is_success()))
            .await?;
        for share in &self.unseal {
            // A node that has just joined answers the first shares before it knows the seal: ask
            // until it opens.
            eventually("the node is unsealed", async || {
                let status = api.put("sys/unseal", &json!({"key": share})).await?.json()?;
                Ok(status["sealed"] == false)
            })
            .await?;
        }
        Ok(())
    }

    pub fn stop(mut self) {
        for node in &mut self.nodes {
            node.process.stop();
        }
    }
}

/// Starts an OpenBao node. `tls` has the listener's TLS settings, if it uses TLS.
async fn openbao_node(
    program: &Path,
    folder: &Path,
    node: usize,
    audit: Audit,
    tls: Option<&str>,
    site: &mut Site,
) -> anyhow::Result<Node> {
    let (api, cluster) = (free_port()?, free_port()?);
    let (name, for_peers) = (format!("n{}", node + 1), site.port_for_peers(cluster).await?);
    let (scheme, tls) = tls.map_or(("http", "tls_disable = true"), |settings| ("https", settings));
    let address = format!("{scheme}://127.0.0.1:{api}");
    let data = folder.join(&name);
    std::fs::create_dir(&data)?;

    let config = folder.join(format!("{name}.hcl"));
    let text = format!(
        "storage \"raft\" {{\n  path = \"{}\"\n  node_id = \"{name}\"\n}}\n\
         listener \"tcp\" {{\n  address = \"127.0.0.1:{api}\"\n  cluster_address = \"127.0.0.1:{cluster}\"\n  {tls}\n}}\n\
         api_addr = \"{address}\"\ncluster_addr = \"https://127.0.0.1:{for_peers}\"\n",
        data.display()
    );
    let audit_section = match audit {
        Audit::Off => String::new(),
        Audit::File => format!(
            "audit \"file\" \"bench\" {{\n  options {{\n    file_path = \"{}\"\n  }}\n}}\n",
            folder.join(format!("{name}.audit.log")).display()
        ),
    };
    std::fs::write(&config, text + &audit_section)?;

    let mut arguments = site.wrapper(node);
    arguments.extend([
        program.into(),
        "server".into(),
        "-config".into(),
        config.into(),
        "-log-level=error".into(),
    ]);
    let process = Process::start(arguments, &folder.join(format!("{name}.log")))?;
    Ok(Node { name, address, process })
}

pub fn free_port() -> anyhow::Result<u16> {
    Ok(conclave_ports::unused(1)?[0])
}

/// Repeats `ask` until it returns true. An error counts as false until the time is up.
pub async fn eventually(
    what: &str,
    mut ask: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY;
    loop {
        let answer = ask().await;
        if matches!(answer, Ok(true)) {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(answer.err().unwrap_or_else(|| anyhow::anyhow!("still no")))
                .with_context(|| format!("{what}: not within {READY:?}"));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
