//! The token endpoint: authenticates a client, and issues tokens for an authorization code or for the client
//! itself.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_kernel::crypto::{Carried, Kind};
use conclave_kernel::{Context, Error, Plan, Reply, stored};
use conclave_keys::jose::Algorithm;
use conclave_proto::log::Txn;
use conclave_schema::{Choice, Deferred, OneOf, Payload, Request, Response};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::assignment::is_assigned;
use super::authorize::{Challenge, Grant, open, seal};
use super::client::Client;
use super::key::NamedKey;
use super::provider::Provider;
use super::refusal::{Code, Refusal};
use super::role::NAMESPACE;
use super::scope::{self, OPENID};
use super::table::Loaded;
use super::user_info::AccessToken;
use super::{OidcCall, claims};
use crate::identity::{ResolvedEntity, new_id};
use crate::policy::Subject;

const MS_PER_S: u64 = 1_000;

/// A token request. Which fields are read depends on how the client authenticates, and on the grant type.
#[derive(Request)]
pub struct TokenRequest {
    /// The OAuth grant type.
    #[api(required)]
    grant_type: Deferred<OneOf<GrantType>>,
    /// The authorization code.
    code: Deferred<Zeroizing<String>>,
    /// The URL for which the code was issued.
    redirect_uri: Deferred<String>,
    /// The verifier of PKCE, if the code has a challenge.
    code_verifier: Deferred<Zeroizing<String>>,
    /// The client's ID, unless it is in the `Authorization` header.
    client_id: Deferred<String>,
    /// The client's secret, unless it is in the `Authorization` header.
    client_secret: Deferred<Zeroizing<String>>,
    /// For client credentials: the scopes, with spaces between them.
    scope: Deferred<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Choice)]
enum GrantType {
    AuthorizationCode,
    ClientCredentials,
}

#[derive(Response)]
pub struct TokenResponse {
    token_type: String,
    access_token: String,
    /// The ID token. It is issued only in exchange for an authorization code.
    #[api(omit_empty)]
    id_token: Option<String>,
    /// The lifetime of the access token, in seconds.
    expires_in: u64,
}

/// The authenticated client, with its provider and key.
struct AuthenticatedClient<'t> {
    loaded: &'t Loaded,
    provider: &'t Provider,
    client: &'t Client,
    key: &'t NamedKey,
}

/// The outcome of a request: the response with a transaction, or a refusal.
type Outcome = Result<Result<(TokenResponse, Txn), Refusal>, Error>;

/// Handles `provider/NAME/token`.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`]. Errors in the request are returned as OAuth error responses instead.
pub fn exchange(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, TokenRequest>,
) -> Result<Plan<TokenResponse>, Error> {
    let loaded = Loaded::load(ctx)?;
    let given = payload.parse()?;
    let authenticated = match authenticate_client(&loaded, asked, &given)? {
        Ok(authenticated) => authenticated,
        Err(refusal) => return Ok(refusal.answer()),
    };

    let Some(grant_type) = given.grant_type.get()?.known() else {
        let message = "unsupported grant_type or parameter is empty value";
        return Ok(Refusal::new(Code::UnsupportedGrantType, message).answer());
    };
    let allowed = match grant_type {
        GrantType::AuthorizationCode => authenticated.client.authorization_code,
        GrantType::ClientCredentials => authenticated.client.client_credentials,
    };
    if !allowed {
        let message = "client is not authorized to use given credentials flow";
        return Ok(Refusal::new(Code::InvalidGrant, message).answer());
    }

    let outcome = match grant_type {
        GrantType::ClientCredentials => grant_by_client_credentials(ctx, asked, &given, &authenticated)?,
        GrantType::AuthorizationCode => grant_by_code(ctx, asked, &given, &authenticated)?,
    };
    Ok(match outcome {
        Ok((tokens, txn)) => Plan { txn, reply: Reply::of(&tokens) },
        Err(refusal) => refusal.answer(),
    })
}

