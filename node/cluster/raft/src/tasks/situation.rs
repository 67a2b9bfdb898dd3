//! Gathers the `Situation`, which is the input of the consensus state machine at each step.

use std::time::Duration;

use conclave_consensus::history::leader_ends;
use conclave_consensus::{Measurements, RaftState, Situation, Vote, is_quorum};
use conclave_storage::convert::log_id_to_proto;
use conclave_storage::types::{Fatal, LogId};

use crate::dependencies::Dependencies;
use crate::leadership::{leader_id, members};
use crate::roster::log_index;
use crate::tasks::driver::Driver;
use crate::tasks::leader_check::quorum_timeout;
use crate::tasks::successor::is_much_slower;

/// How long even the first candidate waits after it has lost the leader. This gives the other voters time to
/// notice the leader's silence too.
const AGREEMENT: Duration = Duration::from_millis(10);
/// The time between the turns of two candidates, in addition to two round trips.
const TURN: Duration = Duration::from_millis(50);
/// How much longer a node waits for its turn if its disk is much slower than a majority's.
const SLOW_DISK_DELAY: Duration = Duration::from_secs(1);
/// How long a node asks for pre-votes, in addition to the time for calls.
const CANVASS_TIMEOUT: Duration = Duration::from_secs(1);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(150);
/// A node counts as having a leader if a quorum has confirmed one within this time. Even an idle node asks for
/// that confirmation every one to two seconds.
const LEADER_MEMORY: Duration = Duration::from_secs(3);
const WITHDRAWAL_DELAY: Duration = Duration::from_secs(10);

impl Driver {
    /// Gathers the current situation. The state comes from Raft itself, because Raft's metrics lag.
    ///
    /// This waits while Raft saves a vote. So the machine cannot give up an election in the middle of a slow
    /// sync.
    pub(crate) async fn situation(&self) -> Result<Situation, Fatal> {
        let Dependencies { raft, reader, roster, fence, .. } = &self.dependencies;
        let applied_membership_term = reader.membership().log_id().map_or(0, |id| id.leader_id.term);

        let state = raft.with_raft_state(move |raft| {
            let entry_at = |index| raft.log_ids.get(index).as_ref().map(log_id_to_proto);
            let committed_index = raft.local_committed().map_or(0, LogId::index);
            RaftState {
                vote: Vote {
                    leader: leader_id(raft.vote_ref().leader_id),
                    is_committed: raft.vote_ref().committed,
                },
                ends: leader_ends(raft.log_ids.last().map(log_id_to_proto), entry_at),
                committed_index,
                // Raft can revert only the newest membership, so the membership before it must stay in the
                // log.
                fixed_index: committed_index.max(log_index(raft.membership_state.committed()).unwrap_or(0)),
                effective: members(raft.membership_state.effective()),
                committed: members(raft.membership_state.committed()),
                applied_membership_term,
            }
        });
        let raft = state.await?;

        Ok(Situation {
            epoch: roster.epochs.state(),
            takes_part: self.startup_gate.is_open(),
            is_fenced: fence.is_fenced(),
            measured: self.measurements(&raft),
            raft,
        })
    }

    fn measurements(&self, raft: &RaftState) -> Measurements {
        let Dependencies { node_id, roster, silence, clock, reader, .. } = &self.dependencies;
        let grace = roster.health.call_grace();

        // Sort the best successors first: unsealed members before sealed ones, and then by the speed of their
        // disks. Members that send no report come before all others.
        let mut reached = Vec::from_iter(roster.health.reached());
        reached.sort_by_key(|(_, report)| report.as_ref().map(|report| (report.sealed, report.sync_ms)));

        Measurements {
            is_leader_lost: silence.is_over(),
            is_leader_confirmed: self.read_index.age().is_some_and(|age| age < LEADER_MEMORY + grace),
            reached: reached.into_iter().map(|(member, _)| member).collect(),
            outreached: roster.health.outreached(*node_id, |member| raft.effective.votes(member)),
            round_trip: roster.health.longest_round_trip(),
            turn: self.turn(raft),
            canvass_timeout: CANVASS_TIMEOUT + grace,
            election_timeout: ELECTION_TIMEOUT,
            handover_timeout: quorum_timeout(&self.dependencies, &self.options),
            withdrawal_delay: WITHDRAWAL_DELAY,
            now_ms: clock.now_ms(reader.applied_time_ms()),
            complete_until_ms: self.read_index.complete_until_ms(),
        }
    }

    /// Returns how long this node lets other voters stand for election first.
    fn turn(&self, raft: &RaftState) -> Duration {
        let Dependencies { node_id, roster, reader, silence, .. } = &self.dependencies;

        // A sole voter has no other candidate to wait for.
        let mut voters = raft.effective.voter_sets.iter().chain(&raft.committed.voter_sets).flatten();
        if voters.all(|id| id == node_id) {
            return Duration::ZERO;
        }

        // Timeouts that the operator has set are used as in plain Raft: each wait is random.
        if let Some(timeouts) = self.options.election_timeouts() {
            return rand::random_range(timeouts);
        }

        // Voters stand in the order of their ids, so count those that come before this node. The lost leader is
        // not counted. Nor are voters that have missed a ping, because the leader's whole site may be gone.
        let lost = silence.leader().map(|leader| leader.node_id);
        let may_stand = |id: u64| raft.may_lead(id) && Some(id) != lost && !roster.health.is_overdue(id);
        let before = raft.effective.zones.range(..node_id).filter(|(id, _)| may_stand(**id)).count() as u32;
        let turns = AGREEMENT + (TURN + 2 * roster.health.longest_round_trip()) * before;

        // A node whose disk is much slower than a majority's would be a poor leader, and so stands late.
        let own = reader.disk_latency().sustained();
        let syncs = roster.health.syncs();
        let is_quicker = |voter| syncs.get(&voter).is_some_and(|theirs| is_much_slower(own, *theirs));
        if is_quorum(&raft.effective.voter_sets, is_quicker) { turns + SLOW_DISK_DELAY } else { turns }
    }
}
