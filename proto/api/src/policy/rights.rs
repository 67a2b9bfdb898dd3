//! `sys/capabilities` with its variants, and `sys/internal/ui/resultant-acl`.

use std::collections::BTreeMap;

use conclave_schema::{Deferred, Request, Response, Value};
use zeroize::Zeroizing;

#[derive(Default, Request)]
#[api(client)]
pub struct CapabilitiesRequest {
    /// The API paths to ask about.
    #[api(paths)]
    pub paths: Vec<String>,
    /// An older name of `paths`.
    #[api(paths)]
    pub path: Deferred<Vec<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct TokenCapabilitiesRequest {
    /// The token to ask about.
    #[api(required)]
    pub token: Option<Zeroizing<String>>,
    #[api(flatten)]
    pub question: CapabilitiesRequest,
}

#[derive(Request)]
#[api(client)]
pub struct AccessorCapabilitiesRequest {
    /// The accessor of the token to ask about.
    #[api(required)]
    pub accessor: Option<String>,
    #[api(flatten)]
    pub question: CapabilitiesRequest,
}

/// The capabilities at each path. If there is only one path, they are repeated under the key `capabilities`.
pub type CapabilitiesByPath = BTreeMap<String, Vec<String>>;

/// The rules of all of the caller's policies, merged by path.
#[derive(Response)]
pub struct ResultantAcl {
    /// Whether the caller may do everything. If so, no rules are listed.
    pub root: bool,
    #[api(omit_empty)]
    pub exact_paths: Option<BTreeMap<String, ResultantRule>>,
    /// The rules whose paths end in `*`, by the text before the `*`.
    #[api(omit_empty)]
    pub glob_paths: Option<BTreeMap<String, ResultantRule>>,
}

#[derive(Response)]
pub struct ResultantRule {
    pub capabilities: Vec<String>,
    /// In seconds.
    #[api(omit_empty)]
    pub min_wrapping_ttl: Option<u64>,
    /// In seconds.
    #[api(omit_empty)]
    pub max_wrapping_ttl: Option<u64>,
    #[api(omit_empty)]
    pub allowed_parameters: BTreeMap<String, Vec<Value>>,
    #[api(omit_empty)]
    pub denied_parameters: BTreeMap<String, Vec<Value>>,
    #[api(omit_empty)]
    pub required_parameters: Vec<String>,
    #[api(omit_empty)]
    pub pagination_limit: Option<u64>,
    #[api(omit_empty)]
    pub subscribe_event_types: Vec<String>,
}
