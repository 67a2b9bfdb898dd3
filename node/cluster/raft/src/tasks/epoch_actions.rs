//! Carries out those actions of the consensus state machine that change the epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_consensus::epoch::{first_term, number_of};
use conclave_consensus::{NOBODY, Situation};
use conclave_faults::failpoint::{Point, hit};
use conclave_proto::peer::{Departure, EpochRecord};
use conclave_storage::convert::log_id_from_proto;
use conclave_storage::types::{
    AppendEntriesRequest, Entry, EntryPayload, LeaderId, LogId, Membership, Node, Suffrage, Vote,
};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::tasks::driver::{Driver, action_error};

/// How long a node that is left behind by another epoch waits for the reason to be saved, before it fences
/// itself. Clients are told the reason from that saved record.
const DEPARTURE_PATIENCE: Duration = Duration::from_millis(200);
/// Pause after the epoch's record could not be saved.
const DISK_PAUSE: Duration = Duration::from_secs(1);

impl Driver {
    /// Closes this node to the calls of all epochs below `number`, and saves a vote in the first term of
    /// `number`.
    pub async fn leave_epoch(&self, number: u64, is_committed: bool) -> Result<(), Status> {
        let epochs = &self.dependencies.roster.epochs;
        if !is_committed {
            epochs.check_disk().map_err(action_error)?;
        }

        epochs.set_ballot(number);
        epochs.news.notify_one();

        // Raft may have a higher vote already. So the epoch number is set again, from the vote that Raft ends
        // up with.
        let vote = self.vote_for_nobody(first_term(number)).await?;
        let ballot = number_of(vote.leader_id.term);
        epochs.set_ballot(ballot);
        if ballot != number {
            return Err(Status::unavailable("a new leader has contacted this node meanwhile"));
        }

        hit(Point::EpochVoted);
        Ok(())
    }

    /// Saves the record of a new epoch, whose calls this node accepts from then on.
    pub fn enter_epoch(&self, entered: EpochRecord) -> Result<(), Status> {
        let roster = &self.dependencies.roster;
        if let Some(promotion) = &entered.promotion {
            tracing::warn!(
                zone = promotion.zone,
                epoch = promotion.epoch().number,
                cut = promotion.cut_index(),
                "this node takes part in the promotion of its zone"
            );
        }

        roster.forget_vouched();
        roster.epochs.save(|record| *record = entered).map_err(action_error)?;
        hit(Point::EpochEntered);
        Ok(())
    }

    /// Saves what was learnt about the present epoch, unless another update is being saved. A separate task
    /// does the work, because a leader whose disk hangs here must still hand over.
    pub fn update_epoch(&self, updated: EpochRecord) {
        let Ok(one_at_a_time) = self.updating_epoch.clone().try_lock_owned() else { return };
        let epochs = self.dependencies.roster.epochs.clone();
        tokio::spawn(async move {
            hit(Point::EpochCommitted);
            let saved = epochs.save(|record| {
                if record.epoch == updated.epoch {
                    record.committed |= updated.committed;
                    record.promotion = record.promotion.take().or(updated.promotion);
                }
            });
            if let Err(error) = saved {
                tracing::warn!(%error, "this node cannot record its promotion: check its disk");
                sleep(DISK_PAUSE).await;
            }
            drop(one_at_a_time);
        });
    }

    /// Appends the epoch's first entry, a membership with these `voters`, as if a leader had sent it. The
    /// other members stay as non-voters.
    pub async fn append_membership(&self, situation: &Situation, voters: &[u64]) -> Result<(), Status> {
        let raft = &self.dependencies.raft;
        let before = raft
            .with_raft_state(|state| state.membership_state.effective().clone())
            .await
            .map_err(action_error)?;
        let with_new_suffrage = |(node_id, node): (&u64, &Node)| {
            let suffrage = if voters.contains(node_id) { Suffrage::Voter } else { Suffrage::NonVoter };
            (*node_id, Node { suffrage, ..node.clone() })
        };
        let nodes: BTreeMap<u64, Node> = before.membership().nodes().map(with_new_suffrage).collect();
        let membership =
            Membership::new(vec![voters.iter().copied().collect()], nodes).map_err(action_error)?;

        // The entry's log ID names the node that began the epoch, and the epoch's first term. The message that
        // carries the entry needs a committed vote above Raft's own, or Raft would refuse it.
        let epoch = situation.epoch.epoch();
        let term = situation.raft.vote.leader.term;
        let last = situation.raft.last();
        let author = LeaderId { term: first_term(epoch.number), node_id: epoch.founder };
        let log_id = LogId::new(author, last.map_or(0, |last| last.index + 1));
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term + 1, NOBODY),
            prev_log_id: last.as_ref().map(log_id_from_proto),
            entries: vec![Entry { log_id, payload: EntryPayload::Membership(membership) }],
            leader_commit: None,
        };
        raft.append_entries(request).await.map_err(action_error)?.map_err(action_error)?;
        hit(Point::EpochAppended);

        // The message above made Raft take `NOBODY` for its leader. A vote in a higher term leaves it without a
        // leader until the election.
        self.vote_for_nobody(term + 2).await.map(drop)
    }

    /// Saves why the cluster goes on without this node, and fences the node. The node is fenced even if the
    /// reason cannot be saved yet, because a full or hung disk must not keep an old site serving.
    pub async fn depart(&self, departure: Departure) {
        let epochs = self.dependencies.roster.epochs.clone();
        let saved = tokio::spawn(async move {
            while let Err(error) = epochs.save(|record| record.departure = Some(departure.clone())) {
                tracing::error!(%error, reason = departure.reason(), "this node is fenced and cannot record that: check its disk");
                sleep(DISK_PAUSE).await;
            }
            hit(Point::EpochDeparted);
        });

        let _late = timeout(DEPARTURE_PATIENCE, saved).await;
        self.dependencies.fence.fence_in_memory();
    }
}