/// Authenticates the client. If the secret is wrong, the response does not reveal whether the client exists.
fn authenticate_client<'t>(
    loaded: &'t Loaded,
    asked: &OidcCall<'_>,
    given: &TokenRequest,
) -> Result<Result<AuthenticatedClient<'t>, Refusal>, Error> {
    let refuse = |code, message: &str| Ok(Err(Refusal::new(code, message)));
    let Some(provider) = loaded.table.providers.get(asked.captured) else {
        return refuse(Code::InvalidRequest, "provider not found");
    };

    let (client_id, secret) = match asked.client {
        Some((id, secret)) => (id.to_owned(), Zeroizing::new(secret.to_owned())),
        None => (given.client_id.get()?, given.client_secret.get()?),
    };
    if client_id.is_empty() {
        return refuse(Code::InvalidRequest, "client_id parameter is required");
    }
    let Some(client) = loaded.table.client(&client_id).filter(|client| client.verify_secret(&secret)) else {
        return refuse(Code::InvalidClient, "client failed to authenticate");
    };

    if !provider.allows(&client_id) {
        return refuse(Code::InvalidClient, "client is not authorized to use the provider");
    }
    let Some(key) = loaded.table.keys.get(&client.key).filter(|key| key.allows(&client_id)) else {
        return refuse(Code::InvalidClient, "client is not authorized to use the key");
    };
    Ok(Ok(AuthenticatedClient { loaded, provider, client, key }))
}

/// Issues an access token for the client itself: the client credentials grant.
fn grant_by_client_credentials(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    given: &TokenRequest,
    authenticated: &AuthenticatedClient<'_>,
) -> Outcome {
    let AuthenticatedClient { loaded, provider, client, key } = *authenticated;
    let Some(scopes) = provider.scopes(&given.scope.get()?) else {
        let message = format!("scope parameter must contain the {OPENID:?} value");
        return Ok(Err(Refusal::new(Code::InvalidRequest, message)));
    };

    let now_s = ctx.agreed_ms / MS_PER_S;
    let mut payload = json!({
        "iss": provider.issuer(asked.captured, asked.address),
        "namespace": NAMESPACE,
        "sub": client.client_id,
        "aud": client.client_id,
        "exp": now_s + client.access_token_ttl_s,
        "iat": now_s,
        "jti": new_id(ctx),
    });
    match scope::collect_claims(&loaded.table, &scopes, &Subject::default(), now_s) {
        Ok(scope_claims) => claims::merge(&mut payload, scope_claims),
        Err(refusal) => return Ok(Err(refusal)),
    }

    let token = key.sign(ctx, loaded, &payload)?;
    let tokens = TokenResponse {
        token_type: "Bearer".to_owned(),
        access_token: token,
        id_token: None,
        expires_in: client.access_token_ttl_s,
    };
    Ok(Ok((tokens, Txn::default())))
}

