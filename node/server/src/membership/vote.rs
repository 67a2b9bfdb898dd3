//! A node's promise that it is empty and will be part of one particular cluster. It is kept on disk until the
//! node is a member.
//!
//! The vote is cast under the node's bootstrap lock, so that no node votes while it joins or is being
//! initialized.

use std::path::Path;

use conclave_faults::failpoint::{Point, hit};
use conclave_runtime::blocking::run_blocking;
use conclave_storage::durable;
use serde::{Deserialize, Serialize};

use crate::certificates::ClusterId;

const VOTE_FILE: &str = "founding.json";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    pub cluster_id: ClusterId,
    /// The name of the node that founds it.
    pub founder: String,
}

impl Vote {
    pub fn load(data_dir: &Path) -> Result<Option<Self>, String> {
        let path = data_dir.join(VOTE_FILE);
        let load = || durable::read(&path)?.map(|content| Ok(serde_json::from_slice(&content)?)).transpose();
        run_blocking(load).map_err(|error: std::io::Error| format!("{VOTE_FILE} cannot be read: {error}"))
    }

    /// Stores this vote, unless the node has already voted. Returns the vote that stands.
    pub fn cast(self, data_dir: &Path) -> Result<Self, String> {
        if let Some(given) = Self::load(data_dir)? {
            return Ok(given);
        }

        let save = || durable::write(&data_dir.join(VOTE_FILE), &serde_json::to_vec(&self)?);
        run_blocking(save).map_err(|error| format!("{VOTE_FILE} cannot be written: {error}"))?;
        hit(Point::FoundingVoted);
        tracing::info!(cluster_id = %self.cluster_id, founder = self.founder, "agreed to found a cluster");
        Ok(self)
    }

    pub fn forget(data_dir: &Path) -> Result<(), String> {
        let removed = run_blocking(|| durable::remove(&data_dir.join(VOTE_FILE)));
        removed.map_err(|error| format!("{VOTE_FILE} cannot be removed: {error}"))
    }
}
