//! TOTP: keys with their seeds.

use super::item::{self, EngineItem, Items};
use crate::stored::fields::{Field, converted, same};
use crate::stored::{Area, Folder, nothing};

pub const AREA: Area = Area {
    types: &["totp"],
    is_auth: false,
    read: nothing,
    list: nothing,
    classify: |_, key| item::classify_by_place(key, &[("key/", "keys/")]),
};

const KEY: &[Field] = &[
    same("key issuer account_name period digits skew"),
    converted("algorithm", "algorithm", |number| item::enum_name(number, &["SHA1", "SHA256", "SHA512"])),
];

pub fn keys(folder: &Folder) -> Items {
    item::each(folder, "key/", |folder, name, stored| {
        Ok(Some(EngineItem::translated(folder, format!("keys/{name}"), &item::parse(stored)?, KEY)))
    })
}
