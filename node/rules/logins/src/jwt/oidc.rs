//! The authorization code flow of OpenID Connect.
//!
//! ```text
//! oidc/auth_url  -> the provider's URL, with an encrypted state that is not stored
//! oidc/callback  -> checks that state, exchanges the code for an ID token (PKCE), logs the user in
//! ```
//!
//! Different nodes can answer the two requests. The [`device`] flow uses the same kind of state, and ends at
//! `oidc/poll`.
//!
//! The state is bound to the mount. Because it is not stored, strangers cannot create records by starting
//! logins. The accepting transaction records that the state was used, so it works once.
//!
//! The user has ten minutes for a login, and up to 30 in the device flow.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_access::login::AcceptedLogin;
use conclave_access::token::Method;
use conclave_api::auth::readers::exact_text;
use conclave_api::auth::{OidcAuthUrl, OidcAuthUrlRequest, OidcPoll};
use conclave_kernel::external_call::{Halt, URL_BYTES_MAX};
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, Stored, stored};
use conclave_keys::jose::document::FetchError;
use conclave_schema::input::bounded;
use conclave_schema::{Choice, Invalid, Payload, Request, Response};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use url::Url;

use super::config::{self, Config, ResponseMode};
use super::flow::{Flow, LoginState, STATE_VERSION, login_failed};
use super::login::load_role;
use super::provider::Provider;
use super::role::{self, Role};
use super::{device, exchange, identity};
use crate::named;
use crate::outcome::{LoginOutcome, check_client_address};

pub const POLL: &str = "oidc/poll";
/// How long a user may take to log in at the provider, in milliseconds.
const STATE_TTL_MS: u64 = 10 * 60 * 1_000;
/// The number of random bytes in a nonce or a PKCE verifier.
const RANDOM_BYTES: usize = 32;
/// Longest nonce of a client, in bytes.
const CLIENT_NONCE_BYTES_MAX: usize = 256;
/// Longest authorization code or device code, in bytes.
const CODE_BYTES_MAX: usize = 4_096;
/// Longest accepted `state`, in bytes.
const STATE_BYTES_MAX: usize = 8 * 1024;

/// Error codes that a provider may return (RFC 6749, 4.1.2.1).
const PROVIDER_ERRORS: [&str; 7] = [
    "invalid_request",
    "unauthorized_client",
    "access_denied",
    "unsupported_response_type",
    "invalid_scope",
    "server_error",
    "temporarily_unavailable",
];

/// The parameters that the provider sends back, in a query or a form.
#[derive(Request)]
pub struct Callback {
    /// The state that the provider has sent back.
    #[api(required)]
    state: String,
    /// The authorization code.
    #[api(secret)]
    code: String,
    /// The provider's error, in place of a code.
    error: String,
}

#[derive(Request)]
pub struct CallbackQuery {
    #[api(flatten)]
    callback: Callback,
    /// The nonce that the client has sent to `oidc/auth_url`.
    #[api(secret, with = exact_text)]
    client_nonce: String,
}

#[derive(Response)]
pub struct PostedCode {
    code: String,
    state: String,
}

/// Marks a state as used.
#[derive(Serialize, Deserialize)]
struct UsedState {}

/// Returns the URL for the user's login at the provider. If `redirect_uri` is not allowed, the URL
/// is empty, and the response does not reveal why, since clients need no token.
pub fn auth_url(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, OidcAuthUrlRequest>,
) -> Result<PlanOutcome<OidcAuthUrl>, Error> {
    PlanOutcome::of(begin_login(ctx, mount, request, payload))
}

