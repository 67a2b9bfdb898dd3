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
    /// Below the mount.
    pub path: String,
    /// Unique in the mount.
    pub id: String,
    pub fields: Value,
    /// Stored settings that do not come. They are named, and keep nothing out: it may be the only copy of a key.
    pub dropped: Vec<String>,
    /// The storage keys below the mount that it brings.
    pub keys: Vec<String>,
    pub removal: Removal,
}

impl EngineItem {
    /// It stays here when it is gone there.
    pub fn new(path: String, fields: Value) -> Self {
        Self { id: path.clone(), path, fields, dropped: Vec::new(), keys: Vec::new(), removal: Removal::None }
    }

    /// It is deleted here when it is gone there.
    pub fn translated(folder: &Folder, path: String, stored: &Value, table: &[Field]) -> Self {
        let Translated { data, unknown } = translate(stored, &[table]);
        Self {
            dropped: unknown,
            removal: Removal::Delete(format!("{}{path}", folder.path)),
            ..Self::new(path, data)
        }
    }

    pub fn stored_at(mut self, key: impl Into<String>) -> Self {
        self.keys.push(key.into());
        self
    }
}

/// The items that `make` finds in the entries below a prefix. It gets the rest of each key.
pub fn each(folder: &Folder, prefix: &'static str, make: MakeFn) -> Items {
    let (folder, skipped) = (folder.clone(), folder.key(prefix).len());
    Box::new(folder.scan(prefix).filter_map(move |entry| {
        let item = entry.map_err(ImportError::from).and_then(|entry| {
            let name = &entry.key[skipped..];
            match make(&folder, name, &entry.value) {
                Err(ImportError::Item(why)) => Err(ImportError::Item(format!("{prefix}{name}: {why}"))),
                made => Ok(made?.map(|item| item.stored_at(format!("{prefix}{name}")))),
            }
        });
        item.transpose()
    }))
}

pub fn all_of(items: Vec<EngineItem>) -> Items {
    Box::new(items.into_iter().map(Ok))
}

pub fn parse(stored: &[u8]) -> Result<Value, ImportError> {
    serde_json::from_slice(stored).ok().filter(Value::is_object).ok_or_else(|| {
        ImportError::Item("it is not in a form that this program knows: create it again here".to_owned())
    })
}

/// A role or settings. A field that the table lacks may be a restriction, and keeps it out.
pub fn read(folder: &Folder, key: &str, table: &[Field]) -> Answer {
    folder.json(key)?.map(|stored| translate(&stored, &[table]).strict()).transpose()
}

/// For engines that list `roles` from the entries below `role/`.
pub fn list_roles(folder: &Folder, path: &str) -> Answer {
    if path == "roles" { folder.listing("role/") } else { Ok(None) }
}

/// `places`: storage keys with their API paths. One that ends in a slash stands for all below it.
pub fn place_of(key: &str, places: &[(&str, &str)]) -> Class {
    let path = places.iter().find_map(|(stored, path)| {
        let rest = key.strip_prefix(stored).filter(|rest| rest.is_empty() || stored.ends_with('/'))?;
        Some(format!("{path}{rest}"))
    });
    path.map_or(Class::Unknown, Class::Item)
}

/// A UUID for what the other server has without one. It is the same in each run.
pub fn id_of(content: &str) -> String {
    let digits = hex::encode(digest(&SHA256, content.trim().as_bytes()));
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..32]].join("-")
}

/// The name of a number that Go has counted from 0. An unknown one stays, and is refused.
pub fn named(number: &Value, names: &[&str]) -> Value {
    let place = if number.is_null() {
        Some(0)
    } else {
        number.as_u64().and_then(|place| usize::try_from(place).ok())
    };
    place.and_then(|place| names.get(place)).map_or_else(|| number.clone(), |name| json!(name))
}

/// Null for Go's zero time.
pub fn to_time(time: &Value) -> Value {
    if time == ZERO_TIME { Value::Null } else { time.clone() }
}

/// A write keeps what it does not name, so a map that was emptied must be sent.
pub fn to_map(map: &Value) -> Value {
    if map.is_null() { json!({}) } else { map.clone() }
}

/// From a text such as `1h0m0s`.
pub fn parsed_seconds(stored: &Value) -> Value {
    match text(stored) {
        "" => json!(0),
        given => duration::parse_s(given).map_or_else(|_| stored.clone(), Value::from),
    }
}

/// From nanoseconds to a text such as `1h0m0s`.
pub fn to_duration_text(ns: &Value) -> Value {
    duration::format_s(ns.as_i64().unwrap_or_default() / 1_000_000_000).into()
}

/// The one connection of a mount, whose path is its storage key.
pub fn only(folder: &Folder, key: &str, table: &[Field]) -> Items {
    let item = |stored: Value| EngineItem {
        removal: Removal::Keep("revoke the leases of the mount, and disable it".to_owned()),
        ..EngineItem::translated(folder, key.to_owned(), &stored, table).stored_at(key)
    };
    Box::new(folder.json(key).map(|stored| stored.map(item)).transpose().into_iter())
}
