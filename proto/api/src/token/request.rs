//! Requests that create a token, or name one.

use std::collections::BTreeMap;

use conclave_schema::{Deferred, Invalid, Object, OneOf, Request, lenient};
use zeroize::Zeroizing;

use super::TokenKind;

#[derive(Default, Request)]
#[api(client, ignored = "format")]
pub struct TokenCreateRequest {
    /// The token's policies. Default: the role's, or else the caller's.
    pub policies: Vec<String>,
    /// Leave out the policy `default`.
    pub no_default_policy: bool,
    /// How long the token lives unless it is renewed. Default: that of `auth/token`.
    #[api(duration)]
    pub ttl: Deferred<i64>,
    /// An older name of `ttl`.
    #[api(duration)]
    pub lease: Deferred<i64>,
    /// A lifetime that no renewal extends.
    #[api(duration)]
    pub explicit_max_ttl: Deferred<i64>,
    /// Each renewal gives this lifetime, without a maximum. Needs `sudo`.
    #[api(duration)]
    pub period: Deferred<i64>,
    /// Whether the token can be renewed. Default: true.
    pub renewable: Option<bool>,
    /// The number of requests after which the token is revoked. Default: no limit.
    #[api(with = uses)]
    pub num_uses: Option<u64>,
    /// Create an orphan, which does not end with the caller's token. Needs `sudo`.
    pub no_parent: bool,
    /// The type of the token. A batch token is not stored, renewed or revoked. Default: `service`.
    #[api(rename = "type")]
    pub kind: Option<OneOf<TokenKind>>,
    /// A name for lookups and audit records.
    pub display_name: Option<String>,
    /// Notes for lookups and audit records.
    pub meta: BTreeMap<String, String>,
    /// Give the token the entity of this alias. The role must allow it.
    pub entity_alias: Option<String>,
    /// The token's text, instead of a random one. Needs `sudo`.
    pub id: Option<Zeroizing<String>>,
}

/// Reads `num_uses`, and refuses a negative number with Vault's error message.
fn uses(body: &Object, name: &str) -> Result<Option<u64>, Invalid> {
    let uses = lenient::integer(body, name)?.map(u64::try_from);
    uses.transpose().map_err(|_| Invalid::new("number of uses cannot be negative"))
}

#[derive(Request)]
#[api(client)]
pub struct ByTokenRequest {
    /// The token.
    #[api(required)]
    pub token: Option<Zeroizing<String>>,
}

/// The body of `auth/token/lookup`, and of the requests below `sys/wrapping`.
#[derive(Default, Request)]
#[api(client)]
pub struct TokenOrOwnRequest {
    /// The token. Default: the one in the request's header.
    pub token: Option<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct ByAccessorRequest {
    /// The token's accessor.
    #[api(required)]
    pub accessor: Option<String>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct TokenRenewRequest {
    /// The lifetime to ask for, from now on.
    #[api(duration)]
    pub increment: Deferred<u64>,
}
