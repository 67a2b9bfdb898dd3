//! Imports entities, groups and their aliases, with their IDs, from a running server.

use std::collections::BTreeSet;

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::error::ImportError;
use crate::ids::Ids;
use crate::importer::{DIFFERS, Importer, Outcome, names, read};
use crate::json::{body, has_members, object, text, texts};
use crate::mounts::login_obstacle;

const ENTITY_FIELDS: [&str; 4] = ["name", "metadata", "policies", "disabled"];
const GROUP_FIELDS: [&str; 4] = ["name", "metadata", "policies", "type"];

/// An entity or a group of the source.
struct Item {
    /// `entity` or `group`.
    class: &'static str,
    /// The item's API path by name.
    path: String,
    source: Value,
    /// The item at the target, or `None` if the target does not have it.
    target: Option<Value>,
    /// The item's ID at the target.
    id: String,
}

/// The IDs of the entities and groups at the target.
#[derive(Default)]
struct Present {
    all: BTreeSet<String>,
    /// The IDs of the entities and groups that this import has created.
    created: BTreeSet<String>,
}

impl Present {
    fn add(&mut self, item: &Item) {
        self.all.insert(item.id.clone());
        if item.target.is_none() {
            self.created.insert(item.id.clone());
        }
    }
}

/// Imports the entities, then the groups, then the groups' members and aliases. Records in `ids` the entities
/// and groups that get new IDs.
pub async fn all(importer: &mut Importer, ids: &mut Ids) -> Result<(), Failure> {
    if importer.is_stored() {
        return Ok(());
    }

    let mut present = Present::default();
    if importer.selection.overlaps("identity/group/name") {
        for list in ["identity/entity/id", "identity/group/id"] {
            let listed = names(&importer.clients().1, list).await;
            present.all.extend(importer.or_skip(list, listed)?);
        }
    }

    for (id, path, info) in selected(importer, "entity").await? {
        if keep_out(importer, ids, &id, &path, &info).await? {
            continue;
        }
        let mut item = load(importer, ids, "entity", &id, path).await?;
        let is_complete = match &mut item {
            Some(item) => entity(importer, ids, item, &mut present).await?,
            None => false,
        };
        if !is_complete {
            let aliases = info["aliases"].as_array().into_iter().flatten();
            importer.gaps.accessors.extend(aliases.map(|alias| text(&alias["mount_accessor"]).to_owned()));
        }
    }

    // Create all groups before their memberships, since a group may be a member of another.
    let mut groups = Vec::new();
    for (id, path, _) in selected(importer, "group").await? {
        let Some(mut item) = load(importer, ids, "group", &id, path).await? else {
            importer.gaps.is_everywhere = true;
            continue;
        };

        if let Some(members) = item.source["member_entity_ids"].as_array_mut() {
            members.retain(|id| !importer.offboarded.entity_ids.contains(text(id)));
        }
        let mut new = body(GROUP_FIELDS.map(|name| (name, &item.source[name])));
        let fields = new.clone();
        new["member_entity_ids"] = members(&item, "member_entity_ids", ids, &present).into();

        // Mute the cluster's warnings: it is no news that new people get the rights of their groups.
        let has_only_new = texts(&new["member_entity_ids"]).all(|id| present.created.contains(id));
        let writer = importer.mute(item.target.is_none() && has_only_new);
        let outcome = write(importer, ids, &mut item, "groups", fields, new).await?;
        importer.writer = writer;

        importer.gaps.is_everywhere |=
            is_gap(outcome, &item) || importer.gaps.names_policy(&item.source["policies"]);
        if outcome != Outcome::Refused {
            present.add(&item);
            groups.push(item);
        }
    }

    for item in &groups {
        let is_complete = if item.source["type"] == "external" {
            !item.source["alias"]["name"].is_string()
                || alias(importer, ids, item, &item.source["alias"]).await?
        } else {
            memberships(importer, ids, item, &present).await?
        };
        importer.gaps.is_everywhere |= !is_complete;
    }
    Ok(())
}

/// Reports an entity that was offboarded at the target, and returns whether it was. Its aliases are still
/// sent, so that the cluster also blocks the ones that it did not know.
async fn keep_out(
    importer: &mut Importer,
    ids: &Ids,
    id: &str,
    path: &str,
    info: &Value,
) -> Result<bool, Failure> {
    let aliases = info["aliases"].as_array().into_iter().flatten();
    let mut logins = Vec::from_iter(
        aliases.map(|alias| (ids.translate(text(&alias["mount_accessor"])), text(&alias["name"]))),
    );
    // The aliases by which the cluster already knows the person go first.
    logins.sort_by_key(|(accessor, name)| !importer.offboarded.has_login(accessor, name));
    let Some(line) = importer.offboarded.recognise(path, id, &logins) else { return Ok(false) };

    importer.skip(line);
    for (accessor, name) in logins {
        let alias = json!({ "id": id, "canonical_id": id, "mount_accessor": accessor, "name": name });
        let sent = importer.attempt(Request::post("identity/import/entity-alias", alias)).await;
        importer.or_skip(path, sent)?;
    }
    Ok(true)
}

