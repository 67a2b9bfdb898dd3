//! What a process takes of its machine at one moment, and how quickly it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

use anyhow::Context as _;
use reqwest::Method;
use serde::Serialize;
use serde_json::{Value, json};

use crate::cluster::{Api, Cluster, metric_in};
use crate::percentiles::percentiles;

const KIB: f64 = 1024.0;
pub const MIB: f64 = KIB * KIB;
/// The number of requests whose median time is one sample.
const PROBES: usize = 9;
/// The state is on disk as itself, and as a snapshot.
const COPIES_ON_DISK: f64 = 2.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Quantity {
    Memory,
    Disk,
    State,
    Files,
    Threads,
    Read,
    Write,
}

impl Quantity {
    pub const ALL: [Self; 7] =
        [Self::Memory, Self::Disk, Self::State, Self::Files, Self::Threads, Self::Read, Self::Write];

    pub fn title(self) -> &'static str {
        match self {
            Self::Memory => "memory (MiB)",
            Self::Disk => "disk (MiB)",
            Self::State => "state (MiB)",
            Self::Files => "open files",
            Self::Threads => "threads",
            Self::Read => "read (ms)",
            Self::Write => "write (ms)",
        }
    }
}

/// All samples of one node or agent.
pub struct Series {
    pub name: String,
    /// Whether the node or agent must keep one process throughout the run.
    pub is_lasting: bool,
    pub samples: Vec<Sample>,
}

#[derive(Default, Serialize)]
pub struct Sample {
    pub at_s: f64,
    pub pid: u32,
    pub values: BTreeMap<Quantity, f64>,
    /// The part of a value that the stored data accounts for.
    pub causes: BTreeMap<Quantity, f64>,
}

impl Sample {
    pub fn of_process(pid: Option<u32>, data: Option<&Path>, at_s: f64) -> anyhow::Result<Self> {
        let pid = pid.context("it does not run")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let field = |name: &str| {
            let rest = status.lines().find_map(|line| line.strip_prefix(name));
            let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
            number.with_context(|| format!("its status has no {name}"))
        };

        let mut values = BTreeMap::from([
            // The program's own pages are left out, because they come and go with the machine's page cache.
            (Quantity::Memory, (field("RssAnon:")? + field("VmSwap:")?) / KIB),
            (Quantity::Threads, field("Threads:")?),
            (Quantity::Files, std::fs::read_dir(format!("/proc/{pid}/fd"))?.count() as f64),
        ]);
        if let Some(data) = data {
            values.insert(Quantity::Disk, bytes_below(data, &mut BTreeSet::new())? as f64 / MIB);
        }
        Ok(Self { at_s, pid, values, causes: BTreeMap::new() })
    }

    pub async fn of_node(cluster: &Cluster, node: usize, at_s: f64) -> anyhow::Result<Self> {
        let mut sample = Self::of_process(cluster.pid(node), Some(&cluster.data(node)), at_s)?;
        let api = cluster.api(node);
        let metrics = api.text("sys/metrics?format=prometheus").await?;

        let mib = |names: &[&str]| -> f64 {
            names
                .iter()
                .map(|name| metric_in(&metrics, &format!("conclave_rocksdb_{name}_bytes")) / MIB)
                .sum()
        };
        let state = mib(&["state_files", "state_memtables"]);
        let indexes = mib(&["state_table_readers"]);
        sample.causes.extend([(Quantity::Memory, indexes), (Quantity::Disk, state * COPIES_ON_DISK)]);

        let secret = format!("secret/data/harness/probe-{node}");
        let write = median_ms(&api, Method::POST, &secret, Some(&json!({"data": {"value": 0}}))).await?;
        let read = median_ms(&api, Method::GET, &secret, None).await?;
        sample.values.extend([(Quantity::State, state), (Quantity::Write, write), (Quantity::Read, read)]);
        Ok(sample)
    }
}

/// The time of the newest sample.
pub fn end_s(all: &[Series]) -> f64 {
    all.iter().filter_map(|series| series.samples.last()).map(|sample| sample.at_s).fold(0.0, f64::max)
}

async fn median_ms(api: &Api, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<f64> {
    let mut times_us = Vec::new();
    for _ in 0..PROBES {
        let sent = Instant::now();
        api.call(method.clone(), path, body).await?;
        times_us.push(u64::try_from(sent.elapsed().as_micros())?);
    }
    Ok(percentiles(&times_us).0 as f64 / 1000.0)
}

/// Returns the size of all files below `folder`. A file with several links counts once, and a file that is
/// deleted meanwhile does not count.
fn bytes_below(folder: &Path, seen: &mut BTreeSet<u64>) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)?.flatten() {
        match entry.metadata() {
            Ok(found) if found.is_dir() => bytes += bytes_below(&entry.path(), seen).unwrap_or(0),
            Ok(found) if seen.insert(found.ino()) => bytes += found.len(),
            _ => {}
        }
    }
    Ok(bytes)
}
