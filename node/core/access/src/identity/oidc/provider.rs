//! OpenID providers: each is an issuer with its own clients and scopes.

use conclave_kernel::{Context, Error, Plan, Reply, fields};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::algorithm;
use super::assignment::unique;
use super::client::listed;
use super::key::{ANY, allows};
use super::scope::OPENID;
use super::settings::{checked_issuer, issuer, set_warnings};
use super::table::{DEFAULT, Loaded};
use super::{OidcCall, check_name};

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Provider {
    /// The address of the issuer; empty: that of the node that answers.
    issuer: String,
    allowed_client_ids: Vec<String>,
    pub scopes_supported: Vec<String>,
}

impl Provider {
    /// The built-in provider.
    pub fn built_in() -> Self {
        Self { allowed_client_ids: vec![ANY.to_owned()], ..Self::default() }
    }

    pub fn allows(&self, client_id: &str) -> bool {
        allows(&self.allowed_client_ids, client_id)
    }

    /// The issuer in its tokens.
    pub fn issuer(&self, name: &str, address: &str) -> String {
        format!("{}/provider/{name}", issuer(&self.issuer, address))
    }

    /// The requested scopes that the provider supports, in order; `None`: the scope `openid` is missing.
    pub fn scopes(&self, asked: &str) -> Option<Vec<String>> {
        let asked: Vec<&str> = asked.split_whitespace().collect();
        asked.contains(&OPENID).then(|| {
            let known = self.scopes_supported.iter().filter(|scope| asked.contains(&scope.as_str()));
            known.cloned().collect()
        })
    }

    fn show(&self, name: &str, address: &str) -> Value {
        json!({
            "issuer": self.issuer(name, address),
            "allowed_client_ids": self.allowed_client_ids,
            "scopes_supported": self.scopes_supported,
        })
    }
}

/// All providers, or with `allowed_client_id` those that the client may use.
pub fn list(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    let client_id = fields::text(asked.body, "allowed_client_id")?.unwrap_or_default();
    let loaded = Loaded::load(ctx)?;
    let usable =
        loaded.table.providers.iter().filter(|(_, one)| client_id.is_empty() || one.allows(&client_id));
    let info: Map<String, Value> =
        usable.map(|(name, one)| (name.clone(), one.show(name, asked.address))).collect();
    listed(info)
}

pub fn read(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    let loaded = Loaded::load(ctx)?;
    let provider = loaded.table.providers.get(asked.captured).ok_or(Error::NotFound)?;
    Ok(Reply::json(&provider.show(asked.captured, asked.address)).into())
}

pub fn write(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    check_name(asked.captured)?;
    let (loaded, body) = (Loaded::load(ctx)?, asked.body);
    let mut table = loaded.table.clone();
    let mut provider = table.providers.get(asked.captured).cloned().unwrap_or_default();
    let mut warnings = Vec::new();
    if let Some(given) = fields::text(body, "issuer")? {
        provider.issuer = checked_issuer(&given)?;
        warnings = set_warnings(&provider.issuer);
    }
    if let Some(ids) = fields::texts(body, "allowed_client_ids")? {
        provider.allowed_client_ids = unique(ids.into_iter());
    }
    if let Some(scopes) = fields::texts(body, "scopes_supported")? {
        provider.scopes_supported = unique(scopes.into_iter());
    }
    let mut told_by: Map<String, Value> = Map::new();
    for name in &provider.scopes_supported {
        let missing = || Error::invalid(format!("scope {name:?} does not exist"));
        for claim in table.scopes.get(name).ok_or_else(missing)?.claims() {
            if let Some(other) = told_by.insert(claim.clone(), name.as_str().into()) {
                warnings.push(format!(
                    "Found scope templates with conflicting top-level keys: conflict {claim:?} in scopes \
                     {name:?}, {other}. This may result in an error if the scopes are requested in an OIDC \
                     Authentication Request."
                ));
            }
        }
    }
    table.providers.insert(asked.captured.to_owned(), provider);
    loaded.changed(ctx, &table, warnings)
}

/// # Errors
/// [`Error::Invalid`]: it is the built-in one.
pub fn delete(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    if asked.captured == DEFAULT {
        return Err(Error::invalid(format!("deletion of OIDC provider {DEFAULT:?} not allowed")));
    }
    Loaded::load(ctx)?.delete(ctx, |table| table.providers.remove(asked.captured).is_some())
}

/// `provider/NAME/.well-known/openid-configuration`.
pub fn discovery(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    let loaded = Loaded::load(ctx)?;
    let provider = loaded.table.providers.get(asked.captured).ok_or(Error::NotFound)?;
    let issuer = provider.issuer(asked.captured, asked.address);
    let scopes: Vec<&str> =
        provider.scopes_supported.iter().map(String::as_str).chain(std::iter::once(OPENID)).collect();
    let told = json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        // The page where users log in.
        "authorization_endpoint": format!("{}/authorize", issuer.replacen("/v1/", "/ui/vault/", 1)),
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": format!("{issuer}/userinfo"),
        "request_parameter_supported": false,
        "request_uri_parameter_supported": false,
        "id_token_signing_alg_values_supported": algorithm::names(),
        "response_types_supported": ["code"],
        "scopes_supported": scopes,
        "claims_supported": [],
        "subject_types_supported": ["public"],
        "grant_types_supported": ["authorization_code"],
        "token_endpoint_auth_methods_supported": ["none", "client_secret_basic", "client_secret_post"],
        "code_challenge_methods_supported": ["S256", "plain"],
    });
    Ok(Reply::json(&told).into())
}

/// `provider/NAME/.well-known/keys`: those of all keys that its clients use.
pub fn keys(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    let loaded = Loaded::load(ctx)?;
    let table = &loaded.table;
    let provider = table.providers.get(asked.captured).ok_or(Error::NotFound)?;
    let mut keys = Vec::new();
    for (name, key) in &table.keys {
        if table.clients.values().any(|client| client.key == *name && provider.allows(&client.client_id)) {
            keys.extend(key.published(ctx.now_ms)?);
        }
    }
    Ok(Reply::json(&json!({ "keys": keys })).into())
}
