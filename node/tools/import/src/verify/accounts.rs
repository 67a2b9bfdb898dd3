//! Tells why a token differs if that is intended: here it ends with its user or role, and has their present policies.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::token::TokenLookup;
use conclave_client::Request;
use conclave_schema::Response;
use serde_json::Value;

use super::findings::Finding;
use super::servers::Servers;
use crate::json::{lenient, texts};

#[derive(Response)]
struct Owner {
    aliases: Vec<Alias>,
}

#[derive(Response)]
struct Alias {
    name: String,
    mount_path: String,
    mount_type: String,
    metadata: BTreeMap<String, String>,
}

/// Returns a note if the user or role of a token accounts for its being missing at the target, or for its policies there.
pub async fn explain(
    servers: &Servers,
    there: &TokenLookup,
    here: Option<&TokenLookup>,
) -> Result<Option<&'static str>, Finding> {
    let Some(account) = account_of(servers, there).await? else { return Ok(None) };
    let Some(here) = here else {
        return Ok(account.is_null().then_some("its user or role is deleted, so it is not imported"));
    };

    let present = BTreeSet::from_iter(texts(&account["token_policies"]).map(str::to_lowercase));
    let follows = here.policies != there.policies
        && here.policies.iter().all(|policy| policy == "default" || present.contains(policy));
    Ok(follows.then_some("here it has the present policies of its user or role"))
}

/// Reads the user or role of a token at the source, which is null if it is deleted. Returns `None` if the token has none,
/// or if that is not known: a child token does not say from which of its entity's logins it descends.
async fn account_of(servers: &Servers, token: &TokenLookup) -> Result<Option<Value>, Finding> {
    if token.entity_id.is_empty() {
        return Ok(None);
    }
    let entity = servers.source(Request::get(format!("identity/entity/id/{}", token.entity_id))).await?;
    let is_child = token.path.starts_with("auth/token/");
    let mut aliases = lenient::<Owner>(&entity).aliases;
    aliases.retain(|alias| is_child || token.path.starts_with(&alias.mount_path));
    let [alias] = aliases.as_slice() else { return Ok(None) };

    let reported = |key: &str| token.meta.as_ref().and_then(|meta| meta.get(key)).or(alias.metadata.get(key));
    let (folder, name) = match alias.mount_type.as_str() {
        "userpass" => ("users", reported("username").or(Some(&alias.name))),
        "approle" => ("role", reported("role_name")),
        "cert" => ("certs", reported("cert_name")),
        "jwt" | "oidc" | "kubernetes" | "aws" | "gcp" | "azure" => ("role", reported("role")),
        _ => return Ok(None),
    };
    let Some(name) = name else { return Ok(None) };
    servers.source(Request::get(format!("{}{folder}/{name}", alias.mount_path))).await.map(Some)
}
