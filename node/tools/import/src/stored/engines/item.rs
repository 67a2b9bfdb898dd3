//! An item for `sys/import/engines/MOUNT`, and what the engines' translators share.

use aws_lc_rs::digest::{SHA256, digest};
use conclave_proto::duration;
use serde_json::{Value, json};

use crate::error::ImportError;
use crate::json::text;
use crate::removal::Removal;
use crate::stored::fields::{Field, Translated, ZERO_TIME, translate};
use crate::stored::{Class, Folder};

/// The result of a read.
pub type Answer = Result<Option<Value>, ImportError>;
pub type Items = Box<dyn Iterator<Item = Result<EngineItem, ImportError>> + Send>;
type MakeFn = fn(&Folder, &str, &[u8]) -> Result<Option<EngineItem>, ImportError>;

pub struct EngineItem {
    /// The item's path, relative to the mount.
    pub path: String,
    /// An ID that is unique within the mount.
    pub id: String,
    pub fields: Value,
    /// Stored settings that are not imported. They are reported, but the item is imported anyway, because it
    /// may be the only copy of a key.
    pub dropped: Vec<String>,
    /// The storage keys that the item accounts for, relative to the mount.
    pub keys: Vec<String>,
    pub removal: Removal,
}

impl EngineItem {
    /// Builds an item that stays at the target when it is gone at the source.
    pub fn new(path: String, fields: Value) -> Self {
        Self { id: path.clone(), path, fields, dropped: Vec::new(), keys: Vec::new(), removal: Removal::None }
    }

    /// Builds an item from a stored object. The item is deleted at the target when it is gone at the source.
    pub fn translated(folder: &Folder, path: String, stored: &Value, table: &[Field]) -> Self {
        let Translated { data, unknown } = translate(stored, &[table]);
        Self {
            dropped: unknown,
            removal: Removal::Delete(format!("{}{path}", folder.path)),
            ..Self::new(path, data)
        }
    }

    /// Adds a storage key that the item accounts for.
    pub fn stored_at(mut self, key: impl Into<String>) -> Self {
        self.keys.push(key.into());
        self
    }
}

/// Returns the items that `make` builds from the entries below `prefix`. `make` gets the rest of each key,
/// and the value.
pub fn each(folder: &Folder, prefix: &'static str, make: MakeFn) -> Items {
    let skipped = folder.key(prefix).len();
    let folder = folder.clone();
    Box::new(folder.scan(prefix).filter_map(move |entry| {
        let item = entry.map_err(ImportError::from).and_then(|entry| {
            let name = &entry.key[skipped..];
            match make(&folder, name, &entry.value) {
                Err(ImportError::Item(why)) => Err(ImportError::item(format!("{prefix}{name}: {why}"))),
                made => Ok(made?.map(|item| item.stored_at(format!("{prefix}{name}")))),
            }
        });
        item.transpose()
    }))
}

pub fn to_items(items: Vec<EngineItem>) -> Items {
    Box::new(items.into_iter().map(Ok))
}

/// Parses a stored object. The error does not repeat the parser's message, which may quote a secret.
pub fn parse(stored: &[u8]) -> Result<Value, ImportError> {
    serde_json::from_slice(stored)
        .ok()
        .filter(Value::is_object)
        .ok_or_else(|| ImportError::item("it is not in a form that this program knows: create it again here"))
}

/// Reads a role or settings. Fails if a field is set that the table lacks, because it may be a restriction.
pub fn read(folder: &Folder, key: &str, table: &[Field]) -> Answer {
    folder.json(key)?.map(|stored| translate(&stored, &[table]).strict()).transpose()
}

/// The list function for engines that store their `roles` below `role/`.
pub fn list_roles(folder: &Folder, path: &str) -> Answer {
    if path == "roles" { folder.listing("role/") } else { Ok(None) }
}

/// Classifies a key by `places`, which pairs storage keys with API paths. A key that ends in a slash stands
/// for everything below it.
pub fn classify_by_place(key: &str, places: &[(&str, &str)]) -> Class {
    let path = places.iter().find_map(|(stored, path)| {
        let rest = key.strip_prefix(stored).filter(|rest| rest.is_empty() || stored.ends_with('/'))?;
        Some(format!("{path}{rest}"))
    });
    path.map_or(Class::Unknown, Class::Item)
}

/// Derives a UUID from the content of an item that has none at the source. It is the same in each run.
pub fn derive_id(content: &str) -> String {
    let digits = hex::encode(digest(&SHA256, content.trim().as_bytes()));
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..32]].join("-")
}

/// Converts the number of a Go enum, counted from 0, to its name. An unknown number stays as it is, and the
/// target refuses it.
pub fn enum_name(number: &Value, names: &[&str]) -> Value {
    let place = if number.is_null() {
        Some(0)
    } else {
        number.as_u64().and_then(|place| usize::try_from(place).ok())
    };
    place.and_then(|place| names.get(place)).map_or_else(|| number.clone(), |name| json!(name))
}

/// Converts Go's zero time to null.
pub fn to_time(time: &Value) -> Value {
    if time == ZERO_TIME { Value::Null } else { time.clone() }
}

/// Converts null to an empty map. A write keeps the fields that it does not name, so an emptied map must be
/// sent.
pub fn to_map(map: &Value) -> Value {
    if map.is_null() { json!({}) } else { map.clone() }
}

/// Converts a text such as `1h0m0s` to seconds.
pub fn parsed_seconds(stored: &Value) -> Value {
    match text(stored) {
        "" => json!(0),
        given => duration::parse_s(given).map_or_else(|_| stored.clone(), Value::from),
    }
}

/// Converts nanoseconds to a text such as `1h0m0s`.
pub fn to_duration_text(ns: &Value) -> Value {
    duration::format_s(ns.as_i64().unwrap_or_default() / 1_000_000_000).into()
}

/// Returns the item for a mount's only connection, whose API path is also its storage key.
pub fn only_connection(folder: &Folder, key: &str, table: &[Field]) -> Items {
    let item = |stored: Value| EngineItem {
        removal: Removal::Keep("revoke the leases of the mount, and disable it".to_owned()),
        ..EngineItem::translated(folder, key.to_owned(), &stored, table).stored_at(key)
    };
    Box::new(folder.json(key).map(|stored| stored.map(item)).transpose().into_iter())
}
