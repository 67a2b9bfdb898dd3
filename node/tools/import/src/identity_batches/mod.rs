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

enum Split {
    Entity(fn(&Source<'_>, &Entity) -> Parts),
    Group(fn(&Source<'_>, &Group) -> Parts),
}

/// Each kind of item: its label in the report, its route, and the function that yields it. Each kind depends
/// on the ones before it.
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
    /// Entities that an external group holds back, and whose other groups lack nothing. A login can end the
    /// membership, so this hold compensates only for what that group lacks.
    held_while_member: BTreeSet<String>,
}

pub async fn all(importer: &mut Importer, ids: &Ids) -> Result<(), Failure> {
    let Some(folder) = importer.folder("identity/") else { return Ok(()) };
    let source = Source::read(importer, folder, ids)?;

    // Remove what is gone at the source first, since a new entity or alias may reuse its name.
    if importer.journal.as_ref().is_some_and(|journal| !journal.is_first) && !source.existing.is_empty() {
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

    let mut results = Results::default();
    for (kind, route, split) in &KINDS {
        let mut batches = Batches::new(kind, format!("identity/import/{route}")).overwritable();
        // Groups share a record, and their members, so concurrent batches would conflict.
        if matches!(split, Split::Group(_)) {
            batches = batches.serial();
        }

        // Mute the cluster's warnings: it is no news that new people get the rights of their groups.
        let writer = importer
            .mute(*route == "members" && results.failed.is_empty() && importer.has_only_new_identities());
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
    let Some(policies) = item.body.get_mut("policies").filter(|_| importer.selection.covers(&item.path))
    else {
        return false;
    };
    let ambiguity = gaps::is_held_back(policies).then(|| AMBIGUOUS.to_owned());
    let Some(cause) = importer.gaps.cause_to_hold_back(policies).or(ambiguity) else { return false };
    gaps::hold_back(policies);
    importer.skip_one_of_many("entities and groups", gaps::held_back_line(&item.path, &cause));
    true
}

/// Creates a held-back stand-in under the ID of each refused entity or group, so that its aliases and members
/// can be imported. Returns the IDs that are held back.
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
fn login_of(alias: &Alias) -> (String, String) {
    (alias.accessor.clone(), alias.name.to_lowercase())
}

/// Returns the aliases of one owner that matter at the target. There, one alias serves all upper- and
/// lower-case spellings.
fn distinct(aliases: &[Alias]) -> impl Iterator<Item = &Alias> {
    let mut seen = BTreeSet::new();
    aliases.iter().filter(move |alias| seen.insert(login_of(alias)))
}

fn time(stored: Option<Timestamp>) -> Option<String> {
    let stored = stored.filter(|stored| stored.seconds > 0)?;
    Some(jiff::Timestamp::new(stored.seconds, stored.nanos).ok()?.to_string())
}

fn entity(source: &Source<'_>, one: &Entity) -> Parts {
    let policies = source.policies("entity", &one.policies, &one.aliases);
    let body = json!({
        "id": one.id, "name": one.name, "metadata": one.metadata, "policies": policies, "disabled": one.disabled,
        "merged_entity_ids": one.merged_ids, "creation_time": time(one.created),
    });
    vec![(one.id.clone(), body, Removal::Delete(format!("identity/entity/id/{}", one.id)))]
}

fn group(source: &Source<'_>, one: &Group) -> Parts {
    let policies = source.policies("group", &one.policies, one.alias.as_slice());
    let body = json!({
        "id": one.id, "name": one.name, "metadata": one.metadata, "policies": policies, "type": one.kind,
        "creation_time": time(one.created),
    });
    vec![(one.id.clone(), body, Removal::Delete(format!("identity/group/id/{}", one.id)))]
}

fn policies(names: &[String]) -> Value {
    login_fields::spelled_policies(&json!(names))
}

/// Returns the memberships of a group's entities, and the group's own memberships in other groups.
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

impl<'a> Source<'a> {
    fn read(importer: &mut Importer, folder: Folder, ids: &'a Ids) -> Result<Self, Failure> {
        let [existing, named, ambiguous] = Default::default();
        let mut source = Self { folder: folder.clone(), ids, existing, named, ambiguous };
        let mut seen = IdSet::default();
        for bucket in groups(&folder) {
            for one in bucket?.1 {
                source.existing.insert(&one.id);
                one.entity_ids.iter().for_each(|id| source.named.insert(id));
                source.note_aliases(&mut seen, "group", one.alias.as_slice(), false);
            }
        }

        for rule in mfa::enforcements(&folder.store)? {
            rule.entity_ids.iter().for_each(|id| source.named.insert(id));
        }

        for bucket in entities(&folder) {
            for one in bucket?.1 {
                source.existing.insert(&one.id);
                source.note_aliases(&mut seen, "entity", &one.aliases, source.is_plain(&one));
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
        Ok(source)
    }

    /// Records the aliases that were seen before as ambiguous. An alias that only plain entities share is
    /// not, because it does not matter which of them a login gets.
    fn note_aliases(&mut self, seen: &mut IdSet, class: &str, aliases: &[Alias], is_plain: bool) {
        for login in distinct(aliases).map(|alias| (class, login_of(alias))) {
            if seen.contains((&login, false)) || (!is_plain && seen.contains((&login, true))) {
                self.ambiguous.insert(&login);
            }
            seen.insert((&login, is_plain));
        }
    }

    /// Whether the entity is *plain*: a login that got a new entity instead would gain nothing.
    fn is_plain(&self, one: &Entity) -> bool {
        let has_notes =
            !one.metadata.is_empty() || one.aliases.iter().any(|alias| !alias.custom_metadata.is_empty());
        !(one.disabled || has_notes || self.named.contains(&one.id)) && one.policies.is_empty()
    }

    fn policies(&self, class: &str, names: &[String], aliases: &[Alias]) -> Value {
        let mut list = policies(names);
        if aliases.iter().any(|alias| self.ambiguous.contains((class, login_of(alias)))) {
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
        fn complete(parts: Parts, path: String, keys: &[String]) -> impl Iterator<Item = Item> {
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
}
