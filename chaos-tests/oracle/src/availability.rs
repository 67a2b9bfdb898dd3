//! Which requests a cluster must serve during faults, and how soon.
//!
//! A *working majority* is a majority of nodes that work and all reach each other in both directions, however slowly. Each of
//! its nodes must serve, within a few round trips and syncs, and one takeover for each fault.

use std::time::Duration;

/// Time for a request's own work, including a password hash, on a machine that has a processor free.
const WORK: Duration = Duration::from_secs(1);
/// Time to notice that a leader is of no use and to replace it, if links and disks are quick.
const TAKEOVER: Duration = Duration::from_secs(2);
/// Round trips allowed for a request, and again for a takeover. Each of the two may need new connections.
const ROUND_TRIPS: u32 = 6;
/// Syncs allowed for a request, and again for a takeover. Each of two steps may first wait for a sync that is
/// under way.
const SYNCS: u32 = 4;

/// What a fault does to a node or a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The node cannot be counted on: it is dead, stopped, sealed or no member, or its disk hangs.
    Down(usize),
    /// Nothing passes from one node to the other. The opposite direction may still work.
    Cut { from: usize, to: usize },
    /// Everything that the node sends or receives is delayed by up to this duration.
    Delay(usize, Duration),
    /// Each sync of the node's data takes this long.
    Sync(usize, Duration),
    /// Each sync of the node's audit log takes this long.
    AuditSync(usize, Duration),
    /// The node's work takes this many times as long.
    Throttle(usize, u32),
}

/// Returns the time within which `node` must serve a request during these faults, or `None` if the node is in
/// no working majority.
pub fn bound(nodes: usize, node: usize, faults: &[&[Effect]]) -> Option<Duration> {
    let effects = faults.concat();
    let all: Vec<usize> = (0..nodes).collect();
    let request = majorities(nodes)
        .filter(|majority| majority.contains(&node) && works(majority, &effects))
        .map(|majority| delays(&majority, &effects))
        .min()?;

    // Any node may lead when a fault begins, even the slowest, so the delays of all nodes count for a takeover.
    let takeovers = TAKEOVER * u32::try_from(faults.len().max(1)).ok()? + delays(&all, &effects);
    Some(WORK + request + takeovers)
}

/// Returns every set of nodes that is a smallest majority.
fn majorities(nodes: usize) -> impl Iterator<Item = Vec<usize>> {
    let sets = (0..1_u32 << nodes)
        .map(move |bits| (0..nodes).filter(|node| (bits >> node) & 1 == 1).collect::<Vec<_>>());
    sets.filter(move |set| set.len() == nodes / 2 + 1)
}

/// Returns whether all nodes of the set are up and reach each other.
fn works(set: &[usize], effects: &[Effect]) -> bool {
    effects.iter().all(|effect| match effect {
        Effect::Down(node) => !set.contains(node),
        Effect::Cut { from, to } => !(set.contains(from) && set.contains(to)),
        Effect::Delay(..) | Effect::Sync(..) | Effect::AuditSync(..) | Effect::Throttle(..) => true,
    })
}

/// Returns the time that the longest link and the slowest node of the set add to a request, or to a takeover.
fn delays(set: &[usize], effects: &[Effect]) -> Duration {
    let mut link_delays = Vec::new();
    let mut slowest = Duration::ZERO;
    for node in set {
        let mut link_delay = Duration::ZERO;
        let mut own = Duration::ZERO;
        for effect in effects {
            match *effect {
                Effect::Delay(at, delay) if at == *node => link_delay += delay,
                Effect::Sync(at, sync) | Effect::AuditSync(at, sync) if at == *node => own += SYNCS * sync,
                Effect::Throttle(at, times) if at == *node => own += WORK * times.saturating_sub(1),
                _ => {}
            }
        }
        link_delays.push(link_delay);
        slowest = slowest.max(own);
    }

    // The longest link is between the two most delayed nodes, and a round trip crosses it twice.
    link_delays.sort();
    let longest_link: Duration = link_delays.iter().rev().take(2).sum();
    ROUND_TRIPS * 2 * longest_link + slowest
}

#[cfg(test)]
mod tests {
    use super::Effect::{Cut, Delay, Down, Sync};
    use super::*;

    fn must_serve(nodes: usize, faults: &[&[Effect]]) -> Vec<usize> {
        (0..nodes).filter(|node| bound(nodes, *node, faults).is_some()).collect()
    }

    #[test]
    fn two_faults_can_take_a_majority_that_each_leaves() {
        let (down, one_way): (&[_], &[_]) = (&[Down(0)], &[Cut { from: 1, to: 2 }]);
        assert_eq!(must_serve(3, &[down]), [1, 2]);
        assert_eq!(must_serve(3, &[one_way]), [0, 1, 2]);
        assert!(must_serve(3, &[down, one_way]).is_empty());
        assert_eq!(must_serve(5, &[down, one_way]), [1, 2, 3, 4]);
    }

    #[test]
    fn a_node_that_is_not_heard_need_not_serve() {
        assert_eq!(must_serve(3, &[&[Cut { from: 0, to: 1 }, Cut { from: 0, to: 2 }]]), [1, 2]);
    }

    #[test]
    fn the_bound_follows_from_the_quickest_majority_and_the_slowest_takeover() {
        let ms = |node, effects: &[Effect]| bound(3, node, &[effects]).unwrap().as_millis();
        assert_eq!(ms(1, &[Down(0)]), 3_000);
        assert_eq!(ms(1, &[0, 1, 2].map(|node| Delay(node, Duration::from_millis(100)))), 7_800);
        let slow = [Sync(0, Duration::from_secs(1))];
        assert_eq!((ms(0, &slow), ms(1, &slow)), (11_000, 7_000));
    }
}
