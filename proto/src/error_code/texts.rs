//! The only place that reads the wording of errors.
//!
//! Clients need this module for Vault, OpenBao and releases up to 0.5.0, which send no codes. A node uses it for the
//! errors of its own rules, and for the responses of a leader of such a release. `node/tests/wire/error_codes.py`
//! provokes the common errors at real nodes, so that a reworded message cannot lose its code.

use super::ErrorKind::{Denied, Internal, Invalid, Unavailable, Upstream};
use super::{ErrorCode, ErrorKind};
use crate::wire::{MAY_HAVE_TAKEN_EFFECT, WARNING_LOCK_OUT};

/// The phrases with which routes report an item that does not exist, with another status than 404.
const ABSENT: &[&str] = &[
    "bad token",
    "does not exist",
    "failed to find accessor",
    "haven't been configured",
    "invalid accessor",
    "invalid entity ID",
    "invalid lease",
    "lease not found",
    "no default issuer",
    "no such CRL",
    "unable to find",
    "unknown key",
    "unknown name: there is no",
    "unknown role",
];

/// Each row has a code, the kinds of status that it can come with, and its phrases. The first row that matches decides.
const ROWS: &[(ErrorCode, &[ErrorKind], &[&str])] = &[
    (ErrorCode::UpstreamUnknown, &[Upstream, Internal], &[MAY_HAVE_TAKEN_EFFECT]),
    (
        ErrorCode::Rehearsal,
        &[Invalid, Upstream, Internal],
        &["a rehearsal calls no other system", "a rehearsal does not call"],
    ),
    (ErrorCode::AccessRequired, &[Denied], &["'conclave access request "]),
    (ErrorCode::ReferenceDenied, &[Denied], &["permission denied: the reference to "]),
    (ErrorCode::NotAllowed, &[Denied], &["policies do not allow"]),
    (ErrorCode::NoToken, &[Denied], &["has no token"]),
    (ErrorCode::InvalidToken, &[Denied], &["invalid token", "log in again"]),
    (ErrorCode::UnknownToken, &[Denied], &["bad token", "invalid accessor", "failed to find accessor"]),
    (ErrorCode::InvalidAudience, &[Invalid, Denied], &["invalid audience"]),
    (ErrorCode::LastAdministrator, &[Invalid], &[WARNING_LOCK_OUT]),
    (ErrorCode::LocksOutServices, &[Invalid], &["this would lock out services"]),
    (ErrorCode::ForceRequired, &[Invalid], &[" -force"]),
    (ErrorCode::CasRequired, &[Invalid], &["check-and-set parameter required", "requires check-and-set"]),
    (ErrorCode::CasMismatch, &[Invalid], &["check-and-set parameter", "has changed meanwhile, from version"]),
    (ErrorCode::BrokenReference, &[Invalid], &["the reference ${", "names no secret of a key-value mount"]),
    (ErrorCode::ReferenceLimit, &[Invalid], &["the references of this secret lead to more than"]),
    (ErrorCode::InvalidMetadata, &[Invalid], &["custom_metadata validation"]),
    (ErrorCode::LoginPending, &[Invalid], &["authorization_pending"]),
    (ErrorCode::LoginSlowDown, &[Invalid], &["slow_down"]),
    (ErrorCode::BatchToken, &[Invalid], &["batch tokens cannot"]),
    (ErrorCode::PublicKeyOnly, &[Invalid, Internal], &["does not contain a private part"]),
    // This refusal must not count as `UnknownItem`: an item that the caller may not list can still exist.
    (ErrorCode::Invalid, &[Invalid], &[" that you may list"]),
    (ErrorCode::UnknownItem, &[Invalid], ABSENT),
    (ErrorCode::Unresolved, &[Internal], ABSENT),
    (ErrorCode::Sealed, &[Unavailable], &["Vault is sealed"]),
    (
        ErrorCode::NoLeader,
        &[Unavailable],
        &["no leader can be reached", "could not be confirmed as the newest"],
    ),
];

/// Returns the code that the messages stand for, in an error whose status is of this kind.
pub(super) fn find_code(kind: ErrorKind, messages: &[String]) -> Option<ErrorCode> {
    let is_in_messages = |phrase: &&str| messages.iter().any(|message| message.contains(phrase));
    let row =
        ROWS.iter().find(|(_, kinds, phrases)| kinds.contains(&kind) && phrases.iter().any(is_in_messages));
    row.map(|(code, _, _)| *code)
}

/// Whether the refusal of one item in an imported batch says that the item clashes with something in the cluster.
/// Other refusals in a dry run may only mean that the cluster still lacks something.
pub fn is_import_clash(refusal: &str) -> bool {
    const CLASHES: [&str; 5] = [
        "has this name here",
        "has this ID here",
        "has other versions here",
        "is in use here",
        "here: delete that issuer",
    ];
    CLASHES.iter().any(|phrase| refusal.contains(phrase))
}
