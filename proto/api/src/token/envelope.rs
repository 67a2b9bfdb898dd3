//! A response's envelope, and its members that hand out a token.

use std::collections::BTreeMap;

use conclave_schema::Response;
use zeroize::Zeroizing;

/// The members of a response apart from `data`. The server writes them by hand, so that it need not parse the data.
#[derive(Response)]
pub struct Envelope {
    pub request_id: String,
    /// The ID of the lease. Empty if there is nothing to renew or revoke.
    pub lease_id: String,
    /// The lease's lifetime in seconds. Without `lease_id`, it says when to read again.
    pub lease_duration: u64,
    pub renewable: bool,
    pub auth: Option<Auth>,
    pub wrap_info: Option<WrapInfo>,
    pub warnings: Option<Vec<String>>,
}

/// The `auth` of a response that issues or renews a token.
#[derive(Default, Response)]
pub struct Auth {
    /// The token. Empty while a second factor is missing, and after a renewal by accessor.
    pub client_token: Zeroizing<String>,
    pub accessor: String,
    /// The policies of the token and of its entity. Null while a second factor is missing.
    pub policies: Option<Vec<String>>,
    #[api(omit_empty)]
    pub token_policies: Vec<String>,
    #[api(omit_empty)]
    pub identity_policies: Vec<String>,
    pub metadata: Option<BTreeMap<String, String>>,
    /// The token's lifetime in seconds. 0 if it never expires.
    pub lease_duration: u64,
    pub renewable: bool,
    pub entity_id: String,
    pub token_type: String,
    pub orphan: bool,
    /// The second factors that the login needs. Unless this is null, `sys/mfa/validate` must complete the login.
    pub mfa_requirement: Option<MfaRequirement>,
    /// How often the token can be used. 0 means no limit.
    pub num_uses: i64,
}

#[derive(Response)]
pub struct MfaRequirement {
    pub mfa_request_id: String,
    /// The constraints, by the name of their login enforcement. The login must satisfy all.
    pub mfa_constraints: BTreeMap<String, MfaConstraint>,
}

#[derive(Response)]
pub struct MfaConstraint {
    /// The methods of which the login must pass one.
    pub any: Vec<MfaChoice>,
}

#[derive(Response)]
pub struct MfaChoice {
    #[api(rename = "type")]
    pub kind: String,
    pub id: String,
    pub name: String,
    pub uses_passcode: bool,
}

/// The `wrap_info` of a wrapped response.
#[derive(Response)]
pub struct WrapInfo {
    pub token: Zeroizing<String>,
    pub accessor: String,
    /// The wrapping token's lifetime, in seconds.
    pub ttl: u64,
    pub creation_time: String,
    pub creation_path: String,
    /// The accessor of the token or the secret ID inside.
    #[api(omit_empty)]
    pub wrapped_accessor: Option<String>,
}
