//! Databases: connections and static roles with their passwords, and roles.
//!
//! Before Vault sets a password, it writes the password below `wal/`. If such an entry is left over, the
//! database may have either the old or the new password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_schema::Response;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::item::{self, Answer, EngineItem, Items};
use crate::error::ImportError;
use crate::json::{lenient, object, text};
use crate::responses::DatabaseConnection;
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
    item::enum_name(number, &["password", "rsa_private_key", "client_certificate"])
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
    converted("private_key", "password", decode_key),
    seconds("rotation_period rotation_window"),
    CREDENTIAL_TYPE,
    CREDENTIAL_CONFIG,
    converted("rotation", "rotation_statements", statements),
    converted("last_vault_rotation", "last_vault_rotation", item::to_time),
    converted("next_vault_rotation", "next_vault_rotation", item::to_time),
    ignored("name statements static_account schedule"),
];

/// An entry below `wal/`.
#[derive(Response)]
struct WalEntry {
    #[api(rename = "type")]
    kind: String,
    /// Unix seconds.
    created_at: Option<i64>,
    /// A [`RootRotation`] or a [`StaticRotation`].
    data: Value,
}

/// The rotation of a connection's own password.
#[derive(Response)]
struct RootRotation {
    #[api(rename = "ConnectionName")]
    connection: String,
    #[api(rename = "UserName")]
    username: Option<String>,
    #[api(rename = "OldPassword")]
    old_password: Option<String>,
    #[api(rename = "NewPassword")]
    new_password: Value,
}

#[derive(Response)]
struct StaticRotation {
    role_name: String,
    username: Option<String>,
    /// The time of the rotation before this one.
    last_vault_rotation: Value,
    new_password: String,
    new_private_key: Value,
}

/// The user in a connection's details.
#[derive(Response)]
struct RootUser {
    username: Option<String>,
    password: Option<String>,
}

/// A static role, after its nested objects were flattened.
#[derive(Response)]
struct StaticRole {
    db_name: String,
    username: Option<String>,
    last_vault_rotation: Value,
}

/// Converts stored statements to a list.
fn statements(stored: &Value) -> Value {
    match stored {
        Value::Array(_) => stored.clone(),
        Value::String(statement) if !statement.is_empty() => json!([statement]),
        _ => json!([]),
    }
}

/// Decodes a private key that is stored in Base64.
fn decode_key(key: &Value) -> Value {
    json!(String::from_utf8(BASE64.decode(text(key)).unwrap_or_default()).unwrap_or_default())
}

/// Returns a role with the members of its nested objects moved to the top level.
fn flatten(role: &Value) -> Value {
    let nested = ["statments", "statements", "static_account"].map(|name| &role[name]);
    [role].into_iter().chain(nested).flat_map(|part| object(part).clone()).collect()
}

fn read(folder: &Folder, path: &str) -> Answer {
    let Some(name) = path.strip_prefix("roles/") else { return Ok(None) };
    folder.json(&format!("role/{name}"))?.map(|role| translate(&flatten(&role), &[ROLE]).strict()).transpose()
}

fn classify(folder: &Folder, key: &str) -> Class {
    if key.starts_with("wal/")
        && let Ok(Some(entry)) = folder.record::<WalEntry>(key)
        && [ROOT_ROTATION, STATIC_ROTATION].contains(&entry.kind.as_str())
    {
        return Class::Needless(
            "the record of a rotation that is finished, or that a later one has replaced",
        );
    }
    item::classify_by_place(
        key,
        &[("config/", "config/"), ("role/", "roles/"), ("static-role/", "static-roles/")],
    )
}

/// Adds the password of the newest unfinished rotation to `item`. `find_password` gets the data of each `wal/`
/// entry, and returns its password if the entry is an unfinished rotation of this item.
fn with_unfinished(
    folder: &Folder,
    mut item: EngineItem,
    kind: &str,
    find_password: &dyn Fn(&Value) -> Option<Value>,
) -> Result<Option<EngineItem>, ImportError> {
    let mut newest = None;
    for key in folder.names("wal/")?.iter().map(|id| format!("wal/{id}")) {
        let Some(entry) = folder.record::<WalEntry>(&key)?.filter(|entry| entry.kind == kind) else {
            continue;
        };
        let created_s = entry.created_at;
        if let Some(password) = find_password(&entry.data)
            && newest.as_ref().is_none_or(|(newest_s, _)| created_s > *newest_s)
        {
            item.fields["next_password"] = password;
            newest = Some((created_s, key));
        }
    }
    item.keys.extend(newest.map(|(_, key)| key));
    Ok(Some(item))
}

/// Fails if the target does not support the database of a connection.
fn check_plugin(connection: &DatabaseConnection) -> Result<(), ImportError> {
    match connection.plugin_name.as_str() {
        plugin if PLUGINS.iter().any(|start| plugin.starts_with(start)) => Ok(()),
        "" => Err(ImportError::item("its database is not configured there: delete the role")),
        plugin => {
            Err(ImportError::item(format!("this server has no {plugin}: keep using the other server for it")))
        }
    }
}

pub fn connections(folder: &Folder) -> Items {
    item::each(folder, "config/", |folder, name, stored| {
        let stored = item::parse(stored)?;
        let connection: DatabaseConnection = lenient(&stored);
        check_plugin(&connection)?;

        let user: RootUser = lenient(&connection.connection_details);
        let item = EngineItem::translated(folder, format!("config/{name}"), &stored, CONNECTION);
        with_unfinished(folder, item, ROOT_ROTATION, &|data| {
            let rotation: RootRotation = lenient(data);
            let is_open = rotation.connection == name
                && rotation.username == user.username
                && rotation.old_password == user.password;
            is_open.then_some(rotation.new_password)
        })
    })
}

pub fn static_roles(folder: &Folder) -> Items {
    item::each(folder, "static-role/", |folder, name, stored| {
        let stored = flatten(&item::parse(stored)?);
        let role: StaticRole = lenient(&stored);
        let connection = folder.json(&format!("config/{}", role.db_name))?.unwrap_or_default();
        check_plugin(&lenient(&connection))?;

        let parse_time = |time: &Value| text(&item::to_time(time)).parse::<Timestamp>().ok();
        let item = EngineItem::translated(folder, format!("static-roles/{name}"), &stored, STATIC_ROLE);
        with_unfinished(folder, item, STATIC_ROTATION, &|data| {
            let rotation: StaticRotation = lenient(data);
            // An entry records the time of the previous rotation, so it is out of date if the role was
            // rotated since.
            let is_open = rotation.role_name == name
                && rotation.username == role.username
                && parse_time(&rotation.last_vault_rotation) >= parse_time(&role.last_vault_rotation);
            is_open.then(|| match rotation.new_password.as_str() {
                "" => decode_key(&rotation.new_private_key),
                password => json!(password),
            })
        })
    })
}
