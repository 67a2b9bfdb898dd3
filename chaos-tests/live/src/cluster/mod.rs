//! Runs a cluster of real servers, each in its own network namespace, and starts, kills, pauses and heals them.

mod api;
mod bootstrap;
mod condition;
mod crash;
mod environment;
mod lost;
mod member;
mod process;
mod recovery;

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use conclave_faults::Checker;
use conclave_stress::syncs::Syncs;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};

use crate::clocks::Clocks;
use crate::disk::Disks;
use crate::net::Net;
use crate::node::name;
use condition::{Condition, Spoiled};
pub use process::Process;

pub use api::{API_PORT, Api, Health, Probe, ROTATE_ROOT, SNAPSHOT, metric_in};
pub use condition::minority;
pub use crash::Way;
pub use environment::{NON_VOTER, SPARE, Variable};

/// Port for the other nodes, in each node's namespace.
const CLUSTER_PORT: u16 = 8201;
/// A node's limit of open files, where the run sets one. It is the usual default of a system.
pub const OPEN_FILES_MAX: usize = 1_024;
/// Each node's audit log. A node that cannot write it answers no request.
pub const AUDIT_LOG: &str = "audit.log";
/// If the run's folder has this configuration file, it replaces the default audit settings.
pub const AUDIT_CONFIG: &str = "audit.toml";
/// How long the harness waits for a node to join, or to be unsealed by its peers, before it steps in as an
/// operator would.
const PEERS_UNSEAL: Duration = Duration::from_secs(5);
/// A damaged node has this long to notice it and to rejoin before the harness replaces it.
const REJOINS: Duration = Duration::from_secs(20);
/// The harness leaves a joining node alone for this long.
const JOINING_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);
/// The secret that the harness writes when all nodes serve again.
const HEALED: &str = "secret/data/harness/healed";
/// Longest wait until a stopped process has come back from the kernel: a sync on a busy disk takes its time.
const REST_MAX: Duration = Duration::from_secs(20);
const REST_POLL: Duration = Duration::from_millis(1);
/// The values of `--snapshot-after-entries` and `--entries-kept`. They are low, so that snapshots are made
/// and sent during faults.
const SNAPSHOTS: (&str, &str) = ("500", "100");
/// The same two numbers for runs with fail points. They are so low that every step of a snapshot happens
/// every second.
const CRASH_SNAPSHOTS: (&str, &str) = ("60", "10");

/// A cluster's settings besides its network.
pub struct ClusterOptions {
    pub disks: Disks,
    pub syncs: Option<Syncs>,
    pub environment: Vec<Variable>,
    pub bends_clocks: bool,
    /// How long it may take from the end of the faults until all nodes serve.
    pub heal_max: Duration,
    /// Whether each node's open files are limited to [`OPEN_FILES_MAX`].
    pub limits_files: bool,
    /// The servers have fail points.
    pub has_points: bool,
}

/// The root token and key shares of the cluster.
#[derive(Clone, Default)]
struct Keys {
    root_token: String,
    shares: Vec<String>,
}

pub struct Cluster {
    pub net: Arc<Net>,
    program: PathBuf,
    folder: PathBuf,
    environment: Mutex<Vec<Variable>>,
    http: reqwest::Client,
    clocks: Option<Arc<Clocks>>,
    /// How long a cluster that was healed may take until all nodes serve.
    heal_max: Duration,
    /// Each node's process, or `None` while the node is down.
    processes: Vec<Mutex<Option<Process>>>,
    conditions: Vec<Mutex<Condition>>,
    /// Declared after the processes, which use the disks: fields are dropped in order.
    pub disks: Disks,
    syncs: Option<Syncs>,
    keys: Mutex<Keys>,
    /// A description of each server that exited although nobody killed it.
    deaths: Mutex<Vec<String>>,
    /// When nodes ended at fail points.
    crashed: Mutex<Vec<Instant>>,
    limits_files: bool,
    /// Whether servers look for fail points all the time.
    has_points: bool,
}

impl Cluster {
    pub fn nodes(&self) -> usize {
        self.processes.len()
    }

