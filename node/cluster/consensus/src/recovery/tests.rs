//! Runs the verdicts of restored nodes in every order, beside the elections and writes that may come between.

use std::collections::{BTreeSet, HashSet};

use conclave_proto::peer::data_summary::Voters;
use conclave_proto::peer::{KnownMember, Tenure};

use super::*;

/// The entries of the history before the restores. Each is a write.
const LOST_WRITES: u64 = 3;
const NODES: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Node {
    /// The term of each entry, and whether the entry is a write.
    log: Vec<(u64, bool)>,
    epoch: u64,
    is_running: bool,
    participation: Participation,
    proposes: bool,
    is_sole_voter: bool,
    older_copies: BTreeSet<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    nodes: Vec<Node>,
    term: u64,
    has_written: bool,
}

impl World {
    /// Restores each node to the moment at which it had this many writes. If `is_noticed`, a node knows that
    /// those with fewer writes once had more.
    fn restored(writes: [u64; NODES], is_noticed: bool) -> Self {
        let node = |own: u64| Node {
            log: vec![(1, true); own as usize],
            epoch: 0,
            is_running: false,
            participation: Participation::Leaderless,
            proposes: false,
            is_sole_voter: false,
            older_copies: (0..)
                .zip(writes)
                .filter(|(_, other)| is_noticed && *other < own)
                .map(|(id, _)| id)
                .collect(),
        };
        Self { nodes: writes.map(node).into(), term: 1, has_written: false }
    }

    fn report(&self, id: usize) -> DataReport {
        let node = &self.nodes[id];
        let mut tenures = Timeline::default();
        for (index, (term, _)) in (0..).zip(&node.log) {
            let tenure = Tenure {
                term: *term,
                node_id: 1,
                first_index: index,
                last_index: index,
                nonce: 1,
                began_ms: *term,
            };
            timeline::extend(&mut tenures, tenure);
        }

        let index = node.log.len() as u64 - 1;
        let voters = (0..NODES).filter(|voter| !node.is_sole_voter || *voter == id);
        let data = DataSummary {
            epoch: Some(Epoch { began_ms: node.epoch, number: node.epoch, founder: 0 }),
            timeline: Some(tenures),
            last: Some(LogId { term: node.log[index as usize].0, node_id: 1, index }),
            committed_index: index,
            last_write_index: node.log.iter().rposition(|(_, is_write)| *is_write).unwrap() as u64,
            voters: vec![Voters { names: voters.map(|voter| voter.to_string()).collect() }],
            ..DataSummary::default()
        };
        let member =
            |id: usize| KnownMember { name: id.to_string(), node_id: id as u64, ..KnownMember::default() };
        DataReport {
            name: id.to_string(),
            node_id: id as u64,
            participation: node.participation.into(),
            data: Some(data),
            members: (0..NODES).map(member).collect(),
            older_copies: node.older_copies.iter().copied().collect(),
            proposes_recovery: node.proposes,
            ..DataReport::default()
        }
    }

    fn survey(&self, id: usize) -> Survey {
        let others = (0..NODES).filter(|other| *other != id && self.nodes[*other].is_running);
        let answers = others.map(|other| Answer { report: self.report(other), is_trusted: true }).collect();
        Survey { own: self.report(id), answers }
    }

    fn serving(&self) -> Vec<usize> {
        (0..NODES).filter(|id| self.nodes[*id].participation == Participation::Serving).collect()
    }

    fn withdraw(&mut self, id: usize) {
        self.nodes[id].participation = Participation::Withdrawn;
        self.nodes[id].older_copies.clear();
        // A leader that is left alone loses its majority.
        for other in self.serving() {
            let peers =
                self.serving().into_iter().filter(|peer| self.nodes[*peer].log == self.nodes[other].log);
            if peers.count() < 2 && !self.nodes[other].is_sole_voter {
                self.nodes[other].participation = Participation::Leaderless;
            }
        }
    }

