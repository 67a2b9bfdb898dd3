//! Imports the OIDC provider and identity tokens: the issuer, the settings of keys, roles, scopes, assignments,
//! providers, and clients with their IDs and secrets.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::ids::Ids;
use super::importer::{Copy, DIFFERS, Outcome, holds, read, text, texts};

const BASE: &str = "identity/oidc";
/// Follows the address in an issuer.
const ISSUER_PATH: &str = "/v1/identity/oidc";
/// The name of the key and of the provider that every server has.
const DEFAULT: &str = "default";

pub async fn all(copy: &mut Copy, ids: &Ids) -> Result<(), Failure> {
    let path = format!("{BASE}/config");
    if let Some(there) = copy.selected(&path).await?.filter(|there| there["issuer"] != "") {
        let body = json!({ "issuer": there["issuer"] });
        if copy.put_over(|here| here["issuer"] == "", "OIDC settings", &path, body).await? == Outcome::Same {
            note_issuer(copy, &path, text(&there["issuer"]));
        }
    }
    // Each kind comes after those that it names.
    let built_in = json!({
        "algorithm": "RS256", "allowed_client_ids": ["*"], "rotation_period": 86_400, "verification_ttl": 86_400,
    });
    for (name, path, there) in items(copy, "key").await? {
        copy.put_over(|here| name == DEFAULT && holds(here, &built_in), "OIDC keys", &path, there).await?;
    }
    let roles = items(copy, "role").await?;
    let has_roles = !roles.is_empty();
    for (kind, list) in [("OIDC roles", roles), ("OIDC scopes", items(copy, "scope").await?)] {
        for (_, path, mut there) in list {
            there["template"] = ids.replace(text(&there["template"])).into();
            copy.put(kind, &path, there).await?;
        }
    }
    for (_, path, there) in items(copy, "assignment").await? {
        let here = |field: &str| texts(&there[field]).map(|id| ids.here(id).to_owned()).collect::<Vec<_>>();
        let body = json!({ "entity_ids": here("entity_ids"), "group_ids": here("group_ids") });
        copy.put("OIDC assignments", &path, body).await?;
    }
    let clients = items(copy, "client").await?;
    for (name, path, there) in items(copy, "provider").await? {
        provider(copy, &name, &path, there, !clients.is_empty()).await?;
    }
    if has_roles || !clients.is_empty() {
        copy.leave(format!(
            "{BASE}/key: private keys cannot be read, so this server signs with new ones, and does not accept the tokens \
             of the other server. Services find the new keys by the discovery document: update those with a fixed key"
        ));
    }
    for (name, path, there) in clients {
        client(copy, &name, &path, there).await?;
    }
    Ok(())
}

/// The name, the path and the data of the selected items of one kind.
async fn items(copy: &mut Copy, kind: &str) -> Result<Vec<(String, String, Value)>, Failure> {
    let mut items = Vec::new();
    for name in copy.names(&format!("{BASE}/{kind}")).await? {
        let path = format!("{BASE}/{kind}/{name}");
        if let Some(there) = copy.there(&path).await?.filter(Value::is_object) {
            items.push((name, path, there));
        }
    }
    Ok(items)
}

fn note_issuer(copy: &mut Copy, path: &str, address: &str) {
    copy.note(format!(
        "{path}: the issuer is still {address}: let this address lead here, or set another one with conclave write \
         {path} issuer=URL"
    ));
}

async fn provider(
    copy: &mut Copy,
    name: &str,
    path: &str,
    mut there: Value,
    is_used: bool,
) -> Result<(), Failure> {
    let issuer = there["issuer"].take();
    let address = text(&issuer).split_once(ISSUER_PATH).map_or("", |(address, _)| address);
    // A response does not say whether the issuer was set. If it was not, it is the server's own address.
    let (from, _) = copy.ends();
    let leader = from.send(Request::get("sys/leader")).await;
    let is_own = from.addresses().iter().any(|own| own.trim_end_matches('/') == address)
        || leader.is_ok_and(|leader| leader.body()["leader_address"] == address);
    let mut shown = json!({ "allowed_client_ids": there["allowed_client_ids"], "scopes_supported": there["scopes_supported"] });
    let mut body = shown.clone();
    let built_in = json!({ "allowed_client_ids": ["*"], "scopes_supported": [] });
    if name == DEFAULT && !is_used && holds(&shown, &built_in) {
        return Ok(());
    }
    if is_own {
        copy.note(format!(
            "{path}: its issuer was the other server's address, and is not kept. If that address will lead here, keep it \
             with conclave write {path} issuer={address}; otherwise give services the new issuer"
        ));
    } else {
        (shown["issuer"], body["issuer"]) = (issuer.clone(), address.into());
    }
    match copy.here(path).await? {
        Some(here) if holds(&here, &shown) => {}
        Some(here)
            if !(copy.overwrites
                || (name == DEFAULT && holds(&here, &built_in) && is_unused(copy).await?)) =>
        {
            copy.leave(format!("{path}: {DIFFERS}"));
        }
        _ => {
            if copy.write("OIDC providers", path, body).await? && !is_own {
                note_issuer(copy, path, address);
            }
        }
    }
    Ok(())
}

/// Whether this server has no clients yet, so that no service depends on its default provider.
async fn is_unused(copy: &mut Copy) -> Result<bool, Failure> {
    let path = format!("{BASE}/client");
    let listed = read(&copy.ends().1, Request::list(&path)).await;
    copy.or_left(&path, listed.map(|clients| clients.is_none()))
}

async fn client(copy: &mut Copy, name: &str, path: &str, there: Value) -> Result<(), Failure> {
    let kind = "OIDC clients";
    let credentials = json!({ "client_id": there["client_id"], "client_secret": there["client_secret"] });
    match copy.here(path).await? {
        Some(here) if holds(&here, &credentials) => return copy.put(kind, path, there).await.map(drop),
        Some(_) if !copy.overwrites => {
            copy.leave(format!("{path}: {DIFFERS}, with its client ID and secret"));
            return Ok(());
        }
        // The ID and the secret of a client never change.
        Some(_) => {
            let deleted = copy.attempt(Request::delete(path)).await;
            copy.or_left(path, deleted)?;
        }
        None => {}
    }
    if copy
        .send(kind, path, Request::post(format!("identity/import/oidc-client/{name}"), there.clone()))
        .await?
    {
        copy.read_back(path, &there).await?;
    }
    Ok(())
}
