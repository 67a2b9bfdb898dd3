//! Very many agents that come back after an outage of all nodes: how soon they have a change, and whether they hold others up.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::agent;
use crate::arguments::Arguments;
use crate::cluster::{Audit, Cluster, eventually};
use crate::report::{NONE, Report, thousands};
use crate::say;

const AGENTS: u32 = 1_000;
/// Agents that are started at once.
const STARTED_AT_ONCE: u32 = 50;
const OUTAGE: Duration = Duration::from_secs(20);
const PATH: &str = "secret/data/bench/0";

struct ReturningAgents {
    agents: u32,
    outage: Duration,
    /// The time from the first write after the outage until all files have its value.
    delay: Duration,
    /// The longest read of another client meanwhile.
    longest_read: Duration,
}

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let api = cluster.api(0);
    api.put(PATH, &json!({"data": {"value": "before"}})).await?;
    let login = agent::login(&cluster, folder.path()).await?;

    say(format_args!("{}: {AGENTS} agents", cluster.name));
    let (mut agents, mut files) = (Vec::new(), Vec::new());
    for number in 1..=AGENTS {
        let file = folder.path().join(number.to_string());
        let config = login.clone() + &agent::template(PATH, &file);
        agents.push(agent::start(&cluster, &arguments.conclave, &file.with_extension("hcl"), &config)?);
        files.push(file);
        if number % STARTED_AT_ONCE == 0 {
            all_have(&files, "before").await?;
        }
    }

    say(format_args!("{}: no node for {OUTAGE:?}", cluster.name));
    cluster.interrupt(OUTAGE).await?;
    let api = cluster.api(0);
    let change = async {
        let began = Instant::now();
        api.put(PATH, &json!({"data": {"value": "after"}})).await?;
        all_have(&files, "after").await?;
        Ok(began.elapsed())
    };
    let (delay, longest_read) = api.longest_read(PATH, change).await?;

    drop(agents);
    cluster.stop();
    add_rows(report, &ReturningAgents { agents: AGENTS, outage: OUTAGE, delay, longest_read });
    Ok(())
}

async fn all_have(files: &[PathBuf], value: &str) -> anyhow::Result<()> {
    for file in files {
        eventually("an agent writes its file", async || Ok(std::fs::read_to_string(file)? == value)).await?;
    }
    Ok(())
}

fn add_rows(report: &mut Report, figures: &ReturningAgents) {
    let of = format!(
        "{} agents after {} s without any node",
        thousands(figures.agents.into()),
        figures.outage.as_secs()
    );
    for (what, time) in [
        ("from the first write until all files have it", figures.delay),
        ("longest KV read meanwhile", figures.longest_read),
    ] {
        report.row([&format!("{of}: {what}"), &format!("{} ms", time.as_millis()), NONE, NONE, NONE]);
    }
}
