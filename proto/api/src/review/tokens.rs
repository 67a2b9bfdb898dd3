//! The tokens of a user, a role or an entity.

use conclave_schema::{Request, Response};

use super::PagePosition;

#[derive(Request)]
#[api(client)]
pub struct TokenFilter {
    /// Only the tokens of this user.
    pub user: Option<String>,
    /// Only the tokens of this role.
    pub role: Option<String>,
    /// Only the tokens of this entity, by name or ID.
    pub entity: Option<String>,
    /// Only the tokens from this auth mount.
    pub mount: Option<String>,
}

#[derive(Response)]
pub struct MatchingTokens {
    pub tokens: Vec<MatchingToken>,
    #[api(flatten)]
    pub page: PagePosition,
}

#[derive(Response)]
pub struct MatchingToken {
    pub accessor: String,
    /// A description of who holds the token.
    pub holder: String,
    pub display_name: String,
    pub entity_id: String,
    /// The token's policies, including those of its entity and groups.
    pub policies: Vec<String>,
    pub issue_time: String,
    /// When the token expires. Null if it never does.
    pub expire_time: Option<String>,
    /// Whether the token ends with the token that created it.
    pub child: bool,
    /// Whether the token's requests are refused at present.
    pub suspended: bool,
}

#[derive(Request)]
#[api(client)]
pub struct RevokeMatchingRequest {
    #[api(flatten)]
    pub filter: TokenFilter,
    /// For the next batch: the value of `next` in the previous answer.
    pub after: Option<String>,
}

#[derive(Response)]
pub struct RevokedTokens {
    /// The number of all matching tokens. Null after the first batch.
    pub total: Option<u64>,
    pub revoked: u64,
    /// If no token matches: the given names that belong to no user, role or entity, and to no deleted entity.
    #[api(omit_empty)]
    pub unknown_names: Vec<String>,
    /// The value of `after` for the next batch. Null after the last one.
    pub next: Option<String>,
}
