//! Storage formats that rules compare with [`crate::view::View::format`]: during an upgrade they write nothing that a member
//! does not know.

/// Brought the history and trash of objects, the makers of credentials, and revocations by holder.
pub const HISTORY: u32 = 8;
/// Brought projects, invitations, and requests for approval.
pub const TEAMS: u32 = 8;
/// Brought [`crate::due::Item::Token`].
pub const DUE_TOKENS: u32 = 8;
/// Brought pinned keys of nodes, strict mode, and replacing the cluster's CA.
pub const NODE_KEYS: u32 = 9;
/// Brought the makers and withdrawals of grants, and reset links.
pub const GRANTS: u32 = 9;
/// Brought named receivers, and their queues.
pub const OUTBOX: u32 = 9;
/// Brought `rotator=random`.
pub const RANDOM_ROTATION: u32 = 9;
/// Brought people who are held back, several aliases at one mount, `jwks_pairs`, and public OIDC clients.
pub const IMPORTED_LOGINS: u32 = 9;
/// Brought former names of projects and environments, and previews.
pub const PROJECT_INDEX: u32 = 9;
/// Brought shares of single keys, inheritance, and renaming and rolling back a key.
pub const KEYS: u32 = 9;
