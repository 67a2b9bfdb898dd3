//! Nodes that end at a fail point: by themselves, or because their power is cut while they stand there.

use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::Serialize;

use super::{Cluster, Process, name};
use crate::disk::Flush;
use crate::random::Random;

/// The variable that names the file from which a server built with fail points reads them, at any time.
pub const POINTS_FILE: &str = "FAILPOINTS_FILE";
/// Within this time a server has read its file again.
const LOOKED: Duration = Duration::from_millis(25);
/// How often the file system writes its journal before a power cut, and how often some files are
/// synced, in percent.
const JOURNAL_PERCENT: u64 = 25;
const SYNC_PERCENT: u64 = 25;

/// How a node ends at a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// It aborts. Its writes survive, synced or not.
    Abort,
    /// The process stops, and its disk loses everything that was not synced.
    PowerCut,
}

impl Way {
    /// The action's name in a fail point's configuration.
    pub const fn action(self) -> &'static str {
        match self {
            Self::Abort => "abort",
            Self::PowerCut => "stop",
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Abort => "abort",
            Self::PowerCut => "power cut",
        }
    }
}

impl Cluster {
    /// Sets the node's fail points, replacing earlier ones, from now or from its next start on.
    /// Returns when a running node has read them: it may have met an earlier one until then.
    pub async fn arm(&self, node: usize, points: &str) -> anyhow::Result<()> {
        let (file, draft) = (self.points_file(node), self.folder.join("points-draft"));
        std::fs::write(&draft, points)?;
        // The rename is atomic: a server never reads half of the file.
        std::fs::rename(draft, file)?;
        if self.processes[node].lock().is_some() {
            tokio::time::sleep(LOOKED).await;
        }
        Ok(())
    }

    /// Returns the moments at which nodes ended at fail points.
    pub fn crashed(&self) -> Vec<Instant> {
        self.crashed.lock().clone()
    }

    pub(super) fn points_file(&self, node: usize) -> PathBuf {
        self.folder.join(format!("{}.points", name(node)))
    }

    /// Returns whether the node's process has ended at its fail point, or `None` while it still works. If the
    /// node is to lose its power there, the power is cut now. Any other exit is recorded as a death.
    pub async fn has_crashed(&self, node: usize, way: Way, random: Random) -> anyhow::Result<Option<bool>> {
        if way == Way::PowerCut && self.processes[node].lock().as_ref().is_some_and(Process::is_stopped) {
            let lost = self.cut_power(node, random).await?;
            self.crashed.lock().push(Instant::now());
            return Ok(Some(lost));
        }

        let mut process = self.processes[node].lock();
        let Some(status) = process.as_mut().and_then(Process::ended) else { return Ok(None) };
        *process = None;
        let crashed = way == Way::Abort && status.signal() == Some(Signal::ABORT.as_raw());
        if crashed {
            self.crashed.lock().push(Instant::now());
        } else {
            self.deaths.lock().push(format!("{} ended by itself ({status})", name(node)));
        }
        Ok(Some(crashed))
    }

    /// Cuts the node's power, and returns whether its disk really lost what was not synced.
    async fn cut_power(&self, node: usize, mut random: Random) -> anyhow::Result<bool> {
        self.rest(node).await?;
        let flush = if random.chance(JOURNAL_PERCENT) { Flush::Journal } else { Flush::Nothing };
        if random.chance(SYNC_PERCENT) {
            self.disks.sync_some(node, random).await?;
        }

        self.disks.cut(&[node], flush).await?;
        self.kill(node).await?;
        self.disks.remount(node).await?;

        if let Err(why) = self.disks.was_cut(node) {
            crate::say(format_args!("{}: not counted as a power cut: {why}", name(node)));
            return Ok(false);
        }
        Ok(true)
    }
}
