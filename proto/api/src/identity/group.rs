//! `identity/group`.

use std::collections::BTreeMap;

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use serde::{Deserialize, Serialize};

use super::alias::AliasDetails;
use super::lookup::WriteTarget;

#[derive(Default, Request)]
#[api(client)]
pub struct GroupRequest {
    #[api(flatten)]
    pub target: WriteTarget,
    #[api(flatten)]
    pub settings: GroupSettings,
    /// All subgroups of an internal group.
    #[api(drop_blanks)]
    pub member_group_ids: Option<Vec<String>>,
    /// Members to add, instead of `member_entity_ids`.
    ///
    /// With this field and the next, two concurrent writes do not undo each other.
    #[api(drop_blanks)]
    pub add_member_entity_ids: Vec<String>,
    /// Members to remove, instead of `member_entity_ids`.
    #[api(drop_blanks)]
    pub remove_member_entity_ids: Vec<String>,
}

/// The fields that both a write and an import of a group have.
#[derive(Default, Request)]
#[api(client)]
pub struct GroupSettings {
    /// The type of the group. The members of an external group are set by logins. Default: `internal`.
    #[api(rename = "type")]
    pub kind: OneOf<GroupKind>,
    /// Notes, which policy templates can use.
    pub metadata: Option<BTreeMap<String, String>>,
    /// Policies for all members, and for those of its subgroups.
    #[api(drop_blanks)]
    pub policies: Option<Vec<String>>,
    /// All members of an internal group.
    ///
    /// An import that updates a group does not read them.
    #[api(drop_blanks)]
    pub member_entity_ids: Deferred<Option<Vec<String>>>,
}

/// The type of a group. Stored in the group's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupKind {
    /// The members are set through the API.
    Internal,
    /// The members are the entities for which a mount reports the group at their logins.
    External,
}

#[derive(Response)]
pub struct GroupResponse {
    pub id: String,
    pub name: String,
    #[api(rename = "type")]
    pub kind: OneOf<GroupKind>,
    /// The group's alias. Empty if it has none.
    pub alias: GroupAlias,
    pub policies: Option<Vec<String>>,
    pub metadata: Option<BTreeMap<String, String>>,
    pub member_entity_ids: Option<Vec<String>>,
    pub member_group_ids: Option<Vec<String>>,
    pub parent_group_ids: Option<Vec<String>>,
    /// How often the group was written.
    pub modify_index: u64,
    pub namespace_id: String,
    pub creation_time: String,
    pub last_update_time: String,
}

/// A group's alias. This wrapper exists because, without an alias, Vault sends an empty object instead of `null`.
#[derive(Response)]
pub struct GroupAlias {
    #[api(flatten)]
    pub details: Option<AliasDetails>,
}
