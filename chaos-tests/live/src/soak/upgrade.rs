//! A rolling upgrade, as a package makes it: the program is replaced at its path, and one process after another starts again.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::JoinSet;

use crate::client::{Client, Shared};
use crate::cluster::{Cluster, version};
use crate::node::name;
use crate::say;

/// The first ID of the upgrade's clients. No other client uses these IDs.
const FIRST_CLIENT: u32 = 500;
/// How long each mix of releases serves.
const MIXED: Duration = Duration::from_secs(3);

/// Points the run's symbolic link at `program`, and returns the link, by which servers are started.
pub fn install(program: &Path, folder: &Path) -> anyhow::Result<PathBuf> {
    let program =
        program.canonicalize().with_context(|| format!("there is no server at {}", program.display()))?;
    let (next, link) = (folder.join("conclave.next"), folder.join("conclave"));
    std::os::unix::fs::symlink(program, &next)?;
    std::fs::rename(next, &link)?;
    Ok(link)
}

/// Upgrades one node after another, and then the agents. Only clients of secrets work meanwhile, because the
/// other clients use features that an earlier release may lack. Their requests are judged with the run.
pub async fn roll(cluster: &Cluster, shared: &Arc<Shared>, to: &Path, seed: u64) -> anyhow::Result<()> {
    say(format_args!("upgrading from {} to {}", version(cluster.program()), version(to)));
    let mut clients = JoinSet::new();
    for (id, home) in (FIRST_CLIENT..).zip(0..cluster.nodes()) {
        clients.spawn(Client::new(id, home, shared.clone(), seed)?.run());
    }

    let to = install(to, cluster.folder())?.canonicalize()?;
    let is_upgraded = |node| {
        let pid = cluster.pid(node).with_context(|| format!("{} does not run", name(node)))?;
        anyhow::Ok(std::fs::read_link(format!("/proc/{pid}/exe"))? == to)
    };

    // The founder, which leads, comes last.
    for node in (0..cluster.nodes()).rev() {
        tokio::time::sleep(MIXED).await;
        anyhow::ensure!(!is_upgraded(node)?, "{} runs the new program before its upgrade", name(node));
        cluster.terminate(node).await?;
        cluster.heal().await.with_context(|| format!("after the upgrade of {}", name(node)))?;
        anyhow::ensure!(is_upgraded(node)?, "{} still runs the earlier program", name(node));
    }

    for observer in &shared.agents.all {
        observer.agent.restart().await?;
    }
    tokio::time::sleep(MIXED).await;

    // The gate is shut before the clients are stopped, so that no request is missing from the history.
    shared.gate.shut().await?;
    if let Some(ended) = clients.try_join_next() {
        ended.context("a client panicked")??;
    }
    clients.shutdown().await;
    shared.gate.open();
    Ok(())
}
