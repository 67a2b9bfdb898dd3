//! Counts the recent requests of each client, as input for alerts. Only requests that are recorded in the
//! audit log are counted.
//!
//! A thread that answers a request only counts it here. A task of the server takes the counters once a second.
//! Memory grows with the number of clients and of the paths that they read in that second, and is bounded.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use conclave_access::identity::ResolvedEntity;
use conclave_access::token::{TokenEntry, TokenKind};
use conclave_proto::peer::Act;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use parking_lot::Mutex;

/// Number of shards. Each has its own lock, so that threads seldom wait for each other.
const SHARDS: usize = 16;
/// Maximum number of clients in one shard. The requests of further clients are not counted.
const CLIENTS_MAX: usize = 1_024;
/// Maximum number of read paths that are kept for one client. Reads of further paths share one entry, and alerts
/// judge them all by the path of the first of them.
const PATHS_MAX: usize = 256;
/// Maximum number of paths that are kept for all clients of one shard together.
const SHARD_PATHS_MAX: usize = 4_096;
/// Maximum number of networks that are kept for one client.
const NETWORKS_MAX: usize = 16;
/// Maximum number of refused requests whose paths are reported for one client. Changes to the audit settings
/// have the same limit.
const REFUSED_MAX: usize = 4;
/// Longer paths are truncated, because they only serve as examples, and a client can send any path.
const PATH_BYTES_MAX: usize = 1_024;

/// The kind of a request, as far as alerts are concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    Read { is_stale: bool },
    Refused,
    AuditChanged,
    Other,
}

/// Who sent a request.
pub enum Sender<'a> {
    Known {
        entry: &'a Arc<TokenEntry>,
        resolved: Option<&'a Arc<ResolvedEntity>>,
        expires_at_ms: u64,
    },
    /// A client without a valid token. `accessor` is the accessor that its token would have, or empty if it
    /// sent no token.
    Unknown {
        accessor: String,
    },
}

/// A request that is to be counted.
pub struct Observed<'a> {
    pub sender: Sender<'a>,
    pub from: Option<IpAddr>,
    pub path: &'a str,
    pub request_id: &'a str,
    pub request_kind: RequestKind,
}

/// The requests of one client since the counters were last taken.
#[derive(Default)]
pub struct ClientActivity {
    /// The client's token, or `None` if the client has no valid token.
    pub token: Option<Arc<TokenEntry>>,
    pub resolved: Option<Arc<ResolvedEntity>>,
    pub expires_at_ms: u64,
    pub accessor: String,
    pub networks: Vec<IpNet>,
    pub requests: u64,
    pub request_id: String,
    /// Successful reads by the hashes of their paths.
    pub reads: HashMap<u64, Reads>,
    pub refusals: u64,
    pub refused: Vec<Act>,
    pub audit_changes: Vec<Act>,
}

/// Reads of one path.
pub struct Reads {
    pub first: Act,
    pub count: u64,
    /// How many of the reads were answered while this node could not reach the other nodes.
    pub stale: u64,
}

/// The request counters of all clients of this node.
#[derive(Default)]
pub struct Activities {
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
}

#[derive(Default)]
struct Shard {
    clients: HashMap<u64, ClientActivity>,
    /// How many paths of reads this shard was asked to keep, including those for which there was no room.
    paths: usize,
}

impl Activities {
    /// Counts a request.
    pub fn count(&self, observed: &Observed<'_>) {
        let network = observed.from.map(client_network);
        let key = match &observed.sender {
            // The memory address of a service token's entry serves as the key, because the entry is the same
            // object from one request to the next. The counters keep the entry alive, so no other entry can get
            // that address meanwhile.
            Sender::Known { entry, .. } if entry.kind == TokenKind::Service && entry.uses_left == 0 => {
                Arc::as_ptr(entry).addr() as u64
            }
            Sender::Known { entry, .. } => {
                self.hasher.hash_one((&entry.entity_id, &entry.accessor, &entry.display_name))
            }
            Sender::Unknown { accessor } => self.hasher.hash_one((accessor, network)),
        };

        // Memory addresses are multiples of their alignment, so the low bits would not spread the keys.
        let shard = (key >> 4) as usize % SHARDS;
        let Shard { clients, paths } = &mut *self.shards[shard].lock();
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&key) {
            return;
        }

        let client_activity = clients.entry(key).or_insert_with(|| ClientActivity::new(observed));
        client_activity.requests += 1;
        if let Some(network) = network
            && client_activity.networks.len() < NETWORKS_MAX
            && !client_activity.networks.contains(&network)
        {
            client_activity.networks.push(network);
        }
        client_activity.add(observed, &self.hasher, paths);
    }

    /// Returns everything that was counted since the last call, and resets the counters.
    pub fn take(&self) -> Vec<ClientActivity> {
        let taken = self.shards.iter().map(|shard| std::mem::take(&mut *shard.lock()));
        taken.flat_map(|shard| shard.clients.into_values()).collect()
    }
}

impl ClientActivity {
    /// Creates empty counters for the sender of a request.
    fn new(observed: &Observed<'_>) -> Self {
        let request_id = observed.request_id.to_owned();
        match &observed.sender {
            Sender::Unknown { accessor } => {
                Self { accessor: accessor.clone(), request_id, ..Self::default() }
            }
            Sender::Known { entry, resolved, expires_at_ms } => Self {
                token: Some(Arc::clone(entry)),
                resolved: resolved.cloned(),
                expires_at_ms: *expires_at_ms,
                accessor: entry.accessor.clone(),
                request_id,
                ..Self::default()
            },
        }
    }

