//! Tracks the addresses of members that have moved, until the membership has their new addresses.
//!
//! The membership holds the addresses, but it cannot be changed without a leader. If all nodes have moved, they
//! would never find each other to elect one. So a node that moved reports its address to the others, and each
//! passes on what it has received. Reports are accepted only from members, and only about members (I10). No
//! report is trusted: the node at an address must show its own certificate, so a wrong address costs an attempt
//! and redirects nothing.

use std::collections::BTreeMap;

use conclave_proto::peer::{KnownAddress, KnownAddresses};
use parking_lot::RwLock;

use super::{Access, Roster};

/// Longest address that is kept, in bytes.
const ADDRESS_BYTES_MAX: usize = 512;

/// The latest address that was reported for each member.
#[derive(Default)]
pub struct ReportedAddresses(RwLock<BTreeMap<u64, KnownAddress>>);

impl ReportedAddresses {
    /// Records an address that the node `from` has reported. A node's report of its own address always wins.
    /// Otherwise the address with the highest `starts` wins, which counts the starts of the node at that
    /// address.
    fn note(&self, address: KnownAddress, from: Option<u64>) {
        let mut reported = self.0.write();
        let known = reported.get(&address.node_id);
        if from == Some(address.node_id) || known.is_none_or(|known| known.starts <= address.starts) {
            reported.insert(address.node_id, address);
        }
    }

    pub(super) fn retain(&self, stays: impl Fn(u64) -> bool) {
        self.0.write().retain(|node_id, _| stays(*node_id));
    }

    fn get(&self, node_id: u64) -> Option<KnownAddress> {
        self.0.read().get(&node_id).cloned()
    }
}

impl Roster {
    /// Records this node's own address, so that it is reported to the other members.
    pub fn note_own_address(&self, node_id: u64, cluster_addr: &str, starts: u64) {
        let own = KnownAddress { node_id, cluster_addr: cluster_addr.to_owned(), starts };
        self.whereabouts.note(own, Some(node_id));
    }

    /// Records the members' addresses that the member `from` reports. `from` is `None` if the sender is not
    /// authenticated; its addresses are still worth a try.
    pub fn hear_addresses(&self, reported: KnownAddresses, from: Option<u64>, this_node: u64) {
        for address in reported.addresses {
            let is_usable = address.node_id != this_node
                && (1..=ADDRESS_BYTES_MAX).contains(&address.cluster_addr.len())
                && self.access(address.node_id) == Access::Member;
            if is_usable {
                self.whereabouts.note(address, from);
            }
        }
    }

    /// Where all members are, as far as this node knows.
    pub fn known_addresses(&self) -> KnownAddresses {
        let committed = self.committed();
        let of_member = |(node_id, node): (&u64, &conclave_storage::types::Node)| {
            self.whereabouts.get(*node_id).unwrap_or_else(|| KnownAddress {
                node_id: *node_id,
                cluster_addr: node.cluster_addr.clone(),
                starts: 0,
            })
        };
        KnownAddresses { addresses: committed.membership().nodes().map(of_member).collect() }
    }

    /// Returns the addresses to try for `node_id`: the reported address, and the address in the membership.
    /// The node's certificate shows which is right.
    pub fn addresses(&self, node_id: u64) -> Vec<String> {
        let reported = self.whereabouts.get(node_id).map(|reported| reported.cluster_addr);
        let member = self.node(node_id).map(|node| node.cluster_addr);
        let mut addresses: Vec<_> = reported.into_iter().chain(member).collect();
        addresses.dedup();
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(cluster_addr: &str, starts: u64) -> KnownAddress {
        KnownAddress { node_id: 2, cluster_addr: cluster_addr.to_owned(), starts }
    }

    #[test]
    fn a_nodes_latest_address_counts_regardless_of_the_node_that_reports_it() {
        let whereabouts = ReportedAddresses::default();
        let known = || whereabouts.get(2).unwrap().cluster_addr;
        whereabouts.note(address("guess:1", 0), None);
        whereabouts.note(address("guess:2", 0), Some(3));
        assert_eq!(known(), "guess:2");
        whereabouts.note(address("new:1", 8), Some(2));
        whereabouts.note(address("old:1", 7), Some(3));
        whereabouts.note(address("guess:3", 0), None);
        assert_eq!(known(), "new:1");
        whereabouts.note(address("newer:1", 9), Some(3));
        assert_eq!(known(), "newer:1");
        // Whatever another has made up.
        whereabouts.note(address("wrong:1", u64::MAX), Some(3));
        whereabouts.note(address("right:1", 10), Some(2));
        assert_eq!(known(), "right:1");
        assert_eq!(whereabouts.get(3), None);
    }
}
