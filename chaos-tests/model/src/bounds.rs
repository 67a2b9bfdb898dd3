//! The clusters that are checked, and how many events of each kind may happen in them. Ticks, messages and lost
//! messages are unlimited.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_consensus::{LEASE_MAX, Members, Settings};

use crate::raft::{Membership, Nodes};

/// How many more events of each kind may happen. The bounds keep the state space finite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Budget {
    /// Elections, not counting those that handovers cause.
    pub elections: u8,
    /// Handovers and resignations.
    pub handovers: u8,
    /// Changes of the membership.
    pub changes: u8,
    pub restarts: u8,
    /// Messages that arrive late, one at a time, or whose answer is lost.
    pub delays: u8,
    /// Measurements that change the length of the lease.
    pub distances: u8,
    /// Nodes that come to believe that they reach more voters than any other node.
    pub precedences: u8,
    pub writes: u8,
    pub promotions: u8,
    /// Surveys of the other nodes that find a leader. After two such surveys, a node withdraws from a promotion.
    pub sightings: u8,
}

impl Budget {
    pub const NONE: Self = Self {
        elections: 0,
        handovers: 0,
        changes: 0,
        restarts: 0,
        delays: 0,
        distances: 0,
        precedences: 0,
        writes: 0,
        promotions: 0,
        sightings: 0,
    };
}

/// One cluster to check: its nodes, their settings, and the budget of events.
pub struct Bounds {
    pub name: &'static str,
    /// A letter for the zone of each node, or `-` for none.
    pub zones: &'static str,
    /// The initial number of voters. The nodes with the lowest ids are the voters.
    pub voters: u64,
    /// The length of a tick on a leader's clock.
    pub tick: Duration,
    /// All nodes begin with the first of these settings, and may restart with any of them.
    pub settings: Vec<Settings>,
    pub budget: Budget,
    /// Whether different members of a zone may found epochs. If not, a zone has the same founder each time.
    pub has_rival_founders: bool,
    members: HashMap<Membership, Arc<Members>>,
}

/// Returns the bounds that are checked by default.
pub fn small() -> Vec<Bounds> {
    let none = Budget::NONE;
    vec![
        Bounds::new("restart", "---", 3, Budget { elections: 1, restarts: 1, ..none }).with_leases(1),
        Bounds::new("drift", "---", 3, Budget { elections: 1, distances: 1, ..none }).with_leases(4),
        Bounds::new("handover", "---", 3, Budget { handovers: 1, delays: 1, ..none }).with_leases(1),
        Bounds::new("two-voters", "--", 2, Budget { elections: 2, handovers: 1, changes: 1, ..none })
            .with_leases(1),
        Bounds::new("precedence", "---", 3, Budget { elections: 1, precedences: 3, ..none }),
        Bounds::new("promotion", "-bbb", 1, Budget { elections: 1, writes: 1, promotions: 1, ..none }),
        Bounds::new(
            "power-cut",
            "-b",
            1,
            Budget { elections: 2, restarts: 1, writes: 1, promotions: 1, sightings: 2, ..none },
        ),
        Bounds::new(
            "withdrawal",
            "-bb",
            1,
            Budget { elections: 1, writes: 1, promotions: 1, sightings: 2, ..none },
        ),
        Bounds {
            has_rival_founders: false,
            ..Bounds::new("repeated", "-bbb", 1, Budget { elections: 1, writes: 1, promotions: 2, ..none })
        },
        Bounds::new("rival-zones", "-bc", 1, Budget { elections: 2, promotions: 2, sightings: 2, ..none }),
    ]
}

/// Returns the bounds that `--large` adds.
pub fn large() -> Vec<Bounds> {
    let none = Budget::NONE;
    vec![
        Bounds::new("restarts", "---", 3, Budget { elections: 2, restarts: 2, ..none }).with_leases(1),
        Bounds::new("lease-lengths", "---", 3, Budget { elections: 1, delays: 1, distances: 2, ..none })
            .with_leases(2),
        Bounds::new("handovers", "---", 3, Budget { elections: 1, handovers: 1, delays: 1, ..none })
            .with_leases(1),
        Bounds::new("changes", "---", 3, Budget { elections: 1, handovers: 1, changes: 1, ..none })
            .with_leases(1),
        Bounds::new("precedences", "---", 3, Budget { elections: 2, precedences: 3, ..none }),
        Bounds::new("four-nodes", "----", 3, Budget { elections: 1, changes: 1, ..none }).with_leases(1),
        Bounds::new(
            "two-voters-long",
            "--",
            2,
            Budget { elections: 2, handovers: 1, changes: 2, restarts: 1, ..none },
        )
        .with_leases(1),
        Bounds::new("promotions", "-bbb", 1, Budget { elections: 1, writes: 1, promotions: 2, ..none }),
        Bounds::new(
            "power-cuts",
            "-bbb",
            1,
            Budget { elections: 1, restarts: 1, writes: 1, promotions: 1, ..none },
        ),
        Bounds::new(
            "withdrawals",
            "-bb",
            1,
            Budget { elections: 1, delays: 1, writes: 1, promotions: 1, sightings: 4, ..none },
        ),
        Bounds::new(
            "three-zones",
            "abc",
            1,
            Budget { elections: 2, restarts: 1, writes: 1, promotions: 2, sightings: 2, ..none },
        ),
    ]
}

impl Bounds {
    fn new(name: &'static str, zones: &'static str, voters: u64, budget: Budget) -> Self {
        let settings = vec![with_lease(Duration::ZERO)];
        let mut bounds = Self {
            name,
            zones,
            voters,
            tick: LEASE_MAX,
            settings,
            budget,
            has_rival_founders: true,
            members: HashMap::new(),
        };

        // Build every possible membership once, so that `members` only has to look it up.
        for members in bounds.nodes().subsets() {
            for voters in members.subsets() {
                let zones = members.iter().map(|id| (id, bounds.zone(id).to_owned())).collect();
                let shown = Members { voter_sets: vec![voters.iter().collect()], zones };
                bounds.members.insert(Membership { voters, members }, Arc::new(shown));
            }
        }
        bounds
    }

    /// Turns leases on. The longest lease lasts `ticks` ticks, and the initial lease one tick. A restart may
    /// turn leases off, or ask for a lease that is far too long.
    fn with_leases(self, ticks: u32) -> Self {
        let tick = LEASE_MAX / ticks;
        Self { tick, settings: [tick, Duration::ZERO, 10 * LEASE_MAX].map(with_lease).into(), ..self }
    }

    pub fn has_leases(&self) -> bool {
        !self.settings[0].lease.is_zero()
    }

    pub fn nodes(&self) -> Nodes {
        (1..=self.zones.len() as u64).collect()
    }

    pub fn zone(&self, id: u64) -> &'static str {
        self.zones[id as usize - 1..id as usize].trim_matches('-')
    }

    /// Returns the membership in the form that the consensus machine takes.
    pub fn members(&self, membership: Membership) -> Arc<Members> {
        self.members[&membership].clone()
    }
}

fn with_lease(lease: Duration) -> Settings {
    Settings { lease, is_lease_fixed: false, promise: Duration::ZERO }
}
