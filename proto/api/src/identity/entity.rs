//! `identity/entity`.

use std::collections::BTreeMap;

use conclave_schema::{Request, Response};

use super::alias::EntityAlias;
use super::lookup::WriteTarget;

#[derive(Default, Request)]
#[api(client)]
pub struct EntityRequest {
    #[api(flatten)]
    pub target: WriteTarget,
    #[api(flatten)]
    pub settings: EntitySettings,
}

/// The fields that both a write and an import of an entity have.
#[derive(Default, Request)]
#[api(client)]
pub struct EntitySettings {
    /// Notes, which policy templates and identity tokens can use.
    pub metadata: Option<BTreeMap<String, String>>,
    /// Policies for all tokens of the entity.
    #[api(drop_blanks)]
    pub policies: Option<Vec<String>>,
    /// Refuse the entity's tokens and logins.
    pub disabled: Option<bool>,
}

#[derive(Response)]
pub struct CreatedEntity {
    pub id: String,
    pub name: String,
    /// Always null.
    pub aliases: Option<Vec<String>>,
}

#[derive(Response)]
pub struct EntityResponse {
    pub id: String,
    pub name: String,
    pub aliases: Vec<EntityAlias>,
    pub disabled: bool,
    pub policies: Vec<String>,
    pub metadata: Option<BTreeMap<String, String>>,
    pub direct_group_ids: Vec<String>,
    pub inherited_group_ids: Vec<String>,
    /// The IDs of the entity's groups, both direct and inherited.
    pub group_ids: Vec<String>,
    pub merged_entity_ids: Option<Vec<String>>,
    pub namespace_id: String,
    pub creation_time: String,
    pub last_update_time: String,
}