/// Exchanges an authorization code for an access token and an ID token.
fn grant_by_code(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    given: &TokenRequest,
    authenticated: &AuthenticatedClient<'_>,
) -> Outcome {
    let AuthenticatedClient { loaded, provider, client, key } = *authenticated;
    let refuse = |code, message: &str| Ok(Err(Refusal::new(code, message)));

    let code = given.code.get()?;
    if code.is_empty() {
        return refuse(Code::InvalidRequest, "code parameter is required");
    }
    let grant = open::<Grant>(ctx.barrier, Carried::AuthorizationCode, &code);
    let Some(grant) = grant.filter(|grant| grant.expires_at_ms > ctx.now_ms) else {
        return refuse(Code::InvalidGrant, "authorization grant is invalid or expired");
    };

    // A code can be used only once.
    let used_key = ctx.barrier.key(Kind::AuthorizationCode, [grant.id.as_str()]);
    // An expired record may still be stored, so the transaction must require its revision too.
    let stamp = ctx.view.stamp(&used_key)?;
    if stored::load::<()>(ctx.view, ctx.barrier, &used_key, ctx.now_ms)?.is_some() {
        return refuse(Code::InvalidGrant, "authorization grant is invalid or expired");
    }

    if grant.client_id != client.client_id {
        return refuse(Code::InvalidGrant, "authorization code was not issued to the client");
    }
    if grant.provider != asked.captured {
        return refuse(Code::InvalidGrant, "authorization code was not issued by the provider");
    }
    match given.redirect_uri.get()? {
        uri if uri.is_empty() => return refuse(Code::InvalidRequest, "redirect_uri parameter is required"),
        uri if uri != grant.redirect_uri => {
            let message = "redirect_uri does not match the redirect_uri used in the authorization request";
            return refuse(Code::InvalidGrant, message);
        }
        _ => {}
    }

    let who = ResolvedEntity::load(ctx.view, ctx.barrier, &grant.entity_id)?;
    let Some(who) = who.filter(|who| who.entity.admits(grant.issued_ms())) else {
        return refuse(Code::InvalidRequest, "identity entity associated with the request not found");
    };
    if !is_assigned(&loaded.table, &client.assignments, &who) {
        return refuse(Code::InvalidRequest, "identity entity not authorized by client assignment");
    }
    if let Err(refusal) =
        check_verifier(grant.challenge.as_ref(), client.is_public, &given.code_verifier.get()?)
    {
        return Ok(Err(refusal));
    }

    let now_s = ctx.agreed_ms / MS_PER_S;
    let access_token = AccessToken {
        provider: grant.provider.clone(),
        client_id: grant.client_id.clone(),
        entity_id: grant.entity_id.clone(),
        scopes: grant.scopes.clone(),
        issued_ms: ctx.now_ms,
        expires_at_ms: ctx.now_ms.saturating_add(client.access_token_ttl_s.saturating_mul(MS_PER_S)),
    };
    let access_token = seal(ctx, Carried::AccessToken, &access_token);

    let mut payload = json!({
        "iss": provider.issuer(asked.captured, asked.address),
        "namespace": NAMESPACE,
        "sub": who.entity.id,
        "aud": grant.client_id,
        "exp": now_s + client.id_token_ttl_s,
        "iat": now_s,
        "at_hash": half_hash(key.algorithm, &access_token),
        "c_hash": half_hash(key.algorithm, &code),
    });
    if !grant.nonce.is_empty() {
        payload["nonce"] = grant.nonce.as_str().into();
    }
    if grant.auth_time_s > 0 {
        payload["auth_time"] = grant.auth_time_s.into();
    }
    match scope::collect_claims(&loaded.table, &grant.scopes, &who.subject, now_s) {
        Ok(scope_claims) => claims::merge(&mut payload, scope_claims),
        Err(refusal) => return Ok(Err(refusal)),
    }
    let id_token = key.sign(ctx, loaded, &payload)?;

    // Mark the code as used until it expires.
    let mut txn = Txn::default();
    txn.require(used_key.clone(), stamp.map_or(0, |stamp| stamp.revision));
    stored::put(ctx, &mut txn, &used_key, "identity/oidc", &(), grant.expires_at_ms)?;

    let tokens = TokenResponse {
        token_type: "Bearer".to_owned(),
        access_token,
        id_token: Some(id_token),
        expires_in: client.access_token_ttl_s,
    };
    Ok(Ok((tokens, txn)))
}

/// Checks the PKCE code verifier (RFC 7636).
fn check_verifier(challenge: Option<&Challenge>, is_public: bool, verifier: &str) -> Result<(), Refusal> {
    let refuse = |code, message: &str| Err(Refusal::new(code, message));
    let Some(challenge) = challenge else {
        return match (is_public, verifier) {
            (true, _) => refuse(Code::InvalidRequest, "PKCE is required for public clients"),
            (false, "") => Ok(()),
            _ => refuse(Code::InvalidRequest, "unexpected code_verifier for token exchange"),
        };
    };
    if verifier.is_empty() {
        return refuse(Code::InvalidRequest, "expected code_verifier for token exchange");
    }
    let answer =
        if challenge.is_hashed { BASE64.encode(Sha256::digest(verifier)) } else { verifier.to_owned() };
    if answer.as_bytes().ct_eq(challenge.text.as_bytes()).into() {
        Ok(())
    } else {
        refuse(Code::InvalidGrant, "invalid code_verifier for token exchange")
    }
}

/// Returns the hash that ties a code or an access token to an ID token (OpenID Connect Core, 3.1.3.6).
fn half_hash(algorithm: Algorithm, text: &str) -> String {
    let hash = algorithm.hash().digest(text.as_bytes());
    BASE64.encode(&hash[..hash.len() / 2])
}
