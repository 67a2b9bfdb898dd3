//! Invitations and reset links.

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use zeroize::Zeroizing;

use super::Role;
use crate::identity::TotpOffer;
use crate::review::CredentialCounts;

#[derive(Default, Request)]
#[api(client)]
pub struct InviteRequest {
    /// The usernames that the people will have.
    #[api(required)]
    pub names: Vec<String>,
    /// The projects that they join.
    pub projects: Deferred<Vec<String>>,
    /// Their role in each project. Default: `developer`.
    pub role: Option<OneOf<Role>>,
    /// The teams that they join. Only administrators can name teams.
    pub teams: Vec<String>,
    /// Make the people administrators of the cluster, instead of members of projects.
    pub administrator: bool,
    /// How long the links work, up to 30 days. Default: 7 days.
    #[api(duration)]
    pub ttl: Deferred<Option<u64>>,
}

#[derive(Request)]
#[api(client)]
pub struct InvitationFilter {
    /// Only invitations to this project.
    pub project: Option<String>,
}

#[derive(Response)]
pub struct Invitations<T> {
    pub invitations: Vec<T>,
}

#[derive(Response)]
pub struct InvitationSummary {
    pub id: String,
    /// The username.
    pub name: String,
    pub projects: Vec<String>,
    pub role: String,
    #[api(omit_empty)]
    pub teams: Vec<String>,
    pub invited_by: String,
    pub creation_time: String,
    pub expire_time: String,
    /// `open`, `accepted`, `expired` or `suspended`.
    pub state: OneOf<InvitationState>,
    /// Whether this is a reset link, for an account that exists.
    pub reset: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum InvitationState {
    Open,
    Accepted,
    Expired,
    /// The maker has lost the right to invite, one of the projects or teams is gone, or the account to reset has
    /// changed.
    Suspended,
}

/// A new invitation with its secret code.
#[derive(Response)]
pub struct InvitationLink {
    #[api(flatten)]
    pub invitation: InvitationSummary,
    pub code: Zeroizing<String>,
    /// The link, without the cluster's address.
    pub link: Zeroizing<String>,
}

#[derive(Request)]
#[api(client)]
pub struct ResetRequest {
    /// How long the link works, up to 30 days. Default: 24 hours.
    #[api(duration)]
    pub ttl: Deferred<Option<u64>>,
}

#[derive(Response)]
pub struct ResetLink {
    #[api(flatten)]
    pub created: InvitationLink,
    /// How many of the person's credentials of each type the reset has not ended.
    pub still_valid: CredentialCounts,
}

#[derive(Request)]
#[api(client)]
pub struct InvitationCode {
    /// The part of the link after the `#`.
    #[api(required)]
    pub code: Zeroizing<String>,
}

/// An invitation as the holder of its code sees it, with a secret for their second factor.
#[derive(Response)]
pub struct OpenInvitation {
    #[api(flatten)]
    pub invitation: InvitationSummary,
    pub totp: TotpOffer,
}

#[derive(Response)]
pub struct AcceptedInvitation {
    #[api(flatten)]
    pub invitation: InvitationSummary,
    pub login_path: String,
    /// The passcode for the first login, because the device's code is used up. It works once, within five minutes.
    pub first_passcode: Zeroizing<String>,
}
