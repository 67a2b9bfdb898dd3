//! The responses to lookups of tokens.

use std::collections::BTreeMap;

use conclave_schema::{OneOf, Response};
use zeroize::Zeroizing;

use super::TokenKind;

#[derive(Response)]
pub struct TokenLookup {
    /// The token. Empty in a lookup by accessor.
    pub id: Zeroizing<String>,
    pub accessor: String,
    #[api(rename = "type")]
    pub kind: OneOf<TokenKind>,
    pub display_name: String,
    pub entity_id: String,
    pub meta: Option<BTreeMap<String, String>>,
    /// The API path that created the token.
    pub path: String,
    #[api(omit_empty)]
    pub role: String,
    pub orphan: bool,
    pub policies: Vec<String>,
    #[api(omit_empty)]
    pub identity_policies: Vec<String>,
    /// Always empty: there is one namespace.
    #[api(omit_empty)]
    pub external_namespace_policies: Option<BTreeMap<String, Vec<String>>>,
    #[api(omit_empty)]
    pub bound_cidrs: Vec<String>,
    /// The uses that are left. 0 means no limit, and -1 that this request was the last.
    pub num_uses: i64,
    /// In Unix seconds.
    pub creation_time: u64,
    /// In seconds.
    pub creation_ttl: u64,
    #[api(omit_empty)]
    pub issue_time: Option<String>,
    /// When the token expires. Null if it never does.
    pub expire_time: Option<String>,
    /// The seconds that are left.
    // The type is signed, because Vault's value is negative between a token's expiry and its revocation.
    pub ttl: i64,
    /// The lifetime that no renewal extends, in seconds. 0 if there is none.
    pub explicit_max_ttl: u64,
    /// In seconds.
    #[api(omit_empty)]
    pub period: Option<u64>,
    #[api(omit_empty)]
    pub renewable: Option<bool>,
    #[api(omit_empty)]
    pub last_renewal: Option<String>,
    /// In Unix seconds.
    #[api(omit_empty)]
    pub last_renewal_time: Option<u64>,
    /// Whether the token was imported from Vault or OpenBao. Only in a lookup by accessor.
    #[api(omit_empty)]
    pub imported: bool,
    /// Whether the role or user that the token was issued for has other policies now, or is gone. Only in a lookup by the token itself.
    #[api(omit_empty)]
    pub outdated: bool,
}

#[derive(Response)]
pub struct WrappingLookup {
    /// The API path of the wrapped response.
    pub creation_path: String,
    pub creation_time: String,
    /// In seconds.
    pub creation_ttl: u64,
}
