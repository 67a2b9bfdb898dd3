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

/// Groups of one entity at most, inherited ones too.
pub const GROUPS_MAX: usize = 1_000;

/// An entity as its tokens see it, as of some revisions.
pub struct ResolvedEntity {
    pub entity: Entity,
    /// Groups that name it.
    pub direct_group_ids: Vec<String>,
    /// Groups in which those are.
    pub inherited_group_ids: Vec<String>,
    /// Its own, then those of its groups, each once. Never `root`.
    pub policies: Vec<String>,
    /// Further policies, each until its end.
    pub timed: Vec<TimedAccess>,
    pub subject: Subject,
    /// Require that its record, its aliases' login metadata, and the records of its groups stand as
    /// they did.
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

    /// The entity `id` with its groups, as of `view`; `None`: there is none. For one that was
    /// merged it is the one that it was merged into.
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
    /// As [`EntityCache::resolve`].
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

    /// The entity as a login is about to change it: the login's transaction already requires its
    /// record.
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

    fn still_stands(&self, view: &dyn View, barrier: &Barrier) -> Result<bool, Error> {
        // These records expire, so they are no preconditions: an expired one would fail every write until storage has dropped it.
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

/// Requires that no group changes, for an entity that is in some. This comes before the groups are
/// read: should one change meanwhile, its old content is never taken for newer than it is.
fn require_groups(
    view: &dyn View,
    entity: &Entity,
    preconditions: &mut Vec<Precondition>,
) -> Result<(), Error> {
    if entity.group_ids.is_empty() { Ok(()) } else { require_epoch(view, preconditions) }
}

/// Requires that no group changes, nor the meaning of a name.
pub fn require_epoch(view: &dyn View, preconditions: &mut Vec<Precondition>) -> Result<(), Error> {
    let epoch_key = store::group_epoch_key();
    let epoch = view.stamp(&epoch_key)?.map_or(0, |stamp| stamp.revision);
    preconditions.push(Precondition { key: epoch_key.into(), revision: epoch });
    Ok(())
}

/// These groups and all their parents, by ID. Deleted ones are left out.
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
