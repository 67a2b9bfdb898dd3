//! How nodes join a cluster.

use conclave_proto::duration;
use conclave_schema::{Deferred, Invalid, Object, Request, Response, Value};
use zeroize::Zeroizing;

use super::strict;

#[derive(Default, Request)]
#[api(client)]
pub struct RaftJoinRequest {
    /// The API address of any member.
    #[api(required, with = strict::string_or_empty)]
    pub leader_api_addr: String,
    /// A join token. Without one, the node proves that it can use the cluster's seal, or waits for key shares.
    #[api(with = strict::string_or_empty)]
    pub token: Zeroizing<String>,
    /// Without a token: the CA of the member's certificate, as PEM.
    #[api(with = strict::string_or_empty)]
    pub leader_ca_cert: String,
    /// Without a token: the name that the member's certificate must have.
    #[api(with = strict::string_or_empty)]
    pub leader_tls_servername: String,
    /// Without a token: a client certificate to show the member, as PEM.
    #[api(with = strict::string_or_empty)]
    pub leader_client_cert: String,
    /// The private key of `leader_client_cert`, as PEM.
    #[api(with = strict::string_or_empty)]
    pub leader_client_key: Zeroizing<String>,
    /// Without a token: keep trying in the background if this attempt fails.
    #[api(with = strict::boolean)]
    pub retry: bool,
    /// Join as a node that does not vote.
    pub non_voter: Deferred<bool>,
    #[api(hidden, with = strict::string_or_empty)]
    pub auto_join: String,
}

#[derive(Response)]
pub struct RaftJoinResult {
    /// Whether the node has joined. If false, it keeps trying in the background.
    #[api(omit_empty)]
    pub joined: Option<bool>,
}

#[derive(Request)]
#[api(client)]
pub struct JoinTokenRequest {
    /// How long the token can be used. Default: 10 minutes.
    #[api(rename = "ttl", kind = Duration, with = ttl_ms, default = None.into())]
    pub ttl_ms: Deferred<Option<u64>>,
    /// The name of a lost member whose place the new node takes.
    #[api(with = member_name)]
    pub replace: Option<String>,
}

impl JoinTokenRequest {
    /// Returns the error for a value of `replace` that names no lost member.
    pub fn unknown_member() -> Invalid {
        Invalid::new("'replace' must be the name of a lost member")
    }
}

/// Reads a duration, and returns it in milliseconds. `null` counts as absent.
fn ttl_ms(body: &Object, name: &str) -> Result<Deferred<Option<u64>>, Invalid> {
    let Some(ttl) = body.get(name).filter(|value| !value.is_null()) else { return Ok(None.into()) };
    let ttl_ms = duration::from_json_s(ttl)
        .ok()
        .and_then(|seconds| u64::try_from(seconds).ok()?.checked_mul(1000))
        .ok_or_else(|| Invalid::new(format!("'{name}' must be a duration such as 10m")))?;
    Ok(Some(ttl_ms).into())
}

/// Reads a member's name, and refuses anything but a string. `null` counts as absent.
fn member_name(body: &Object, name: &str) -> Result<Option<String>, Invalid> {
    match body.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(member)) => Ok(Some(member.clone())),
        Some(_) => Err(JoinTokenRequest::unknown_member()),
    }
}

#[derive(Response)]
pub struct NewJoinToken {
    pub token: Zeroizing<String>,
    /// How long the token can be used, in seconds.
    pub ttl: u64,
    pub expire_time: String,
    pub ca_sha256: String,
    /// A member at which the new node can join.
    pub api_addr: Option<String>,
    /// The member whose place the new node takes.
    pub replaces: Option<String>,
}

#[derive(Response)]
pub struct BarredNodes {
    pub names: Vec<String>,
}
