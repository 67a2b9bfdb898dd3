//! Entities, their aliases, and groups: one identity for a user, over all login methods.
//!
//! An entity's record has all that its tokens need at a request: its policies, its aliases and the ids of the
//! groups that it is in. So a token with an entity costs two more reads: the entity's record, and the *group
//! epoch*, a record that is rewritten whenever a group changes (`store::group_epoch_key`).
//!
//! The entity's rights are cached by the revisions of these records. A transaction that these rights have
//! allowed requires the same revisions, so that no caller uses the rights of a group that they have left
//! ([`resolved_entity`]).
//!
//! A name is looked up by a keyed hash of its lower-case form. So two spellings of one name can never be two
//! entities, and no name is on disk in clear.

pub mod alias;
pub mod clear;
pub mod entity;
pub mod former;
mod graph;
pub mod group;
pub mod group_alias;
pub mod group_object;
pub mod import;
pub mod import_batch;
pub mod login;
pub mod lookup;
mod member;
pub mod merge;
pub mod mounts;
pub(crate) mod name;
pub(crate) mod offboard;
mod offboarded;
pub mod oidc;
mod policies;
mod record;
mod record_types;
pub mod resolved_entity;
mod response;
mod store;
pub mod timed;
pub mod users;

pub use entity::{OnDelete, Selector};
pub(crate) use entity::{each as each_entity, fresh as fresh_entity};
pub(crate) use group::{SECOND_FACTOR_GROUP, each as each_group, join_group_without_rights};
pub use login::{LoggedIn, LoginAlias, plan_login};
pub use lookup::{entity_ids, ids_of_entity};
pub(crate) use member::SHOWN_MAX as MEMBERS_SHOWN_MAX;
pub use member::ids as member_ids;
pub use mounts::{AuthMount, AuthMounts, TOKEN_MOUNT_PATH};
pub(crate) use name::{imported_id, new_id};
pub use offboard::{plan_disable, plan_refuse_tokens};
pub use offboarded::{Offboarded, OffboardedList};
pub use record::{Alias, Entity, Group, GroupKind};
pub use record_types::RECORD_TYPES;
pub use resolved_entity::{EntityCache, ResolvedEntity, Resolver};
pub use response::{AliasIds, AliasResponse, IdAndName, ListedAlias, ListedEntity, ListedGroup};
pub(crate) use store::put_entity;
pub use store::{
    entity, entity_by_alias, entity_by_name, group as group_by_id, group_by_alias, group_by_name, is_entity,
    is_group,
};

#[cfg(any(test, feature = "testing"))]
pub mod test_requests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
