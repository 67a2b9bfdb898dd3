//! What no running server shows: the layouts of old versions, and rotations that were cut short.

use conclave_vault_storage::Store;
use serde_json::{Value, json};

use super::issuers::{BUNDLE, Catalog, MIGRATED};
use super::item::Items;
use super::{database, pki, ssh};
use crate::stored::{Folder, StoredMount};

fn folder(entries: &[(&str, Value)]) -> Folder {
    let texts = Vec::from_iter(entries.iter().map(|(key, value)| (format!("m/{key}"), value.to_string())));
    let store =
        Store::from_entries(&Vec::from_iter(texts.iter().map(|(key, text)| (key.as_str(), text.as_bytes()))));
    let [prefix, path, kind, accessor, uuid] = ["m/"; 5].map(str::to_owned);
    Folder { store: store.unwrap(), prefix, path, kind, accessor, uuid, entry: StoredMount::default() }
}

#[test]
fn an_old_role_allows_no_more_than_it_did() {
    let network = json!([{ "IP": "10.1.0.0", "Mask": "//8AAA==" }]);
    let old = json!({ "lease_max": "2h", "allowed_domains": "a,b", "allowed_ip_sans_cidr": network });
    let folder = folder(&[
        ("role/old", old),
        ("role/novel", json!({ "bound_by": "x" })),
        ("role/db", json!({ "statments": { "creation_statments": "GRANT a, b" } })),
        ("roles/ssh", json!({ "key_type": "ca", "allowed_user_key_lengths": { "rsa": 4096 } })),
    ]);
    let role = (pki::AREA.read)(&folder, "roles/old").unwrap().unwrap();
    let fields = ["max_ttl", "allowed_domains", "allowed_ip_sans_cidr", "use_csr_sans", "generate_lease"];
    assert_eq!(
        json!(fields.map(|name| &role[name])),
        json!([7_200, ["a", "b"], ["10.1.0.0/16"], false, true])
    );
    assert!((pki::AREA.read)(&folder, "roles/novel").is_err());
    assert_eq!(
        (database::AREA.read)(&folder, "roles/db").unwrap().unwrap()["creation_statements"],
        json!(["GRANT a, b"])
    );
    assert_eq!(
        (ssh::AREA.read)(&folder, "roles/ssh").unwrap().unwrap()["allowed_user_key_lengths"],
        json!({ "rsa": [4096] })
    );
}

#[test]
fn a_bundle_becomes_issuers_unless_vault_has_made_its_own_of_it() {
    let bundle = (
        BUNDLE,
        json!({ "private_key": "k", "certificate": "own", "issuing_ca": "root", "ca_chain": ["root\n"] }),
    );
    let old = Catalog::read(&folder(std::slice::from_ref(&bundle))).unwrap();
    assert_eq!((old.keys.len(), old.issuers.len()), (1, 2));
    assert_eq!(old.issuers[0].path, format!("issuer/{}", old.names.fields["default"].as_str().unwrap()));
    let deleted_since = Catalog::read(&folder(&[bundle, (MIGRATED, json!({}))])).unwrap();
    assert!(deleted_since.keys.is_empty() && deleted_since.issuers.is_empty());
}

#[test]
fn only_the_newest_unfinished_rotation_gives_a_second_password() {
    let of_role = |created: u64, year: u32, password: &str| {
        let last = format!("{year}-01-01T00:00:00Z");
        let data = json!({ "role_name": "r", "username": "u", "last_vault_rotation": last, "new_password": password });
        json!({ "type": "staticRotationKey", "created_at": created, "data": data })
    };
    let of_root = |old: &str, new: &str| json!({ "type": "rotateRootWALKey", "data": { "ConnectionName": "c", "UserName": "u", "OldPassword": old, "NewPassword": new } });
    let account =
        json!({ "username": "u", "password": "now", "last_vault_rotation": "2021-01-01T00:00:00Z" });
    let folder = folder(&[
        ("config/c", json!({ "plugin_name": "mysql-database-plugin", "connection_details": account })),
        ("static-role/r", json!({ "db_name": "c", "static_account": account })),
        ("wal/a", of_role(2, 2021, "begun")),
        ("wal/b", of_role(1, 2021, "replaced")),
        ("wal/c", of_role(3, 2020, "over")),
        ("wal/d", of_root("before", "now")),
        ("wal/e", of_root("now", "begun")),
    ]);
    let next = |mut items: Items| items.next().unwrap().unwrap().fields["next_password"].take();
    assert_eq!([next(database::static_roles(&folder)), next(database::connections(&folder))], ["begun"; 2]);
}
