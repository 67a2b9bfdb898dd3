//! Imports entities, groups, aliases and memberships from storage, and finds those whose restrictions have not come.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Timestamp;
use serde_json::{Value, json};

use super::batches::{Batches, Item};
use super::ids::Ids;
use super::importer::{Importer, has_members, text, texts};
use super::journal::Removal;
use super::stored::identity::{Alias, Entity, Group, entities, groups};
use super::stored::{Folder, login_fields, mfa};

const ENTITIES: &str = "identity/entity/name/";
const GROUPS: &str = "identity/group/name/";

/// The ID, the body and the removal of each item that an entity or a group has of one kind.
type Parts = Vec<(String, Value, Removal)>;

enum Split {
    Entity(fn(&Source<'_>, &Entity) -> Parts),
    Group(fn(&Source<'_>, &Group) -> Parts),
}

/// How each kind is counted, and its route. Each needs those before it.
const KINDS: [(&str, &str, Split); 5] = [
    ("entities", "entities", Split::Entity(entity)),
    (
        "aliases",
        "entity-aliases",
        Split::Entity(|source, one| source.aliases("entity", &one.id, &one.aliases)),
    ),
    ("groups", "groups", Split::Group(group)),
    (
        "aliases",
        "group-aliases",
        Split::Group(|source, one| source.aliases("group", &one.id, one.alias.as_slice())),
    ),
    ("memberships of groups", "members", Split::Group(memberships)),
];

/// Keeps eight bytes of each ID.
#[derive(Default)]
pub struct IdSet(RandomState, HashSet<u64>);

impl IdSet {
    fn insert(&mut self, id: &str) {
        self.1.insert(self.0.hash_one(id));
    }

    pub fn contains(&self, id: &str) -> bool {
        self.1.contains(&self.0.hash_one(id))
    }
}

struct Source<'a> {
    folder: Folder,
    ids: &'a Ids,
    /// All entities and groups: a group may still name deleted ones.
    existing: IdSet,
}

pub async fn all(importer: &mut Importer, ids: &Ids) -> Result<(), Failure> {
    let Some(folder) = importer.folder("identity/") else { return Ok(()) };
    let mut existing = IdSet::default();
    for bucket in entities(&folder) {
        for one in bucket?.1 {
            existing.insert(&one.id);
            one.merged_ids.iter().chain([&one.id]).for_each(|id| importer.stored_entities.insert(id));
            let path = format!("{ENTITIES}{}", one.name);
            let logins = Vec::from_iter(
                one.aliases.iter().map(|alias| (ids.translate(&alias.accessor), alias.name.as_str())),
            );
            if let Some(line) = importer.offboarded.recognise(&path, &one.id, &logins)
                && importer.selection.selects(&path)
            {
                importer.skip_one_of_many("offboarded people", line);
            }
        }
    }
    for bucket in groups(&folder) {
        bucket?.1.iter().for_each(|one| existing.insert(&one.id));
    }
    let source = Source { folder, ids, existing };
    // What is gone goes first, since a new entity or alias may have its name.
    if importer.journal.as_ref().is_some_and(|journal| !journal.is_first) && !source.existing.1.is_empty() {
        for items in KINDS.iter().flat_map(|(.., split)| source.items(split)) {
            items?.iter().for_each(|item| importer.offer(&item.path, &item.id));
        }
        let is_own = |path: &str| path.starts_with(ENTITIES) || path.starts_with(GROUPS);
        importer
            .sweep_by(true, &|importer, note| {
                (is_own(&note.path) && importer.selection.covers(&note.path)).then_some(note)
            })
            .await?;
    }
    let mut failed = BTreeSet::new();
    for (kind, route, split) in &KINDS {
        let mut batches = Batches::new(kind, format!("identity/import/{route}")).overwritable();
        // Groups share a record, and their members.
        if matches!(split, Split::Group(_)) {
            batches = batches.serial();
        }
        // That new people get the rights of their groups is no news.
        let writer =
            importer.mute(*route == "members" && failed.is_empty() && importer.has_only_new_identities());
        for items in source.items(split) {
            for mut item in items? {
                importer.translate_policies(&mut item.body)?;
                batches.push(importer, item).await?;
            }
        }
        failed.extend(batches.finish(importer).await?);
        importer.writer = writer;
    }
    if importer.selection.overlaps("auth") {
        let members = source.find_gaps_of_groups(importer, &failed).await?;
        source.find_gaps_of_entities(importer, &failed, members).await?;
    }
    Ok(())
}

fn time(stored: Option<Timestamp>) -> Option<String> {
    let stored = stored.filter(|stored| stored.seconds > 0)?;
    Some(jiff::Timestamp::new(stored.seconds, stored.nanos).ok()?.to_string())
}

fn entity(_: &Source<'_>, one: &Entity) -> Parts {
    let body = json!({
        "id": one.id, "name": one.name, "metadata": one.metadata, "policies": policies(&one.policies), "disabled": one.disabled,
        "merged_entity_ids": one.merged_ids, "creation_time": time(one.created),
    });
    vec![(one.id.clone(), body, Removal::Delete(format!("identity/entity/id/{}", one.id)))]
}

fn group(_: &Source<'_>, one: &Group) -> Parts {
    let body = json!({
        "id": one.id, "name": one.name, "metadata": one.metadata, "policies": policies(&one.policies), "type": one.kind,
        "creation_time": time(one.created),
    });
    vec![(one.id.clone(), body, Removal::Delete(format!("identity/group/id/{}", one.id)))]
}

fn policies(names: &[String]) -> Value {
    login_fields::policies(&json!(names))
}

/// Those of its entities, and its own in other groups.
fn memberships(source: &Source<'_>, one: &Group) -> Parts {
    let pairs =
        one.entity_ids.iter().map(|id| (&one.id, id)).chain(one.parent_ids.iter().map(|id| (id, &one.id)));
    let pairs =
        pairs.filter(|(group, member)| source.existing.contains(group) && source.existing.contains(member));
    pairs
        .map(|(group, member)| {
            let body = json!({ "group_id": group, "member_id": member });
            (
                membership_id(group, member),
                body.clone(),
                Removal::Post("identity/import/remove-member".to_owned(), body),
            )
        })
        .collect()
}

fn membership_id(group: &str, member: &str) -> String {
    format!("{member} in {group}")
}

fn alias_id(owner: &str, alias: &Alias) -> String {
    format!("{owner} {} {} {}", alias.id, alias.accessor, alias.name)
}

impl Source<'_> {
    fn aliases(&self, class: &str, owner: &str, aliases: &[Alias]) -> Parts {
        let part = |alias: &Alias| {
            let body = json!({
                "id": alias.id, "canonical_id": owner, "name": alias.name, "mount_accessor": self.ids.translate(&alias.accessor),
                "metadata": alias.metadata, "custom_metadata": alias.custom_metadata, "creation_time": time(alias.created),
            });
            (alias_id(owner, alias), body, Removal::Delete(format!("identity/{class}-alias/id/{}", alias.id)))
        };
        aliases.iter().map(part).collect()
    }

    /// Those of one kind, a bucket at a time.
    fn items(&self, split: &Split) -> Box<dyn Iterator<Item = Result<Vec<Item>, Failure>> + '_> {
        fn complete(parts: Parts, path: String, keys: &[String]) -> impl Iterator<Item = Item> {
            parts.into_iter().map(move |(id, body, removal)| Item {
                // The report must not read as if the entity or the group itself were meant.
                path: match (body.get("member_id"), body.get("canonical_id")) {
                    (Some(_), _) => format!("{path}/membership/{id}"),
                    (_, Some(_)) => format!("{path}/alias/{}", text(&body["id"])),
                    _ => path.clone(),
                },
                id,
                body,
                keys: keys.to_vec(),
                removal,
            })
        }
        match *split {
            Split::Entity(split) => Box::new(entities(&self.folder).map(move |bucket| {
                let (keys, all) = bucket?;
                Ok(all
                    .iter()
                    .flat_map(|one| complete(split(self, one), format!("{ENTITIES}{}", one.name), &keys))
                    .collect())
            })),
            Split::Group(split) => Box::new(groups(&self.folder).map(move |bucket| {
                let (keys, all) = bucket?;
                Ok(all
                    .iter()
                    .flat_map(|one| complete(split(self, one), format!("{GROUPS}{}", one.name), &keys))
                    .collect())
            })),
        }
    }

    /// Returns the entities that are in any group.
    async fn find_gaps_of_groups(
        &self,
        importer: &mut Importer,
        failed: &BTreeSet<String>,
    ) -> Result<IdSet, Failure> {
        let (mut children, mut open) = (BTreeMap::<String, Vec<String>>::new(), Vec::new());
        for bucket in groups(&self.folder) {
            for one in bucket?.1 {
                let parents = Vec::from_iter(one.parent_ids.iter().filter(|id| self.existing.contains(id)));
                let mut is_here = !failed.contains(&one.id)
                    && parents.iter().all(|parent| !failed.contains(&membership_id(parent, &one.id)));
                if !importer.selection.covers(&format!("{GROUPS}{}", one.name)) {
                    let target = importer
                        .read_target(&format!("identity/group/id/{}", one.id))
                        .await?
                        .unwrap_or_default();
                    let members = BTreeSet::from_iter(texts(&target["member_entity_ids"]));
                    is_here = has_members(
                        &target,
                        &json!({ "id": one.id, "policies": policies(&one.policies), "parent_group_ids": parents }),
                    ) && one
                        .alias
                        .as_ref()
                        .is_none_or(|alias| target["alias"]["name"] == alias.name)
                        && one.entity_ids.iter().all(|id| {
                            members.contains(id.as_str())
                                || !self.existing.contains(id)
                                || importer.offboarded.entity_ids.contains(id)
                        });
                }
                for parent in parents {
                    children.entry(parent.clone()).or_default().push(one.id.clone());
                }
                if !is_here || importer.gaps.names_policy(&json!(one.policies)) {
                    open.push(one.id);
                }
            }
        }
        let (mut lacking, mut members) = (BTreeSet::new(), IdSet::default());
        while let Some(id) = open.pop() {
            open.extend(children.remove(&id).unwrap_or_default());
            lacking.insert(id);
        }
        for bucket in groups(&self.folder) {
            for one in bucket?.1 {
                let lacks = |item: String| lacking.contains(&one.id) || failed.contains(&item);
                one.entity_ids.iter().for_each(|id| members.insert(id));
                importer
                    .gaps
                    .entities
                    .extend(one.entity_ids.iter().filter(|id| lacks(membership_id(&one.id, id))).cloned());
                if let Some(alias) = one.alias.as_ref().filter(|alias| lacks(alias_id(&one.id, alias))) {
                    // Any login at the mount may join it.
                    importer.gaps.aliases.insert((alias.accessor.clone(), String::new()));
                }
            }
        }
        Ok(members)
    }

    async fn find_gaps_of_entities(
        &self,
        importer: &mut Importer,
        failed: &BTreeSet<String>,
        mut named: IdSet,
    ) -> Result<(), Failure> {
        mfa::enforcements(&self.folder.store)?
            .iter()
            .flat_map(|rule| &rule.entity_ids)
            .for_each(|id| named.insert(id));
        for bucket in entities(&self.folder) {
            for one in bucket?.1 {
                if importer.offboarded.entity_ids.contains(&one.id) {
                    continue;
                }
                let has_notes = !one.metadata.is_empty()
                    || one.aliases.iter().any(|alias| !alias.custom_metadata.is_empty());
                // A login that gets a new entity in place of such a one gains nothing.
                let is_plain =
                    !(one.disabled || has_notes || named.contains(&one.id)) && one.policies.is_empty();
                let mut is_here = !failed.contains(&one.id)
                    && one.aliases.iter().all(|alias| !failed.contains(&alias_id(&one.id, alias)));
                if !is_plain && !importer.selection.covers(&format!("{ENTITIES}{}", one.name)) {
                    let target = importer
                        .read_target(&format!("identity/entity/id/{}", one.id))
                        .await?
                        .unwrap_or_default();
                    let has = |alias: &Alias| {
                        target["aliases"].as_array().into_iter().flatten().any(|own| own["id"] == alias.id)
                    };
                    let wanted = json!({ "id": one.id, "policies": policies(&one.policies), "disabled": one.disabled, "metadata": one.metadata });
                    is_here = has_members(&target, &wanted) && one.aliases.iter().all(has);
                }
                let gaps = &mut importer.gaps;
                if !is_here || gaps.entities.contains(&one.id) || gaps.names_policy(&json!(one.policies)) {
                    gaps.aliases.extend(
                        one.aliases
                            .into_iter()
                            .filter(|_| !is_plain)
                            .map(|alias| (alias.accessor, alias.name.to_lowercase())),
                    );
                    gaps.entities.extend(one.merged_ids.into_iter().chain([one.id]));
                }
            }
        }
        Ok(())
    }
}