    /// How many nodes join without a vote.
    fn voteless(&self) -> usize {
        self.environment.lock().iter().filter(|set| [NON_VOTER, SPARE].contains(&set.name.as_str())).count()
    }

    pub fn token(&self) -> String {
        self.keys.lock().root_token.clone()
    }

    pub fn shares(&self) -> Vec<String> {
        self.keys.lock().shares.clone()
    }

    /// The nodes' clocks, if the run bends them.
    pub fn clocks(&self) -> Option<&Arc<Clocks>> {
        self.clocks.as_ref()
    }

    pub fn syncs(&self) -> anyhow::Result<&Syncs> {
        self.syncs.as_ref().context("the run does not delay syncs")
    }

    pub fn heal_max(&self) -> Duration {
        self.heal_max
    }

    pub fn api(&self, node: usize) -> Api {
        Api::new(self.http.clone(), self.url(node), self.token())
    }

    /// A client that may initialise the new node, although it is on another network.
    pub fn founder(&self, node: usize) -> Api {
        let token = std::fs::read_to_string(self.data(node).join("init-token")).unwrap_or_default();
        self.api(node).with_token(token.trim())
    }

    pub fn url(&self, node: usize) -> String {
        format!("http://{}:{API_PORT}", self.net.address(node))
    }

