//! The rights that an entity gives its tokens: its policies and those of its groups, and the values
//! for templates.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use conclave_kernel::{Barrier, Error, View};
use conclave_proto::log::Precondition;

use super::record::{Alias, Entity, EntityRecord};
use super::store;
use super::timed::{self, TimedAccess};
use crate::memory::{ByteCache, text_bytes};
use crate::policy::{Subject, name, template};

/// Maximum number of groups of one entity, including inherited ones.
pub const GROUPS_MAX: usize = 1_000;
/// Maximum number of groups that a [`Resolver`] keeps.
const REMEMBERED_MAX: usize = 100_000;

/// An entity with its groups and all policies that its tokens get, as of the revisions in `preconditions`.
pub struct ResolvedEntity {
    pub entity: Entity,
    /// The groups that the entity is a direct member of.
    pub direct_group_ids: Vec<String>,
    /// The groups that the entity is in only through other groups.
    pub inherited_group_ids: Vec<String>,
    /// The entity's own policies, followed by those of its groups, without duplicates. Never `root`.
    pub policies: Vec<String>,
    /// Further policies, each of which the entity has for a limited time.
    pub timed: Vec<TimedAccess>,
    pub subject: Subject,
    /// Preconditions that the entity's record, its aliases' login metadata, and the records of its groups are
    /// unchanged.
    pub preconditions: Vec<Precondition>,
}

impl ResolvedEntity {
    /// Whether both arguments point to the same resolved entity in memory, or both are `None`.
    pub fn is_same(one: Option<&Arc<Self>>, other: Option<&Arc<Self>>) -> bool {
        match (one, other) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (None, None) => true,
            _ => false,
        }
    }
}

/// What one revision of a group gives its members.
struct LoadedGroup {
    key: Vec<u8>,
    revision: u64,
    subject: Arc<template::Group>,
    policies: Vec<String>,
    parent_group_ids: Vec<String>,
}

/// Returns the group with an ID; `None`: there is none.
type LoadGroup<'a> = &'a dyn Fn(&str) -> Result<Option<Arc<LoadedGroup>>, Error>;

impl LoadedGroup {
    fn load(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<Arc<Self>>, Error> {
        let Some(found) = store::group(view, barrier, id)? else { return Ok(None) };
        let group = found.value;
        Ok(Some(Arc::new(Self {
            key: store::group_key(barrier, id),
            revision: found.revision,
            subject: Arc::new(template::Group { id: group.id, name: group.name, metadata: group.metadata }),
            policies: group.policies,
            parent_group_ids: group.parent_group_ids,
        })))
    }

    fn bytes(&self) -> usize {
        let template::Group { id, name, metadata } = &*self.subject;
        text_bytes(self.policies.iter().chain(&self.parent_group_ids).chain([id, name])) + map_bytes(metadata)
    }
}

fn map_bytes(map: &BTreeMap<String, String>) -> usize {
    text_bytes(map.keys().chain(map.values()))
}

/// Recently resolved entities, by the ID in their tokens, and their groups.
pub struct EntityCache {
    entities: ByteCache<String, Arc<ResolvedEntity>>,
    groups: ByteCache<String, Arc<LoadedGroup>>,
}

impl EntityCache {
    pub fn new(bytes: usize) -> Self {
        Self { entities: ByteCache::new(bytes / 8 * 7), groups: ByteCache::new(bytes / 8) }
    }

    /// Returns the entity `id` with its groups, as of `view`; `None`: there is none. If the entity was
    /// merged, returns the one that it was merged into.
    pub fn resolve(
        &self,
        view: &dyn View,
        barrier: &Barrier,
        id: &str,
    ) -> Result<Option<Arc<ResolvedEntity>>, Error> {
        if let Some(cached) = self.entities.get(id)
            && cached.is_current(view, barrier)?
        {
            return Ok(Some(cached));
        }

        let resolved = ResolvedEntity::load_with(view, barrier, id, &|id| self.group(view, barrier, id))?;
        let Some(resolved) = resolved.map(Arc::new) else { return Ok(None) };
        // A view that has changed meanwhile may have shown a new group epoch together with an old group, so
        // cache only what a consistent view has shown.
        if view.is_consistent() {
            self.entities.insert(id.to_owned(), Arc::clone(&resolved), resolved.bytes());
        }
        Ok(Some(resolved))
    }

