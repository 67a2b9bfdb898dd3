//! A first start: empty nodes with one configuration form a cluster by themselves, while they crash, are cut off and lose
//! their disks.
//!
//! There must never be two clusters. One disk, drawn by the seed, is never emptied: with all gone, nothing could tell.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use conclave_node::config::Block;
use conclave_node::config::formation::{self, Blocks, Formation};
use conclave_node::health;
use conclave_node::raft::follower_lease::Thresholds;
use http::Method;
use serde_json::Value;

use crate::api::{Api, TROUBLE_US, url};
use crate::database::SimDatabase;
use crate::disk::SimDisk;
use crate::faults::Schedule;
use crate::host::{Host, SEAL_KEY, Settings, name};
use crate::net::Net;
use crate::random::Dice;
use crate::request;

const TICK_US: u64 = 1_000;
/// The nodes start within this time.
const STARTS_US: u64 = 800_000;
const EMPTYING_PAUSE_US: (u64, u64) = (200_000, 3_000_000);
/// How long the cluster may take to form once the faults are over.
const FORMING_US: u64 = 60_000_000;
/// A cluster without a majority for so long, without faults, has lost it with its disks.
const STUCK_US: u64 = 10_000_000;

/// A mount cannot be made twice, so a cluster whose request took effect twice would never serve.
const INITIALIZE: &str = r#"
initialize "first" {
  request "one" {
    operation = "update"
    path = "sys/mounts/one"
    data = { type = "kv" }
  }
  request "two" {
    operation = "update"
    path = "sys/mounts/two"
    data = { type = "kv" }
  }
}
"#;

/// What happened in first starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Counts {
    pub first_starts: u64,
    pub emptied_disks: u64,
    /// They ended with one cluster that all nodes serve.
    pub formed: u64,
    /// Emptied disks had left them in need of an operator, and they said so.
    pub left_waiting: u64,
}

struct FirstStart {
    now_us: u64,
    hosts: Vec<Host>,
    net: Arc<Net>,
    api: Arc<Api>,
    dice: Dice,
    /// The authority of the first cluster that had keys: founding again under the same id makes another.
    authority: Option<String>,
}

/// # Errors
/// The violation.
pub fn run(seed: u64, directory: &Path, counts: &mut Counts) -> Result<()> {
    let mut dice = Dice::new(!seed);
    let mut start = FirstStart::new(&mut dice, directory)?;
    let settings = Settings {
        snapshot_after_entries: 50,
        entries_kept: 10,
        follower_leases: Thresholds::default(),
        waits_as_default: false,
    };
    counts.first_starts += 1;
    let count = start.hosts.len() as u64;
    let (kept, empties) = (dice.range(0, count) as usize, dice.chance(700));
    let starts: Vec<_> = (0..count).map(|_| dice.range(0, STARTS_US)).collect();
    let mut schedule = Schedule::new(dice.split(), 0);
    let mut next_emptying_us = dice.range(EMPTYING_PAUSE_US.0, EMPTYING_PAUSE_US.1);
    while start.now_us < TROUBLE_US {
        for (host, _) in
            start.hosts.iter_mut().zip(&starts).filter(|(host, at)| host.lives == 0 && **at <= start.now_us)
        {
            host.start(&settings, start.now_us)?;
        }
        schedule.step(start.now_us, &mut start.hosts, &start.net, &settings)?;
        if empties && start.now_us >= next_emptying_us {
            next_emptying_us += dice.range(EMPTYING_PAUSE_US.0, EMPTYING_PAUSE_US.1);
            // The first node matters most.
            let victim = if dice.chance(400) { 0 } else { dice.range(0, count) as usize };
            if victim != kept {
                start.empty(victim, &settings)?;
                counts.emptied_disks += 1;
            }
        }
        start.tick()?;
    }
    schedule.end(start.now_us, &mut start.hosts, &start.net, &settings)?;
    start.net.heal();
    start.settle(counts)
}

fn formation(count: u64) -> Result<Formation> {
    let listed: String =
        (1..=count).map(|id| format!("retry_join {{ leader_api_addr = \"{}\" }}\n", url(id))).collect();
    let mut file = Block::from_hcl("simulated.hcl", &(listed + INITIALIZE))?;
    let blocks = Blocks {
        retry_join: file.blocks("retry_join")?,
        initialize: file.blocks("initialize")?,
        founding: Vec::new(),
    };
    Ok(formation::read(blocks, &mut Vec::new())?)
}

