//! The authorization endpoint: issues an authorization code for the caller, which the client exchanges for
//! tokens.
//!
//! The code contains its data in sealed form. So it costs no write, and every node can issue it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_kernel::crypto::Carried;
use conclave_kernel::{Barrier, Context, Error, Plan, Reply};
use conclave_schema::input::bounded;
use conclave_schema::{Choice, Deferred, OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::OidcCall;
use super::assignment::is_assigned;
use super::refusal::{Code, ErrorResponse, Refusal};
use super::scope::OPENID;
use super::table::{Loaded, Table};
use crate::identity::{ResolvedEntity, new_id};

const MS_PER_S: u64 = 1_000;
/// Lifetime of a code.
const CODE_LIFE_MS: u64 = 5 * 60 * MS_PER_S;
/// The lengths of a PKCE challenge that RFC 7636 allows.
const CHALLENGE_BYTES: std::ops::RangeInclusive<usize> = 43..=128;
const NONCE_BYTES_MAX: usize = 512;

/// An authorization request. Deferred fields are parsed one by one, and not at all after the first refusal.
#[derive(Request)]
pub struct AuthorizationRequest {
    /// The ID of the client.
    #[api(required)]
    client_id: String,
    /// One of the client's `redirect_uris`.
    #[api(required)]
    redirect_uri: String,
    /// What the client asks for.
    #[api(required)]
    response_type: Deferred<OneOf<ResponseType>>,
    /// `openid` and further scopes, with spaces between them.
    #[api(required)]
    scope: Deferred<String>,
    /// Returned to the client as it is.
    state: Deferred<String>,
    /// Put into the ID token as it is.
    nonce: Deferred<String>,
    /// Require that the user logged in at most this many seconds ago.
    max_age: Deferred<Option<i64>>,
    /// The challenge of PKCE. A public client needs it.
    code_challenge: Deferred<String>,
    /// How the challenge was made. Default: `plain`.
    code_challenge_method: Deferred<OneOf<ChallengeMethod>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Choice)]
enum ResponseType {
    Code,
}

/// How a PKCE challenge is derived from its verifier.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
enum ChallengeMethod {
    #[api(rename = "S256")]
    Sha256,
    Plain,
}

#[derive(Request)]
pub struct Prompt {
    /// OpenID Connect's `prompt` parameter. `none` is answered with `login_required`.
    prompt: String,
}

#[derive(Response)]
pub struct Authorization {
    code: String,
    state: String,
}

#[derive(Response)]
pub struct AuthorizationCheck {
    redirect_uri: String,
    /// The error to send to the client at once, or null if the user may log in.
    refusal: Option<ErrorResponse>,
}

/// The data in a code.
#[derive(Serialize, Deserialize)]
pub struct Grant {
    /// A random ID, under which the code is marked as used.
    pub id: String,
    pub provider: String,
    pub client_id: String,
    pub entity_id: String,
    pub redirect_uri: String,
    pub nonce: String,
    pub scopes: Vec<String>,
    /// When the user logged in, in Unix seconds; 0: the client did not ask for it.
    pub auth_time_s: u64,
    pub challenge: Option<Challenge>,
    pub expires_at_ms: u64,
}

impl Grant {
    pub fn issued_ms(&self) -> u64 {
        self.expires_at_ms.saturating_sub(CODE_LIFE_MS)
    }
}

/// The PKCE code challenge.
#[derive(Serialize, Deserialize)]
pub struct Challenge {
    pub text: String,
    /// Whether the challenge is the SHA-256 of the verifier (`S256`), and not the verifier itself.
    pub is_hashed: bool,
}

/// Seals a value as a string that only this cluster can read.
pub fn seal<T: Serialize>(ctx: &mut Context<'_>, what: Carried, value: &T) -> String {
    let payload = Zeroizing::new(serde_json::to_vec(value).expect("text and numbers always become JSON"));
    BASE64.encode(ctx.barrier.seal_carried(what, &payload, ctx.rng))
}

/// Opens a sealed value; `None`: this cluster did not seal it.
pub fn open<T: for<'de> Deserialize<'de>>(barrier: &Barrier, what: Carried, text: &str) -> Option<T> {
    let payload = barrier.open_carried(what, &BASE64.decode(text).ok()?)?;
    serde_json::from_slice(&payload).ok()
}

/// Handles `provider/NAME/authorize`: issues an authorization code for the caller.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`]. Errors in the request are returned as OAuth error responses instead.
pub fn authorize(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, AuthorizationRequest>,
) -> Result<Plan<Authorization>, Error> {
    let given = payload.parse()?;
    let state = given.state.get()?;
    let loaded = Loaded::load(ctx)?;
    let who = match asked.entity_id {
        "" => None,
        id => ResolvedEntity::load(ctx.view, ctx.barrier, id)?,
    };

    match grant(ctx, asked, payload.json(), &given, &loaded.table, who.as_ref())? {
        Err(refusal) => Ok(refusal.answer_with(&state)),
        Ok(grant) => {
            let code = seal(ctx, Carried::AuthorizationCode, &grant);
            Ok(Reply::of(&Authorization { code, state }).into())
        }
    }
}

