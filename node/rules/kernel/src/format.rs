//! The storage format that introduced each feature. Rules compare these with [`crate::view::View::format`],
//! so that during an upgrade they write nothing that a member cannot read.

/// Introduced the history and trash of objects, the makers of credentials, and revocations by holder.
pub const HISTORY: u32 = 8;
/// Introduced projects, invitations, and requests for approval.
pub const TEAMS: u32 = 8;
/// Introduced [`crate::due::Item::Token`].
pub const DUE_TOKENS: u32 = 8;
/// Introduced pinned node keys, strict mode, and replacing the cluster's CA.
pub const NODE_KEYS: u32 = 9;
/// Introduced the makers and withdrawals of grants, and reset links.
pub const GRANTS: u32 = 9;
/// Introduced named receivers and their queues.
pub const OUTBOX: u32 = 9;
/// Introduced `rotator=random`.
pub const RANDOM_ROTATION: u32 = 9;
/// Introduced the policy `held back`, several aliases at one mount, `jwks_pairs`, and public OIDC clients.
pub const IMPORTED_LOGINS: u32 = 9;
/// Introduced former names of projects and environments, and previews.
pub const PROJECT_INDEX: u32 = 9;
/// Introduced shares of single keys, inheritance, and renaming and rolling back a key.
pub const KEYS: u32 = 9;
/// Introduced the identities of shares, the authors of copied values, and narrower rights in previews.
pub const IDENTITIES: u32 = 10;
/// Introduced invitations to teams. An earlier release would mistake an invitation that names no project for an
/// invitation of an administrator.
pub const TEAM_INVITATIONS: u32 = 10;
/// Introduced the topic `changes` of receivers.
pub const CHANGE_MESSAGES: u32 = 10;

/// The newest of these formats, which allows every feature.
pub const NEWEST: u32 = 10;
