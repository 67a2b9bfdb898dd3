//! A program that uses a guarded key through `conclave run`, and asks the nodes for that key in between. The key's value
//! is a canary, so every answer is searched for it.

use std::fs::File;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use reqwest::Method;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};

use super::Shared;
use super::provider::Provider;
use super::witness::{Connection, Witness};
use crate::cluster::Cluster;
use crate::leaks;

/// The number of this client's random stream. No other client uses it.
const STREAM: u64 = 12_000_000;
const USE_TIMEOUT: Duration = Duration::from_secs(8);
const PROJECT: &str = "guarded";
/// The reads that describe the key's secret.
const READS: [&str; 4] = [
    "secret/data/guarded/dev/app",
    "secret/metadata/guarded/dev/app",
    "secret/subkeys/guarded/dev/app",
    "sys/projects/guarded",
];

pub struct KeyUser {
    connection: Connection,
    /// The address of the provider at the proxy of `conclave run`.
    base_url: String,
    placeholder: String,
    /// What the provider's response must look like.
    masked: String,
    _provider: Provider,
    /// `conclave run`, whose command ends when its input is closed.
    _run: Child,
}

impl KeyUser {
    /// Guards `value` for a new provider, and starts `conclave run` with that key.
    pub async fn start(
        cluster: &Cluster,
        shared: Arc<Shared>,
        value: &str,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let provider = Provider::start(cluster.net.clients_address(), value, shared.clone()).await?;
        let network = format!("{}/32", provider.address.ip());
        let outbound = json!({ "allowed_networks": network, "ca_cert": provider.authority });
        cluster.api(0).call(Method::POST, "sys/config/outbound", Some(&outbound)).await?;
        cluster.api(0).call(Method::POST, &format!("sys/projects/{PROJECT}"), Some(&json!({}))).await?;

        // The log is in the run's folder, which is searched for the canary.
        let log = File::create(cluster.folder().join("run.log"))?;
        let start = |arguments: &[&str]| {
            let mut command = Command::new(cluster.program());
            command.arg(arguments[0]).arg(format!("-project={PROJECT}")).args(&arguments[1..]);
            command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
            command.env("CONCLAVE_ADDR", shared.urls.join(",")).env("CONCLAVE_TOKEN", &shared.token);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log.try_clone()?).spawn()
        };

        let mut set = start(&["set", "-guard=openai", &format!("-guard={}", provider.address), "KEY"])?;
        set.stdin.take().context("no input")?.write_all(value.as_bytes()).await?;
        anyhow::ensure!(
            set.wait_with_output().await?.status.success(),
            "the key was not guarded: see run.log"
        );

        let mut run =
            start(&["run", "-offline-max=0", "--", "sh", "-c", "echo $OPENAI_BASE_URL $KEY; read -r _"])?;
        let mut line = String::new();
        BufReader::new(run.stdout.take().context("no output")?).read_line(&mut line).await?;
        let (base_url, placeholder) =
            line.trim().split_once(' ').context("run has not started: see run.log")?;

        Ok(Self {
            connection: Connection::new(0, shared, seed, STREAM)?,
            base_url: base_url.to_owned(),
            placeholder: placeholder.to_owned(),
            masked: "*".repeat(value.len()),
            _provider: provider,
            _run: run,
        })
    }

    /// Sends a request to the provider. It may fail, but must never show the key.
    async fn use_key(&self) -> reqwest::Result<()> {
        let shared = &self.connection.shared;
        let request = self.connection.http.post(format!("{}/uses/{}", self.base_url, shared.fresh_value()));
        let response = request.bearer_auth(&self.placeholder).timeout(USE_TIMEOUT).send().await?;
        for header in response.headers().values() {
            leaks::search_answer("the provider", header.as_bytes());
        }

        let is_success = response.status().is_success();
        let body = response.text().await?;
        leaks::search_answer("the provider", body.as_bytes());
        if is_success && body == self.masked {
            shared.guarded_uses.fetch_add(1, Ordering::Relaxed);
        } else if is_success {
            shared
                .violations
                .lock()
                .push("guarded keys: a response has ended cleanly, but is not whole".to_owned());
        }
        Ok(())
    }
}

impl Witness for KeyUser {
    const THINK_MAX: Duration = Duration::from_millis(300);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// The key is older than every backup, so no restore undoes it.
    fn forget(&mut self) {}

    async fn act(&mut self) {
        let _may_fail = self.use_key().await;
        let node = self.connection.node();
        let path = READS[self.connection.random.index(READS.len())];
        self.connection.ask(node, Method::GET, path, None).await;
    }
}