    /// Returns the world after node `id` has started, or has acted on its verdict.
    fn after_step(&self, id: usize) -> Self {
        let mut next = self.clone();
        if !std::mem::replace(&mut next.nodes[id].is_running, true) {
            return next;
        }

        let is_refused = |other: &Node| other.is_running && other.older_copies.contains(&(id as u64));
        if self.nodes[id].participation == Participation::Leaderless && self.nodes.iter().any(is_refused) {
            next.withdraw(id);
            return next;
        }

        let survey = self.survey(id);
        let verdict = survey.verdict();
        next.nodes[id].proposes = matches!(verdict, Verdict::Propose(_));
        match verdict {
            Verdict::Rejoin(_) | Verdict::MakeWay(_) => next.withdraw(id),
            Verdict::Recover { after } => {
                next.term += 1;
                let node = &mut next.nodes[id];
                node.log.push((next.term, false));
                node.epoch = after.number + 1;
                node.participation = Participation::Serving;
                node.is_sole_voter = true;
                node.older_copies.clear();
            }
            Verdict::Continue | Verdict::Propose(_) | Verdict::NeedsOperator => {}
        }
        next
    }

    /// Returns the world after `voter` has elected `leader`, if Raft allows that.
    fn after_election(&self, leader: usize, voter: usize) -> Option<Self> {
        let may_vote = |id: usize, other: usize| {
            let node = &self.nodes[id];
            node.is_running
                && node.participation == Participation::Leaderless
                && !node.older_copies.contains(&(other as u64))
        };
        let end = |id: usize| (self.nodes[id].log.last().map(|(term, _)| *term), self.nodes[id].log.len());
        let is_ahead = end(leader) >= end(voter);
        if !self.serving().is_empty()
            || self.nodes[leader].epoch != self.nodes[voter].epoch
            || leader == voter
            || !is_ahead
            || !may_vote(leader, voter)
            || !may_vote(voter, leader)
        {
            return None;
        }

        // A node never gives up a committed entry. It withdraws when a leader asks for that.
        let mut next = self.clone();
        if !self.nodes[leader].log.starts_with(&self.nodes[voter].log) {
            next.withdraw(voter);
            return Some(next);
        }

        next.term += 1;
        next.nodes[leader].log.push((next.term, false));
        next.nodes[voter].log = next.nodes[leader].log.clone();
        for id in [leader, voter] {
            next.nodes[id].participation = Participation::Serving;
        }
        Some(next)
    }

    /// Returns the world after a client has written at node `id`. One write is enough.
    fn after_write(&self, id: usize) -> Option<Self> {
        if self.has_written || !self.serving().contains(&id) {
            return None;
        }
        let mut next = Self { has_written: true, ..self.clone() };
        let log = &self.nodes[id].log;
        for node in next.nodes.iter_mut().filter(|node| node.log == *log) {
            node.log.push((log[log.len() - 1].0, true));
        }
        Some(next)
    }
}

#[test]
fn restored_nodes_end_as_one_cluster_with_the_newest_write_in_every_order() {
    let moments = (1..=LOST_WRITES)
        .flat_map(|a| (1..=LOST_WRITES).flat_map(move |b| (1..=LOST_WRITES).map(move |c| [a, b, c])));
    let mut recoveries = 0;
    for (writes, is_noticed) in moments.flat_map(|writes| [(writes, false), (writes, true)]) {
        let mut seen = HashSet::new();
        let mut waiting = vec![World::restored(writes, is_noticed)];
        while let Some(world) = waiting.pop() {
            if !seen.insert(world.clone()) {
                continue;
            }
            assert!(world.nodes.iter().all(|node| node.epoch <= 2), "recoveries do not end: {world:?}");

            let pairs = (0..NODES).flat_map(|leader| (0..NODES).map(move |voter| (leader, voter)));
            let elections = pairs.filter_map(|(leader, voter)| world.after_election(leader, voter));
            let steps = (0..NODES).map(|id| world.after_step(id)).filter(|next| *next != world);
            let before = waiting.len();
            waiting.extend(steps.chain(elections));
            let has_ended = waiting.len() == before;
            waiting.extend((0..NODES).filter_map(|id| world.after_write(id)));

            if has_ended {
                check_end(&world, writes);
                recoveries += usize::from(world.nodes.iter().any(|node| node.is_sole_voter));
            }
        }
    }
    assert!(recoveries > 0);
}

