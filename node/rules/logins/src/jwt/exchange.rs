//! Exchanges an authorization code or a device code at the provider for an ID token, and collects the user's claims
//! from the token and the UserInfo endpoint.

use conclave_kernel::external_call::{ExternalRequest, ExternalResult, Halt, Task};
use conclave_kernel::{Context, Error, Request, strict_json as json};
use conclave_keys::jose::document::{FetchError, body};
use conclave_keys::jose::{Expected, Unverified, audiences, verify_by};
use serde_json::{Map, Value};

use super::client::Form;
use super::config::Config;
use super::device;
use super::flow::{Flow, LoginState, login_failed};
use super::identity::Proof;
use super::provider::Provider;
use super::role::Role;
use crate::platform::now_s;

/// The start of the error message for a token that is refused. User interfaces look for this text.
const UNVERIFIED: &str = "Token verification failed. ";
/// Maximum clock difference when `max_age` is checked, in seconds.
const AUTH_TIME_SKEW_S: u64 = 60;

/// Exchanges `code` at the provider, and returns the verified claims about the user. `code` is the
/// authorization code, or the device code in the device flow.
///
/// # Errors
/// [`Halt::Blocked`]: the provider must be asked first. [`Error::Invalid`]: the exchange fails, or
/// the ID token is not valid for this login.
pub fn claims(
    ctx: &Context<'_>,
    flow: &Flow<'_>,
    config: &Config,
    role: &Role,
    request: &Request<'_>,
    state: &LoginState,
    code: &str,
) -> Result<Proof, Halt> {
    let refuse = |cause: FetchError| match cause {
        FetchError::Halt(halt) => halt,
        FetchError::Bad(message) => {
            login_failed(&format!("Error exchanging oidc code: {:?}.", &*message)).into()
        }
    };
    let provider = Provider::discover(&flow.library(request, false), flow.issuer).map_err(refuse)?;
    let url = provider.token_url.clone();
    let url = url.ok_or_else(|| refuse(FetchError::bad("the provider has no token_endpoint")))?;

    let answer = if state.is_device() {
        device::poll_tokens(flow.client, flow.authorities, &provider, &url, code, request)?
    } else {
        let pairs = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &state.redirect_uri),
            ("code_verifier", &state.verifier),
        ];
        let form = Form { url: &url, authorities: flow.authorities, pairs: &pairs, secret_code: code };
        let answer = flow.client.post(request.responses(), &form, !provider.secret_in_body)?;
        answer.map_err(|error| refuse(FetchError::bad(error.to_string())))?
    };

    let text = |name: &str| answer.get(name).and_then(Value::as_str);
    let token = text("id_token").ok_or_else(|| verification_error("No id_token found in response."))?;
    let mut claims = verify(ctx, flow, config, role, request, &provider, token)?;
    check_claims(ctx, flow, role, state, &claims)?;

    if let Some(url) = provider.user_url
        && let Some(access_token) = text("access_token")
    {
        let user_info = request.responses().outcome(user_info_request(flow, &url, access_token))?;
        add_user_info(&mut claims, user_info);
    }

    claims.remove("nonce");
    let access_token = text("access_token").unwrap_or_default().to_owned().into();
    Ok(Proof { claims: claims.into(), access_token, is_from_provider: true })
}

fn verification_error(message: &str) -> Error {
    Error::invalid(format!("{UNVERIFIED}{message}"))
}

/// Builds the request to the provider's UserInfo endpoint.
fn user_info_request(flow: &Flow<'_>, url: &str, access_token: &str) -> ExternalRequest {
    ExternalRequest::new(url, flow.authorities, Task::Get)
        .with_bearer_token(access_token)
        .with_header("accept", "application/json")
}

/// Verifies the ID token and returns its claims. If no key verifies it, the provider's keys are
/// fetched once more.
fn verify(
    ctx: &Context<'_>,
    flow: &Flow<'_>,
    config: &Config,
    role: &Role,
    request: &Request<'_>,
    provider: &Provider,
    token: &str,
) -> Result<Map<String, Value>, Halt> {
    let keys = |anew| {
        let keys = flow.library(request, anew).keys(&provider.keys_url);
        keys.map_err(|cause| cause.refuse(&format!("{UNVERIFIED}fetching keys: ")))
    };
    let (algorithm, claims) = verify_by(token, keys)?.map_err(|error| match error {
        Unverified::Malformed(message) => verification_error(message),
        Unverified::Signature => verification_error("failed to verify id token signature"),
    })?;

    let expected = Expected {
        algorithms: &config.algorithms,
        issuer: &provider.issuer,
        subject: "",
        audiences: std::slice::from_ref(&flow.client.id),
        leeways: role.leeways,
        needs_time: true,
        now_s: now_s(ctx),
    };
    expected
        .check(algorithm, &claims)
        .map_err(|message| Error::Invalid(message.reword(|text| format!("{UNVERIFIED}{text}"))))?;
    Ok(claims)
}

/// Checks that the ID token belongs to this flow and client, and that the role allows its user
/// (OpenID Connect Core 1.0, 3.1.3.7).
fn check_claims(
    ctx: &Context<'_>,
    flow: &Flow<'_>,
    role: &Role,
    state: &LoginState,
    claims: &Map<String, Value>,
) -> Result<(), Error> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    // The device flow needs no nonce, because its device code never leaves the cluster in clear text, except
    // to the provider.
    if !state.is_device() && text("nonce") != Some(state.nonce.as_str()) {
        return Err(login_failed("invalid ID token nonce."));
    }

    let token_audiences = audiences(claims).unwrap_or_default();
    let needs_azp = token_audiences.len() > 1 || claims.contains_key("azp");
    if needs_azp && text("azp") != Some(flow.client.id.as_str()) {
        return Err(verification_error("the token was issued for another client (azp)"));
    }

    let bound = role.bound_audiences.as_deref().unwrap_or_default();
    if !bound.is_empty() && !bound.iter().any(|audience| token_audiences.contains(&audience.as_str())) {
        return Err(verification_error("invalid id_token audiences"));
    }
    if !role.bound_subject.is_empty() && text("sub") != Some(role.bound_subject.as_str()) {
        return Err(login_failed("sub claim does not match bound subject"));
    }

    if role.max_age_s > 0 {
        let auth_time_s = claims.get("auth_time").and_then(Value::as_u64);
        let now_s = u64::try_from(now_s(ctx)).unwrap_or_default();
        if auth_time_s
            .is_none_or(|auth_time_s| now_s.saturating_sub(auth_time_s) > role.max_age_s + AUTH_TIME_SKEW_S)
        {
            return Err(verification_error("the user logged in too long ago (auth_time)"));
        }
    }
    Ok(())
}

/// Adds claims from the UserInfo endpoint that the token does not have, if they are about the same
/// user. It is no error if there are none.
fn add_user_info(claims: &mut Map<String, Value>, outcome: &ExternalResult) {
    let Some(user_info) = body(outcome).ok().and_then(json::object) else { return };
    let is_same_user = user_info.contains_key("sub") && user_info.get("sub") == claims.get("sub");
    if !is_same_user {
        return;
    }

    for (name, value) in user_info {
        claims.entry(name).or_insert(value);
    }
}