    /// The folder for the run's logs and reports.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn log(&self, node: usize) -> PathBuf {
        self.folder.join(format!("{}.log", name(node)))
    }

    pub fn data(&self, node: usize) -> PathBuf {
        self.disks.data(node)
    }

    /// The node's audit log.
    pub fn audit_log(&self, node: usize) -> PathBuf {
        self.disks.audit_dir(node).join(AUDIT_LOG)
    }

    /// The server under test.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Returns the node that reports itself as leader. If several do, this returns the first, because they
    /// cannot be told apart.
    pub async fn leader(&self) -> Option<usize> {
        let asked = (0..self.nodes()).map(|node| async move { self.api(node).health().await });
        let healths = futures::future::join_all(asked).await;
        healths.iter().position(|health| *health == Health::Leads)
    }

    /// Starts the node's server, unless it runs, or a fault holds its disk and starts it later.
    pub fn start(&self, node: usize, join: Option<(&str, &str)>) -> anyhow::Result<()> {
        if self.is_taken(node) { Ok(()) } else { self.launch(node, join) }
    }

    /// Starts the node's server on behalf of the fault that holds its disk.
    pub fn start_taken(&self, node: usize) -> anyhow::Result<()> {
        self.launch(node, None)
    }

    /// Returns the path of a configuration file that the node starts with, if the file exists.
    pub fn config_file(&self, node: usize) -> PathBuf {
        self.log(node).with_extension("hcl")
    }

    fn launch(&self, node: usize, join: Option<(&str, &str)>) -> anyhow::Result<()> {
        let mut process = self.processes[node].lock();
        if process.is_some() {
            return Ok(());
        }

        let wrapper = self.syncs.iter().flat_map(|syncs| syncs.wrapper(node));
        let limit =
            self.limits_files.then(|| ["prlimit".into(), format!("--nofile={OPEN_FILES_MAX}").into()]);
        let line: Vec<_> =
            wrapper.chain(limit.into_iter().flatten()).chain([self.program.clone().into()]).collect();
        let mut command = self.net.command(node, Path::new(&line[0]));
        command.args(&line[1..]);

        command.args(["server", "--tls-disable", "--node-name", &name(node), "--data-dir"]);
        command.arg(self.data(node));
        command.args(["--stale-max-s", "3600"]);
        command.arg("--audit-dir").arg(self.disks.audit_dir(node));
        match self.folder.join(AUDIT_CONFIG) {
            config if config.exists() => command.arg("--config").arg(config),
            _ => command.args(["--audit-file", AUDIT_LOG]),
        };

        let (address, home) = (self.net.address(node), self.net.home(node));
        command.args(["--api-listen", &format!("{address}:{API_PORT}"), "--api-addr", &self.url(node)]);
        let cluster = format!("{home}:{CLUSTER_PORT}");
        command.args(["--cluster-listen", &cluster, "--cluster-addr", &cluster]);

        // Nodes without a vote may be in a far site, which could not follow so short a log.
        let (entries, kept) =
            if self.has_points && self.voteless() == 0 { CRASH_SNAPSHOTS } else { SNAPSHOTS };
        command.args(["--snapshot-after-entries", entries, "--entries-kept", kept]);

        if let Some(clocks) = &self.clocks {
            clocks.bend(&mut command, node);
        }
        for variable in self.environment.lock().iter().filter(|variable| variable.is_for(node)) {
            command.env(&variable.name, &variable.value);
        }
        if self.has_points {
            command.env(crash::POINTS_FILE, self.points_file(node));
        }
        if self.config_file(node).exists() {
            command.arg("--config").arg(self.config_file(node));
        }
        if let Some((member, token)) = join {
            command.env("CONCLAVE_JOIN_ADDR", member);
            if !token.is_empty() {
                command.env("CONCLAVE_JOIN_TOKEN", token);
            }
        }

        *process = Some(Process::start(command, &self.log(node))?);
        Ok(())
    }

    /// Sends SIGKILL, and returns whether this signal ended the process.
    pub async fn kill(&self, node: usize) -> anyhow::Result<bool> {
        let process = self.processes[node].lock().take();
        match process {
            Some(process) => process.kill().await,
            None => Ok(false),
        }
    }

    /// Sends SIGTERM, and fails unless the process exits successfully.
    pub async fn terminate(&self, node: usize) -> anyhow::Result<()> {
        let process = self.processes[node].lock().take();
        let status = process.with_context(|| format!("{} does not run", name(node)))?.terminate().await?;
        anyhow::ensure!(status.success(), "{} did not stop in order ({status})", name(node));
        Ok(())
    }

    pub fn pid(&self, node: usize) -> Option<u32> {
        self.processes[node].lock().as_ref().map(Process::id)
    }

    /// Sends SIGSTOP, and returns whether the process has stopped.
    pub async fn pause(&self, node: usize) -> anyhow::Result<bool> {
        match self.processes[node].lock().as_mut() {
            Some(process) => process.pause()?,
            None => return Ok(false),
        }
        tokio::time::sleep(POLL).await;
        Ok(self.processes[node].lock().as_ref().is_some_and(Process::is_stopped))
    }

    /// Sends SIGSTOP to the node, if it runs, before its disk is taken away. The kernel may report a sync as
    /// done when the disk went away in that very moment, and a stopped process cannot pass that on.
    pub fn halt(&self, node: usize) -> anyhow::Result<()> {
        self.processes[node].lock().as_mut().map_or(Ok(()), Process::pause)
    }

    /// Waits after [`Cluster::halt`] until the process does nothing any more, not even in the kernel.
    pub async fn rest(&self, node: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        while !self.processes[node].lock().as_ref().is_none_or(Process::is_at_rest) {
            anyhow::ensure!(began.elapsed() < REST_MAX, "{} does not stand still", name(node));
            tokio::time::sleep(REST_POLL).await;
        }
        Ok(())
    }

    /// Returns a pidfd of the node's present process. Signals sent through it can never reach a later
    /// process.
    pub fn pidfd(&self, node: usize) -> Option<OwnedFd> {
        self.processes[node].lock().as_ref()?.pidfd()
    }

    pub fn resume(&self, node: usize) -> anyhow::Result<()> {
        match self.processes[node].lock().as_mut() {
            Some(process) if process.is_paused() => process.resume(),
            _ => Ok(()),
        }
    }

    /// Restarts one node after another, with further variables.
    pub async fn restart_with(&self, variables: &[Variable]) -> anyhow::Result<()> {
        self.environment.lock().extend_from_slice(variables);
        for node in (0..self.nodes()).filter(|node| variables.iter().any(|variable| variable.is_for(*node))) {
            self.terminate(node).await?;
            self.heal().await?;
        }
        Ok(())
    }

    /// Ends every fault and waits until all nodes serve; returns how long that took.
    pub async fn heal(&self) -> anyhow::Result<Duration> {
        let began = Instant::now();
        self.net.mend_all().await?;
        if let Some(clocks) = &self.clocks {
            clocks.right_all()?;
        }
        self.note_deaths();
        for node in 0..self.nodes() {
            self.resume(node)?;
            self.start(node, None)?;
        }

        let mut healths = Vec::new();
        let mut helped = vec![began; self.nodes()];
        while began.elapsed() < self.heal_max {
            healths.clear();
            for (node, helped) in helped.iter_mut().enumerate() {
                if self.is_excused(node) {
                    // A disk fault may end the server later than the fault itself.
                    self.start(node, None)?;
                }
                let health = self.api(node).health().await;
                if self.help(node, health, helped.elapsed(), *helped > began).await {
                    *helped = Instant::now();
                }
                healths.push(health);
            }

            let leaders = healths.iter().filter(|health| **health == Health::Leads).count();
            let all_serve = leaders == 1 && healths.iter().all(|health| health.serves());
            let votes = all_serve && self.voters().await == self.nodes();
            if votes && self.tolerates().await == minority(self.nodes()) && self.commits().await {
                self.end_excuses();
                return Ok(began.elapsed());
            }

            self.note_deaths();
            tokio::time::sleep(POLL).await;
        }

        let voters = self.voters().await;
        anyhow::bail!(
            "{}: not all nodes serve and vote {:?} after every fault has ended: {healths:?}, {voters} voters",
            Checker::AllServed,
            self.heal_max
        )
    }

    /// Returns whether a write can be committed. If so, every earlier membership change is committed too. In
    /// the middle of such a change, a cluster that was smaller may still need each of its nodes.
    async fn commits(&self) -> bool {
        let Some(leader) = self.leader().await else { return false };
        let body = json!({"data": {"value": 0}});
        self.api(leader).call(Method::POST, HEALED, Some(&body)).await.is_ok()
    }

    /// Applies the operator's remedy to a node that does not come back by itself. Returns whether a remedy was
    /// tried. If so, the caller restarts `waited`, so that the remedy has time to work before it is repeated.
    async fn help(&self, node: usize, health: Health, waited: Duration, again: bool) -> bool {
        let helped = match health {
            _ if self.spoiled(node) == Some(Spoiled::Untrusted) => {
                // A node that has noticed its lost data heals by itself. One that serves without
                // having noticed does not.
                if self.was_taken_back(node) {
                    self.note_replaced(node);
                    return false;
                }
                if !health.serves() && waited < REJOINS {
                    if self.asks_for_shares(node) {
                        drop(self.unseal(node).await);
                    }
                    return false;
                }
                self.replace(node).await
            }
            _ if waited < PEERS_UNSEAL => return false,
            Health::Sealed => self.unseal(node).await,
            // The node was removed, and joining again failed because of another fault.
            Health::Removed | Health::NotInitialized if !again || waited >= JOINING_MAX => {
                self.join_again(node).await
            }
            _ => return false,
        };

        // A remedy may fail because of another fault. It is then tried again.
        drop(helped);
        true
    }

    /// Gives shares until the node is unsealed.
    pub async fn unseal(&self, node: usize) -> anyhow::Result<()> {
        for share in self.shares() {
            let answer =
                self.api(node).call(Method::PUT, "sys/unseal", Some(&json!({ "key": share }))).await?;
            if answer["sealed"] == Value::Bool(false) {
                return Ok(());
            }
        }
        anyhow::bail!("{} is still sealed after all shares", name(node))
    }

    /// Ends all servers, so that nothing writes to their folders any more.
    pub async fn stop(&self) -> anyhow::Result<()> {
        for node in 0..self.nodes() {
            self.kill(node).await?;
        }
        Ok(())
    }
}

/// The program's version and commit, as it prints them.
pub fn version(program: &Path) -> String {
    let output = std::process::Command::new(program).arg("--version").output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}
