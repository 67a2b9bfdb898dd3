//! The names of entities and groups at login mounts.

use std::collections::BTreeMap;

use conclave_schema::{Request, Response};

use super::lookup::non_empty;

#[derive(Default, Request)]
#[api(client)]
pub struct EntityAliasRequest {
    /// The ID of the alias to update, if the path does not name one.
    #[api(with = non_empty)]
    pub id: Option<String>,
    /// The name by which the login method knows the entity. A new alias needs it.
    #[api(with = non_empty)]
    pub name: Option<String>,
    /// The accessor of the auth mount. A new alias needs it.
    #[api(with = non_empty)]
    pub mount_accessor: Option<String>,
    /// The ID of the entity.
    #[api(with = non_empty)]
    pub canonical_id: Option<String>,
    /// Another name of `canonical_id`.
    #[api(with = non_empty)]
    pub entity_id: Option<String>,
    /// Notes, which policy templates can use.
    pub custom_metadata: Option<BTreeMap<String, String>>,
}

/// The name and the auth mount of an alias. Every response about an alias has these members.
#[derive(Response)]
pub struct NameAtMount {
    pub name: String,
    pub mount_accessor: String,
    /// The path of the auth mount. Empty if the mount is gone.
    pub mount_path: String,
    pub mount_type: String,
}

/// An alias, as the response about its group shows it.
#[derive(Response)]
pub struct AliasDetails {
    pub id: String,
    /// The ID of its entity or group.
    pub canonical_id: String,
    #[api(flatten)]
    pub login: NameAtMount,
    pub metadata: Option<BTreeMap<String, String>>,
    pub merged_from_canonical_ids: Option<Vec<String>>,
    pub creation_time: String,
    pub last_update_time: String,
}

/// An alias, as the response about its entity shows it.
#[derive(Response)]
pub struct EntityAlias {
    #[api(flatten)]
    pub details: AliasDetails,
    pub custom_metadata: Option<BTreeMap<String, String>>,
    /// Always false.
    pub local: bool,
}
