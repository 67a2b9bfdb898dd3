//! Imports the leases of secrets from a stored source, keeping their IDs.

use std::collections::BTreeMap;

use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use crate::batches::{Batches, Item};
use crate::importer::Importer;
use crate::json::{is_empty, lenient};
use crate::removal::Removal;
use crate::stored::Fate;
use crate::stored::tokens::{LEASES, Lease, Token, TokenStore, duration_ms, is_lease_of_token, time_ms};

/// Vault's index of leases by token. It has a folder for each token's hashed name, with one record for each of
/// the token's leases. The record holds the lease's ID.
const BY_TOKEN: &str = "sys/expire/token/";
/// The fields by which `leaked` finds a lease. The rest of a lease's response, such as a private key, is not
/// sent.
const SECRETS: [&str; 3] = ["password", "secret_key", "service_account_token"];
/// Maximum number of leases of batch tokens that are collected before the index is scanned for their owners.
const WAITING_MAX: usize = 10_000;

pub async fn import(importer: &mut Importer, source: &TokenStore) -> Result<(), Failure> {
    let mut batches = Batches::new("leases", "sys/import/leases");
    // The leases of batch tokens wait here, by their IDs, until their owners are looked up.
    let mut waiting = BTreeMap::new();
    for key in source.store.keys(LEASES) {
        let key = key?;
        let id = &key[LEASES.len()..];
        if is_lease_of_token(id) || !importer.selection.selects(id) {
            continue;
        }

        let record = source.json(&key)?.unwrap_or_default();
        let lease: Lease = lenient(&record);
        if let Some(fate) = fate(source, id, &lease) {
            importer.account(&key, fate)?;
            continue;
        }

        let mut item = item(id, &lease, &record["data"]);
        let token = &lease.client_token;
        if token.starts_with("b.") || token.starts_with("hvb.") {
            // In Vault, no renewal may extend the lease beyond the batch token's expiry. That expiry is stored
            // only in the token itself, so it is unknown here, and the lease becomes non-renewable.
            item.body["renewable"] = false.into();
            waiting.insert(id.to_owned(), item);
        } else {
            set_owner(&mut item, source.find(token)?);
            batches.push(importer, item).await?;
        }

        if waiting.len() == WAITING_MAX {
            push_batch_token_leases(importer, &mut batches, source, std::mem::take(&mut waiting)).await?;
        }
    }

    push_batch_token_leases(importer, &mut batches, source, waiting).await?;
    batches.finish(importer).await?;
    Ok(())
}

/// Sends the leases of batch tokens. Such a lease ends with the batch token's parent, which only the index
/// names.
async fn push_batch_token_leases(
    importer: &mut Importer,
    batches: &mut Batches,
    source: &TokenStore,
    mut items: BTreeMap<String, Item>,
) -> Result<(), Failure> {
    if items.is_empty() {
        return Ok(());
    }

    for entry in source.store.scan(BY_TOKEN) {
        let entry = entry?;
        if let Some(item) = items.get_mut(&*String::from_utf8_lossy(&entry.value)) {
            let token_name = entry.key[BY_TOKEN.len()..].split('/').next().unwrap_or_default();
            set_owner(item, source.by_name(token_name)?);
        }
    }

    for item in items.into_values() {
        batches.push(importer, item).await?;
    }
    Ok(())
}

/// Returns why a lease is not imported, or `None` if it is to be sent.
fn fate(source: &TokenStore, id: &str, lease: &Lease) -> Option<Fate> {
    let mount = source.store.mounts().iter().find(|mount| !mount.is_auth && id.starts_with(&mount.path));
    let has_expiry = time_ms(&lease.expire_time) > 0;
    match mount.map(|mount| mount.kind.as_str()) {
        Some("database" | "rabbitmq" | "aws" | "kubernetes" | "pki") if has_expiry => None,
        Some("kv" | "generic") => Some(Fate::Needless("the lease of a KV secret, whose end changes nothing")),
        Some("ssh") => Some(Fate::Needless("a one-time password cannot be imported")),
        _ => Some(Fate::Left("a lease that no engine here can revoke: revoke it on the old server")),
    }
}

/// Builds the item for a lease. `response` is the data that the lease's holder was given.
fn item(id: &str, lease: &Lease, response: &Value) -> Item {
    let data: Map<_, _> =
        SECRETS.into_iter().filter_map(|name| Some((name.to_owned(), response.get(name)?.clone()))).collect();
    let body = without_empty(json!({
        "lease_id": id,
        "issued_ms": time_ms(&lease.issue_time),
        "renewed_ms": time_ms(&lease.last_renewal_time),
        "expires_ms": time_ms(&lease.expire_time),
        "ttl_ms": duration_ms(lease.secret.lease),
        "max_ttl_ms": duration_ms(lease.secret.max_ttl),
        "renewable": lease.secret.renewable,
        "internal_data": lease.secret.internal_data,
        "data": data,
    }));

    let key = format!("{LEASES}{id}");
    let removal = Removal::Delete(format!("sys/import/leases/{id}"));
    Item { path: id.to_owned(), id: key.clone(), body, keys: vec![key], removal }
}

/// Makes a lease end with the token that holds it.
fn set_owner(item: &mut Item, owner: Option<Token>) {
    let Some(owner) = owner else { return };
    // A root token must not leave this machine, so its hashed name is sent instead. That name matches no token
    // at the target, so the lease ends only by its own expiry.
    item.body["token"] = if owner.is_root() { owner.name.as_str() } else { owner.entry.id.as_str() }.into();
    item.body["token_expires_ms"] = owner.expires_ms().into();
}

/// Removes the empty members. The import routes treat an absent field as empty, and refuse null.
pub fn without_empty(mut body: Value) -> Value {
    if let Some(members) = body.as_object_mut() {
        members.retain(|_, value| !is_empty(value));
    }
    body
}