    /// Returns a group, and decrypts its record only if that has changed.
    fn group(&self, view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<Arc<LoadedGroup>>, Error> {
        if let Some(cached) = self.groups.get(id)
            && view.stamp(&cached.key)?.is_some_and(|stamp| stamp.revision == cached.revision)
        {
            return Ok(Some(cached));
        }

        let loaded = LoadedGroup::load(view, barrier, id)?;
        if let Some(group) = &loaded {
            self.groups.insert(id.to_owned(), Arc::clone(group), group.bytes());
        }
        Ok(loaded)
    }
}

/// Resolves many entities on one view, and loads each group only once.
pub struct Resolver<'a> {
    view: &'a dyn View,
    barrier: &'a Barrier,
    groups: RefCell<HashMap<String, Option<Arc<LoadedGroup>>>>,
}

impl<'a> Resolver<'a> {
    pub fn new(view: &'a dyn View, barrier: &'a Barrier) -> Self {
        Self { view, barrier, groups: RefCell::default() }
    }

    /// Like [`ResolvedEntity::load`].
    pub fn load(&self, id: &str) -> Result<Option<ResolvedEntity>, Error> {
        ResolvedEntity::load_with(self.view, self.barrier, id, &|id| self.group(id))
    }

    /// Like [`ResolvedEntity::after_login`].
    pub fn after_login(&self, entity: Entity) -> Result<ResolvedEntity, Error> {
        let mut preconditions = Vec::new();
        require_groups(self.view, &entity, &mut preconditions)?;
        let groups = load_with_ancestors(&entity.group_ids, &|id| self.group(id))?;
        let timed = timed::load(self.view, self.barrier, &entity)?;
        Ok(ResolvedEntity::new(entity, &groups, timed, preconditions))
    }

