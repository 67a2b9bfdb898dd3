//! A cluster with very many secrets: its memory and disk use, how long a restart and a takeover take, and how a new node joins it over a
//! long link that breaks.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::arguments::Arguments;
use crate::cluster::{Audit, Cluster, Site, eventually};
use crate::failover;
use crate::http::Api;
use crate::relay::Link;
use crate::report::{NONE, Report, mebibytes, thousands};
use crate::say;

/// Requests in flight while the secrets are written or read.
const AT_ONCE: u64 = 64;
/// Secrets that are written between two lines of progress.
const STEP: u64 = 500_000;
/// Secrets that are read: enough to fill a node's caches.
const READS_MAX: u64 = 300_000;
/// Secrets whose values are checked at the new node.
const CHECKED: u64 = 1_000;
/// Kills of the leader, in the empty and in the full cluster.
const KILLS: u32 = 5;
/// How long the link stays broken each time.
const OUTAGE: Duration = Duration::from_secs(2);
const JOIN_MAX: Duration = Duration::from_secs(3600);
const POLL: Duration = Duration::from_millis(100);

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let (secrets, of) = (arguments.secrets, format!("{} secrets", thousands(arguments.secrets as f64)));
    let mut cluster = Cluster::conclave(&arguments.conclave, Audit::Off).await?;
    report.takeover("0 secrets", &failover::kill_repeatedly(&mut cluster, KILLS).await?);
    let mut row = |what: &str, value: String| {
        // A run may take an hour, so a later failure must not cost this figure.
        say(format_args!("{of}: {what}: {value}"));
        report.row([&format!("{of}: {what}"), &value, NONE, NONE, NONE]);
    };
    row("time to write them", format!("{} s", fill(&cluster, secrets).await?.as_secs()));
    row("reads all over them, /s", thousands(read_all_over(&cluster, secrets).await?));
    row("peak memory, largest node", mebibytes(peak_bytes(&cluster)?));
    row("disk a node, with log", mebibytes(size_bytes(cluster.data_folder())? / cluster.nodes.len() as u64));
    let restart = restart_follower(&mut cluster, secrets).await?;
    row("killed node started until its first linearizable read", format!("{} ms", restart.as_millis()));
    let takeover = failover::kill_repeatedly(&mut cluster, KILLS).await?;
    join(&mut cluster, arguments, row).await?;
    report.takeover(&of, &takeover);
    cluster.stop();
    Ok(())
}

async fn fill(cluster: &Cluster, secrets: u64) -> anyhow::Result<Duration> {
    let started = Instant::now();
    for first in (0..secrets).step_by(STEP as usize) {
        let (seconds, peak) = (started.elapsed().as_secs(), mebibytes(peak_bytes(cluster)?));
        say(format_args!("Conclave: {first} of {secrets} secrets after {seconds} s, with {peak}"));
        let secret = move |number: u64| (path_of(first + number), json!({"data": value_of(first + number)}));
        let written = cluster.put_many(cluster.leader().await?, AT_ONCE, STEP.min(secrets - first), secret);
        written.await.context("cannot write the secrets")?;
    }
    Ok(started.elapsed())
}

/// Reads a second at the leader, each of another secret.
async fn read_all_over(cluster: &Cluster, secrets: u64) -> anyhow::Result<f64> {
    let (api, reads) = (cluster.api(cluster.leader().await?), secrets.min(READS_MAX));
    let started = Instant::now();
    api.many(AT_ONCE, reads, move |number| (path_of(number * secrets / reads), None)).await?;
    Ok(reads as f64 / started.elapsed().as_secs_f64())
}

