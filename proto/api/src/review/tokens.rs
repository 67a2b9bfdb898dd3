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
    /// Who has it, in words.
    pub holder: String,
    pub display_name: String,
    pub entity_id: String,
    /// With those of its entity and groups.
    pub policies: Vec<String>,
    pub issue_time: String,
    /// Null: never.
    pub expire_time: Option<String>,
    /// It ends with the token that created it.
    pub child: bool,
    /// Its requests are refused at present.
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
    /// All matching tokens. Null after the first batch.
    pub total: Option<u64>,
    pub revoked: u64,
    /// If no token matches: the given names that no user, role or entity has, and no deleted entity had.
    #[api(omit_empty)]
    pub unknown_names: Vec<String>,
    /// The value of `after` for the next batch. Null after the last one.
    pub next: Option<String>,
}