fn begin_login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, OidcAuthUrlRequest>,
) -> Result<Plan<OidcAuthUrl>, Halt> {
    let config = config::load(ctx, mount)?.ok_or_else(|| Error::invalid("could not load configuration"))?;
    let flow = Flow::from_config(&config.value)?;
    let given = payload.parse()?;
    let (role_name, role) = load_role(ctx, mount, &config.value, given.role)?;
    let client_nonce = bounded(given.client_nonce, "client_nonce", CLIENT_NONCE_BYTES_MAX)?;
    let redirect_uri = bounded(given.redirect_uri, "redirect_uri", URL_BYTES_MAX)?;

    let state = LoginState {
        version: STATE_VERSION,
        mount_uuid: mount.uuid().to_owned(),
        until_ms: ctx.now_ms.saturating_add(STATE_TTL_MS),
        role: role_name,
        redirect_uri,
        nonce: random_text(ctx),
        verifier: random_text(ctx),
        client_nonce,
        device_code: String::new(),
    };
    if role.value.is_device {
        return begin_device_flow(ctx, &flow, &role.value, request, state);
    }

    if state.redirect_uri.is_empty() {
        return Err(Error::invalid("missing redirect_uri").into());
    }
    let empty_url = || -> Plan<OidcAuthUrl> { Reply::of(&OidcAuthUrl::default()).into() };
    if !is_allowed(&state.redirect_uri, role.value.redirect_uris.as_deref().unwrap_or_default()) {
        return Ok(empty_url());
    }

    let provider = match Provider::discover(&flow.library(request, false), flow.issuer) {
        Ok(provider) => provider,
        Err(FetchError::Halt(halt)) => return Err(halt),
        // The cause is not secret, and the user has no other way to learn it.
        Err(FetchError::Bad(cause)) => {
            let mut plan = empty_url();
            plan.reply.warnings.push(format!("the provider cannot be used: {cause}"));
            return Ok(plan);
        }
    };
    let Some(mut url) = provider.authorization_url.and_then(|url| Url::parse(&url).ok()) else {
        return Ok(empty_url());
    };

    let sealed_state = state.seal(ctx);
    add_parameters(&mut url, &flow, &role.value, &sealed_state, &state);
    if config.value.is_form_post() {
        url.query_pairs_mut().append_pair("response_mode", ResponseMode::FormPost.name());
    }
    Ok(Reply::of(&OidcAuthUrl { auth_url: url.into(), ..OidcAuthUrl::default() }).into())
}

/// Starts the device flow: gets a device code from the provider, and returns the page for the user together
/// with the encrypted state.
fn begin_device_flow(
    ctx: &mut Context<'_>,
    flow: &Flow<'_>,
    role: &Role,
    request: &Request<'_>,
    state: LoginState,
) -> Result<Plan<OidcAuthUrl>, Halt> {
    if state.client_nonce.is_empty() {
        return Err(Error::invalid("missing client_nonce").into());
    }
    check_client_address(&role.params, request)?;

    let provider = Provider::discover(&flow.library(request, false), flow.issuer);
    let provider = provider.map_err(|cause| cause.refuse("the provider cannot be used: "))?;
    let device::Authorization { device_code, lifetime_s, mut response } =
        device::authorize(flow.client, flow.authorities, &provider, role, request)?;

    let until_ms = ctx.now_ms.saturating_add(lifetime_s * 1_000);
    response.state =
        Some(LoginState { device_code, until_ms, redirect_uri: String::new(), ..state }.seal(ctx));
    Ok(Reply::of(&response).into())
}

/// Adds the parameters of the authorization request, including the PKCE challenge, to the provider's URL.
fn add_parameters(url: &mut Url, flow: &Flow<'_>, role: &Role, sealed_state: &str, state: &LoginState) {
    let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(state.verifier.as_bytes()));
    let mut query = url.query_pairs_mut();
    query
        .append_pair("client_id", &flow.client.id)
        .append_pair("code_challenge", &challenge)
        .append_pair("code_challenge_method", "S256");
    if role.max_age_s > 0 {
        query.append_pair("max_age", &role.max_age_s.to_string());
    }
    query
        .append_pair("nonce", &state.nonce)
        .append_pair("redirect_uri", &state.redirect_uri)
        .append_pair("response_type", "code")
        .append_pair("scope", &role.scope())
        .append_pair("state", sealed_state);
}

fn random_text(ctx: &mut Context<'_>) -> String {
    let mut bytes = [0; RANDOM_BYTES];
    ctx.rng.fill_bytes(&mut bytes);
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Whether the provider may redirect users to `uri`. For loopback addresses any port is allowed
/// (RFC 8252, 7.3).
fn is_allowed(uri: &str, allowed: &[String]) -> bool {
    let without_port = |text: &str| {
        let mut url = Url::parse(text).ok()?;
        url.set_port(None).ok()?;
        Some(url)
    };

    let Ok(url) = Url::parse(uri) else { return false };
    if !matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]")) {
        return allowed.iter().any(|entry| entry == uri);
    }
    without_port(uri)
        .is_some_and(|url| allowed.iter().any(|entry| without_port(entry).as_ref() == Some(&url)))
}

