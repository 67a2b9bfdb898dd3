//! Imports entities, groups, aliases and memberships from storage. Entities and groups that would lack a
//! restriction are imported held back, so that their people cannot log in.

mod concerned;

use std::collections::BTreeSet;

use conclave_proto::policy_name::HELD_BACK;
use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Timestamp;
use serde_json::{Value, json};

use crate::batches::{Batches, Item};
use crate::gaps;
use crate::id_set::IdSet;
use crate::ids::Ids;
use crate::importer::Importer;
use crate::json::{body, text};
use crate::removal::Removal;
use crate::stored::identity::{Alias, Entity, Group, entities, groups};
use crate::stored::{Folder, login_fields, mfa};

const ENTITIES: &str = "identity/entity/name/";
const GROUPS: &str = "identity/group/name/";

const AMBIGUOUS: &str = "another one has the same alias, perhaps in another case";

/// The items of one kind that an entity or a group yields, each as its ID, body and removal.
type Parts = Vec<(String, Value, Removal)>;

/// A function that returns the items of one kind, for each entity or for each group.
enum Split {
    Entity(fn(&Source<'_>, &Entity) -> Parts),
    Group(fn(&Source<'_>, &Group) -> Parts),
}

/// Each kind of item: its label in the report, its route, and the function that yields it. Each kind depends
/// on the ones before it.
const KINDS: [(&str, &str, Split); 5] = [
    ("entities", "entities", Split::Entity(entity_parts)),
    (
        "aliases",
        "entity-aliases",
        Split::Entity(|source, entity| source.aliases("entity", &entity.id, &entity.aliases)),
    ),
    ("groups", "groups", Split::Group(group_parts)),
    (
        "aliases",
        "group-aliases",
        Split::Group(|source, group| source.aliases("group", &group.id, group.alias.as_slice())),
    ),
    ("memberships of groups", "members", Split::Group(membership_parts)),
];

/// The stored identities, with what a first reading of all of them has shown.
struct Source<'a> {
    folder: Folder,
    ids: &'a Ids,
    /// The IDs of all entities and groups. They are needed because a group may still name deleted ones.
    existing: IdSet,
    /// The entities that are in a group, or that an MFA enforcement names.
    named: IdSet,
    /// The aliases that several entities or several groups share, each with its class. Vault can tell them
    /// apart by case, which the target cannot.
    ambiguous: IdSet,
}

/// The IDs of the items that failed or are held back.
#[derive(Default)]
struct Results {
    failed: BTreeSet<String>,
    /// Entities and groups that the target has with [`HELD_BACK`].
    held_back: BTreeSet<String>,
    /// Entities that are held back only through an external group, and have no group gap that is left open. A login
    /// can end that membership, so such an entity does not count as held back if it also has a gap of its own.
    held_while_member: BTreeSet<String>,
}

pub async fn import(importer: &mut Importer, ids: &Ids) -> Result<(), Failure> {
    let Some(folder) = importer.folder("identity/") else { return Ok(()) };
    let source = Source::read(importer, folder, ids)?;

    // Remove what is gone at the source first, since a new entity or alias may reuse its name.
    if importer.journal.as_ref().is_some_and(|journal| !journal.is_first) && !source.existing.is_empty() {
        for items in KINDS.iter().flat_map(|(.., split)| source.items(split)) {
            for item in items? {
                importer.offer(&item.path, &item.id);
            }
        }
        let is_own = |path: &str| path.starts_with(ENTITIES) || path.starts_with(GROUPS);
        importer
            .sweep_by(true, &|importer, note| {
                (is_own(&note.path) && importer.selection.covers(&note.path)).then_some(note)
            })
            .await?;
    }

    let mut results = Results::default();
    for (kind, route, split) in &KINDS {
        let mut batches = Batches::new(kind, format!("identity/import/{route}")).overwritable();
        // Batches of groups are sent one at a time. They would conflict, because all groups share one record,
        // and several may have the same member.
        if matches!(split, Split::Group(_)) {
            batches = batches.serial();
        }

        // Mute the cluster's warnings if all entities and groups are new. It would only warn that they get the
        // rights of their groups.
        let are_all_new = results.failed.is_empty() && importer.has_only_new_identities();
        let writer = importer.mute(*route == "members" && are_all_new);
        for items in source.items(split) {
            for mut item in items? {
                if hold_back(importer, &mut item) {
                    results.held_back.insert(item.id.clone());
                }
                importer.translate_policies(&mut item.body)?;
                batches.push(importer, item).await?;
            }
        }

        let failed = BTreeSet::from_iter(batches.finish(importer).await?);
        if !failed.is_empty() && matches!(*route, "entities" | "groups") {
            results.held_back.retain(|id| !failed.contains(id));
            results.held_back.extend(stand_ins(importer, &source, split, batches, &failed).await?);
        }
        results.failed.extend(failed);
        importer.writer = writer;
    }

    if importer.selection.overlaps("auth") {
        source.find_gaps_of_groups(importer, &mut results).await?;
        source.find_gaps_of_entities(importer, &results).await?;
    }
    Ok(())
}

/// Holds back an entity or a group if one of its policies is missing or an alias is ambiguous. Returns
/// whether it did.
fn hold_back(importer: &mut Importer, item: &mut Item) -> bool {
    let Some(policies) = item.body.get_mut("policies") else { return false };
    if !importer.selection.covers(&item.path) {
        return false;
    }

    // `Source::policies` has marked the owners of ambiguous aliases already.
    let ambiguity = gaps::is_held_back(policies).then(|| AMBIGUOUS.to_owned());
    let Some(cause) = importer.gaps.cause_to_hold_back(policies).or(ambiguity) else { return false };
    gaps::hold_back(policies);
    importer.skip_one_of_many("entities and groups", gaps::held_back_line(&item.path, &cause));
    true
}

/// Creates a placeholder under the ID of each refused entity or group, so that its aliases and members can be
/// imported. The placeholder has the policy `HELD_BACK`, so its people cannot log in. Returns the IDs that have
/// this policy at the target.
async fn stand_ins(
    importer: &mut Importer,
    source: &Source<'_>,
    split: &Split,
    mut batches: Batches,
    failed: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let class = if matches!(split, Split::Group(_)) { "group" } else { "entity" };
    let mut held_back = BTreeSet::new();
    for items in source.items(split) {
        for item in items?.into_iter().filter(|item| failed.contains(&item.id)) {
            let target = importer.read_target(&format!("identity/{class}/id/{}", item.id)).await?;
            if target.as_ref().is_some_and(|target| !gaps::is_held_back(&target["policies"])) {
                continue;
            }

            held_back.insert(item.id.clone());
            importer
                .skip_one_of_many("entities and groups", gaps::held_back_line(&item.path, "it was refused"));
            if target.is_none() {
                let mut body = body(["id", "type", "creation_time"].map(|name| (name, &item.body[name])));
                body["name"] = item.id.as_str().into();
                body["policies"] = json!([HELD_BACK]);
                batches.push(importer, Item { body, ..item }).await?;
            }
        }
    }
    Ok(&held_back - &BTreeSet::from_iter(batches.finish(importer).await?))
}

/// Returns the key by which the target finds an alias: the accessor, and the name in lower case.
fn login_key(alias: &Alias) -> (String, String) {
    (alias.accessor.clone(), alias.name.to_lowercase())
}

/// Returns the aliases of one owner that matter at the target. There, one alias serves all upper- and
/// lower-case spellings.
fn distinct(aliases: &[Alias]) -> impl Iterator<Item = &Alias> {
    let mut seen = BTreeSet::new();
    aliases.iter().filter(move |alias| seen.insert(login_key(alias)))
}

/// Formats a stored time in RFC 3339, unless it is not set.
fn time(stored: Option<Timestamp>) -> Option<String> {
    let stored = stored.filter(|stored| stored.seconds > 0)?;
    Some(jiff::Timestamp::new(stored.seconds, stored.nanos).ok()?.to_string())
}

fn entity_parts(source: &Source<'_>, entity: &Entity) -> Parts {
    let body = json!({
        "id": entity.id,
        "name": entity.name,
        "metadata": entity.metadata,
        "policies": source.policies("entity", &entity.policies, &entity.aliases),
        "disabled": entity.disabled,
        "merged_entity_ids": entity.merged_ids,
        "creation_time": time(entity.created),
    });
    vec![(entity.id.clone(), body, Removal::Delete(format!("identity/entity/id/{}", entity.id)))]
}

fn group_parts(source: &Source<'_>, group: &Group) -> Parts {
    let body = json!({
        "id": group.id,
        "name": group.name,
        "metadata": group.metadata,
        "policies": source.policies("group", &group.policies, group.alias.as_slice()),
        "type": group.kind,
        "creation_time": time(group.created),
    });
    vec![(group.id.clone(), body, Removal::Delete(format!("identity/group/id/{}", group.id)))]
}

fn policies(names: &[String]) -> Value {
    login_fields::spelled_policies(&json!(names))
}

/// Returns the memberships of a group's entities, and the group's own memberships in other groups.
fn membership_parts(source: &Source<'_>, group: &Group) -> Parts {
    let as_parent = group.entity_ids.iter().map(|member_id| (&group.id, member_id));
    let as_member = group.parent_ids.iter().map(|parent_id| (parent_id, &group.id));

    let mut parts = Parts::new();
    for (group_id, member_id) in as_parent.chain(as_member) {
        if source.existing.contains(group_id) && source.existing.contains(member_id) {
            let body = json!({ "group_id": group_id, "member_id": member_id });
            let removal = Removal::Post("identity/import/remove-member".to_owned(), body.clone());
            parts.push((membership_id(group_id, member_id), body, removal));
        }
    }
    parts
}

fn membership_id(group: &str, member: &str) -> String {
    format!("{member} in {group}")
}

fn alias_id(owner: &str, alias: &Alias) -> String {
    format!("{owner} {} {} {}", alias.id, alias.accessor, alias.name)
}

impl<'a> Source<'a> {
    /// Reads all groups and entities once, and reports the people who were offboarded at the target.
    fn read(importer: &mut Importer, folder: Folder, ids: &'a Ids) -> Result<Self, Failure> {
        let [existing, named, ambiguous] = Default::default();
        let mut source = Self { folder: folder.clone(), ids, existing, named, ambiguous };
        let mut seen = IdSet::default();
        for bucket in groups(&folder) {
            for group in bucket?.1 {
                source.existing.insert(&group.id);
                for id in &group.entity_ids {
                    source.named.insert(id);
                }
                source.note_aliases(&mut seen, "group", group.alias.as_slice(), false);
            }
        }

        for rule in mfa::enforcements(&folder.store)? {
            for id in &rule.entity_ids {
                source.named.insert(id);
            }
        }

        for bucket in entities(&folder) {
            for entity in bucket?.1 {
                source.existing.insert(&entity.id);
                source.note_aliases(&mut seen, "entity", &entity.aliases, source.is_plain(&entity));
                for id in entity.merged_ids.iter().chain([&entity.id]) {
                    importer.stored_entities.insert(id);
                }

                let path = format!("{ENTITIES}{}", entity.name);
                let logins = Vec::from_iter(
                    entity.aliases.iter().map(|alias| (ids.translate(&alias.accessor), alias.name.as_str())),
                );
                if let Some(line) = importer.offboarded.recognise(&path, &entity.id, &logins)
                    && importer.selection.selects(&path)
                {
                    importer.skip_one_of_many("offboarded people", line);
                }
            }
        }
        Ok(source)
    }

    /// Records these aliases as seen, and as ambiguous if they were seen before. An alias that only plain
    /// entities share (see `is_plain`) is not ambiguous, because it does not matter which of them a login gets.
    fn note_aliases(&mut self, seen: &mut IdSet, class: &str, aliases: &[Alias], is_plain: bool) {
        for login in distinct(aliases).map(|alias| (class, login_key(alias))) {
            if seen.contains((&login, false)) || (!is_plain && seen.contains((&login, true))) {
                self.ambiguous.insert(&login);
            }
            seen.insert((&login, is_plain));
        }
    }

    /// Whether the entity is *plain*: it has no policy, metadata, group or MFA enforcement, and is not
    /// disabled. A login that got a new entity instead would gain nothing.
    fn is_plain(&self, entity: &Entity) -> bool {
        let has_metadata = !entity.metadata.is_empty()
            || entity.aliases.iter().any(|alias| !alias.custom_metadata.is_empty());
        entity.policies.is_empty() && !entity.disabled && !has_metadata && !self.named.contains(&entity.id)
    }

    /// Returns the policies of an entity or a group, with [`HELD_BACK`] if one of its aliases is ambiguous.
    fn policies(&self, class: &str, names: &[String], aliases: &[Alias]) -> Value {
        let mut list = policies(names);
        if aliases.iter().any(|alias| self.ambiguous.contains((class, login_key(alias)))) {
            gaps::hold_back(&mut list);
        }
        list
    }

    fn aliases(&self, class: &str, owner: &str, aliases: &[Alias]) -> Parts {
        let part = |alias: &Alias| {
            let body = json!({
                "id": alias.id, "canonical_id": owner, "name": alias.name, "mount_accessor": self.ids.translate(&alias.accessor),
                "metadata": alias.metadata, "custom_metadata": alias.custom_metadata, "creation_time": time(alias.created),
            });
            (alias_id(owner, alias), body, Removal::Delete(format!("identity/{class}-alias/id/{}", alias.id)))
        };
        distinct(aliases).map(part).collect()
    }

    /// Returns the items of one kind, one storage bucket at a time.
    fn items(&self, split: &Split) -> Box<dyn Iterator<Item = Result<Vec<Item>, Failure>> + '_> {
        fn to_items(parts: Parts, path: String, keys: &[String]) -> impl Iterator<Item = Item> {
            parts.into_iter().map(move |(id, body, removal)| Item {
                // Memberships and aliases get their own paths, so that the report does not seem to mean the
                // entity or group itself.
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
                    .flat_map(|entity| {
                        to_items(split(self, entity), format!("{ENTITIES}{}", entity.name), &keys)
                    })
                    .collect())
            })),
            Split::Group(split) => Box::new(groups(&self.folder).map(move |bucket| {
                let (keys, all) = bucket?;
                Ok(all
                    .iter()
                    .flat_map(|group| to_items(split(self, group), format!("{GROUPS}{}", group.name), &keys))
                    .collect())
            })),
        }
    }
}