    fn group(&self, id: &str) -> Result<Option<Arc<LoadedGroup>>, Error> {
        let mut groups = self.groups.borrow_mut();
        if let Some(known) = groups.get(id) {
            return Ok(known.clone());
        }
        if groups.len() >= REMEMBERED_MAX {
            groups.clear();
        }

        let loaded = LoadedGroup::load(self.view, self.barrier, id)?;
        groups.insert(id.to_owned(), loaded.clone());
        Ok(loaded)
    }
}

impl ResolvedEntity {
    /// Like [`EntityCache::resolve`], but without the cache.
    pub fn load(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<Self>, Error> {
        Self::load_with(view, barrier, id, &|id| LoadedGroup::load(view, barrier, id))
    }

    fn load_with(
        view: &dyn View,
        barrier: &Barrier,
        id: &str,
        load_group: LoadGroup<'_>,
    ) -> Result<Option<Self>, Error> {
        let mut preconditions = Vec::with_capacity(2);
        let Some((key, mut found)) = store::entity_record(view, barrier, id)? else { return Ok(None) };
        preconditions.push(Precondition { key: key.into(), revision: found.revision });
        if let EntityRecord::Merged { into } = &found.value {
            let Some((key, target)) = store::entity_record(view, barrier, into)? else { return Ok(None) };
            preconditions.push(Precondition { key: key.into(), revision: target.revision });
            found = target;
        }
        // Following one merge is enough: a merge rewrites all records that pointed to the merged entity.
        let EntityRecord::Known(entity) = found.value else { return Ok(None) };

        require_groups(view, &entity, &mut preconditions)?;
        let groups = load_with_ancestors(&entity.group_ids, load_group)?;
        for alias in entity.aliases.iter().filter(|alias| alias.metadata_varies) {
            preconditions.push(store::require_login_metadata(view, barrier, alias)?);
        }
        let timed = timed::load(view, barrier, &entity)?;
        Ok(Some(Self::new(entity, &groups, timed, preconditions)))
    }

    /// Resolves an entity as a login is about to change it. The result does not require the entity's record,
    /// since the login's transaction already does.
    pub fn after_login(view: &dyn View, barrier: &Barrier, entity: Entity) -> Result<Self, Error> {
        Resolver::new(view, barrier).after_login(entity)
    }

    fn new(
        entity: Entity,
        groups: &[Arc<LoadedGroup>],
        mut timed: Vec<TimedAccess>,
        preconditions: Vec<Precondition>,
    ) -> Self {
        let ids = || groups.iter().map(|group| &group.subject.id);
        timed.retain(|access| ids().any(|id| access.group_ids.contains(id)));
        let (direct_group_ids, inherited_group_ids): (Vec<String>, Vec<String>) =
            ids().cloned().partition(|id| entity.group_ids.contains(id));

        let group_policies: BTreeSet<&String> = groups.iter().flat_map(|group| &group.policies).collect();
        let further = group_policies.into_iter().filter(|policy| !entity.policies.contains(policy));
        let policies = entity.policies.iter().chain(further).filter(|policy| *policy != name::ROOT).cloned();
        Self {
            policies: policies.collect(),
            timed,
            subject: template_subject(&entity, groups),
            direct_group_ids,
            inherited_group_ids,
            entity,
            preconditions,
        }
    }

    /// Estimates the memory of the resolved entity, without the groups that it shares with others.
    fn bytes(&self) -> usize {
        let Entity { metadata, aliases, group_ids, merged_ids, .. } = &self.entity;
        let alias_bytes = |alias: &Alias| {
            size_of::<Alias>()
                + text_bytes(alias.roles.iter().chain(&alias.groups).chain([&alias.id, &alias.name]))
                + map_bytes(&alias.metadata)
                + map_bytes(&alias.custom_metadata)
        };
        let lists =
            [group_ids, merged_ids, &self.direct_group_ids, &self.inherited_group_ids, &self.policies];

        // The subject has a copy of the metadata and the aliases.
        size_of::<Self>()
            + text_bytes(lists.into_iter().flatten())
            + size_of_val(&*self.subject.groups)
            + 2 * (map_bytes(metadata) + aliases.iter().map(alias_bytes).sum::<usize>())
    }

    /// Whether a cached entity is still current in `view`.
    fn is_current(&self, view: &dyn View, barrier: &Barrier) -> Result<bool, Error> {
        // Records of timed access expire, so they cannot be preconditions: an expired one would fail every
        // write until storage has dropped it.
        for access in &self.timed {
            if view.stamp(&timed::key(barrier, &access.id))?.is_none() {
                return Ok(false);
            }
        }

        for known in &self.preconditions {
            let revision = view.stamp(&known.key)?.map_or(0, |stamp| stamp.revision);
            if revision != known.revision {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Requires that no group changes, if the entity is in any. Call this before the groups are read. Otherwise a
/// group that changes in between could be cached with its old content under the new group epoch.
fn require_groups(
    view: &dyn View,
    entity: &Entity,
    preconditions: &mut Vec<Precondition>,
) -> Result<(), Error> {
    if entity.group_ids.is_empty() { Ok(()) } else { require_epoch(view, preconditions) }
}

/// Requires that no group changes, and that no group name or alias comes to mean another group.
pub fn require_epoch(view: &dyn View, preconditions: &mut Vec<Precondition>) -> Result<(), Error> {
    let epoch_key = store::group_epoch_key();
    let epoch = view.stamp(&epoch_key)?.map_or(0, |stamp| stamp.revision);
    preconditions.push(Precondition { key: epoch_key.into(), revision: epoch });
    Ok(())
}

/// Loads these groups and all their ancestors, sorted by ID. Deleted ones are left out.
///
/// # Errors
/// [`Error::Invalid`]: there are more than one entity can have.
fn load_with_ancestors(direct: &[String], load_group: LoadGroup<'_>) -> Result<Vec<Arc<LoadedGroup>>, Error> {
    let mut groups: Vec<Arc<LoadedGroup>> = Vec::new();
    let mut seen = HashSet::new();
    let mut pending: Vec<String> = direct.to_vec();
    while let Some(id) = pending.pop() {
        if seen.contains(&id) {
            continue;
        }
        let Some(group) = load_group(&id)? else { continue };
        pending.extend(group.parent_group_ids.iter().cloned());
        seen.insert(id);
        groups.push(group);
        if groups.len() > GROUPS_MAX {
            return Err(Error::invalid(format!("an entity can be a member of at most {GROUPS_MAX} groups")));
        }
    }
    groups.sort_unstable_by(|one, other| one.subject.id.cmp(&other.subject.id));
    Ok(groups)
}

fn template_subject(entity: &Entity, groups: &[Arc<LoadedGroup>]) -> Subject {
    let alias = |alias: &Alias| template::Alias {
        mount_accessor: alias.mount_accessor.clone(),
        id: alias.id.clone(),
        name: alias.name.clone(),
        metadata: alias.metadata.clone(),
        custom_metadata: alias.custom_metadata.clone(),
    };
    Subject {
        entity: Some(template::Entity {
            id: entity.id.clone(),
            name: entity.name.clone(),
            metadata: entity.metadata.clone(),
            aliases: entity.aliases.iter().map(alias).collect(),
        }),
        groups: groups.iter().map(|group| Arc::clone(&group.subject)).collect(),
    }
}
