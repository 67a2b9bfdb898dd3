//! The records of entities, aliases and groups. None of them can be printed: names of people are
//! not for logs.

use std::collections::BTreeMap;

pub use conclave_api::identity::GroupKind;
use serde::{Deserialize, Serialize};

use super::name::normal;
use crate::policy::name::Spellings;

/// Version of the records' form: every field that came later has a default.
const VERSION: u32 = 1;

/// The record at the ID of an entity.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(clippy::large_enum_variant, reason = "nearly all records are of the large variant")]
pub(super) enum EntityRecord {
    Known(Entity),
    /// The entity was merged: its tokens belong to another one.
    Merged {
        into: String,
    },
}

/// A person or a machine.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entity {
    pub(crate) version: u32,
    pub id: String,
    pub name: String,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// Sorted, without duplicates.
    #[serde(default)]
    pub policies: Vec<String>,
    #[serde(default, skip_serializing_if = "Spellings::is_empty")]
    pub spellings: Spellings,
    #[serde(default)]
    pub disabled: bool,
    #[serde(default)]
    pub aliases: Vec<Alias>,
    /// The aliases of the entity's deleted users. No login finds the entity by them: see [`super::users`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detached: Vec<Alias>,
    /// The policies that those users had. They give no rights, and only tell an offboarding what the person could read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detached_policies: Vec<String>,
    /// The groups that the entity is a direct member of, sorted. Some may have been deleted already.
    #[serde(default)]
    pub group_ids: Vec<String>,
    /// The IDs of the entity's [access for a time](super::timed). Some may have ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timed_ids: Vec<String>,
    /// Entities that were merged into this one.
    #[serde(default)]
    pub merged_ids: Vec<String>,
    /// When a restore brought the entity back after its deletion, or its account was reset or deleted. Older tokens are
    /// refused.
    #[serde(rename = "restored_ms", default, skip_serializing_if = "Option::is_none")]
    pub not_before_ms: Option<u64>,
    /// Unix milliseconds of the cluster's time.
    pub created_ms: u64,
    pub updated_ms: u64,
}

/// A name by which an entity or a group is known to one mount.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    pub id: String,
    pub mount_accessor: String,
    pub name: String,
    /// The metadata that the mount reports, anew with each login.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    #[serde(default)]
    pub custom_metadata: BTreeMap<String, String>,
    #[serde(default)]
    pub merged_from: Vec<String>,
    /// The roles that the alias has logged in with. They show what the entity may do while it has no token.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The groups that a mount without roles reported at the last login or renewal. Like `roles`, they show
    /// what the entity may do while it has no token.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Whether logins have reported different metadata, as machines that share one AppRole role may. Such
    /// logins would conflict if each wrote the entity. So the newest metadata is stored in the alias's index
    /// entry (`store::put_login_metadata`), and loading the entity copies it into `metadata`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metadata_varies: bool,
    /// Unix milliseconds of the cluster's time.
    pub created_ms: u64,
    pub updated_ms: u64,
}

/// A group of entities and other groups.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub(super) version: u32,
    pub id: String,
    pub name: String,
    pub kind: GroupKind,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// Sorted, without duplicates.
    #[serde(default)]
    pub policies: Vec<String>,
    #[serde(default, skip_serializing_if = "Spellings::is_empty")]
    pub spellings: Spellings,
    /// The groups that are members of this one, sorted.
    #[serde(default)]
    pub member_group_ids: Vec<String>,
    /// The groups that this one is a member of, sorted.
    #[serde(default)]
    pub parent_group_ids: Vec<String>,
    /// Only external groups have an alias.
    #[serde(default)]
    pub alias: Option<Alias>,
    /// How often the group was written.
    #[serde(default)]
    pub modify_index: u64,
    /// Unix milliseconds of the cluster's time.
    pub created_ms: u64,
    pub updated_ms: u64,
}

impl Entity {
    /// Whether the user who was the entity's last login is deleted.
    pub fn has_lost_account(&self) -> bool {
        self.aliases.is_empty() && !self.detached.is_empty()
    }

    pub fn new(id: String, name: String, now_ms: u64) -> Self {
        Self {
            version: VERSION,
            id,
            name,
            metadata: BTreeMap::new(),
            policies: Vec::new(),
            spellings: Spellings::default(),
            disabled: false,
            aliases: Vec::new(),
            detached: Vec::new(),
            detached_policies: Vec::new(),
            group_ids: Vec::new(),
            timed_ids: Vec::new(),
            merged_ids: Vec::new(),
            not_before_ms: None,
            created_ms: now_ms,
            updated_ms: now_ms,
        }
    }

    pub(super) fn is_known_version(&self) -> bool {
        self.version == VERSION
    }

    /// Whether a token that was issued at this time is still valid for this entity.
    pub fn admits(&self, issued_ms: u64) -> bool {
        self.not_before_ms.is_none_or(|not_before_ms| not_before_ms <= issued_ms)
    }

    /// Returns the IDs of the entities that were merged into this one, followed by its own.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.merged_ids.iter().chain([&self.id])
    }

    pub fn alias_at(&self, mount_accessor: &str) -> Option<&Alias> {
        self.aliases_at(mount_accessor).next()
    }

    /// Returns the entity's aliases at a mount. Only an import gives an entity more than one, as old releases
    /// of Vault did.
    pub fn aliases_at(&self, mount_accessor: &str) -> impl Iterator<Item = &Alias> {
        self.aliases.iter().filter(move |alias| alias.mount_accessor == mount_accessor)
    }

    pub fn alias_mut(&mut self, mount_accessor: &str, name: &str) -> Option<&mut Alias> {
        self.aliases
            .iter_mut()
            .find(|alias| alias.mount_accessor == mount_accessor && normal(&alias.name) == normal(name))
    }
}

impl Alias {
    pub fn is_same_login(&self, other: &Self) -> bool {
        self.mount_accessor == other.mount_accessor && normal(&self.name) == normal(&other.name)
    }

    pub fn new(id: String, mount_accessor: &str, name: &str, now_ms: u64) -> Self {
        Self {
            id,
            mount_accessor: mount_accessor.to_owned(),
            name: name.to_owned(),
            metadata: BTreeMap::new(),
            custom_metadata: BTreeMap::new(),
            merged_from: Vec::new(),
            roles: Vec::new(),
            groups: Vec::new(),
            metadata_varies: false,
            created_ms: now_ms,
            updated_ms: now_ms,
        }
    }
}

impl Group {
    /// Whether members can be added to the group without gaining anything.
    pub fn is_without_rights(&self) -> bool {
        self.kind == GroupKind::Internal && self.policies.is_empty() && self.parent_group_ids.is_empty()
    }

    pub fn new(id: String, name: String, kind: GroupKind, now_ms: u64) -> Self {
        Self {
            version: VERSION,
            id,
            name,
            kind,
            metadata: BTreeMap::new(),
            policies: Vec::new(),
            spellings: Spellings::default(),
            member_group_ids: Vec::new(),
            parent_group_ids: Vec::new(),
            alias: None,
            modify_index: 0,
            created_ms: now_ms,
            updated_ms: now_ms,
        }
    }

    pub(super) fn is_known_version(&self) -> bool {
        self.version == VERSION
    }
}
