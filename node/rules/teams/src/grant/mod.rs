//! Grants: the members, groups, services and shares of projects. Like a credential, each has a maker, and its removal is a withdrawal.
//!
//! ```text
//! any transaction     -> ledger::track notes what it grants and withdraws
//! offboarding, a leak -> revoke finds the grants of a maker, and ends them
//! the gate            -> keep ends those that were withdrawn and have come back
//! ```

mod end;
mod keep;
mod revoke;

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::Merge;

pub(crate) use self::end::with_draft;
pub use self::revoke::lockout_warnings;
pub(crate) use self::revoke::{GROUP, MEMBER, SERVICE, SHARE, end_logins};
use crate::project::ledger;
pub use crate::project::ledger::track;

pub(crate) const RECORD_TYPES: &[RecordType] = &[RecordType::new(
    Kind::Grant,
    "makers and withdrawals of grants",
    Class::Derived(Merge::With(ledger::merge)),
)
.with_gate_rule(keep::rule)];
