//! Reads the user from the claims that a role names, and accepts the login.

use std::collections::BTreeMap;

use conclave_access::login::{Accepted, AcceptedLogin, plan_login};
use conclave_access::token::{LoginOrigin, Method};
use conclave_kernel::external_call::Halt;
use conclave_kernel::{Context, Error, Mount, Request};
use serde_json::Value;
use zeroize::Zeroizing;

use super::claims::{as_list, check_bound, find, is_distributed, metadata};
use super::config::Config;
use super::provider_config::Subject;
use super::role::Role;

/// The end of the error message for a token from which the provider has left out the groups.
const GROUPS_LEFT_OUT: &str = "is not in the token, because the user is in too many groups (Entra ID: 200): \
                         set provider_config to fetch them, or have the provider send only the groups that \
                         are assigned to this application";

/// The user that the claims are about.
pub struct UserIdentity {
    name: String,
    metadata: BTreeMap<String, String>,
    groups: Vec<String>,
}

/// The verified claims of a login, and its access token.
pub struct Proof {
    pub claims: Value,
    /// The user's access token for the provider's API; empty if the login has none.
    pub access_token: Zeroizing<String>,
    /// Whether the claims and the access token came directly from the provider. Otherwise the client has sent
    /// them.
    pub is_from_provider: bool,
}

/// Reads the user's name, metadata and groups from the claims, and checks the role's bound claims. The
/// messages that are passed to `refuse` name claims as the role spells them, and never contain their values.
pub fn identify(
    ctx: &mut Context<'_>,
    config: &Config,
    (role_name, role): (&str, &Role),
    request: &Request<'_>,
    mut proof: Proof,
    refuse: fn(String) -> Error,
) -> Result<UserIdentity, Halt> {
    let claims = &mut proof.claims;
    let name = user_name(role, claims).map_err(refuse)?;

    // Claims from the provider's API are added first, so that mappings and bound claims can use them.
    let subject = Subject {
        name: &name,
        access_token: &proof.access_token,
        is_token_from_provider: proof.is_from_provider,
        authorities: config.authorities(),
        responses: request.responses(),
    };
    config.provider.add_custom_claims(ctx, &subject, claims)?;

    let no_mappings = BTreeMap::new();
    let mut metadata =
        metadata(role.claim_mappings.as_ref().unwrap_or(&no_mappings), claims).map_err(refuse)?;
    metadata.insert("role".to_owned(), role_name.to_owned());
    let groups = match config.provider.groups(ctx, &subject, claims, &role.groups_claim)? {
        Some(fetched) => fetched,
        None => groups(&role.groups_claim, claims).map_err(refuse)?,
    };

    if let Some(bound) = &role.bound_claims {
        check_bound(role.comparison, bound, claims)
            .map_err(|error| refuse(format!("error validating claims: {error}")))?;
    }
    Ok(UserIdentity { name, metadata, groups })
}

/// Returns the value of the role's `user_claim`.
fn user_name(role: &Role, claims: &Value) -> Result<String, String> {
    let claim = &role.user_claim;
    let found = if role.user_claim_is_pointer { find(claims, claim) } else { claims.get(claim).cloned() };
    match found {
        None | Some(Value::Null) => Err(format!("claim {claim:?} not found in token")),
        Some(Value::String(name)) => Ok(name),
        Some(_) => Err(format!("claim {claim:?} could not be converted to string")),
    }
}

/// Returns the group names in the claim `claim`, or none if the role names no such claim.
fn groups(claim: &str, claims: &Value) -> Result<Vec<String>, String> {
    if claim.is_empty() {
        return Ok(Vec::new());
    }
    let found = find(claims, claim).ok_or_else(|| {
        let cause = if is_distributed(claim, claims) { GROUPS_LEFT_OUT } else { "claim not found in token" };
        format!("failed to fetch groups: {claim:?} {cause}")
    })?;
    let list = as_list(&found);
    let list = list.ok_or_else(|| format!("{claim:?} claim could not be converted to string list"))?;

    let mut groups = Vec::with_capacity(list.len());
    for group in list {
        let group = group.as_str().ok_or("a value in groups claim could not be parsed as string")?;
        if !group.is_empty() {
            groups.push(group.to_owned());
        }
    }
    Ok(groups)
}

/// Plans the token for a user who has passed all checks.
pub fn plan(
    ctx: &mut Context<'_>,
    mount: &Mount,
    method: Method,
    request: &Request<'_>,
    (role_name, role): (&str, &Role),
    user: UserIdentity,
    warnings: Vec<String>,
) -> Result<AcceptedLogin, Error> {
    let accepted = Accepted {
        origin: LoginOrigin {
            method,
            mount_uuid: mount.uuid().to_owned(),
            mount_accessor: mount.accessor().to_owned(),
            alias: user.name.clone(),
            subject: role_name.to_owned(),
            principal: String::new(),
        },
        display_name: &user.name,
        meta: user.metadata.clone(),
        alias_meta: user.metadata,
        // An empty list means that the user is in none of the groups that this mount reports.
        groups: Some(user.groups),
        params: &role.params,
        bound_cidrs: &[],
        path: request.full_path,
        from: request.from,
        warnings,
    };
    plan_login(ctx, mount, accepted)
}
