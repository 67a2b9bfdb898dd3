//! Real agents that write files for applications while the cluster is broken, and are broken themselves.
//! [`conclave_oracle::delivery`] judges what the applications had.

mod agent;
mod observer;

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use conclave_oracle::delivery::{self, GRACE_US};
use jiff::Timestamp;
use reqwest::Method;
use serde::Serialize;
use serde_json::json;

use crate::cluster::Cluster;
use crate::database::Database;
use crate::logs;
use crate::percentiles::percentiles;
use agent::{Agent, LOGINS};
use observer::Memory;

pub use agent::PROFILES;
pub use observer::Observer;

/// The pause between two looks at an agent's files.
const PAUSE: Duration = Duration::from_millis(400);
/// The longest pause when clients are slowed down. The oracle would count only a part of a longer pause.
const PAUSE_MAX: Duration = Duration::from_millis(1600);
/// How long applications may wait for all their credentials after the last fault. This is long enough for the
/// oracle to decide.
const SETTLED_MAX: Duration = Duration::from_micros(3 * GRACE_US);
const US_PER_MS: u64 = 1_000;

pub struct Agents {
    pub all: Vec<Observer>,
    began: Timestamp,
}

/// How quickly applications had what they need.
#[derive(Debug, Default, Clone, Serialize)]
pub struct Delivered {
    pub samples: u64,
    pub recoveries_ms: Vec<u64>,
    pub from_cache_ms: Vec<u64>,
}

impl Agents {
    /// Starts one agent for each profile. The database must already be configured.
    pub async fn start(cluster: &Cluster, database: Option<&Arc<Database>>) -> anyhow::Result<Self> {
        let nodes: Vec<_> = (0..cluster.nodes()).map(|node| cluster.api(node)).collect();
        let urls: Vec<_> = (0..cluster.nodes()).map(|node| cluster.url(node)).collect();
        nodes[0].call(Method::POST, &format!("sys/auth/{LOGINS}"), Some(&json!({"type": "approle"}))).await?;

        let began = Timestamp::now();
        let clock = Instant::now();
        let mut all = Vec::new();
        for profile in &PROFILES {
            let places = (cluster.program(), cluster.folder());
            let agent = Agent::start(profile, places, (&nodes[0], &urls), database.is_some()).await?;
            all.push(Observer::new(agent, nodes.clone(), database.cloned(), clock));
        }
        Ok(Self { all, began })
    }

    /// Looks at all files until `stop` is set and the applications have everything, then ends the agents. Returns the
    /// violations that the oracle cannot see in the samples, such as an agent that has exited.
    pub async fn observe(&self, stop: &AtomicBool, slower: u32) -> anyhow::Result<Vec<String>> {
        let each = self.all.iter().map(|observer| observe(observer, stop, PAUSE_MAX.min(PAUSE * slower)));
        Ok(futures::future::try_join_all(each).await?.concat())
    }

    /// Keeps each agent's samples in its folder, and judges them and its log.
    pub fn judge(&self) -> anyhow::Result<(Delivered, Vec<String>)> {
        let (mut delivered, mut violations) = (Delivered::default(), Vec::new());
        for observer in &self.all {
            let (agent, samples) = (&observer.agent, observer.samples());
            let lines: Result<Vec<_>, _> = samples.iter().map(serde_json::to_string).collect();
            std::fs::write(agent.folder().join("samples.jsonl"), lines?.join("\n"))?;

            let verdict = delivery::judge(&samples);
            let (name, began) = (agent.profile.name, self.began);
            violations.extend(
                verdict.violations.iter().map(|found| format!("{name} (started {began:.0}): {found}")),
            );
            violations.extend(logs::search(&agent.log(), &[])?);

            let in_ms = |times: Vec<u64>| times.iter().map(|us| us / US_PER_MS).collect();
            delivered.add(Delivered {
                samples: samples.len() as u64,
                recoveries_ms: in_ms(verdict.recoveries_us),
                from_cache_ms: in_ms(verdict.from_cache_us),
            });
        }
        Ok((delivered, violations))
    }

    /// Removes the agents' folders of a run.
    pub fn remove(run: &Path) -> std::io::Result<()> {
        PROFILES
            .iter()
            .map(|profile| run.join(profile.name))
            .filter(|folder| folder.exists())
            .try_for_each(std::fs::remove_dir_all)
    }
}

/// Does the work of [`Agents::observe`] for one agent.
async fn observe(observer: &Observer, stop: &AtomicBool, pause: Duration) -> anyhow::Result<Vec<String>> {
    let name = observer.agent.profile.name;
    let mut memory = Memory::default();
    let mut violations = Vec::new();
    let mut stopped = None;

    loop {
        if let Some(how) = observer.agent.revive()?
            && violations.is_empty()
        {
            violations.push(format!("{name} ended by itself ({how})"));
        }

        let has_all = observer.look(&mut memory).await;
        if stop.load(Ordering::Relaxed) {
            if has_all {
                break;
            }
            if stopped.get_or_insert_with(Instant::now).elapsed() > SETTLED_MAX {
                violations.push(format!(
                    "{name}: its application lacks something {SETTLED_MAX:?} after the last fault"
                ));
                break;
            }
        }
        tokio::time::sleep(pause).await;
    }

    observer.agent.stop().await?;
    Ok(violations)
}

impl Delivered {
    pub fn add(&mut self, other: Self) {
        self.samples += other.samples;
        self.recoveries_ms.extend(other.recoveries_ms);
        self.from_cache_ms.extend(other.from_cache_ms);
    }

    pub fn write_markdown(&self, text: &mut String) -> std::fmt::Result {
        write!(text, "The files of agents were tried {} times.", self.samples)?;
        for (times, what) in [
            (
                &self.recoveries_ms,
                "a credential that was dead, old or missing was replaced, while the cluster served for",
            ),
            (&self.from_cache_ms, "a file came from the cache, without a cluster, after"),
        ] {
            if !times.is_empty() {
                let (count, (p50, _, max)) = (times.len(), percentiles(times));
                write!(text, " {count} times {what} p50 {p50} ms, at most {max} ms.")?;
            }
        }
        writeln!(text, "\n")
    }
}