fn check_end(world: &World, writes: [u64; NODES]) {
    let serving = world.serving();
    let log = &world.nodes[*serving.first().unwrap_or_else(|| panic!("no node serves: {world:?}"))].log;
    assert!(serving.iter().all(|id| world.nodes[*id].log == *log), "two clusters: {world:?}");

    if world.has_written {
        assert!(
            log.iter().any(|(term, is_write)| *term > 1 && *is_write),
            "the served write is lost: {world:?}"
        );
    } else {
        let kept = log.iter().filter(|(_, is_write)| *is_write).count() as u64;
        assert_eq!(Some(kept), writes.into_iter().max(), "{world:?}");
    }

    // A node that neither serves nor has withdrawn must be able to follow the leader.
    for node in world.nodes.iter().filter(|node| node.participation == Participation::Leaderless) {
        assert!(log.starts_with(&node.log) && node.epoch == world.nodes[serving[0]].epoch, "{world:?}");
    }
}

/// Returns a survey by node 1, which has newer data than node 0. Node 0 has withdrawn, and node 2 is missing.
fn without_a_voter() -> Survey {
    let mut world = World::restored([1, 2, 3], true);
    world.nodes[0].is_running = true;
    world.withdraw(0);
    world.survey(1)
}

#[test]
fn a_missing_voter_is_given_up_only_by_an_order_that_a_current_key_brings() {
    let mut survey = without_a_voter();
    assert_eq!((survey.verdict(), survey.unknown_voters()), (Verdict::NeedsOperator, vec!["2"]));

    survey.answers[0].report.has_recovery_order = true;
    assert!(matches!(survey.verdict(), Verdict::Recover { .. }));
    survey.answers[0].is_trusted = false;
    assert_eq!(survey.verdict(), Verdict::NeedsOperator);
}

#[test]
fn a_voter_from_before_its_readmission_is_not_waited_for() {
    let mut survey = without_a_voter();
    let fenced = DataReport {
        name: "2".to_owned(),
        node_id: 2,
        participation: Participation::Withdrawn.into(),
        ..DataReport::default()
    };
    survey.answers.push(Answer { report: fenced, is_trusted: true });
    assert_eq!(survey.verdict(), Verdict::NeedsOperator);

    survey.own.members[2].node_id = 7;
    assert!(matches!(survey.verdict(), Verdict::Recover { .. }));
}

#[test]
fn no_node_withdraws_for_a_replaced_key() {
    let mut world = World::restored([1, 1, 3], false);
    world.nodes[2].is_running = true;
    world.nodes[2].proposes = true;
    let mut survey = world.survey(0);
    assert!(matches!(survey.verdict(), Verdict::MakeWay(_)));

    survey.answers[0].is_trusted = false;
    assert_eq!(survey.verdict(), Verdict::NeedsOperator);
}

#[test]
fn a_new_node_that_hears_nobody_never_recovers_the_cluster() {
    let mut survey = World::restored([1, 1, 1], false).survey(0);
    survey.own.data.as_mut().unwrap().voters.clear();
    assert_eq!(survey.verdict(), Verdict::NeedsOperator);

    survey.own.members.clear();
    survey.own.has_recovery_order = true;
    assert_eq!(survey.verdict(), Verdict::NeedsOperator);
}

#[test]
fn a_promoted_site_never_gives_way_to_the_old_one() {
    let mut world = World::restored([1, 3, 3], false);
    world.nodes[0].epoch = 1;
    world.nodes[1].is_running = true;
    world.nodes[1].participation = Participation::Serving;
    let mut survey = world.survey(0);
    assert!(matches!(survey.verdict(), Verdict::Rejoin(_)));

    survey.own.data.as_mut().unwrap().is_promoted = true;
    assert_eq!(survey.verdict(), Verdict::NeedsOperator);
}