/// Returns the ID, the path by name and the summary of each selected entity or group of the source.
async fn selected(importer: &mut Importer, class: &str) -> Result<Vec<(String, String, Value)>, Failure> {
    let folder = format!("identity/{class}/name");
    if !importer.selection.overlaps(&folder) {
        return Ok(Vec::new());
    }
    importer.selection.selects(&folder);

    let listed = match read(&importer.clients().0, Request::list(format!("identity/{class}/id"))).await {
        Ok(listed) => listed.unwrap_or_default(),
        // `Ids::load` has already reported this failure.
        Err(ImportError::Item(_)) => Value::Null,
        Err(ImportError::Fatal(failure)) => return Err(failure),
    };

    let all = object(&listed["key_info"]).iter();
    let all = all.map(|(id, info)| (id.clone(), format!("{folder}/{}", text(&info["name"])), info.clone()));
    Ok(all.filter(|(_, path, _)| importer.selection.selects(path)).collect())
}

async fn load(
    importer: &mut Importer,
    ids: &Ids,
    class: &'static str,
    id: &str,
    path: String,
) -> Result<Option<Item>, Failure> {
    let Some(source) = importer.read_source(&format!("identity/{class}/id/{id}")).await? else {
        return Ok(None);
    };
    let id = ids.translate(id).to_owned();
    let target = importer.read_target(&format!("identity/{class}/id/{id}")).await?;
    Ok(Some(Item { class, path, source, target, id }))
}

/// Creates an entity or a group from `new` if the target lacks it, and otherwise updates its `fields`.
async fn write(
    importer: &mut Importer,
    ids: &mut Ids,
    item: &mut Item,
    kind: &'static str,
    fields: Value,
    mut new: Value,
) -> Result<Outcome, Failure> {
    if item.target.is_none() {
        let class = item.class;
        // Check the name first, because the ordinary route would update an item that has it.
        if matches!(read(&importer.clients().1, Request::get(&item.path)).await, Ok(Some(_))) {
            importer.skip(format!(
                "{}: another {class} has this name here: rename one of them, and import again",
                item.path
            ));
            return Ok(Outcome::Refused);
        }

        let plain = if new["type"] == "external" { fields } else { new.clone() };
        let plain = Request::post(format!("identity/{class}"), plain);
        new["id"] = item.id.as_str().into();
        let import = Request::post(format!("identity/import/{class}"), new);
        let path = format!("identity/{class}/id/{}", item.id);
        let Some(created) = importer.create(kind, &item.path, &path, import, plain).await? else {
            return Ok(Outcome::Refused);
        };
        if let Some(id) = created["id"].as_str().filter(|id| item.id != *id) {
            let changed = if class == "group" { &mut ids.groups } else { &mut ids.entities };
            changed.insert(std::mem::replace(&mut item.id, id.to_owned()), id.to_owned());
        }
        return Ok(Outcome::Same);
    }

    let Item { class, path, id, .. } = &*item;
    if item.source["id"] != *id {
        importer.note(format!(
            "{path}: it exists here with the ID {id} instead of {}, which changes claims such as sub, and paths with the \
             ID. To keep the ID, delete it here and import again",
            text(&item.source["id"])
        ));
    }
    importer.put(kind, &format!("identity/{class}/id/{id}"), fields).await
}

/// Whether an item may lack a restriction at the target.
fn is_gap(outcome: Outcome, item: &Item) -> bool {
    let (source, target) = (&item.source, item.target.as_ref().unwrap_or(&Value::Null));
    let lacks_some = texts(&source["policies"])
        .any(|policy| texts(&target["policies"]).all(|other| !other.eq_ignore_ascii_case(policy)))
        || object(&source["metadata"]).iter().any(|(key, value)| target["metadata"][key] != *value)
        || (source["disabled"] == true && target["disabled"] != true);
    outcome == Outcome::Refused || (outcome == Outcome::Differs && lacks_some)
}

/// Imports an entity with its aliases. Returns whether its logins lead to an entity with the same
/// restrictions at the target.
async fn entity(
    importer: &mut Importer,
    ids: &mut Ids,
    item: &mut Item,
    present: &mut Present,
) -> Result<bool, Failure> {
    let fields = body(ENTITY_FIELDS.map(|name| (name, &item.source[name])));
    let outcome = write(importer, ids, item, "entities", fields.clone(), fields).await?;
    if outcome == Outcome::Refused {
        return Ok(false);
    }

    present.add(item);
    let mut is_complete = !is_gap(outcome, item) && !importer.gaps.names_policy(&item.source["policies"]);
    for one in item.source["aliases"].as_array().into_iter().flatten() {
        is_complete &= alias(importer, ids, item, one).await?;
    }
    Ok(is_complete)
}

