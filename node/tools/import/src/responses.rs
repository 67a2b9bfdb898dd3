//! The responses that several steps read, from Vault, OpenBao or this cluster. Each struct has only the members
//! that an import needs.

use std::collections::BTreeMap;

use conclave_schema::{Object, Response};
use serde_json::{Value, json};

use crate::json::{Texts, lenient, object};

#[derive(Response)]
pub struct Listing {
    pub keys: Texts,
}

/// The settings of a feature that can be turned on.
#[derive(Response)]
pub struct Feature {
    pub enabled: bool,
}

/// Settings that are given for each HTTP header.
#[derive(Response)]
pub struct Headers {
    pub headers: Object,
}

/// An entry of `sys/mounts` or `sys/auth`.
#[derive(Response)]
pub struct MountEntry {
    #[api(rename = "type")]
    pub kind: String,
    pub accessor: Option<String>,
    pub description: Value,
    pub options: Value,
    pub config: Value,
    pub local: Value,
    pub seal_wrap: Value,
    /// The stored settings that have no translation. Only a stored source has this member.
    pub unknown_config: Texts,
}

impl MountEntry {
    pub fn is_versioned(&self) -> bool {
        has_versions(&self.options)
    }

    /// Returns the item by which the journal recognises this mount.
    pub fn journal_item(&self) -> Value {
        json!({ "accessor": self.accessor })
    }
}

/// Mounts by their paths.
pub type MountEntries = BTreeMap<String, MountEntry>;

/// Parses the response of `sys/mounts` or `sys/auth`.
pub fn mount_entries(response: &Value) -> MountEntries {
    object(response).iter().map(|(path, mount)| (path.clone(), lenient(mount))).collect()
}

/// Whether these are the options of a KV v2 mount.
pub fn has_versions(options: &Value) -> bool {
    lenient::<MountOptions>(options).version == "2"
}

#[derive(Response)]
struct MountOptions {
    version: String,
}

/// An ACL policy.
#[derive(Default, Response)]
pub struct Policy {
    pub policy: Option<String>,
    pub cas_required: bool,
    pub version: Option<i64>,
}

impl Policy {
    pub fn text(&self) -> &str {
        self.policy.as_deref().unwrap_or_default()
    }
}

/// An entity or a group, or its summary in a list.
#[derive(Default, Response)]
pub struct Identity {
    pub id: String,
    pub name: String,
    pub policies: Texts,
    pub metadata: Value,
    pub creation_time: String,
    pub last_update_time: String,

    // Only an entity has these members.
    pub disabled: bool,
    pub aliases: Vec<Alias>,

    // Only a group has these members.
    #[api(rename = "type")]
    pub kind: String,
    pub alias: Alias,
    pub member_entity_ids: Texts,
    pub member_group_ids: Texts,
}

impl Identity {
    pub fn is_external_group(&self) -> bool {
        self.kind == "external"
    }
}

/// The response to listing entities or groups by their IDs.
#[derive(Response)]
pub struct IdentityList {
    pub key_info: BTreeMap<String, Identity>,
}

/// The alias of an entity or a group. For a group without an alias, servers send an empty object.
#[derive(Default, Response)]
pub struct Alias {
    pub id: Option<String>,
    pub name: Option<String>,
    pub mount_accessor: Option<String>,
    pub mount_path: String,
    pub mount_type: String,
    pub canonical_id: String,
    pub metadata: Value,
    pub custom_metadata: Value,
}

impl Alias {
    pub fn id(&self) -> &str {
        self.id.as_deref().unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    pub fn accessor(&self) -> &str {
        self.mount_accessor.as_deref().unwrap_or_default()
    }
}

/// A version of a KV v2 secret, as `data/` returns it.
#[derive(Response)]
pub struct SecretVersion {
    pub data: Value,
}

/// The state of a version in the metadata of a KV v2 secret.
#[derive(Response)]
pub struct VersionState {
    pub created_time: String,
    pub deletion_time: String,
    pub destroyed: Option<bool>,
}

impl VersionState {
    pub fn is_destroyed(&self) -> bool {
        self.destroyed == Some(true)
    }
}

/// A connection of a database mount.
#[derive(Response)]
pub struct DatabaseConnection {
    pub plugin_name: String,
    pub connection_details: Value,
    pub rotation_period: Value,
    pub rotation_schedule: Value,
}

#[derive(Default, Response)]
pub struct TransitKey {
    pub latest_version: Option<u64>,
    pub min_decryption_version: Option<u64>,
    pub min_encryption_version: u64,
    pub exportable: bool,
    pub allow_plaintext_backup: bool,
    pub derived: bool,
    pub convergent_encryption: bool,
    pub imported_key: bool,
    pub soft_deleted: bool,
    pub supports_encryption: bool,
    pub supports_signing: bool,
    /// The key's versions by their numbers. Each is its creation time in Unix seconds, or an object if it has
    /// a public key.
    pub keys: Value,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_an_unexpected_type_counts_as_empty_and_costs_no_other() {
        for odd in [json!(null), json!(-1), json!(0.5), json!([[]]), json!({ "a": [1] })] {
            let entity: Identity = lenient(&json!({
                "id": "e", "name": odd, "disabled": odd, "policies": ["a", odd, "b"], "metadata": { "k": odd },
                "aliases": [{ "name": odd, "mount_accessor": "m" }], "alias": odd,
            }));
            assert_eq!((entity.id.as_str(), entity.name.as_str(), entity.disabled), ("e", "", false));
            assert_eq!(entity.policies.0, ["a", "b"]);
            assert_eq!(entity.metadata, json!({ "k": odd }));
            assert_eq!((entity.aliases[0].name.as_deref(), entity.aliases[0].accessor()), (None, "m"));
            assert!(lenient::<Identity>(&odd).aliases.is_empty());
        }
    }
}
