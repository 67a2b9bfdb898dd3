//! Narrow tokens: each reads one environment, or only its names, within the rights of the member who made it.

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub const NARROW_TOKENS_PATH: &str = "sys/narrow-tokens";
pub const NARROW_TOKENS_REVOKE_PATH: &str = "sys/narrow-tokens/revoke";

/// What a narrow token gets of its environment. Stored in records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenAccess {
    Names,
    Read,
}

#[derive(Request)]
#[api(client)]
pub struct NarrowTokenRequest {
    /// The project's name.
    #[api(required)]
    pub project: String,
    /// The one environment that the token reaches.
    #[api(required)]
    pub environment: String,
    /// With `names`, the token sees the names of secrets and keys. With `read`, it also reads values and uses guarded keys.
    #[api(required)]
    pub access: OneOf<TokenAccess>,
    /// How long the token lasts, up to 30 days. Default: 8 hours.
    #[api(duration)]
    pub ttl: Deferred<Option<u64>>,
    /// The token's name in the audit log and in reviews of access. Default: its project, environment and access.
    pub display_name: String,
}

#[derive(Request)]
#[api(client)]
pub struct NarrowRevokeRequest {
    /// The token's accessor.
    pub accessor: Option<String>,
    /// The token itself, in place of its accessor.
    pub token: Option<Zeroizing<String>>,
}

#[derive(Response)]
pub struct NarrowTokens {
    /// The caller's own narrow tokens, from the oldest to the newest.
    pub tokens: Vec<NarrowToken>,
}

#[derive(Response)]
pub struct NarrowToken {
    pub accessor: String,
    /// The name that the audit log has for the token.
    pub display_name: String,
    pub project: String,
    pub environment: String,
    pub access: OneOf<TokenAccess>,
    pub issue_time: String,
    pub expire_time: String,
}