impl FirstStart {
    fn new(dice: &mut Dice, directory: &Path) -> Result<Self> {
        let (net, api, database) =
            (Net::new(dice.split()), Arc::new(Api::default()), SimDatabase::new(dice.split()));
        let count = if dice.chance(250) { 5 } else { 3 };
        let mut hosts = Vec::new();
        for node_id in 1..=count {
            let home = directory.join(name(node_id));
            std::fs::create_dir_all(&home)?;
            let disk = SimDisk::new(dice.split(), None);
            let mut host = Host::new(node_id, home, Arc::clone(&net), disk, Arc::clone(&database));
            host.formation = Some((formation(count)?, api.transport(node_id)));
            hosts.push(host);
        }
        std::fs::write(directory.join("seal-key"), SEAL_KEY)?;
        Ok(Self { now_us: 0, hosts, net, api, dice: dice.split(), authority: None })
    }

    /// Starts a node again with an empty disk; often where no other can be reached.
    fn empty(&mut self, at: usize, settings: &Settings) -> Result<()> {
        let node_id = self.hosts[at].node_id;
        if self.dice.chance(500) {
            for other in self.hosts.iter().map(|host| host.node_id).filter(|other| *other != node_id) {
                self.net.block(node_id, other);
                self.net.block(other, node_id);
            }
        }
        self.hosts[at].empty(SimDisk::new(self.dice.split(), None))?;
        self.hosts[at].start(settings, self.now_us)
    }

    fn tick(&mut self) -> Result<()> {
        self.now_us += TICK_US;
        let raft_id = |host: &Host| Some((host.node_id, host.node()?.tls.peer().ok()?.node_id));
        self.net.set_raft_ids(self.hosts.iter().filter_map(raft_id).collect::<BTreeMap<_, _>>());
        self.net.deliver(self.now_us);
        self.api.deliver(self.now_us, &self.hosts, &self.net, &mut self.dice)?;
        let first = self.dice.range(0, self.hosts.len() as u64) as usize;
        for at in 0..self.hosts.len() {
            let place = (first + at) % self.hosts.len();
            self.hosts[place].step(self.now_us)?;
        }
        for host in &self.hosts {
            let Some(node) =
                host.node().filter(|_| host.cluster().is_some_and(|cluster| !cluster.seal.is_sealed()))
            else {
                continue;
            };
            let identity = node.tls.identity();
            let first = self.authority.get_or_insert_with(|| identity.ca_pem().to_owned());
            ensure!(
                first == identity.ca_pem(),
                "two clusters: node {} is part of a second one",
                host.node_id
            );
        }
        Ok(())
    }

    /// Without faults, the cluster forms, unless emptied disks have taken its majority or its founder.
    fn settle(&mut self, counts: &mut Counts) -> Result<()> {
        let (deadline, mut last_majority_us) = (self.now_us + FORMING_US, self.now_us);
        let may_be_stuck = |hosts: &[Host]| counts.emptied_disks > 0 || hosts.iter().any(|host| host.lost);
        let problems = |hosts: &[Host]| -> Vec<_> {
            let present = hosts.iter().filter_map(|host| host.inside(health::problems));
            present.flatten().map(|problem| problem.message()).collect()
        };
        let votes = |host: &Host| {
            host.cluster().is_some_and(|cluster| cluster.other_voters().len() + 1 == cluster.members().len())
        };
        while !(problems(&self.hosts).is_empty() && self.hosts.iter().filter(|host| !host.lost).all(votes)) {
            if self.hosts.iter().any(|host| {
                host.inside(|node| node.cluster().is_some_and(|cluster| !cluster.is_cut_off())) == Some(true)
            }) {
                last_majority_us = self.now_us;
            }
            if may_be_stuck(&self.hosts) && self.now_us > last_majority_us + STUCK_US {
                let said = problems(&self.hosts).join(" | ");
                let has_remedy = ["operator recover", "empty their data", "no majority"]
                    .iter()
                    .any(|text| said.contains(text));
                ensure!(has_remedy, "the nodes wait without saying what to do: {said}");
                counts.left_waiting += 1;
                return Ok(());
            }
            if self.now_us > deadline {
                bail!("the cluster does not form: {}", problems(&self.hosts).join(" | "));
            }
            (0..50).try_for_each(|_| self.tick())?;
        }
        counts.formed += 1;
        self.check_root_token(deadline + FORMING_US)
    }

    fn check_root_token(&mut self, deadline: u64) -> Result<()> {
        let host = self.hosts.iter().find(|host| !host.lost).context("all nodes are lost")?;
        let slot = host.ask(request::call(&Method::GET, "sys/mounts", &[], &Value::Null)?);
        while self.now_us < deadline {
            let status = slot.lock().as_ref().map(|answer| answer.status);
            if let Some(status) = status {
                ensure!(status == 403, "the root token of a cluster that serves is answered with {status}");
                return Ok(());
            }
            self.tick()?;
        }
        bail!("a request is not answered")
    }
}
