//! Entities, aliases and groups as OpenBao shows them.

use std::collections::BTreeMap;

use conclave_api::identity::{
    AliasDetails, EntityAlias, EntityResponse, GroupAlias, GroupResponse, NameAtMount,
};
use conclave_kernel::time::time_text;
use conclave_schema::Response;

use super::mounts::AuthMounts;
use super::record::{Alias, Entity, Group};
use super::resolved_entity::ResolvedEntity;

/// There is one namespace.
const NAMESPACE: &str = "root";

/// The response to the creation of a group, or to the import of an entity or a group.
#[derive(Response)]
pub struct IdAndName {
    pub id: String,
    pub name: String,
}

/// The answer to a write of an alias.
#[derive(Response)]
pub struct AliasIds {
    pub id: String,
    /// The ID of its entity or group.
    pub canonical_id: String,
}

/// The response to a read of one alias.
#[derive(Response)]
pub struct AliasResponse {
    #[api(flatten)]
    alias: EntityAlias,
    namespace_id: String,
}

#[derive(Response)]
pub struct ListedAlias {
    /// The ID of its entity or group.
    canonical_id: String,
    #[api(flatten)]
    login: NameAtMount,
    metadata: Option<BTreeMap<String, String>>,
    custom_metadata: Option<BTreeMap<String, String>>,
    /// Always false.
    local: bool,
}

#[derive(Response)]
pub struct ListedEntity {
    name: String,
    #[api(omit_empty)]
    aliases: Vec<AliasSummary>,
}

#[derive(Response)]
pub struct ListedGroup {
    name: String,
    num_member_entities: usize,
    num_parent_groups: usize,
    #[api(omit_empty)]
    alias: Option<AliasSummary>,
}

/// An alias in a list of entities or groups.
#[derive(Response)]
struct AliasSummary {
    id: String,
    #[api(flatten)]
    login: NameAtMount,
}

pub fn entity(resolved: &ResolvedEntity, mounts: &AuthMounts) -> EntityResponse {
    let ResolvedEntity { entity, direct_group_ids, inherited_group_ids, .. } = resolved;
    EntityResponse {
        id: entity.id.clone(),
        name: entity.name.clone(),
        aliases: entity.aliases.iter().map(|alias| entity_alias(alias, &entity.id, mounts)).collect(),
        disabled: entity.disabled,
        policies: entity.spellings.apply(&entity.policies),
        metadata: map_or_null(&entity.metadata),
        direct_group_ids: direct_group_ids.clone(),
        inherited_group_ids: inherited_group_ids.clone(),
        group_ids: direct_group_ids.iter().chain(inherited_group_ids).cloned().collect(),
        merged_entity_ids: list_or_null(&entity.merged_ids),
        namespace_id: NAMESPACE.to_owned(),
        creation_time: time_text(entity.created_ms),
        last_update_time: time_text(entity.updated_ms),
    }
}

fn entity_alias(alias: &Alias, owner: &str, mounts: &AuthMounts) -> EntityAlias {
    EntityAlias {
        details: alias_details(alias, owner, mounts),
        custom_metadata: map_or_null(&alias.custom_metadata),
        local: false,
    }
}

fn alias_details(alias: &Alias, owner: &str, mounts: &AuthMounts) -> AliasDetails {
    AliasDetails {
        id: alias.id.clone(),
        canonical_id: owner.to_owned(),
        login: name_at_mount(alias, mounts),
        metadata: map_or_null(&alias.metadata),
        merged_from_canonical_ids: list_or_null(&alias.merged_from),
        creation_time: time_text(alias.created_ms),
        last_update_time: time_text(alias.updated_ms),
    }
}

pub fn lone_alias(alias: &Alias, owner: &str, mounts: &AuthMounts) -> AliasResponse {
    AliasResponse { alias: entity_alias(alias, owner, mounts), namespace_id: NAMESPACE.to_owned() }
}

pub fn listed_alias(alias: &Alias, owner: &str, mounts: &AuthMounts) -> ListedAlias {
    ListedAlias {
        canonical_id: owner.to_owned(),
        login: name_at_mount(alias, mounts),
        metadata: map_or_null(&alias.metadata),
        custom_metadata: map_or_null(&alias.custom_metadata),
        local: false,
    }
}

pub fn listed_entity(entity: &Entity, mounts: &AuthMounts) -> ListedEntity {
    ListedEntity {
        name: entity.name.clone(),
        aliases: entity.aliases.iter().map(|alias| alias_summary(alias, mounts)).collect(),
    }
}

pub fn listed_group(group: &Group, members: usize, mounts: &AuthMounts) -> ListedGroup {
    ListedGroup {
        name: group.name.clone(),
        num_member_entities: members,
        num_parent_groups: group.parent_group_ids.len(),
        alias: group.alias.as_ref().map(|alias| alias_summary(alias, mounts)),
    }
}

fn alias_summary(alias: &Alias, mounts: &AuthMounts) -> AliasSummary {
    AliasSummary { id: alias.id.clone(), login: name_at_mount(alias, mounts) }
}

pub fn group(group: &Group, member_entity_ids: &[String], mounts: &AuthMounts) -> GroupResponse {
    let details = group.alias.as_ref().map(|alias| alias_details(alias, &group.id, mounts));
    GroupResponse {
        id: group.id.clone(),
        name: group.name.clone(),
        kind: group.kind.into(),
        alias: GroupAlias { details },
        policies: list_or_null(&group.spellings.apply(&group.policies)),
        metadata: map_or_null(&group.metadata),
        member_entity_ids: list_or_null(member_entity_ids),
        member_group_ids: list_or_null(&group.member_group_ids),
        parent_group_ids: list_or_null(&group.parent_group_ids),
        modify_index: group.modify_index,
        namespace_id: NAMESPACE.to_owned(),
        creation_time: time_text(group.created_ms),
        last_update_time: time_text(group.updated_ms),
    }
}

fn name_at_mount(alias: &Alias, mounts: &AuthMounts) -> NameAtMount {
    let mount = mounts.find(&alias.mount_accessor);
    NameAtMount {
        name: alias.name.clone(),
        mount_accessor: alias.mount_accessor.clone(),
        mount_path: mount.map(|mount| mount.path.clone()).unwrap_or_default(),
        mount_type: mount.map(|mount| mount.kind.clone()).unwrap_or_default(),
    }
}

fn list_or_null(list: &[String]) -> Option<Vec<String>> {
    (!list.is_empty()).then(|| list.to_vec())
}

fn map_or_null(map: &BTreeMap<String, String>) -> Option<BTreeMap<String, String>> {
    (!map.is_empty()).then(|| map.clone())
}
