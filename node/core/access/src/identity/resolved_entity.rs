//! The rights that an entity gives its tokens: its policies and those of its groups, and the values
//! for templates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_kernel::{Barrier, Error, View};
use conclave_proto::log::Precondition;
use quick_cache::sync::Cache;

use super::record::{Alias, Entity, EntityRecord, Group};
use super::store;
use super::timed::{self, TimedAccess};
use crate::policy::{Subject, name, template};

/// Maximum number of groups of one entity, including inherited ones.
pub const GROUPS_MAX: usize = 1_000;

/// An entity as its tokens see it, as of some revisions.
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
    /// Whether both are the very same, resolved from the same revisions; or there is no entity in
    /// either case.
    pub fn is_same(one: Option<&Arc<Self>>, other: Option<&Arc<Self>>) -> bool {
        match (one, other) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (None, None) => true,
            _ => false,
        }
    }
}

/// Recently resolved entities, by the ID in their tokens.
pub struct EntityCache(Cache<String, Arc<ResolvedEntity>>);

impl EntityCache {
    pub fn new(capacity: usize) -> Self {
        Self(Cache::new(capacity))
    }

    /// Returns the entity `id` with its groups, as of `view`; `None`: there is none. If the entity was
    /// merged, returns the one that it was merged into.
    pub fn resolve(
        &self,
        view: &dyn View,
        barrier: &Barrier,
        id: &str,
    ) -> Result<Option<Arc<ResolvedEntity>>, Error> {
        if let Some(cached) = self.0.get(id)
            && cached.still_stands(view, barrier)?
        {
            return Ok(Some(cached));
        }
        let Some(resolved) = ResolvedEntity::load(view, barrier, id)? else { return Ok(None) };
        let resolved = Arc::new(resolved);
        self.0.insert(id.to_owned(), Arc::clone(&resolved));
        Ok(Some(resolved))
    }
}

impl ResolvedEntity {
    /// Like [`EntityCache::resolve`], but without the cache.
    pub fn load(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<Self>, Error> {
        let mut preconditions = Vec::with_capacity(2);
        let Some((key, mut found)) = store::entity_record(view, barrier, id)? else { return Ok(None) };
        preconditions.push(Precondition { key: key.into(), revision: found.revision });
        if let EntityRecord::Merged { into } = &found.value {
            let Some((key, target)) = store::entity_record(view, barrier, into)? else { return Ok(None) };
            preconditions.push(Precondition { key: key.into(), revision: target.revision });
            found = target;
        }
        // One step is enough: when an entity is merged into another, the records that led to it are
        // rewritten.
        let EntityRecord::Known(entity) = found.value else { return Ok(None) };

        require_groups(view, &entity, &mut preconditions)?;
        let groups = groups_of(view, barrier, &entity.group_ids)?;
        for alias in entity.aliases.iter().filter(|alias| alias.metadata_varies) {
            preconditions.push(store::require_login_metadata(view, barrier, alias)?);
        }
        let timed = timed::load(view, barrier, &entity)?;
        Ok(Some(Self::of(entity, &groups, timed, preconditions)))
    }

    /// Resolves an entity as a login is about to change it. The result does not require the entity's record,
    /// since the login's transaction already does.
    pub fn after_login(view: &dyn View, barrier: &Barrier, entity: Entity) -> Result<Self, Error> {
        let mut preconditions = Vec::new();
        require_groups(view, &entity, &mut preconditions)?;
        let groups = groups_of(view, barrier, &entity.group_ids)?;
        let timed = timed::load(view, barrier, &entity)?;
        Ok(Self::of(entity, &groups, timed, preconditions))
    }

    fn of(
        entity: Entity,
        groups: &BTreeMap<String, Group>,
        mut timed: Vec<TimedAccess>,
        preconditions: Vec<Precondition>,
    ) -> Self {
        timed.retain(|access| access.group_ids.iter().any(|id| groups.contains_key(id)));
        let is_direct = |id: &&String| entity.group_ids.contains(id);
        let direct_group_ids: Vec<String> = groups.keys().filter(is_direct).cloned().collect();
        let inherited_group_ids = groups.keys().filter(|id| !is_direct(id)).cloned().collect();

        let of_groups: BTreeSet<&String> = groups.values().flat_map(|group| &group.policies).collect();
        let further = of_groups.into_iter().filter(|policy| !entity.policies.contains(policy));
        let policies = entity.policies.iter().chain(further).filter(|policy| *policy != name::ROOT).cloned();
        Self {
            policies: policies.collect(),
            timed,
            subject: subject_of(&entity, groups),
            direct_group_ids,
            inherited_group_ids,
            entity,
            preconditions,
        }
    }

    /// Whether a cached entity is still current in `view`.
    fn still_stands(&self, view: &dyn View, barrier: &Barrier) -> Result<bool, Error> {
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

/// Requires that no group changes, if the entity is in any. Call this before the groups are read: if one
/// changes meanwhile, its old content is then never paired with the newer epoch.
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

/// Loads these groups and all their ancestors, by ID. Deleted ones are left out.
///
/// # Errors
/// [`Error::Invalid`]: there are more than one entity can have.
fn groups_of(
    view: &dyn View,
    barrier: &Barrier,
    direct: &[String],
) -> Result<BTreeMap<String, Group>, Error> {
    let mut groups = BTreeMap::new();
    let mut open: Vec<String> = direct.to_vec();
    while let Some(id) = open.pop() {
        if groups.contains_key(&id) {
            continue;
        }
        let Some(group) = store::group(view, barrier, &id)? else { continue };
        open.extend(group.value.parent_group_ids.iter().cloned());
        groups.insert(id, group.value);
        if groups.len() > GROUPS_MAX {
            return Err(Error::invalid(format!("an entity can be a member of at most {GROUPS_MAX} groups")));
        }
    }
    Ok(groups)
}

fn subject_of(entity: &Entity, groups: &BTreeMap<String, Group>) -> Subject {
    let alias = |alias: &Alias| template::Alias {
        mount_accessor: alias.mount_accessor.clone(),
        id: alias.id.clone(),
        name: alias.name.clone(),
        metadata: alias.metadata.clone(),
        custom_metadata: alias.custom_metadata.clone(),
    };
    let group = |group: &Group| template::Group {
        id: group.id.clone(),
        name: group.name.clone(),
        metadata: group.metadata.clone(),
    };
    Subject {
        entity: Some(template::Entity {
            id: entity.id.clone(),
            name: entity.name.clone(),
            metadata: entity.metadata.clone(),
            aliases: entity.aliases.iter().map(alias).collect(),
        }),
        groups: groups.values().map(group).collect(),
    }
}