/// Handles `provider/NAME/check`, which tells the login page what to do with an authorization request before
/// anybody has logged in.
///
/// With status 400 the client or its redirect URI is not known, and the user must not be sent there
/// (RFC 6749, 4.1.2.1). With status 200 the URI is the client's, and `refusal` is the error to send there
/// at once, if any.
pub fn check(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    query: &Map<String, Value>,
) -> Result<Plan<AuthorizationCheck>, Error> {
    let given = AuthorizationRequest::parse(query)?;
    let Prompt { prompt } = Prompt::parse(query)?;
    let loaded = Loaded::load(ctx)?;
    let table = &loaded.table;
    let is_verified = table.providers.contains_key(asked.captured)
        && table.client(&given.client_id).is_some_and(|client| client.may_redirect(&given.redirect_uri));
    let prompts: Vec<&str> = prompt.split_whitespace().collect();

    let refusal = match grant(ctx, asked, query, &given, table, None)? {
        Err(refusal) if !is_verified => return Ok(refusal.answer_with(&given.state.get()?)),
        Err(refusal) if !refusal.is_about_user() => Some(refusal),
        // `prompt=none` asks for a login without interaction. That is impossible, because the login page keeps
        // no session.
        _ if prompts == ["none"] => Some(Refusal::new(Code::LoginRequired, "the user must log in")),
        _ if prompts.contains(&"none") => {
            Some(Refusal::new(Code::InvalidRequest, "prompt cannot have none together with other values"))
        }
        _ => None,
    };

    let refusal = refusal.as_ref().map(Refusal::members);
    Ok(Reply::of(&AuthorizationCheck { redirect_uri: given.redirect_uri, refusal }).into())
}

/// Validates an authorization request, and returns the content of its code. `who` is the user's entity, if it
/// is known.
fn grant(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    fields: &Map<String, Value>,
    given: &AuthorizationRequest,
    table: &Table,
    who: Option<&ResolvedEntity>,
) -> Result<Result<Grant, Refusal>, Error> {
    let refuse = |code, message: &str| Ok(Err(Refusal::new(code, message)));
    let client_id = given.client_id.clone();
    if client_id.is_empty() {
        return refuse(Code::InvalidClientId, "client_id parameter is required");
    }
    let Some(client) = table.client(&client_id) else {
        return refuse(Code::InvalidClientId, "client with client_id not found");
    };
    if !client.authorization_code {
        return refuse(
            Code::InvalidGrant,
            "client not allowed to perform authorization code credential flow",
        );
    }

    let redirect_uri = given.redirect_uri.clone();
    if redirect_uri.is_empty() {
        return refuse(Code::InvalidRequest, "redirect_uri parameter is required");
    }
    if !client.may_redirect(&redirect_uri) {
        return refuse(Code::InvalidRedirectUri, "redirect_uri is not allowed for the client");
    }

    let Some(provider) = table.providers.get(asked.captured) else {
        return refuse(Code::InvalidRequest, "provider not found");
    };
    if !provider.allows(&client_id) {
        return refuse(Code::UnauthorizedClient, "client is not authorized to use the provider");
    }

    if fields.contains_key("request") {
        return refuse(Code::RequestNotSupported, "request parameter is not supported");
    }
    if fields.contains_key("request_uri") {
        return refuse(Code::RequestUriNotSupported, "request_uri parameter is not supported");
    }
    let Some(scopes) = provider.scopes(&given.scope.get()?) else {
        return refuse(Code::InvalidRequest, &format!("scope parameter must contain the {OPENID:?} value"));
    };
    let response_type = given.response_type.get()?;
    if response_type.is_empty() {
        return refuse(Code::InvalidRequest, "response_type parameter is required");
    }
    if response_type != ResponseType::Code {
        return refuse(Code::UnsupportedResponseType, "unsupported response_type value");
    }

    // The remaining checks need a user, so a check before the login ends here.
    let Some(who) = who else {
        return refuse(Code::AccessDenied, "identity entity must be associated with the request");
    };
    if !is_assigned(table, &client.assignments, who) {
        return refuse(Code::AccessDenied, "identity entity not authorized by client assignment");
    }

    let text = given.code_challenge.get()?;
    let method = given.code_challenge_method.get()?.known_or(ChallengeMethod::Plain);
    let challenge = match method {
        _ if text.is_empty() => None,
        _ if !CHALLENGE_BYTES.contains(&text.len()) => {
            return refuse(Code::InvalidRequest, "invalid code_challenge");
        }
        Some(ChallengeMethod::Sha256) => Some(Challenge { text, is_hashed: true }),
        Some(ChallengeMethod::Plain) => Some(Challenge { text, is_hashed: false }),
        None => return refuse(Code::InvalidRequest, "invalid code_challenge_method"),
    };
    if challenge.is_none() && client.is_public {
        return refuse(Code::InvalidRequest, "PKCE is required for public clients");
    }

    let mut auth_time_s = 0;
    if let Some(max_age_s) = given.max_age.get()? {
        let Some(max_age_s) = u64::try_from(max_age_s).ok().filter(|seconds| *seconds > 0) else {
            return refuse(Code::InvalidRequest, "max_age must be greater than zero");
        };
        if ctx.now_ms.saturating_sub(asked.logged_in_ms) > max_age_s.saturating_mul(MS_PER_S) {
            return refuse(Code::MaxAgeViolation, "active re-authentication is required by max_age");
        }
        auth_time_s = asked.logged_in_ms / MS_PER_S;
    }

    Ok(Ok(Grant {
        id: new_id(ctx),
        provider: asked.captured.to_owned(),
        client_id,
        entity_id: who.entity.id.clone(),
        redirect_uri,
        nonce: bounded(given.nonce.get()?, "nonce", NONCE_BYTES_MAX)?,
        scopes,
        auth_time_s,
        challenge,
        expires_at_ms: ctx.now_ms.saturating_add(CODE_LIFE_MS),
    }))
}
