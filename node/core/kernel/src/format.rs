//! Storage formats that rules compare with [`crate::view::View::format`]: during an upgrade they write nothing that a member
//! does not know.

/// Brought the history and trash of objects, the makers of credentials, and revocations by holder.
pub const HISTORY: u32 = 8;
/// Brought projects, invitations, and requests for approval.
pub const TEAMS: u32 = 8;
/// Brought [`crate::due::Item::Token`].
pub const DUE_TOKENS: u32 = 8;
