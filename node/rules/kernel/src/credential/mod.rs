//! The contract for everything that grants access. Each engine and login method declares its types of
//! credentials, and offboarding and the response to a leak are implemented once for all types
//! (`conclave_system::credentials`).

pub mod revocation;

use std::collections::BTreeSet;

use conclave_proto::log::Txn;

use crate::Operation;
use crate::context::Context;
use crate::error::Error;
pub use crate::maker::Maker;
use crate::mount::Mount;

pub struct CredentialType {
    /// The type's unique name in the API and in messages, such as `secret-id`.
    pub name: &'static str,
    /// The requests that issue such a credential, as endpoint patterns below the mount. The cluster's own
    /// types have full paths.
    pub issued_at: &'static [(Operation, &'static str)],
    pub tracking: Tracking,
}

/// How the credentials of a type are found and ended. The functions are given the credential's mount, which may
/// be in the trash. For the cluster's own types, they are given `auth/token/`. The functions never run on the
/// threads that answer requests.
#[derive(Clone, Copy)]
pub enum Tracking {
    /// Each credential has a record.
    Stored { each: Each, find: Find, end: End },
    /// Each credential ends with its lease, which names the holder and the maker.
    Leased,
    /// The credential has no record. It is refused once its token or entity has ended, or a [`revocation`]
    /// covers it.
    Dependent,
    /// The cluster cannot end the credential, and only the audit log shows who got one. `advice` says what an
    /// operator can do.
    Untracked { advice: &'static str },
    /// All readers get the same credential, so only a rotation ends it. `advice` says how to rotate it, and
    /// `paths` lists where such a credential can be read now.
    Shared { paths: Paths, advice: &'static str },
}

/// Visits the credentials that have neither ended nor expired. May skip credentials that the selection does
/// not [want](Selection::wants).
pub type Each = fn(&Context<'_>, &Mount, &Selection, Visit<'_>) -> Result<(), Error>;
pub type Visit<'v> = &'v mut dyn FnMut(Credential) -> Result<(), Error>;
/// Visits the credentials that a text identifies. The text is an ID in any spelling, or the secret itself. A
/// text of another form is not an error.
pub type Find = fn(&Context<'_>, &Mount, &str, Visit<'_>) -> Result<(), Error>;
/// Ends up to [`ENDED_MAX`] credentials that were found in the same view, so that [`Each`] no longer visits
/// them.
pub type End = fn(&mut Context<'_>, &mut Txn, &Mount, &[Credential]) -> Result<(), Error>;
/// Returns the paths below the mount at which a shared credential can be read.
pub type Paths = fn(&Context<'_>, &Mount) -> Result<Vec<String>, Error>;

/// Maximum number of credentials of one type and mount that one transaction ends.
pub const ENDED_MAX: usize = 512;

/// A description of one credential. It contains nothing that grants access.
#[derive(Clone, Default)]
pub struct Credential {
    /// The credential's public name: an accessor, a serial number, or the ID of a key or a lease.
    pub id: String,
    /// Human-readable text: the credential's role, subject or user name.
    pub description: String,
    /// ID of the entity whose offboarding ends the credential. Empty if the credential was made for somebody
    /// else, or for nobody known.
    pub holder: String,
    pub maker: Maker,
    /// When the credential was issued, in Unix milliseconds, or 0 if that is unknown.
    pub issued_ms: u64,
    /// When the credential expires, in Unix milliseconds, or 0 if it never does.
    pub expires_ms: u64,
    /// Whether the credential is already revoked. Only [`Find`] visits revoked credentials.
    pub is_revoked: bool,
    /// Accessor of the token that the credential's requests are made with, if it differs from `id`.
    pub token_accessor: String,
    /// Any further data that [`End`] needs to find the credential. It is never shown.
    pub handle: String,
}

/// Selects credentials by their holder or by their maker.
#[derive(Clone, Default)]
pub struct Selection {
    /// The IDs of the entities whose credentials are selected.
    pub holders: BTreeSet<String>,
    /// The IDs of entities and credentials. The credentials that they have made are selected.
    pub makers: BTreeSet<String>,
    /// Selects all credentials, for a caller that filters them by other means.
    pub everything: bool,
}

impl Selection {
    pub fn is_maker(&self, maker: &Maker) -> bool {
        maker.ids().any(|id| self.makers.contains(id))
    }

    /// Whether a credential with this holder and maker is selected. Credentials with neither a holder nor a
    /// known maker are also selected, so that reports can say how many there are.
    pub fn wants(&self, holder: &str, maker: &Maker) -> bool {
        self.everything
            || self.holders.contains(holder)
            || self.is_maker(maker)
            || (holder.is_empty() && maker.is_unknown())
    }
}

impl CredentialType {
    /// Returns what an operator must do about a leaked credential of this type, or `None` if the cluster can
    /// end it.
    pub fn advice(&self) -> Option<&'static str> {
        match self.tracking {
            Tracking::Untracked { advice } | Tracking::Shared { advice, .. } => Some(advice),
            Tracking::Stored { .. } | Tracking::Leased | Tracking::Dependent => None,
        }
    }
}
