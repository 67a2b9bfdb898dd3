//! Counts the elections during the rests between episodes, when no fault is injected. The leader is healthy then, so
//! every such election is unnecessary.
//!
//! A silent leader is replaced also if it only waits for a processor, so the report gives the machine's load
//! at each such election.

use std::fmt::Write as _;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::pressure::{self, Sample, Waited};
use crate::recorder::Recorder;
use crate::schedule::Episode;

const TERM: &str = "conclave_raft_term";
const MS_PER_S: u64 = 1_000;

#[derive(Debug, Default, Clone, Serialize)]
pub struct Calm {
    pub ms: u64,
    pub elections: u64,
    pub disturbed: Vec<Disturbed>,
}

/// A rest in which an election happened, with the data that tells whether the servers or their machine are to
/// blame.
#[derive(Debug, Clone, Serialize)]
pub struct Disturbed {
    after_episode: u64,
    /// When the rest began, in the format of the servers' logs.
    began: String,
    #[serde(skip)]
    times_us: (u64, u64),
    waited: Option<Waited>,
}

impl Calm {
    /// Injects no fault into the healed cluster for the episode's rest, and counts its elections.
    pub async fn rest(&mut self, cluster: &Cluster, episode: &Episode, recorder: &Recorder) {
        let began = Timestamp::now();
        let began_us = recorder.now();
        let before = term(cluster).await;
        tokio::time::sleep(Duration::from_millis(episode.rest_ms)).await;
        let (Some(before), Some(after)) = (before, term(cluster).await) else { return };

        self.ms += episode.rest_ms;
        if after > before {
            self.elections += after - before;
            let began = format!("{began:.3}");
            let times_us = (began_us, recorder.now());
            self.disturbed.push(Disturbed { after_episode: episode.number, began, times_us, waited: None });
        }
    }

    /// Records how busy the machine was during each rest that had an election.
    pub fn explain(&mut self, pressure: &[Sample]) {
        for rest in &mut self.disturbed {
            rest.waited = pressure::around(pressure, rest.times_us);
        }
    }

    pub fn add(&mut self, other: Self) {
        self.ms += other.ms;
        self.elections += other.elections;
        self.disturbed.extend(other.disturbed);
    }

    pub fn write_markdown(&self, text: &mut String) -> std::fmt::Result {
        let seconds = self.ms / MS_PER_S;
        let elections = self.elections;
        writeln!(
            text,
            "While nothing was done to the clusters, in {seconds} s, there were {elections} elections.\n"
        )?;
        for Disturbed { after_episode, began, waited, .. } in &self.disturbed {
            write!(text, "- an election in the rest after episode {after_episode}, from {began}")?;
            if let Some(Waited { for_processor, for_disk }) = waited {
                write!(
                    text,
                    ": programs waited for a processor {for_processor} % of the time, for a disk {for_disk} %"
                )?;
            }
            writeln!(text)?;
        }
        Ok(())
    }
}

/// Returns the newest Raft term that any node knows, or `None` if no node answers.
async fn term(cluster: &Cluster) -> Option<u64> {
    let apis: Vec<_> = (0..cluster.nodes()).map(|node| cluster.api(node)).collect();
    let asked = apis.iter().map(|api| api.metric(TERM));
    let terms = futures::future::join_all(asked).await;
    terms.into_iter().filter_map(Result::ok).map(|term| term as u64).max()
}
