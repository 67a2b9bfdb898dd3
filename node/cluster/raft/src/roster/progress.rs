//! The progress that a node had on its disk when it started, and the check whether other members remember more.

use conclave_proto::peer::RecallResponse;
use conclave_storage::Opened;

use crate::roster::peer_book::Heard;

/// This node's knowledge of itself, from its own disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocalProgress {
    pub starts: u64,
    pub vote_term: u64,
    pub last_index: u64,
}

impl LocalProgress {
    /// Reads the progress from `storage`. The starts of a node without data count as 0, because its id may be
    /// given out again.
    pub fn from_storage(storage: &Opened, starts: u64) -> Self {
        let last_index = storage.log.last().map_or(0, |last| last.index());
        let has_data = storage.log.last().is_some() || storage.reader.applied_index() > 0;
        Self {
            starts: if has_data { starts } else { 0 },
            vote_term: storage.log.vote().map_or(0, |vote| vote.leader_id.term),
            // The state may be ahead of the log, if a snapshot was installed and the log has not been cut to
            // it yet.
            last_index: last_index.max(storage.reader.applied_index()),
        }
    }

    /// Returns why a member's record of this node contradicts the node's local progress, if it does.
    pub(crate) fn contradicted_by(&self, theirs: &RecallResponse) -> Option<String> {
        let Self { starts, vote_term, last_index } = *self;
        if theirs.starts >= starts {
            return Some(format!(
                "this is its start number {starts}, but another member has already seen start number {}",
                theirs.starts
            ));
        }
        if theirs.applied_index > last_index {
            return Some(format!(
                "its log ends with entry {last_index}, but entry {} was applied",
                theirs.applied_index
            ));
        }
        if theirs.term > vote_term {
            return Some(format!("its last vote is of term {vote_term}, but it was in term {}", theirs.term));
        }

        // Acknowledged entries count only if this node has voted in no later term. A later leader may have made
        // this node replace them.
        if theirs.leader_term >= vote_term && theirs.acknowledged_index > last_index {
            return Some(format!(
                "its log ends with entry {last_index}, but entry {} was acknowledged to the leader",
                theirs.acknowledged_index
            ));
        }
        None
    }
}

impl From<Heard> for RecallResponse {
    fn from(Heard { starts, applied_index, term, .. }: Heard) -> Self {
        Self { starts, applied_index, term, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: LocalProgress = LocalProgress { starts: 5, vote_term: 7, last_index: 100 };
    const SAME: RecallResponse =
        RecallResponse { starts: 4, applied_index: 100, term: 7, leader_term: 7, acknowledged_index: 100 };

    #[test]
    fn a_node_that_lost_nothing_is_not_contradicted() {
        assert_eq!(OWN.contradicted_by(&SAME), None);
        assert_eq!(OWN.contradicted_by(&RecallResponse::default()), None);
        // Entries that it acknowledged in a term before its last vote may have been replaced.
        let deposed = RecallResponse { leader_term: 6, acknowledged_index: 120, ..SAME };
        assert_eq!(OWN.contradicted_by(&deposed), None);
    }

    #[test]
    fn each_sign_of_an_older_copy_is_noticed() {
        for theirs in [
            RecallResponse { starts: 5, ..SAME },
            RecallResponse { applied_index: 101, ..SAME },
            RecallResponse { term: 8, ..SAME },
            RecallResponse { acknowledged_index: 101, ..SAME },
            RecallResponse { leader_term: 8, acknowledged_index: 101, ..SAME },
        ] {
            assert!(OWN.contradicted_by(&theirs).is_some(), "{theirs:?}");
        }
    }
}
