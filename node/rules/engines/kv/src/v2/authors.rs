//! The authors of a secret's versions. Most secrets have one author for many versions in a row, so authors
//! are stored as runs.

use conclave_kernel::plan::Requester;
use prost::Message;
use serde::Serialize;

/// Maximum number of runs. The authors of older runs are forgotten, because the metadata must fit into a
/// record.
const RUNS_MAX: usize = 256;

/// The writer of a version. The field names are those of Vault's `created_by`.
#[derive(Clone, PartialEq, Message, Serialize)]
pub(crate) struct Author {
    #[prost(string, tag = "1")]
    pub(crate) actor: String,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) entity_id: String,
}

impl Author {
    pub(crate) fn from_requester(requester: Requester<'_>) -> Self {
        Self { actor: requester.name(), entity_id: requester.entity_id.to_owned() }
    }

    pub(crate) fn rotation() -> Self {
        Self { actor: "rotation".to_owned(), entity_id: String::new() }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Authors {
    #[prost(message, repeated, tag = "1")]
    runs: Vec<Run>,
}

/// Consecutive versions that have the same author.
#[derive(Clone, PartialEq, Message)]
struct Run {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
    #[prost(message, required, tag = "3")]
    author: Author,
}

impl Authors {
    pub(super) fn get(&self, version: u64) -> Option<&Author> {
        self.runs.iter().find(|run| (run.first..=run.last).contains(&version)).map(|run| &run.author)
    }

    /// Records the author of a version that is newer than all others, and forgets the runs that end before
    /// `oldest`.
    pub(super) fn push(&mut self, version: u64, author: &Author, oldest: u64) {
        match self.runs.last_mut() {
            Some(run) if run.last + 1 == version && run.author == *author => run.last = version,
            _ => self.runs.push(Run { first: version, last: version, author: author.clone() }),
        }
        self.runs.retain(|run| run.last >= oldest);
        self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX));
    }
}
