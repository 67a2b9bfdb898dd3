//! Kubernetes: the connection and roles.

use super::item::{self, Items};
use crate::stored::fields::{Field, converted, ignored, lists, same, seconds};
use crate::stored::{Area, Class, Folder};

pub const AREA: Area = Area {
    types: &["kubernetes"],
    is_auth: false,
    read: |folder, path| if path.starts_with("roles/") { item::read(folder, path, ROLE) } else { Ok(None) },
    list: |folder, path| if path == "roles" { folder.listing("roles/") } else { Ok(None) },
    classify,
};

const ROLE: &[Field] = &[
    same(
        "allowed_kubernetes_namespace_selector service_account_name kubernetes_role_name kubernetes_role_type",
    ),
    same("generated_role_rules name_template"),
    lists("allowed_kubernetes_namespaces token_default_audiences"),
    seconds("token_max_ttl token_default_ttl"),
    converted("extra_labels", "extra_labels", item::to_map),
    converted("extra_annotations", "extra_annotations", item::to_map),
    ignored("name"),
];

fn classify(_: &Folder, key: &str) -> Class {
    if key.starts_with("wal/") {
        return Class::Left(
            "objects were being created, and have no lease: let the old server delete them, and take a later snapshot",
        );
    }
    item::classify_by_place(key, &[("roles/", "roles/"), ("config", "config")])
}

pub fn connection(folder: &Folder) -> Items {
    item::only_connection(
        folder,
        "config",
        &[same("kubernetes_host kubernetes_ca_cert service_account_jwt disable_local_ca_jwt")],
    )
}