/// A non-voter joins while a client writes without pause.
async fn join(
    cluster: &mut Cluster,
    arguments: &Arguments,
    mut row: impl FnMut(&str, String),
) -> anyhow::Result<()> {
    let link = Link::new(Duration::from_millis(arguments.far_ms), 0);
    let mut site = Site { link: Some(link.clone()), ..Site::default() };
    let (leader, started) = (cluster.api(cluster.leader().await?), Instant::now());
    let new = cluster.add_non_voter(&arguments.conclave, &mut site).await?;
    let (api, node) = (cluster.api(new), &cluster.nodes[new]);
    let (mut breaks, mut writes) = (0_u32, Vec::new());
    let joins = async {
        while !api.get(&path_of(0)).await.is_ok_and(|answer| answer.status == 200) {
            tokio::time::sleep(POLL).await;
        }
    };
    let joins_while_it_breaks = async {
        let mut joins = std::pin::pin!(joins);
        while tokio::time::timeout(Duration::from_secs(arguments.link_seconds), &mut joins).await.is_err() {
            anyhow::ensure!(
                started.elapsed() < JOIN_MAX,
                "the node has not joined:\n{}",
                node.process.end_of_log()
            );
            say(format_args!("the link breaks after {}", mebibytes(link.carried_bytes())));
            link.break_for(OUTAGE).await;
            breaks += 1;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        joined = joins_while_it_breaks => joined?,
        failed = keep_writing(&leader, &mut writes) => failed?,
    }
    let title = format!("a new node, {} ms away, until its first linearizable read", arguments.far_ms);
    row(&title, format!("{} s, with {breaks} breaks of the link", started.elapsed().as_secs()));
    let state = mebibytes(size_bytes(&cluster.data_folder().join(&node.name).join("state"))?);
    row("sent over that link", format!("{} for a state of {state}", mebibytes(link.carried_bytes())));
    let longest = writes.iter().max().context("nothing was written")?;
    row("longest write meanwhile", format!("{} ms of {}", longest.as_millis(), writes.len()));
    row("peak memory meanwhile, largest node", mebibytes(peak_bytes(cluster)?));
    for number in (0..CHECKED).map(|number| number * arguments.secrets / CHECKED) {
        let secret = api.get(&path_of(number)).await?.json()?;
        anyhow::ensure!(secret["data"]["data"] == value_of(number), "the new node lacks secret {number}");
    }
    Ok(())
}

/// Returns only when a write fails.
async fn keep_writing(api: &Api, waits: &mut Vec<Duration>) -> anyhow::Result<()> {
    loop {
        let sent = Instant::now();
        api.put("secret/data/meanwhile", &json!({"data": {"number": waits.len()}})).await?;
        waits.push(sent.elapsed());
    }
}

fn value_of(number: u64) -> Value {
    json!({"user": format!("user-{number}"), "password": format!("{number:064}")})
}

/// Paths of a thousand teams with their services, as such a cluster would have.
fn path_of(number: u64) -> String {
    format!("secret/data/team-{}/service-{}", number % 1000, number / 1000)
}

async fn restart_follower(cluster: &mut Cluster, secrets: u64) -> anyhow::Result<Duration> {
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % cluster.nodes.len();
    cluster.nodes[follower].process.kill();
    let started = Instant::now();
    cluster.nodes[follower].process.restart()?;
    let api = cluster.api(follower);
    let path = path_of(secrets - 1);
    let reads = async || Ok(api.get(&path).await?.status == 200);
    eventually("the restarted node reads", reads)
        .await
        .with_context(|| format!("its log ends:\n{}", cluster.nodes[follower].process.end_of_log()))?;
    Ok(started.elapsed())
}

fn peak_bytes(cluster: &Cluster) -> anyhow::Result<u64> {
    let mut most = 0;
    for node in &cluster.nodes {
        most = most.max(node.process.peak_bytes()?);
    }
    Ok(most)
}

pub fn size_bytes(folder: &Path) -> anyhow::Result<u64> {
    let mut total = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        // A file may be compacted away between listing and looking.
        let Ok(metadata) = entry.metadata() else { continue };
        total += if metadata.is_dir() { size_bytes(&entry.path())? } else { metadata.len() };
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_secret_has_its_own_path() {
        let paths: std::collections::BTreeSet<String> = (0..5_000).map(path_of).collect();
        assert_eq!(paths.len(), 5_000);
    }

    #[test]
    fn sizes_are_summed_over_folders() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("a")).unwrap();
        std::fs::write(folder.path().join("a/x"), [0; 10]).unwrap();
        std::fs::write(folder.path().join("y"), [0; 5]).unwrap();
        assert_eq!(size_bytes(folder.path()).unwrap(), 15);
    }
}