/// Completes a login in a browser, after the provider has redirected the user.
pub fn callback(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<PlanOutcome, Error> {
    redeem_state(ctx, mount, request, Completion::Redirect)?.complete(ctx, mount, request)
}

/// Completes a login by the device flow, if the user has approved it.
pub fn poll(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, OidcPoll>,
) -> Result<PlanOutcome, Error> {
    redeem_state(ctx, mount, request, Completion::Poll(payload))?.complete(ctx, mount, request)
}

/// Plans the login that the request's state belongs to. An accepted login marks the state as used, whether or not a
/// second factor is then proven. A refused login stores nothing, since any client can cause a refusal.
///
/// # Errors
/// [`Error::Invalid`]: the state is unknown, expired or used; or the login is refused.
fn redeem_state(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    completion: Completion<'_>,
) -> Result<LoginOutcome, Error> {
    let method = Method::of(mount).ok_or(Error::NotFound)?;
    let config = config::load(ctx, mount)?.ok_or_else(|| login_failed("Could not load configuration"))?;
    let state = open_state(ctx, mount, request, completion)
        .ok_or_else(|| login_failed("Expired or missing OAuth state."))?;
    let key = state.used_key(ctx);
    if stored::load::<UsedState>(ctx.view, ctx.barrier, &key, ctx.now_ms)?.is_some() {
        return Err(login_failed("Expired or missing OAuth state."));
    }

    match authenticate(ctx, mount, method, request, completion, &config, &state) {
        Ok(mut login) => {
            let spent = &mut login.token.spent;
            spent.require(key.clone(), 0);
            stored::put(ctx, spent, &key, mount.uuid(), &UsedState {}, state.until_ms)?;
            Ok(LoginOutcome::Accepted(login))
        }
        halted => LoginOutcome::from_result(halted),
    }
}

/// Receives the form of the response mode `form_post`, and returns its code and state for the `GET` that
/// completes the login. Clients send both requests, so the state is not used up here.
///
/// The code is not stored. If it were, an attacker could begin a login, send a victim to the provider, and then
/// collect the victim's token (CVE-2026-33757).
///
/// # Errors
/// [`Error::Unsupported`]: the mount has another response mode. [`Error::Invalid`]: the state is unknown or
/// expired, or the form has an error instead of a code.
pub fn receive_form(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, Callback>,
) -> Result<Reply<PostedCode>, Error> {
    let config = config::load(ctx, mount)?.ok_or_else(|| login_failed("Could not load configuration"))?;
    if !config.value.is_form_post() {
        return Err(Error::Unsupported);
    }

    let given = payload.parse()?;
    let state = bounded(given.state, "state", STATE_BYTES_MAX)?;
    LoginState::open(ctx, mount, &state).ok_or_else(|| login_failed("Expired or missing OAuth state."))?;
    check_provider_error(&given.error)?;
    let code = bounded(given.code, "code", CODE_BYTES_MAX)?;
    if code.is_empty() {
        return Err(login_failed("No code or id_token received."));
    }

    let warning = "the login is not complete yet: send code and state to this path with GET".to_owned();
    Ok(Reply { warnings: vec![warning], ..Reply::of(&PostedCode { code, state }) })
}

/// Fails if the provider has sent an error code. The error message repeats the code only if it is a known
/// one.
fn check_provider_error(error: &str) -> Result<(), Error> {
    let refusal = error.trim().to_ascii_lowercase();
    if refusal.is_empty() {
        return Ok(());
    }
    let known = PROVIDER_ERRORS.iter().find(|known| **known == refusal);
    let unknown = "An unknown error occurred during OIDC authentication. Check server logs for details";
    Err(login_failed(known.copied().unwrap_or(unknown)))
}

/// The kind of request that completes a login.
#[derive(Clone, Copy)]
enum Completion<'a> {
    /// The provider has redirected the user's browser. The parameters are in the query.
    Redirect,
    /// The client polls in the device flow. The parameters are in the body.
    Poll(Payload<'a, OidcPoll>),
}

impl Completion<'_> {
    /// Parses the parameters of a redirect, or the fields of a poll into the same form.
    fn parse(self, request: &Request<'_>) -> Result<CallbackQuery, Invalid> {
        match self {
            Self::Redirect => CallbackQuery::parse(&request.query.first_fields()),
            Self::Poll(payload) => {
                let OidcPoll { state, client_nonce, error } = payload.parse()?;
                Ok(CallbackQuery { callback: Callback { state, code: String::new(), error }, client_nonce })
            }
        }
    }
}

