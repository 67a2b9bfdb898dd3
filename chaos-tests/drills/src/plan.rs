//! What a seed decides before there is a cluster: the drill, the nodes' places, and the distance between sites.

use std::fmt;
use std::str::FromStr;

use conclave_oracle::random;

const ROUND_TRIPS_MS: [u64; 5] = [50, 100, 100, 200, 300];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drill {
    ThreeSites,
    Spares,
    Switch,
    Promotion,
    DisturbedPromotion,
    RivalPromotions,
    /// Machines are restored from snapshots. All are at one site.
    Restores,
    /// For a testbed that ends and restarts nodes at a fail point. No seed draws it.
    CrashedPromotion,
}

impl Drill {
    /// The drills that seeds take in turns.
    const ALL: [Self; 7] = [
        Self::Spares,
        Self::Promotion,
        Self::Restores,
        Self::ThreeSites,
        Self::DisturbedPromotion,
        Self::Switch,
        Self::RivalPromotions,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::ThreeSites => "three-sites",
            Self::Spares => "spares",
            Self::Switch => "switch",
            Self::Promotion => "promotion",
            Self::DisturbedPromotion => "disturbed-promotion",
            Self::RivalPromotions => "rival-promotions",
            Self::Restores => "restores",
            Self::CrashedPromotion => "crashed-promotion",
        }
    }
}

impl FromStr for Drill {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|drill| drill.name() == name);
        found.ok_or_else(|| format!("the drills are {}", Self::ALL.map(Self::name).join(", ")))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suffrage {
    Voter,
    NonVoter,
    Spare,
}

#[derive(Clone)]
pub struct Plan {
    pub drill: Drill,
    /// The zone and the initial suffrage of each node. The first node is a voter.
    pub nodes: Vec<(char, Suffrage)>,
    /// The round trip between any two sites.
    pub round_trip_us: u64,
    pub(crate) random: u64,
}

impl Plan {
    pub fn draw(seed: u64, drill: Option<Drill>) -> Self {
        let drill = drill.unwrap_or(Drill::ALL[seed as usize % Drill::ALL.len()]);
        let mut random = seed;
        let round_trip_us = 1_000 * ROUND_TRIPS_MS[random::next(&mut random) as usize % ROUND_TRIPS_MS.len()];

        // The three strings are the zones of the voters, the non-voters and the spares, with one letter per
        // node.
        let zones = match drill {
            Drill::ThreeSites if random::next(&mut random).is_multiple_of(2) => ["abc", "", ""],
            Drill::ThreeSites => ["aabbc", "", ""],
            Drill::Spares => ["abc", "a", "ab"],
            Drill::Switch | Drill::Promotion | Drill::DisturbedPromotion | Drill::CrashedPromotion => {
                ["aaa", "bbb", ""]
            }
            Drill::Restores if random::next(&mut random).is_multiple_of(4) => ["aaaaa", "", ""],
            Drill::Restores => ["aaa", "", ""],
            Drill::RivalPromotions => ["a", "bbbccc", ""],
        };

        let groups = zones.into_iter().zip([Suffrage::Voter, Suffrage::NonVoter, Suffrage::Spare]);
        let nodes = groups.flat_map(|(zones, suffrage)| zones.chars().map(move |zone| (zone, suffrage)));
        Self { drill, nodes: nodes.collect(), round_trip_us, random }
    }

    pub fn site(&self, zone: char) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].0 == zone).collect()
    }

    pub(crate) fn voters(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].1 == Suffrage::Voter).collect()
    }

    pub(crate) fn all_but(&self, some: &[usize]) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| !some.contains(node)).collect()
    }

    /// The links between these nodes and all others.
    pub(crate) fn links_of(&self, some: &[usize]) -> Vec<(usize, usize)> {
        self.all_but(some).into_iter().flat_map(|other| some.iter().map(move |one| (*one, other))).collect()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let zones: String = self.nodes.iter().map(|(zone, _)| zone).collect();
        write!(f, "{} (zones {zones}, {} ms apart)", self.drill.name(), self.round_trip_us / 1_000)
    }
}

pub(crate) fn name(node: usize) -> String {
    format!("n{}", node + 1)
}
