//! Projects, with their members and services, invitations, and requests for approval.
//!
//! None of this is a second model of rights. It writes ordinary policies, groups and roles by their own planners, which a [`Draft`]
//! joins into one transaction.

mod actor;
pub mod change;
mod draft;
pub mod grant;
pub mod invitation;
pub mod preview;
pub mod project;
pub mod record_types;
pub mod rename;
pub mod request;
pub mod service;
pub mod sharing;
#[cfg(test)]
mod testing;

pub use actor::Actor;
pub use draft::Draft;

/// What offboarding and the answer to a leak find beside credentials.
pub const GRANT_TYPES: &[conclave_kernel::credential::CredentialType] =
    &[grant::MEMBER, grant::GROUP, grant::SERVICE, grant::SHARE, request::revoke::REQUEST];