/// Decrypts the login state in a request. Returns `None` if the state is invalid or expired, or belongs to
/// the other flow: polls are only for the device flow, and callbacks only for the browser's.
fn open_state(
    ctx: &Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    completion: Completion<'_>,
) -> Option<LoginState> {
    let state = completion.parse(request).ok()?.callback.state;
    if state.len() > STATE_BYTES_MAX {
        return None;
    }
    let is_poll = matches!(completion, Completion::Poll(_));
    LoginState::open(ctx, mount, &state).filter(|state| state.is_device() == is_poll)
}

/// Returns the name of the role in the request's `state`.
pub fn role_in_state(ctx: &Context<'_>, mount: &Mount, request: &Request<'_>) -> Option<String> {
    let is_poll = request.path.trim_end_matches('/') == POLL;
    let completion =
        if is_poll { Completion::Poll(Payload::new(request.body)) } else { Completion::Redirect };
    open_state(ctx, mount, request, completion).map(|state| state.role)
}

/// Checks a callback or poll against its login state, exchanges the code for the user's claims, and plans the
/// login.
fn authenticate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    method: Method,
    request: &Request<'_>,
    completion: Completion<'_>,
    config: &Stored<Config>,
    state: &LoginState,
) -> Result<AcceptedLogin, Halt> {
    let flow = Flow::from_config(&config.value)?;
    let role = named::load::<role::Role>(ctx, mount.uuid(), &state.role)?
        .ok_or_else(|| login_failed("Role could not be found"))?;
    if state.is_device() != role.value.is_device {
        return Err(login_failed("The role's callback_mode has changed.").into());
    }

    let CallbackQuery { callback, client_nonce } = completion.parse(request)?;
    check_provider_error(&callback.error)?;
    let has_same_nonce = state.client_nonce.as_bytes().ct_eq(client_nonce.as_bytes());
    if !state.client_nonce.is_empty() && !bool::from(has_same_nonce) {
        return Err(Error::invalid("invalid client_nonce").into());
    }
    check_client_address(&role.value.params, request)?;

    let code = if state.is_device() { &state.device_code } else { &callback.code };
    if code.is_empty() || code.len() > CODE_BYTES_MAX {
        return Err(login_failed("No code or id_token received.").into());
    }

    let proof = exchange::claims(ctx, &flow, &config.value, &role.value, request, state, code)?;
    let named_role = (state.role.as_str(), &role.value);
    let user =
        identity::identify(ctx, &config.value, named_role, request, proof, |message| login_failed(&message))?;

    let mut plan = identity::plan(ctx, mount, method, request, named_role, user, Vec::new())?;
    plan.txn.require(config::key(ctx.barrier, mount.uuid()), config.revision);
    plan.txn.require(named::key::<role::Role>(ctx, mount.uuid(), &state.role), role.revision);
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_are_sent_back_to_where_a_role_allows_and_nowhere_else() {
        let allowed = ["https://ui.example/cb".to_owned(), "http://localhost:8250/oidc/callback".to_owned()];
        for (uri, is_taken) in [
            ("https://ui.example/cb", true),
            ("https://ui.example/cb/", false),
            ("https://ui.example/cb?x=1", false),
            ("https://ui.example:8443/cb", false),
            ("http://ui.example/cb", false),
            ("https://ui.example.evil.example/cb", false),
            ("https://ui.example@evil.example/cb", false),
            ("http://localhost:8250/oidc/callback", true),
            ("http://localhost:9999/oidc/callback", true),
            ("http://localhost/oidc/callback", true),
            ("http://127.0.0.1:8250/oidc/callback", false),
            ("https://localhost:8250/oidc/callback", false),
            ("http://localhost:8250/oidc/callback/x", false),
            ("http://localhost:8250@evil.example/oidc/callback", false),
            ("http://localhost.evil.example/oidc/callback", false),
            ("", false),
            ("cb", false),
        ] {
            assert_eq!(is_allowed(uri, &allowed), is_taken, "{uri}");
        }
    }
}
