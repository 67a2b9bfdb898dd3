//! RabbitMQ: the connection, roles and lease settings.

use super::item::{self, Answer, Items};
use crate::stored::fields::{Field, converted, same, seconds};
use crate::stored::{Area, Folder};

pub const AREA: Area = Area {
    types: &["rabbitmq"],
    is_auth: false,
    read,
    list: item::list_roles,
    classify: |_, key| {
        item::classify_by_place(key, &[("role/", "roles/"), (CONNECTION, CONNECTION), (LEASE, LEASE)])
    },
};

const CONNECTION: &str = "config/connection";
const LEASE: &str = "config/lease";
const ROLE: &[Field] = &[
    same("tags"),
    converted("vhosts", "vhosts", item::to_map),
    converted("vhost_topics", "vhost_topics", item::to_map),
];

fn read(folder: &Folder, path: &str) -> Answer {
    match path.strip_prefix("roles/") {
        Some(name) => item::read(folder, &format!("role/{name}"), ROLE),
        None if path == LEASE => item::read(folder, path, &[seconds("ttl max_ttl")]),
        None => Ok(None),
    }
}

pub fn connection(folder: &Folder) -> Items {
    item::only_connection(
        folder,
        CONNECTION,
        &[same("connection_uri username password password_policy username_template")],
    )
}