    /// Counts a request by its kind. `paths` is the shard's count of paths.
    fn add(&mut self, observed: &Observed<'_>, hasher: &RandomState, paths: &mut usize) {
        match observed.request_kind {
            RequestKind::Other => {}
            RequestKind::Read { is_stale } => self.add_read(observed, is_stale, hasher, paths),
            RequestKind::Refused => {
                self.refusals += 1;
                if self.refused.len() < REFUSED_MAX {
                    self.refused.push(observed.act());
                }
            }
            RequestKind::AuditChanged => {
                if self.audit_changes.len() < REFUSED_MAX {
                    self.audit_changes.push(observed.act());
                }
            }
        }
    }

    fn add_read(&mut self, observed: &Observed<'_>, is_stale: bool, hasher: &RandomState, paths: &mut usize) {
        let hash = hasher.hash_one(observed.path);
        let reads = match self.reads.get_mut(&hash) {
            Some(reads) => reads,
            None => {
                // Without room for another path, the read is counted in a shared entry under the key 0.
                let has_room = self.reads.len() < PATHS_MAX && *paths < SHARD_PATHS_MAX;
                *paths += 1;
                let key = if has_room { hash } else { 0 };
                self.reads.entry(key).or_insert_with(|| Reads { first: observed.act(), count: 0, stale: 0 })
            }
        };

        reads.count += 1;
        reads.stale += u64::from(is_stale);
    }
}

impl Observed<'_> {
    /// Returns the request as an example for an alert: its ID, and its path without any tokens.
    fn act(&self) -> Act {
        let path = conclave_system::audit::without_tokens(self.path, None);
        let path = &path[..path.floor_char_boundary(PATH_BYTES_MAX)];
        Act { path: path.to_owned(), request_id: self.request_id.to_owned() }
    }
}

/// Returns the /24 or /64 network of an address. All addresses in a network count as one, because a machine's
/// address changes now and then.
fn client_network(address: IpAddr) -> IpNet {
    const WHOLE: &str = "the prefix is not longer than an address";
    match address.to_canonical() {
        IpAddr::V4(address) => Ipv4Net::new(address, 24).expect(WHOLE).trunc().into(),
        IpAddr::V6(address) => Ipv6Net::new(address, 64).expect(WHOLE).trunc().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(
        activities: &Activities,
        entry: &Arc<TokenEntry>,
        from: &str,
        path: &str,
        request_kind: RequestKind,
    ) {
        let sender = Sender::Known { entry, resolved: None, expires_at_ms: 0 };
        let from = Some(from.parse().unwrap());
        activities.count(&Observed { sender, from, path, request_id: "r", request_kind });
    }

    #[test]
    fn requests_are_counted_by_client_and_path() {
        let activities = Activities::default();
        let entries = ["a", "b"].map(|name| Arc::new(TokenEntry::new(name.to_owned(), Vec::new(), "p", 0)));
        for _ in 0..3 {
            count(&activities, &entries[0], "10.0.0.1", "s/x", RequestKind::Read { is_stale: false });
            count(&activities, &entries[0], "10.0.0.9", "s/y", RequestKind::Read { is_stale: true });
            count(&activities, &entries[1], "::ffff:10.0.0.7", "s/x", RequestKind::Refused);
        }
        let mut taken = activities.take();
        taken.sort_by(|one, other| one.accessor.cmp(&other.accessor));
        let [a, b] = &taken[..] else { panic!("{} clients", taken.len()) };
        assert_eq!((a.requests, a.reads.len(), a.refusals), (6, 2, 0));
        let mut counts: Vec<_> = a.reads.values().map(|reads| (reads.count, reads.stale)).collect();
        counts.sort_unstable();
        assert_eq!(counts, [(3, 0), (3, 3)]);
        assert_eq!((b.requests, b.refusals, b.refused.len()), (3, 3, 3));
        assert_eq!([&a.networks, &b.networks], [&vec!["10.0.0.0/24".parse::<IpNet>().unwrap()]; 2]);
        assert!(activities.take().is_empty());
    }

    #[test]
    fn a_client_that_asks_for_ever_new_paths_takes_little_memory() {
        let activities = Activities::default();
        let entry = Arc::new(TokenEntry::new("a".to_owned(), Vec::new(), "p", 0));
        for number in 0..10 * PATHS_MAX {
            let path = format!("{number}{}", "é".repeat(PATH_BYTES_MAX));
            count(
                &activities,
                &entry,
                &format!("10.{}.0.1", number % 250),
                &path,
                RequestKind::Read { is_stale: false },
            );
            count(&activities, &entry, "::1", &path, RequestKind::Refused);
        }
        let taken = activities.take();
        let client_activity = &taken[0];
        assert_eq!(
            client_activity.reads.values().map(|reads| reads.count).sum::<u64>(),
            10 * PATHS_MAX as u64
        );
        assert_eq!(client_activity.reads.len(), PATHS_MAX + 1);
        assert!(client_activity.reads.values().all(|reads| reads.first.path.len() <= PATH_BYTES_MAX));
        assert_eq!(
            (client_activity.networks.len(), client_activity.refused.len()),
            (NETWORKS_MAX, REFUSED_MAX)
        );
    }
}
