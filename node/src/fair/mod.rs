//! Fair queues for what a node has little of, so that a client that floods it delays only itself.
//!
//! ```text
//! Queues::enter(resource, caller, cost) -> Turn::wait -> the work -> drop
//! ```
//!
//! `flows.rs` says who is next, `queue.rs` who is refused, and `heavy.rs` remembers them for operators.

mod caller;
mod flows;
mod heavy;
mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conclave_runtime::blocking::{processors, spare_processors};

pub use self::caller::{Caller, Logins};
pub use self::heavy::{HeavyCaller, HeavyCallers};
use self::queue::{Limits, Queue};
pub use self::queue::{Turn, pause_if_throttled};

const MIB: usize = 1024 * 1024;
/// Concurrent hashes at most, of 19 MiB each.
const HASHES_MAX: usize = 4;
/// Small proposals of so many bytes are under way before any is queued: a node that keeps up never asks whose they are.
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
    /// In the order of their declaration.
    pub const ALL: [Self; 6] = [
        Self::Bodies,
        Self::Proposals,
        Self::PasswordHashes,
        Self::RsaKeys,
        Self::LongReads,
        Self::Computations,
    ];

    /// As in logs and labels.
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

    /// What waits for it, in messages.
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
        // Work that has begun cannot be interrupted, so there is one turn more than one caller gets.
        let turns = |share, waiting| Limits { share, capacity: share + 1, waiting };
        match self {
            Self::Bodies => Limits { share: 4 * MIB, capacity: 16 * MIB, waiting: 128 * MIB },
            // All that is under way is ahead of the next write in the log. Those that wait have dropped their plans.
            Self::Proposals => Limits { share: MIB, capacity: 2 * MIB, waiting: usize::MAX },
            // When work begins, hundreds log in at once.
            Self::PasswordHashes => turns(spare_processors().min(HASHES_MAX), 1_024),
            Self::RsaKeys => turns(spare_processors(), 256),
            Self::LongReads => turns(spare_processors(), usize::MAX),
            // Signing may be a node's whole job. The scheduler prefers the request threads, because those have slept.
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
    /// Asks for `cost` of a resource: bytes, or 1.
    pub fn enter(&self, resource: Resource, caller: &Arc<Caller>, cost: usize) -> Turn {
        self.queues[resource as usize].enter(caller, cost)
    }

    /// Lets a small proposal pass without a turn, while little is under way.
    pub fn bypass(&self, bytes: usize) -> Option<Bypass<'_>> {
        if bytes > SMALL_BYTES_MAX {
            return None;
        }
        let before = self.unqueued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let bypass = Bypass { total: &self.unqueued_bytes, bytes };
        (before + bytes <= UNQUEUED_BYTES_MAX).then_some(bypass)
    }

    pub fn waiting(&self, resource: Resource) -> usize {
        self.queues[resource as usize].waiting()
    }
}

/// Counts a proposal until it is dropped.
pub struct Bypass<'a> {
    total: &'a AtomicUsize,
    bytes: usize,
}

impl Drop for Bypass<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
