//! The contract of all that grants access. Each engine and login method declares its types of credentials, and offboarding and the
//! answer to a leak are written once against them (`conclave_core::credentials`).

pub mod revocation;

use std::collections::BTreeSet;

use conclave_proto::log::Txn;

use crate::Operation;
use crate::context::Context;
use crate::error::Error;
pub use crate::maker::Maker;
use crate::mount::Mount;

pub struct CredentialType {
    /// In the API and for operators, such as `secret-id`. No two types have the same.
    pub name: &'static str,
    /// The requests that hand one out: patterns as those of endpoints, below the mount. The cluster's own types have full paths.
    pub issued_at: &'static [(Operation, &'static str)],
    pub tracking: Tracking,
}

/// How the credentials of a type are found and ended. The functions get mounts in the trash too, and the cluster's own types get
/// `auth/token/`. They never run on the threads that answer.
#[derive(Clone, Copy)]
pub enum Tracking {
    /// Each has a record.
    Stored { each: Each, find: Find, end: End },
    /// Each ends with its lease, which has its holder and its maker.
    Leased,
    /// It has no record, and is refused once its token or entity has ended, or a [`revocation`] covers it.
    Dependent,
    /// Nothing here can end it, and only the audit log knows who got one. `advice` says what an operator can do.
    Untracked { advice: &'static str },
    /// All readers get the same, so it must be rotated; `advice` says how. `paths` are those at which one can be read now.
    Shared { paths: Paths, advice: &'static str },
}

/// Visits those that have neither ended nor expired. It may leave out what the selection does not [want](Selection::wants).
pub type Each = fn(&Context<'_>, &Mount, &Selection, Visit<'_>) -> Result<(), Error>;
pub type Visit<'v> = &'v mut dyn FnMut(Credential) -> Result<(), Error>;
/// Visits those that a text stands for: an ID in any spelling, or the secret itself. A text of another form is no error.
pub type Find = fn(&Context<'_>, &Mount, &str, Visit<'_>) -> Result<(), Error>;
/// Ends up to [`ENDED_MAX`] that were found in the same view, so that [`Each`] visits them no more.
pub type End = fn(&mut Context<'_>, &mut Txn, &Mount, &[Credential]) -> Result<(), Error>;
/// Paths below the mount.
pub type Paths = fn(&Context<'_>, &Mount) -> Result<Vec<String>, Error>;

/// Credentials of one type and mount that one transaction ends.
pub const ENDED_MAX: usize = 512;

/// What is known about one credential. It has nothing that grants access.
#[derive(Clone, Default)]
pub struct Credential {
    /// Its public name: an accessor, a serial number, the ID of a key or a lease.
    pub id: String,
    /// For people: its role, subject or user name.
    pub description: String,
    /// The ID of the entity that it ends with; empty: it was made for somebody else, or for nobody known.
    pub holder: String,
    pub maker: Maker,
    /// Unix milliseconds; 0: unknown.
    pub issued_ms: u64,
    /// Unix milliseconds; 0: never.
    pub expires_ms: u64,
    /// Only [`Find`] visits such a one.
    pub is_revoked: bool,
    /// The accessor of the token that its requests are made with, if that differs from `id`.
    pub token_accessor: String,
    /// Whatever else [`End`] needs to find it. It is never shown.
    pub handle: String,
}

/// Credentials by who holds them, or who made them.
#[derive(Clone, Default)]
pub struct Selection {
    /// IDs of entities.
    pub holders: BTreeSet<String>,
    /// IDs of entities and of credentials.
    pub makers: BTreeSet<String>,
    /// For a caller that tells them apart by other means.
    pub everything: bool,
}

impl Selection {
    pub fn is_maker(&self, maker: &Maker) -> bool {
        maker.ids().any(|id| self.makers.contains(id))
    }

    /// Those of which nothing is known are wanted too, because they are counted.
    pub fn wants(&self, holder: &str, maker: &Maker) -> bool {
        self.everything
            || self.holders.contains(holder)
            || self.is_maker(maker)
            || (holder.is_empty() && maker.is_unknown())
    }
}

impl CredentialType {
    /// What is left for an operator to do about one that is in the wrong hands; `None`: the cluster can end it.
    pub fn advice(&self) -> Option<&'static str> {
        match self.tracking {
            Tracking::Untracked { advice } | Tracking::Shared { advice, .. } => Some(advice),
            Tracking::Stored { .. } | Tracking::Leased | Tracking::Dependent => None,
        }
    }
}
