//! `config`, and the discovery documents for the tokens of roles: the issuer and the public keys.

use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::{Payload, Request, Response};
use url::Url;

use super::OidcCall;
use super::algorithm;
use super::public_key::KeySet;
use super::table::Loaded;

/// The path that follows the address in an issuer.
const PATH: &str = "/v1/identity/oidc";

#[derive(Request)]
pub struct IssuerRequest {
    /// The URL with which the claim `iss` begins. Default: the node's API address.
    pub issuer: Option<String>,
}

#[derive(Response)]
pub struct Config {
    /// Empty: each node uses its own API address.
    pub issuer: String,
}

#[derive(Response)]
pub struct Discovery {
    issuer: String,
    jwks_uri: String,
    response_types_supported: Vec<String>,
    subject_types_supported: Vec<String>,
    id_token_signing_alg_values_supported: Vec<String>,
}

impl Discovery {
    pub fn new(issuer: &str, response_type: &str) -> Self {
        Self {
            issuer: issuer.to_owned(),
            jwks_uri: format!("{issuer}/.well-known/keys"),
            response_types_supported: vec![response_type.to_owned()],
            subject_types_supported: vec!["public".to_owned()],
            id_token_signing_alg_values_supported: algorithm::names(),
        }
    }
}

/// The issuer in tokens: the configured address, or that of the node that issues them.
pub fn issuer(set: &str, address: &str) -> String {
    format!("{}{PATH}", if set.is_empty() { address } else { set })
}

/// The warning if no issuer is set.
pub fn issuer_warnings(set: &str) -> Vec<String> {
    const EACH_NODE: &str = "no issuer is set, so each node puts its own address into the tokens that it \
                             issues: set one that leads to all nodes (identity/oidc/config, or the \
                             provider's issuer)";
    if set.is_empty() { vec![EACH_NODE.to_owned()] } else { Vec::new() }
}

/// Reads an issuer from a request.
///
/// # Errors
/// [`Error::Invalid`]: the issuer is not just a scheme, a host and an optional port.
pub fn checked_issuer(given: &str) -> Result<String, Error> {
    let given = given.trim_end_matches('/');
    if given.is_empty() {
        return Ok(String::new());
    }
    let is_plain = Url::parse(given).is_ok_and(|url| {
        matches!(url.scheme(), "http" | "https")
            && url.host_str().is_some_and(|host| !host.is_empty())
            && matches!(url.path(), "" | "/")
            && url.query().is_none()
            && url.fragment().is_none()
            && url.username().is_empty()
            && url.password().is_none()
    });
    if is_plain {
        return Ok(given.to_owned());
    }
    Err(Error::invalid(
        "invalid issuer, which must include only a scheme, host, and optional port (e.g. \
         https://example.com:8200)",
    ))
}

pub fn read(ctx: &Context<'_>) -> Result<Reply<Config>, Error> {
    let set = &Loaded::load(ctx)?.table.issuer;
    Ok(Reply { warnings: issuer_warnings(set), ..Reply::of(&Config { issuer: set.clone() }) })
}

/// Sets the issuer.
///
/// # Errors
/// [`Error::Invalid`]: the issuer is not valid.
pub fn write(ctx: &mut Context<'_>, payload: Payload<'_, IssuerRequest>) -> Result<Plan, Error> {
    let Some(given) = payload.parse()?.issuer else { return Ok(Reply::no_content().into()) };
    let loaded = Loaded::load(ctx)?;
    let mut table = loaded.table.clone();
    table.issuer = checked_issuer(&given)?;
    let warnings = set_warnings(&table.issuer);
    loaded.plan_write(ctx, &table, warnings)
}

/// The warnings when an issuer is set.
pub fn set_warnings(set: &str) -> Vec<String> {
    let all = "all tokens are validated against the new issuer: reconfigure services that use the former one";
    if set.is_empty() { Vec::new() } else { vec![all.to_owned()] }
}

/// `.well-known/openid-configuration`.
pub fn discovery(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Reply<Discovery>, Error> {
    let issuer = issuer(&Loaded::load(ctx)?.table.issuer, asked.address);
    Ok(Reply::of(&Discovery::new(&issuer, "id_token")))
}

/// Handles `.well-known/keys`: publishes the public halves of all keys that roles use.
pub fn keys(ctx: &Context<'_>) -> Result<Reply<KeySet>, Error> {
    let loaded = Loaded::load(ctx)?;
    let table = &loaded.table;
    let mut keys = Vec::new();
    for (name, key) in &table.keys {
        if table.roles.values().any(|role| role.key == *name) {
            keys.extend(key.jwks(ctx.now_ms)?);
        }
    }
    Ok(Reply::of(&KeySet { keys }))
}
