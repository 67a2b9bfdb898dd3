//! The members by zone, and which zone's loss the cluster would survive.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::cluster::members::Zone;

use super::Cluster;
use crate::raft::membership::guard::SYNC_HUNG;
use crate::raft::{Member, Role};

impl Cluster {
    /// Returns the zones, sorted by name. Members without a zone are left out.
    pub fn zones(&self) -> Vec<Zone> {
        let works = |node_id| {
            self.contacts.get(node_id).is_none_or(|contact| !contact.is_dead())
                && self.sync_latency_of(node_id) < Some(SYNC_HUNG)
        };
        group_by_zone(&self.members(), &self.membership.quorum_sets(), works)
    }

    /// Returns the names of the members that are known to be in another zone than the member `node_id`.
    pub fn remote_from(&self, node_id: u64) -> Vec<String> {
        let Some(own) = self.node(node_id).filter(|own| !own.zone.is_empty()) else { return Vec::new() };
        let nodes = self.members().into_iter().map(|member| member.node);
        nodes.filter(|node| !node.zone.is_empty() && node.zone != own.zone).map(|node| node.name).collect()
    }
}

/// Groups the members by zone. A zone's loss is survived if the working members outside it are a majority of
/// each quorum set.
fn group_by_zone(
    members: &[Member],
    quorum_sets: &[BTreeSet<u64>],
    works: impl Fn(u64) -> bool,
) -> Vec<Zone> {
    let survives_loss = |zone: &str| {
        let left = members.iter().filter(|member| member.node.zone != zone && works(member.node_id));
        let left: BTreeSet<_> = left.map(|member| member.node_id).collect();
        quorum_sets.iter().all(|set| set.intersection(&left).count() > set.len() / 2)
    };

    let mut zones = BTreeMap::new();
    for Member { node_id, node, role, .. } in members.iter().filter(|member| !member.node.zone.is_empty()) {
        let zone = zones.entry(&node.zone).or_insert_with(|| Zone {
            name: node.zone.clone(),
            survives_loss: survives_loss(&node.zone),
            ..Zone::default()
        });
        zone.working += usize::from(works(*node_id));
        let names = if *role == Role::Learner { &mut zone.non_voters } else { &mut zone.voters };
        names.push(node.name.clone());
    }
    zones.into_values().collect()
}

#[cfg(test)]
mod tests {
    use conclave_storage::types::Node;

    use super::*;

    /// The zones whose loss would stop the cluster. `zones` has that of each member, from node 1 on.
    fn fatal(zones: &str, quorum_sets: &[&[u64]], dead: &[u64]) -> String {
        let member = |(zone, node_id): (&str, u64)| Member {
            node_id,
            node: Node { zone: zone.to_owned(), ..Node::default() },
            role: if quorum_sets.concat().contains(&node_id) { Role::Voter } else { Role::Learner },
            last_log_index: None,
            last_contact: None,
        };
        let members: Vec<_> = zones.split(',').zip(1..).map(member).collect();
        let sets: Vec<_> = quorum_sets.iter().map(|set| set.iter().copied().collect()).collect();
        let zones = group_by_zone(&members, &sets, |node_id| !dead.contains(&node_id));
        zones.into_iter().filter(|zone| !zone.survives_loss).map(|zone| zone.name).collect()
    }

    #[test]
    fn a_zone_may_be_lost_if_a_majority_works_elsewhere() {
        assert_eq!(fatal("a,a,b,b,c", &[&[1, 2, 3, 4, 5]], &[]), "");
        assert_eq!(fatal("a,a,b,b,c", &[&[1, 2, 3, 4, 5]], &[1]), "b");
        assert_eq!(fatal("a,a,b,b", &[&[1, 2, 3, 4]], &[]), "ab", "half is no majority");
        assert_eq!(fatal("a,b,b,b", &[&[1]], &[]), "a", "non-voters do not count");
        assert_eq!(fatal("a,b,c,c", &[&[1, 2, 3], &[1, 2, 3, 4]], &[]), "c", "in the middle of a change");
        assert_eq!(fatal(",,", &[&[1, 2, 3]], &[]), "");
    }
}
