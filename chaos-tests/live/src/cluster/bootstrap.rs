//! Makes a cluster: the first node initialises it, the others join and vote.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Clocks, Cluster, ClusterOptions, Health, Keys, name};
use crate::net::Net;

/// How long each step may take on a machine that has much else to do.
const STEP_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(100);
const CONNECT_MAX: Duration = Duration::from_secs(1);
const SHARES: u64 = 3;
const THRESHOLD: u64 = 2;

impl Cluster {
    /// Creates a cluster, and returns when all nodes serve and the intended voters vote.
    pub async fn bootstrap(
        net: Arc<Net>,
        program: &Path,
        folder: &Path,
        options: ClusterOptions,
    ) -> anyhow::Result<Self> {
        let nodes = net.nodes();
        let ClusterOptions { disks, syncs, environment, bends_clocks, heal_max, limits_files, has_points } =
            options;
        let clocks = bends_clocks.then(|| Clocks::new(folder, nodes).map(Arc::new)).transpose()?;
        let http =
            reqwest::Client::builder().no_proxy().tls_certs_only([]).connect_timeout(CONNECT_MAX).build()?;

        let cluster = Self {
            net,
            program: program.to_owned(),
            folder: folder.to_owned(),
            environment: Mutex::new(environment),
            http,
            clocks,
            heal_max,
            processes: (0..nodes).map(|_| Mutex::new(None)).collect(),
            conditions: (0..nodes).map(|_| Mutex::default()).collect(),
            disks,
            syncs,
            keys: Mutex::default(),
            deaths: Mutex::default(),
            crashed: Mutex::default(),
            limits_files,
            has_points,
        };

        cluster.begin().await?;
        Ok(cluster)
    }

    /// Forms a cluster with new keys from nodes that have no data.
    pub(super) async fn begin(&self) -> anyhow::Result<()> {
        self.start(0, None)?;
        self.await_health(0, |health| health == Health::NotInitialized).await?;
        let body = json!({"secret_shares": SHARES, "secret_threshold": THRESHOLD});
        let answer = self.founder(0).call(Method::PUT, "sys/init", Some(&body)).await?;
        let shares = answer["keys_base64"].as_array().cloned().unwrap_or_default();
        *self.keys.lock() = Keys {
            root_token: answer["root_token"].as_str().context("init gave no root token")?.to_owned(),
            shares: shares.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        };

        self.await_health(0, |health| health == Health::Sealed).await?;
        self.unseal(0).await?;
        self.await_health(0, |health| health == Health::Leads).await?;

        for node in 1..self.nodes() {
            let answer = self.api(0).call(Method::POST, "sys/cluster/join-token", None).await?;
            let token = answer["data"]["token"].as_str().context("no join token")?.to_owned();
            self.start(node, Some((&self.url(0), &token)))?;
        }
        for node in 1..self.nodes() {
            self.await_health(node, Health::serves).await?;
        }
        self.await_voters().await
    }

    pub async fn await_health(&self, node: usize, good: impl Fn(Health) -> bool) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut health = Health::Away;
        while began.elapsed() < STEP_MAX {
            health = self.api(node).health().await;
            if good(health) {
                return Ok(());
            }
            self.note_deaths();
            if let Some(death) = self.deaths().first() {
                anyhow::bail!("{death}; see {}", self.log(node).display());
            }
            tokio::time::sleep(POLL).await;
        }
        anyhow::bail!("{} is {health:?} after {STEP_MAX:?}; see {}", name(node), self.log(node).display())
    }

    /// Waits until all intended voters vote. A joined node becomes a voter when it has caught up.
    async fn await_voters(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        while began.elapsed() < STEP_MAX {
            if self.voters().await + self.voteless() == self.nodes() {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        anyhow::bail!("not all nodes vote after {STEP_MAX:?}")
    }
}
