//! The clients' connections to all listeners of a node. They may use only a part of the node's file
//! descriptors, because storage stops if it gets none.
//!
//! At the limit, a new connection replaces one from the address with the most connections, so a client that
//! leaks connections harms only itself.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The most connections, however many files may be open. This bounds their memory.
const CONNECTIONS_MAX: u64 = 16_384;
/// The descriptors that are reserved for storage, peers, audit devices and other systems. Under a low limit
/// of open files, three eighths of that limit are reserved instead.
const RESERVED_FILES_MAX: u64 = 4_096;
/// With a lower limit of open files, the node warns.
pub const OPEN_FILES_ADVISED: u64 = 4_096;
/// The most connections that were replaced but are not closed yet.
const CLOSING_MAX: usize = 32;
/// How long it is reported that the limit was reached.
const REPORTED_FOR: Duration = Duration::from_secs(15 * 60);

/// Returns the process's limit of open files.
pub fn open_files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// How much a client would miss a connection. The connection that would be missed least sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Usage {
    Idle { requests: u64 },
    Busy,
}

/// A connection that can be closed to make room for another.
pub trait Evictable: Send + Sync {
    fn usage(&self) -> Usage;
    fn evict(&self);
}

pub struct Connections {
    limit: usize,
    descriptors: Arc<Semaphore>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// Each source's connections by their numbers, so the oldest comes first.
    by_source: HashMap<IpAddr, BTreeMap<u64, Arc<dyn Evictable>>>,
    count: usize,
    next_number: u64,
    /// When the limit was last reached, and the source with most connections then.
    crowded: Option<(Instant, IpAddr, usize)>,
}

/// Counts a connection until it is dropped.
pub struct Admission {
    all: Arc<Connections>,
    source: IpAddr,
    number: u64,
    _descriptor: OwnedSemaphorePermit,
}

impl Connections {
    /// Creates the table for a process that may have `open_files` files open.
    pub fn within(open_files: u64) -> Arc<Self> {
        let reserved = (open_files / 8 * 3).min(RESERVED_FILES_MAX);
        let limit = (open_files - reserved).min(CONNECTIONS_MAX) as usize;
        Arc::new(Self {
            limit,
            descriptors: Arc::new(Semaphore::new(limit + CLOSING_MAX)),
            table: Mutex::default(),
        })
    }

    pub fn limit(&self) -> usize {
        self.limit
    }

    pub fn count(&self) -> usize {
        self.table.lock().count
    }

    /// The source that had most connections, and how many, if the limit was reached lately.
    pub fn crowded_by(&self) -> Option<(IpAddr, usize)> {
        self.table.lock().crowded_by()
    }

    /// Waits until a connection may be accepted.
    pub async fn descriptor(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.descriptors).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Registers a new connection, and at the limit evicts another one. Returns `None` if there is no room,
    /// because the client's own source has the most connections and all of them are busy.
    pub fn admit(
        self: &Arc<Self>,
        client: IpAddr,
        connection: Arc<dyn Evictable>,
        descriptor: OwnedSemaphorePermit,
    ) -> Option<Admission> {
        let source = network_of(client);
        let mut table = self.table.lock();
        if table.count >= self.limit {
            table.evict_for(source)?;
        }

        table.count += 1;
        table.next_number += 1;
        let number = table.next_number;
        table.by_source.entry(source).or_default().insert(number, connection);
        Some(Admission { all: Arc::clone(self), source, number, _descriptor: descriptor })
    }
}

impl Table {
    fn crowded_by(&self) -> Option<(IpAddr, usize)> {
        self.crowded.filter(|(at, ..)| at.elapsed() < REPORTED_FOR).map(|(_, source, count)| (source, count))
    }

    /// Closes one connection of the source that has the most. Returns `None` rather than close a busy
    /// connection of `newcomer`'s own source.
    fn evict_for(&mut self, newcomer: IpAddr) -> Option<()> {
        let (&source, open) = self.by_source.iter().max_by_key(|(_, open)| open.len())?;
        if self.crowded_by().is_none() {
            tracing::warn!(%source, connections = open.len(), "the limit of connections is reached: closing connections of the address that has the most");
        }
        self.crowded = Some((Instant::now(), source, open.len()));

        // Prefer the least used connection of the older half. Behind a load balancer, other clients have the
        // same address, and their connections are either reused or too young to judge.
        let mut usages = open.iter().map(|(number, connection)| (connection.usage(), *number));
        let least_of_older = usages.by_ref().take(open.len().div_ceil(2)).min()?;
        let idle = std::iter::once(least_of_older).chain(usages).find(|(usage, _)| *usage != Usage::Busy);
        let (usage, number) = idle.unwrap_or(least_of_older);
        if usage == Usage::Busy && source == newcomer {
            return None;
        }

        self.remove(source, number)?.evict();
        Some(())
    }

    fn remove(&mut self, source: IpAddr, number: u64) -> Option<Arc<dyn Evictable>> {
        let open = self.by_source.get_mut(&source)?;
        let removed = open.remove(&number)?;
        if open.is_empty() {
            self.by_source.remove(&source);
        }
        self.count -= 1;
        Some(removed)
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.all.table.lock().remove(self.source, self.number);
    }
}

/// Returns the network that a client is counted as. For IPv6 that is its /64, because a client with one
/// address has 2^64 of them (RFC 6177).
pub fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_one_network_are_one_client() {
        let network = |text: &str| network_of(text.parse().unwrap());
        assert_eq!(network("2001:db8:1:2:3::4"), network("2001:db8:1:2:ffff::1"));
        assert_ne!(network("2001:db8:1:2::1"), network("2001:db8:1:3::1"));
        assert_eq!(network("::ffff:10.1.2.3"), network("10.1.2.3"));
        assert_ne!(network("10.1.2.3"), network("10.1.2.4"));
    }
}
