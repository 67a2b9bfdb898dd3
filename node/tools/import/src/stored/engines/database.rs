//! Databases: connections and static roles with their passwords, and roles.
//!
//! Before Vault sets a password, it writes the password below `wal/`. If such an entry is left over, the
//! database may have either the old or the new password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::item::{self, Answer, EngineItem, Items};
use crate::error::ImportError;
use crate::json::{object, text};
use crate::stored::fields::{Field, converted, ignored, lists, same, seconds, translate};
use crate::stored::{Area, Class, Folder};

pub const AREA: Area = Area { types: &["database"], is_auth: false, read, list: item::list_roles, classify };

/// Name prefixes of the plugins that the target supports. They are listed here because a dry run cannot ask
/// the target.
const PLUGINS: [&str; 5] = ["postgresql-", "mysql-", "mongodb-", "redis-database-", "valkey-"];
const ROOT_ROTATION: &str = "rotateRootWALKey";
const STATIC_ROTATION: &str = "staticRotationKey";

const CONNECTION: &[Field] = &[
    same("plugin_name connection_details password_policy skip_static_role_import_rotation"),
    lists("allowed_roles root_credentials_rotate_statements"),
    ignored(
        "plugin_version running_plugin_version override_pinned_version verify_connection disable_automated_rotation",
    ),
];
const CREDENTIAL_TYPE: Field = converted("credential_type", "credential_type", |number| {
    item::named(number, &["password", "rsa_private_key", "client_certificate"])
});
const CREDENTIAL_CONFIG: Field = converted("credential_config", "credential_config", item::to_map);
const ROLE: &[Field] = &[
    same("db_name"),
    seconds("default_ttl max_ttl"),
    CREDENTIAL_TYPE,
    CREDENTIAL_CONFIG,
    converted("creation", "creation_statements", statements),
    converted("revocation", "revocation_statements", statements),
    converted("rollback", "rollback_statements", statements),
    converted("renewal", "renew_statements", statements),
    // Old roles have one string for each kind of statement, and the oldest have these misspellings.
    converted("creation_statements", "creation_statements", statements),
    converted("creation_statments", "creation_statements", statements),
    converted("revocation_statements", "revocation_statements", statements),
    converted("rollback_statements", "rollback_statements", statements),
    converted("renew_statements", "renew_statements", statements),
    ignored("name statements statments"),
];
const STATIC_ROLE: &[Field] = &[
    same("db_name username password rotation_schedule skip_import_rotation"),
    converted("private_key", "password", decoded),
    seconds("rotation_period rotation_window"),
    CREDENTIAL_TYPE,
    CREDENTIAL_CONFIG,
    converted("rotation", "rotation_statements", statements),
    converted("last_vault_rotation", "last_vault_rotation", item::to_time),
    converted("next_vault_rotation", "next_vault_rotation", item::to_time),
    ignored("name statements static_account schedule"),
];

fn statements(stored: &Value) -> Value {
    match stored {
        Value::Array(_) => stored.clone(),
        Value::String(one) if !one.is_empty() => json!([one]),
        _ => json!([]),
    }
}

fn decoded(key: &Value) -> Value {
    json!(String::from_utf8(BASE64.decode(text(key)).unwrap_or_default()).unwrap_or_default())
}

/// Returns a role with the members of its nested objects moved to the top level.
fn flattened(role: &Value) -> Value {
    let parts = [role, &role["statments"], &role["statements"], &role["static_account"]];
    parts.into_iter().flat_map(|part| object(part).clone()).collect()
}

fn read(folder: &Folder, path: &str) -> Answer {
    let Some(name) = path.strip_prefix("roles/") else { return Ok(None) };
    folder
        .json(&format!("role/{name}"))?
        .map(|role| translate(&flattened(&role), &[ROLE]).strict())
        .transpose()
}

fn classify(folder: &Folder, key: &str) -> Class {
    if key.starts_with("wal/")
        && let Ok(Some(entry)) = folder.json(key)
        && [ROOT_ROTATION, STATIC_ROTATION].contains(&text(&entry["type"]))
    {
        return Class::Needless("the note of a rotation that is over, or that a later one has replaced");
    }
    item::place_of(key, &[("config/", "config/"), ("role/", "roles/"), ("static-role/", "static-roles/")])
}

/// Adds the password of the newest unfinished rotation to `item`. `password_of` extracts the password from
/// the data of a `wal/` entry, if that entry is open and belongs to the item.
fn with_unfinished(
    folder: &Folder,
    mut item: EngineItem,
    kind: &str,
    password_of: &dyn Fn(&Value) -> Option<Value>,
) -> Result<Option<EngineItem>, ImportError> {
    let mut newest = None;
    for key in folder.names("wal/")?.iter().map(|id| format!("wal/{id}")) {
        let Some(entry) = folder.json(&key)?.filter(|entry| entry["type"] == kind) else { continue };
        let created_s = entry["created_at"].as_i64();
        if let Some(password) = password_of(&entry["data"])
            && newest.as_ref().is_none_or(|(newest_s, _)| created_s > *newest_s)
        {
            item.fields["next_password"] = password;
            newest = Some((created_s, key));
        }
    }
    item.keys.extend(newest.map(|(_, key)| key));
    Ok(Some(item))
}

fn check_plugin(connection: &Value) -> Result<(), ImportError> {
    match text(&connection["plugin_name"]) {
        plugin if PLUGINS.iter().any(|start| plugin.starts_with(start)) => Ok(()),
        "" => Err(ImportError::Item("its database is not configured there: delete the role".to_owned())),
        plugin => {
            Err(ImportError::Item(format!("this server has no {plugin}: keep using the other server for it")))
        }
    }
}

pub fn connections(folder: &Folder) -> Items {
    item::each(folder, "config/", |folder, name, stored| {
        let stored = item::parse(stored)?;
        check_plugin(&stored)?;
        let details = &stored["connection_details"];
        let item = EngineItem::translated(folder, format!("config/{name}"), &stored, CONNECTION);
        with_unfinished(folder, item, ROOT_ROTATION, &|begun| {
            let is_open = begun["ConnectionName"] == name
                && (&begun["UserName"], &begun["OldPassword"])
                    == (&details["username"], &details["password"]);
            is_open.then(|| begun["NewPassword"].clone())
        })
    })
}

pub fn static_roles(folder: &Folder) -> Items {
    item::each(folder, "static-role/", |folder, name, stored| {
        let role = flattened(&item::parse(stored)?);
        check_plugin(&folder.json(&format!("config/{}", text(&role["db_name"])))?.unwrap_or_default())?;
        let last = |of: &Value| text(&item::to_time(&of["last_vault_rotation"])).parse::<Timestamp>().ok();
        let item = EngineItem::translated(folder, format!("static-roles/{name}"), &role, STATIC_ROLE);
        with_unfinished(folder, item, STATIC_ROTATION, &|begun| {
            // An entry records the time of the previous rotation, so it is out of date if the role was
            // rotated since.
            let is_open = begun["role_name"] == name
                && begun["username"] == role["username"]
                && last(begun) >= last(&role);
            is_open.then(|| match text(&begun["new_password"]) {
                "" => decoded(&begun["new_private_key"]),
                password => json!(password),
            })
        })
    })
}
