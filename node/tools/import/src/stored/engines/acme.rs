//! PKI: ACME accounts, which certificates they have ordered, and unused keys for external account binding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_schema::Response;
use serde_json::{Value, json};

use super::certificates::{EXPIRED, has_ended};
use super::item::{self, EngineItem, Items};
use crate::json::{lenient, text};
use crate::removal::Removal;
use crate::stored::fields::{Field, converted, ignored, renamed, same};
use crate::stored::{Class, Folder};

const ACCOUNTS: &str = "acme/mgmt/account/keyid";

const ACCOUNT: &[Field] = &[
    same("status"),
    renamed("contact", "contacts"),
    renamed("acme-directory", "directory"),
    converted("jwk", "jwk", |jwk| {
        serde_json::from_slice(&BASE64.decode(text(jwk)).unwrap_or_default()).unwrap_or_default()
    }),
    converted("account-created-date", "created_time", item::to_time),
    converted("account-revoked-date", "revoked_time", item::to_time),
    converted("account-max-cert-expiry", "has_certificate", |end| json!(!item::to_time(end).is_null())),
    converted("eab", "eab", used_binding),
    ignored("terms-of-service-agreed"),
];
const BINDING: &[Field] = &[
    converted("private-bytes", "key", |key| {
        json!(text(key).trim_end_matches('=').replace('+', "-").replace('/', "_"))
    }),
    renamed("acme-directory", "directory"),
    converted("created-on", "created_time", item::to_time),
    ignored("key-id key-type"),
];

/// The key for external account binding with which an account was created.
#[derive(Response)]
struct UsedBinding {
    #[api(rename = "key-id")]
    id: String,
    #[api(rename = "created-on")]
    created: Value,
}

fn used_binding(stored: &Value) -> Value {
    if stored.is_null() {
        return Value::Null;
    }
    let binding: UsedBinding = lenient(stored);
    json!({ "eab_id": binding.id, "created_time": item::to_time(&binding.created) })
}

/// Classifies a storage key, given relative to `acme/`.
pub fn classify(folder: &Folder, key: &str) -> Class {
    match key.split('/').collect::<Vec<_>>()[..] {
        ["accounts", id] => Class::Item(format!("{ACCOUNTS}/{id}")),
        ["eab", _] => Class::Item(key.to_owned()),
        ["accounts", _, "certs", serial] if has_ended(folder, serial) => EXPIRED,
        ["accounts", _, "certs", serial] => Class::Item(format!("acme/cert/{serial}")),
        ["accounts", _, "orders" | "authorizations", _] | ["validations", _] => {
            Class::Needless("ACME clients make a new order for each certificate")
        }
        ["account-thumbprints", _] => Class::Needless("an index"),
        _ => Class::Unknown,
    }
}

pub fn accounts(folder: &Folder) -> Items {
    item::each(folder, "acme/accounts/", |folder, id, stored| {
        if id.contains('/') {
            return Ok(None);
        }
        let path = format!("{ACCOUNTS}/{id}");
        let removal = Removal::Post(format!("{}{path}", folder.path), json!({ "status": "revoked" }));
        Ok(Some(EngineItem {
            removal,
            ..EngineItem::translated(folder, path, &item::parse(stored)?, ACCOUNT)
        }))
    })
}

/// Returns the items that say which account has ordered each certificate.
pub fn holders(folder: &Folder) -> Items {
    item::each(folder, "acme/accounts/", |folder, key, _| {
        let held = key.split_once("/certs/").filter(|(_, serial)| !has_ended(folder, serial));
        Ok(held.map(|(id, serial)| EngineItem::new(format!("acme/cert/{serial}"), json!({ "account": id }))))
    })
}

/// Returns the keys for external account binding that no account has used yet.
pub fn bindings(folder: &Folder) -> Items {
    item::each(folder, "acme/eab/", |folder, id, stored| {
        Ok(Some(EngineItem::translated(folder, format!("eab/{id}"), &item::parse(stored)?, BINDING)))
    })
}
