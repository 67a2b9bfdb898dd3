//! Fair queues for a node's scarce resources, so that a client that floods the node delays only itself.
//!
//! ```text
//! Queues::enter(resource, caller, cost) -> Turn::wait -> the work -> drop
//! ```
//!
//! `flows.rs` decides who is next, `queue.rs` decides who is refused, and `heavy.rs` remembers the callers
//! that were throttled, for operators.
//!
//! Small reads, `sys/health` and traffic between nodes are never queued. A body that takes more than half a second to
//! arrive stops counting when another caller waits, so slow senders hold up nobody. A request that is larger than a
//! caller's limit counts as that limit. A full queue refuses the caller with the most queued work.
//!
//! The queues do not cover everything:
//!
//! - A flood from a user's own address can delay that user's first login at a node.
//! - A large request that is signed with an access key counts by address and key until it is read.
//! - TLS handshakes, requests to other servers, and answers that a client does not fetch are not divided by caller.
//! - HTTP/2 takes in 256 KiB of a body for each round trip.

mod caller;
mod flows;
mod heavy;
mod queue;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conclave_runtime::blocking::{processors, spare_processors};

pub use self::caller::{Caller, Logins};
pub use self::heavy::{HeavyCaller, HeavyCallers};
use self::queue::{Limits, Queue};
pub use self::queue::{Turn, pause_if_throttled};

const MIB: usize = 1024 * 1024;
/// The most password hashes that one caller may run at once. Each takes 19 MiB.
const HASHES_MAX: usize = 4;
/// Small proposals bypass the queue until this many bytes are under way, so a node that keeps up never has to
/// identify their callers.
const UNQUEUED_BYTES_MAX: usize = MIB;
/// A larger body or proposal always needs a turn.
pub const SMALL_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Bytes of large request bodies, from before they are read until the answer.
    Bodies,
    /// Bytes of transactions, until they are applied.
    Proposals,
    PasswordHashes,
    RsaKeys,
    /// Decisions that read very many records.
    LongReads,
    /// Decisions that compute for long: signatures, or large secrets.
    Computations,
}

impl Resource {
    /// All resources, in the order of their declaration.
    pub const ALL: [Self; 6] = [
        Self::Bodies,
        Self::Proposals,
        Self::PasswordHashes,
        Self::RsaKeys,
        Self::LongReads,
        Self::Computations,
    ];

    /// Returns the resource's name in logs and metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bodies => "bodies",
            Self::Proposals => "proposals",
            Self::PasswordHashes => "password_hashes",
            Self::RsaKeys => "rsa_keys",
            Self::LongReads => "long_reads",
            Self::Computations => "computations",
        }
    }

    /// Describes the requests that wait for this resource, for error messages.
    pub fn requests(self) -> &'static str {
        match self {
            Self::Bodies => "large requests",
            Self::Proposals => "writes",
            Self::PasswordHashes => "password checks",
            Self::RsaKeys => "requests for RSA keys",
            Self::LongReads => "large lists and searches",
            Self::Computations => "slow operations with keys or large secrets",
        }
    }

    fn limits(self) -> Limits {
        // The capacity is one turn more than one caller's share. Work that has begun cannot be interrupted,
        // so this keeps a turn free for other callers.
        let turns = |share, waiting| Limits { share, capacity: share + 1, waiting };
        match self {
            Self::Bodies => Limits { share: 4 * MIB, capacity: 16 * MIB, waiting: 128 * MIB },
            // The capacity is small, because each new write must wait in the log behind all proposals under
            // way. The waiting bytes need no limit, because waiting writes have dropped their plans and take
            // little memory.
            Self::Proposals => Limits { share: MIB, capacity: 2 * MIB, waiting: usize::MAX },
            // The queue is long, because hundreds of people log in at once when the working day begins.
            Self::PasswordHashes => turns(spare_processors().min(HASHES_MAX), 1_024),
            Self::RsaKeys => turns(spare_processors(), 256),
            Self::LongReads => turns(spare_processors(), usize::MAX),
            // Use all processors, because signing may be a node's whole job. The operating system still
            // prefers the threads that answer requests, because they sleep often.
            Self::Computations => turns(processors(), usize::MAX),
        }
    }
}

/// The queues of one node.
pub struct Queues {
    queues: [Arc<Queue>; Resource::ALL.len()],
    unqueued_bytes: AtomicUsize,
    pub logins: Logins,
    pub heavy: Arc<HeavyCallers>,
}

impl Default for Queues {
    fn default() -> Self {
        let heavy = Arc::default();
        let queues =
            Resource::ALL.map(|resource| Queue::new(resource, resource.limits(), Arc::clone(&heavy)));
        Self { queues, unqueued_bytes: AtomicUsize::new(0), logins: Logins::default(), heavy }
    }
}

impl Queues {
    /// Joins the queue for `resource`. `cost` is a number of bytes, or 1 for resources that are counted in
    /// turns.
    pub fn enter(&self, resource: Resource, caller: &Arc<Caller>, cost: usize) -> Turn {
        self.queues[resource as usize].enter(caller, cost)
    }

    /// Lets a small proposal pass without a turn, while little is under way.
    pub fn bypass(&self, bytes: usize) -> Option<Bypass<'_>> {
        if bytes > SMALL_BYTES_MAX {
            return None;
        }

        // If the limit is exceeded, dropping the bypass subtracts the bytes again.
        let before = self.unqueued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let bypass = Bypass { total: &self.unqueued_bytes, bytes };
        (before + bytes <= UNQUEUED_BYTES_MAX).then_some(bypass)
    }

    pub fn waiting(&self, resource: Resource) -> usize {
        self.queues[resource as usize].waiting()
    }
}

/// Counts a proposal's bytes as under way until it is dropped.
pub struct Bypass<'a> {
    total: &'a AtomicUsize,
    bytes: usize,
}

impl Drop for Bypass<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
