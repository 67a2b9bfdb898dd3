//! Projects, with their members and services, invitations, requests for approval, and reviews of access.
//!
//! This crate is not a second model of rights. It writes ordinary policies, groups and roles through the
//! planners of those objects. A [`Draft`] joins their plans into one transaction.

pub mod activity;
mod actor;
pub mod change;
mod draft;
pub mod grant;
pub mod invitation;
pub mod leak;
pub mod preview;
pub mod project;
pub mod record_types;
pub mod rename;
pub mod request;
pub mod review;
pub mod service;
pub mod sharing;
pub mod sync;
#[cfg(test)]
mod testing;
mod wanted_part;

pub use actor::Actor;
pub use draft::Draft;

/// The types of grants, requests, receivers and syncs that offboarding and the response to a leak find in addition to
/// credentials.
pub const GRANT_TYPES: &[conclave_kernel::credential::CredentialType] = &[
    grant::MEMBER,
    grant::GROUP,
    grant::SERVICE,
    grant::SHARE,
    request::revoke::REQUEST,
    conclave_system::alert::outbox::credential::RECEIVER,
    project::sync_record::CREDENTIAL,
];
