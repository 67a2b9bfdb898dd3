//! A login with a token of a trusted issuer.

use conclave_access::login::AcceptedLogin;
use conclave_access::method;
use conclave_access::token::Method;
use conclave_api::auth::JwtLogin;
use conclave_faults::{Bug, planted};
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::fields::body_warnings;
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request, Stored};
use conclave_keys::jose::document::FetchError;
use conclave_keys::jose::{Expected, Unverified, Verified, audiences, verify_by};
use conclave_schema::Payload;
use serde_json::Value;

use super::config::{self, Config, Signer};
use super::role::{self, Role, RoleType};
use super::{identity, provider};
use crate::named;
use crate::outcome::{LoginOutcome, check_client_address};
use crate::platform::now_s;
use crate::setting::trimmed;

/// Begins the error message for a token that is refused.
const INVALID: &str = "error validating token: ";
const UNVERIFIED: &str = "error verifying token signature: ";

pub fn login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, JwtLogin>,
) -> Result<PlanOutcome, Error> {
    LoginOutcome::from_result(authenticate(ctx, mount, request, payload))?.complete(ctx, mount, request)
}

/// Plans the login.
///
/// # Errors
/// [`Halt::Blocked`]: the issuer's keys must be fetched first. [`Error::Invalid`],
/// [`Error::Denied`]: the login is refused.
fn authenticate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, JwtLogin>,
) -> Result<AcceptedLogin, Halt> {
    let method = Method::of(mount).ok_or(Error::NotFound)?;
    let config = config::load(ctx, mount)?.ok_or_else(|| Error::invalid("could not load configuration"))?;
    let given = payload.parse()?;
    let (name, mut role) = load_role(ctx, mount, &config.value, given.role)?;
    if role.value.role_type == RoleType::Oidc {
        return Err(Error::invalid("role with oidc role_type is not allowed").into());
    }
    let token = given.jwt.ok_or_else(|| Error::invalid("missing token"))?;
    check_client_address(&role.value.params, request)?;

    let (algorithm, claims) = verify(&config.value, request.responses(), &token)?;
    let bound_audiences = role.value.bound_audiences.as_deref().unwrap_or_default();
    let expected = Expected {
        algorithms: &config.value.algorithms,
        issuer: &config.value.bound_issuer,
        subject: &role.value.bound_subject,
        audiences: bound_audiences,
        leeways: role.value.leeways,
        needs_time: true,
        now_s: now_s(ctx),
    };
    expected
        .check(algorithm, &claims)
        .map_err(|message| Error::Invalid(message.reword(|text| format!("{INVALID}{text}"))))?;

    // A token with an audience may be meant for another service, so the role must name that audience.
    if bound_audiences.is_empty() && audiences(&claims).is_none_or(|audiences| !audiences.is_empty()) {
        let message = "audience claim found in JWT but no audiences bound to the role";
        return Err(Error::invalid(message).into());
    }

    let access_token = trimmed(&given.distributed_claim_access_token.get()?);
    let mut claims = Value::Object(claims);
    let has_new_ids = match (&role.value.github_actions, &mut role.value.bound_claims) {
        (Some(checks), Some(bound)) => checks.prepare(bound, &mut claims)?,
        _ => false,
    };

    let proof = identity::Proof { claims, access_token, is_from_provider: false };
    let user = identity::identify(ctx, &config.value, (&name, &role.value), request, proof, Error::invalid)?;

    let warnings = body_warnings(payload.json(), &[JwtLogin::FIELDS]);
    let mut plan = identity::plan(ctx, mount, method, request, (&name, &role.value), user, warnings)?;
    if !planted::is(Bug::SignerUnguarded) {
        plan.txn.require(config::key(ctx.barrier, mount.uuid()), config.revision);
    }
    plan.txn.require(named::key::<role::Role>(ctx, mount.uuid(), &name), role.revision);

    // Store the IDs of the GitHub repository that this login has bound the role to.
    if has_new_ids {
        plan.txn.append(named::put(ctx, mount, &name, role.revision, &role.value)?);
    }
    Ok(plan)
}

/// Loads the role that the request names, or else the mount's default role.
pub fn load_role(
    ctx: &Context<'_>,
    mount: &Mount,
    config: &Config,
    requested: Option<String>,
) -> Result<(String, Stored<Role>), Error> {
    let requested = requested.filter(|name| !name.is_empty());
    let name = requested.unwrap_or_else(|| config.default_role.clone());
    if name.is_empty() {
        return Err(Error::invalid("missing role"));
    }

    let name = method::subject(&name).map_err(|_| Error::invalid("no role has such a name"))?;
    match named::load::<role::Role>(ctx, mount.uuid(), &name)? {
        Some(role) => Ok((name, role)),
        None => Err(Error::invalid(format!("role {name:?} could not be found"))),
    }
}

/// Verifies a token with the keys of the mount's issuer.
fn verify(config: &Config, responses: &ExternalResponses, token: &str) -> Result<Verified, Halt> {
    let prefix = format!("{INVALID}{UNVERIFIED}");
    let fetch_error = |cause: FetchError| cause.refuse(&format!("{prefix}fetching keys: "));
    let wrong_signature = match &config.signer {
        Signer::Given { .. } => "no known key successfully validated the token signature",
        _ => "failed to verify id token signature",
    };
    let token_error = |unverified| {
        let message = match unverified {
            Unverified::Malformed(message) => message,
            Unverified::Signature => wrong_signature,
        };
        Halt::Refused(Error::invalid(format!("{prefix}{message}")))
    };

    verify_by(token, |anew| provider::keys(config, responses, anew).map_err(fetch_error))?
        .map_err(token_error)
}