/// Imports an alias, and returns whether it now belongs to its owner. An alias is imported even if its mount
/// is not, because templates in policies read it.
async fn alias(importer: &mut Importer, ids: &Ids, owner: &Item, source: &Value) -> Result<bool, Failure> {
    let accessor = json!(ids.translate(text(&source["mount_accessor"])));
    let class = owner.class;
    let target = owner.target.as_ref().unwrap_or(&Value::Null);
    let mut present = target["aliases"].as_array().into_iter().flatten().chain([&target["alias"]]);

    // If the owner has an alias at this mount, update it. An entity from an old release can have several at
    // one mount, so the owner's other aliases do not count.
    let siblings =
        owner.source["aliases"].as_array().into_iter().flatten().filter(|other| other["id"] != source["id"]);
    let is_sibling = |alias: &Value| siblings.clone().any(|other| other["id"] == alias["id"]);
    if let Some(present) = present.find(|alias| alias["mount_accessor"] == accessor && !is_sibling(alias)) {
        let path = format!("identity/{class}-alias/id/{}", text(&present["id"]));
        let mut fields = body(["name", "custom_metadata"].map(|name| (name, &source[name])));
        if class == "group" {
            fields["mount_accessor"] = accessor;
        }
        return Ok(importer.put("aliases", &path, fields).await? == Outcome::Same
            || present["name"] == source["name"]);
    }

    // The alias may exist at the target with another owner.
    let id = ids.translate(text(&source["id"]));
    let path = format!("identity/{class}-alias/id/{id}");
    if let Some(taken) = importer.read_target(&path).await? {
        if importer.overwrites {
            let moved =
                json!({ "canonical_id": owner.id, "name": source["name"], "mount_accessor": accessor });
            return importer.send("aliases", &owner.path, Request::post(path, moved)).await;
        }
        importer.skip(format!(
            "{}: its alias {} at {} belongs to the {class} {} here: -overwrite moves it",
            owner.path,
            source["name"],
            text(&source["mount_path"]),
            text(&taken["canonical_id"])
        ));
        return Ok(false);
    }

    let mut new = body(["name", "metadata", "custom_metadata"].map(|name| (name, &source[name])));
    (new["canonical_id"], new["mount_accessor"]) = (owner.id.as_str().into(), accessor);
    let plain = Request::post(format!("identity/{class}-alias"), new.clone());
    new["id"] = source["id"].clone();
    let import = Request::post(format!("identity/import/{class}-alias"), new);
    if importer.create("aliases", &owner.path, &path, import, plain).await?.is_some() {
        return Ok(true);
    }

    // No login uses an alias at a mount that is not imported. Only policies that name it are affected.
    let stays_behind = login_obstacle(text(&source["mount_type"])).is_some();
    if stays_behind {
        importer.gaps.without_aliases.insert(text(&source["mount_accessor"]).to_owned());
    }
    Ok(stays_behind)
}

/// Returns the target's IDs of a group's members, leaving out the members that the target lacks.
fn members(group: &Item, field: &str, ids: &Ids, present: &Present) -> Vec<String> {
    texts(&group.source[field])
        .map(|id| ids.translate(id).to_owned())
        .filter(|id| present.all.contains(id))
        .collect()
}

/// Sets the members of an internal group. Returns whether the group now has all of its members that exist at
/// the target.
async fn memberships(
    importer: &mut Importer,
    ids: &Ids,
    group: &Item,
    present: &Present,
) -> Result<bool, Failure> {
    let fields = ["member_entity_ids", "member_group_ids"];
    let [entities, groups] = fields.map(|field| members(group, field, ids, present));
    let missing =
        fields.iter().flat_map(|field| texts(&group.source[field])).count() - entities.len() - groups.len();
    if missing > 0 {
        importer.skip(format!(
            "{}: {missing} of its members are not here: import them together with the group",
            group.path
        ));
    }

    let (kind, path) = ("memberships of groups", format!("identity/group/id/{}", group.id));
    let Some(target) = &group.target else {
        let request = Request::post(path, json!({ "member_group_ids": groups }));
        return Ok(groups.is_empty() || importer.send(kind, &group.path, request).await?);
    };

    let wanted = json!({ "member_entity_ids": entities, "member_group_ids": groups });
    if has_members(target, &wanted) {
        return Ok(true);
    }

    // If an interrupted import has created the group and nobody has written it since, it may be overwritten.
    let is_untouched =
        target["id"] == group.source["id"] && target["creation_time"] == target["last_update_time"];
    if importer.overwrites || is_untouched {
        return importer.send(kind, &group.path, Request::post(path, wanted)).await;
    }

    // Members that this import has created are always added: no operator can have removed them on purpose.
    let mut extended = json!({});
    let mut is_complete = true;
    for field in fields {
        let mut all: BTreeSet<&str> = texts(&target[field]).collect();
        all.extend(texts(&wanted[field]).filter(|id| present.created.contains(*id)));
        is_complete &= texts(&wanted[field]).all(|id| all.contains(id));
        extended[field] = json!(all);
    }

    if !has_members(&extended, &wanted) {
        importer.skip(format!("the members of {}: {DIFFERS}", group.path));
    }
    Ok((has_members(target, &extended)
        || importer.send(kind, &group.path, Request::post(path, extended)).await?)
        && is_complete)
}
