//! Faults that stay in effect while availability is judged, and what the judge may expect of the cluster meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use crate::host::Host;
use crate::net::{Conditions, Net};
use crate::random::Dice;

pub const SYNC_US: (u64, u64) = (100_000, 2_000_000);
const ROUND_TRIP_US: (u64, u64) = (40_000, 400_000);
/// A throttled node runs for a tenth of each such period.
pub const THROTTLE_PERIOD_US: u64 = 100_000;

#[derive(Debug, Clone)]
pub enum Fault {
    Kill(u64),
    PowerCut(u64),
    Pause(u64),
    Throttle(u64),
    /// The leader hands over to this node, which dies at that moment.
    LostSuccessor(u64),
    SlowDisks {
        nodes: Vec<u64>,
        sync_us: u64,
    },
    HungDisk(u64),
    LongLinks {
        round_trip_us: u64,
    },
    /// Nothing passes from the first node of each pair to the second.
    Cut(Vec<(u64, u64)>),
}

/// The combined effect of the faults that were inflicted so far.
#[derive(Default)]
pub struct Damage {
    stopped: BTreeSet<u64>,
    /// The links that are cut in either direction. Each link is listed in both directions.
    cut: BTreeSet<(u64, u64)>,
    pub throttled: BTreeSet<u64>,
    /// The time per sync of each disk that is slow or hangs.
    pub syncs_us: BTreeMap<u64, u64>,
    pub round_trip_us: u64,
}

impl Fault {
    /// Draws a random fault. A fault of a single node hits the leader more often than a follower.
    pub fn draw(dice: &mut Dice, nodes: &[u64], leader: u64) -> Self {
        let but = |one: u64| nodes.iter().copied().filter(|node| *node != one).collect::<Vec<_>>();
        let follower = *dice.pick(&but(leader));
        let victim = if dice.chance(600) { leader } else { follower };
        let other = *dice.pick(&but(victim));
        // The largest value that the availability promise covers is drawn often.
        let mut up_to = |(low, high)| if dice.chance(400) { high } else { dice.range(low, high) };
        let sync_us = up_to(SYNC_US);
        let round_trip_us = up_to(ROUND_TRIP_US);

        match dice.range(0, 17) {
            0 => Self::Kill(victim),
            1 => Self::PowerCut(victim),
            2 => Self::Pause(victim),
            3 => Self::Throttle(victim),
            4 => Self::LostSuccessor(follower),
            5 => Self::SlowDisks { nodes: vec![victim], sync_us },
            6 => Self::SlowDisks { nodes: but(leader), sync_us },
            7 | 8 => Self::SlowDisks { nodes: nodes.to_vec(), sync_us },
            9 => Self::HungDisk(victim),
            10 => Self::Cut(vec![(victim, other)]),
            11 => Self::Cut(vec![(victim, other), (other, victim)]),
            12 => Self::Cut(but(victim).into_iter().map(|node| (node, victim)).collect()),
            13 => Self::Cut(but(victim).into_iter().map(|node| (victim, node)).collect()),
            _ => Self::LongLinks { round_trip_us },
        }
    }

    pub fn inflict(&self, hosts: &mut [Host], net: &Net, damage: &mut Damage) {
        let at = |node: u64| node as usize - 1;
        match *self {
            Self::Kill(node) | Self::PowerCut(node) => {
                hosts[at(node)].crash(matches!(self, Self::PowerCut(_)));
                damage.stopped.insert(node);
            }
            Self::Pause(node) => {
                hosts[at(node)].paused = true;
                net.freeze(node, true);
                damage.stopped.insert(node);
            }
            Self::Throttle(node) => drop(damage.throttled.insert(node)),
            Self::LostSuccessor(node) => {
                for (host, cluster) in hosts.iter().filter_map(|host| Some((host, host.cluster()?))) {
                    host.spawn(async move { drop(cluster.membership.transfer_leadership_to(node).await) });
                }
                Self::Kill(node).inflict(hosts, net, damage);
            }
            Self::SlowDisks { ref nodes, sync_us } => {
                for node in nodes {
                    let slowest = damage.syncs_us.entry(*node).or_default();
                    *slowest = sync_us.max(*slowest);
                    hosts[at(*node)].disk.slow_down(*slowest);
                }
            }
            Self::HungDisk(node) => {
                Self::SlowDisks { nodes: vec![node], sync_us: u64::MAX }.inflict(hosts, net, damage);
                damage.stopped.insert(node);
            }
            Self::LongLinks { round_trip_us } => {
                damage.round_trip_us = damage.round_trip_us.max(round_trip_us);
                let delay_us = (damage.round_trip_us * 4 / 10, damage.round_trip_us * 6 / 10);
                net.set_conditions(Conditions { delay_us, ..Conditions::FAIR });
            }
            Self::Cut(ref pairs) => {
                for (from, to) in pairs {
                    net.block(*from, *to);
                    damage.cut.extend([(*from, *to), (*to, *from)]);
                }
            }
        }
        damage.throttled.retain(|node| !damage.stopped.contains(node));
    }
}

impl Damage {
    /// Returns the nodes that belong to a majority whose nodes all work and reach each other.
    pub fn working(&self, nodes: &[u64]) -> BTreeSet<u64> {
        let subset =
            |bits: u64| nodes.iter().copied().filter(|node| bits >> (node - 1) & 1 == 1).collect::<Vec<_>>();
        let works = |group: &Vec<u64>| {
            let is_linked = |one: u64| group.iter().all(|other| !self.cut.contains(&(one, *other)));
            group.len() > nodes.len() / 2
                && group.iter().all(|one| !self.stopped.contains(one) && is_linked(*one))
        };
        (0..1 << nodes.len()).map(subset).filter(works).flatten().collect()
    }

    /// Returns the time per sync of the slowest disk that does not hang.
    pub fn sync_us(&self) -> u64 {
        self.syncs_us.values().copied().filter(|sync_us| *sync_us <= SYNC_US.1).max().unwrap_or(0)
    }

    /// Returns the delay of a round trip, including the wait for a throttled node.
    pub fn delay_us(&self) -> u64 {
        self.round_trip_us + if self.throttled.is_empty() { 0 } else { THROTTLE_PERIOD_US }
    }

    /// Whether `leader` runs, and is cut off from every majority.
    pub fn should_resign(&self, leader: u64, nodes: &[u64]) -> bool {
        let linked = nodes.iter().filter(|node| !self.cut.contains(&(leader, **node))).count();
        !self.stopped.contains(&leader) && linked <= nodes.len() / 2
    }

    /// Returns whether `leader` has a slow disk, and a majority with good disks could do without it.
    pub fn should_replace(&self, leader: u64, nodes: &[u64]) -> bool {
        let is_good = |node: &u64| !self.syncs_us.contains_key(node) && !self.throttled.contains(node);
        let good = self.working(nodes).into_iter().filter(is_good).count();
        self.syncs_us.contains_key(&leader) && self.cut.is_empty() && good > nodes.len() / 2
    }
}
