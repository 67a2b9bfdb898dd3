//! Imports entities, groups and their aliases, with their IDs.

use std::collections::BTreeSet;

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::ids::Ids;
use super::importer::{Copy, DIFFERS, Outcome, Trouble, holds, names, read, text, texts};
use super::{body, logins};
use crate::command::kv::object;

const ENTITY_FIELDS: [&str; 4] = ["name", "metadata", "policies", "disabled"];
const GROUP_FIELDS: [&str; 4] = ["name", "metadata", "policies", "type"];

/// An entity or a group of the other server.
struct Item {
    /// `entity` or `group`.
    class: &'static str,
    /// Its path by name.
    path: String,
    there: Value,
    /// `None`: it is new here.
    here: Option<Value>,
    /// Its ID here.
    id: String,
}

/// The IDs of the entities and groups here.
#[derive(Default)]
struct Present {
    all: BTreeSet<String>,
    /// Those that this import has created.
    created: BTreeSet<String>,
}

impl Present {
    fn add(&mut self, item: &Item) {
        self.all.insert(item.id.clone());
        if item.here.is_none() {
            self.created.insert(item.id.clone());
        }
    }
}

/// Adds the entities and groups that get new IDs to `ids`.
pub async fn all(copy: &mut Copy, ids: &mut Ids) -> Result<(), Failure> {
    let mut present = Present::default();
    if copy.selection.touches("identity/group/name") {
        for list in ["identity/entity/id", "identity/group/id"] {
            let listed = names(&copy.ends().1, list).await;
            present.all.extend(copy.or_left(list, listed)?);
        }
    }
    for (id, path, info) in selected(copy, "entity").await? {
        let mut item = load(copy, ids, "entity", &id, path).await?;
        let is_whole = match &mut item {
            Some(item) => entity(copy, ids, item, &mut present).await?,
            None => false,
        };
        if !is_whole {
            let aliases = info["aliases"].as_array().into_iter().flatten();
            copy.gaps.accessors.extend(aliases.map(|alias| text(&alias["mount_accessor"]).to_owned()));
        }
    }
    // All groups first, since a group may be a member of another.
    let mut groups = Vec::new();
    for (id, path, _) in selected(copy, "group").await? {
        let Some(mut item) = load(copy, ids, "group", &id, path).await? else {
            copy.gaps.is_everywhere = true;
            continue;
        };
        let mut new = body(GROUP_FIELDS.map(|name| (name, &item.there[name])));
        let fields = new.clone();
        new["member_entity_ids"] = members(&item, "member_entity_ids", ids, &present).into();
        let outcome = write(copy, ids, &mut item, "groups", fields, new).await?;
        copy.gaps.is_everywhere |= is_gap(outcome, &item);
        if outcome != Outcome::Refused {
            present.add(&item);
            groups.push(item);
        }
    }
    for item in &groups {
        let is_whole = if item.there["type"] == "external" {
            !item.there["alias"]["name"].is_string() || alias(copy, ids, item, &item.there["alias"]).await?
        } else {
            memberships(copy, ids, item, &present).await?
        };
        copy.gaps.is_everywhere |= !is_whole;
    }
    Ok(())
}

/// The ID, the path by name and the summary of each selected entity or group of the other server.
async fn selected(copy: &mut Copy, class: &str) -> Result<Vec<(String, String, Value)>, Failure> {
    let folder = format!("identity/{class}/name");
    if !copy.selection.touches(&folder) {
        return Ok(Vec::new());
    }
    copy.selection.takes(&folder);
    let listed = match read(&copy.ends().0, Request::list(format!("identity/{class}/id"))).await {
        Ok(listed) => listed.unwrap_or_default(),
        // It was reported when the IDs were compared.
        Err(Trouble::Item(_)) => Value::Null,
        Err(Trouble::All(failure)) => return Err(failure),
    };
    let all = object(&listed["key_info"]).iter();
    let all = all.map(|(id, info)| (id.clone(), format!("{folder}/{}", text(&info["name"])), info.clone()));
    Ok(all.filter(|(_, path, _)| copy.selection.takes(path)).collect())
}

async fn load(
    copy: &mut Copy,
    ids: &Ids,
    class: &'static str,
    id: &str,
    path: String,
) -> Result<Option<Item>, Failure> {
    let Some(there) = copy.there(&format!("identity/{class}/id/{id}")).await? else { return Ok(None) };
    let id = ids.here(id).to_owned();
    let here = copy.here(&format!("identity/{class}/id/{id}")).await?;
    Ok(Some(Item { class, path, there, here, id }))
}

/// Creates an entity or a group from `new`, or updates its `fields`.
async fn write(
    copy: &mut Copy,
    ids: &mut Ids,
    item: &mut Item,
    kind: &'static str,
    fields: Value,
    mut new: Value,
) -> Result<Outcome, Failure> {
    if item.here.is_none() {
        let class = item.class;
        // The ordinary route would update an item that has the name.
        if matches!(read(&copy.ends().1, Request::get(&item.path)).await, Ok(Some(_))) {
            copy.leave(format!(
                "{}: another {class} has this name here: rename one of them, and import again",
                item.path
            ));
            return Ok(Outcome::Refused);
        }
        let plain = if new["type"] == "external" { fields } else { new.clone() };
        let plain = Request::post(format!("identity/{class}"), plain);
        new["id"] = item.id.as_str().into();
        let import = Request::post(format!("identity/import/{class}"), new);
        let Some(created) = copy.create(kind, &item.path, import, plain).await? else {
            return Ok(Outcome::Refused);
        };
        if let Some(id) = created["id"].as_str().filter(|id| item.id != *id) {
            let changed = if class == "group" { &mut ids.groups } else { &mut ids.entities };
            changed.insert(std::mem::replace(&mut item.id, id.to_owned()), id.to_owned());
        }
        return Ok(Outcome::Same);
    }
    let Item { class, path, id, .. } = &*item;
    if item.there["id"] != *id {
        copy.note(format!(
            "{path}: it exists here with the ID {id} instead of {}, which changes claims such as sub, and paths with the \
             ID. To keep the ID, delete it here and import again",
            text(&item.there["id"])
        ));
    }
    copy.put(kind, &format!("identity/{class}/id/{id}"), fields).await
}

/// Whether an item may lack a restriction here.
fn is_gap(outcome: Outcome, item: &Item) -> bool {
    let (there, here) = (&item.there, item.here.as_ref().unwrap_or(&Value::Null));
    let lacks_some = texts(&there["policies"])
        .any(|policy| texts(&here["policies"]).all(|other| other != policy))
        || object(&there["metadata"]).iter().any(|(key, value)| here["metadata"][key] != *value)
        || (there["disabled"] == true && here["disabled"] != true);
    outcome == Outcome::Refused || (outcome == Outcome::Differs && lacks_some)
}

/// Returns whether its logins lead to an entity with the same restrictions.
async fn entity(
    copy: &mut Copy,
    ids: &mut Ids,
    item: &mut Item,
    present: &mut Present,
) -> Result<bool, Failure> {
    let fields = body(ENTITY_FIELDS.map(|name| (name, &item.there[name])));
    let outcome = write(copy, ids, item, "entities", fields.clone(), fields).await?;
    if outcome == Outcome::Refused {
        return Ok(false);
    }
    present.add(item);
    let mut is_whole = !is_gap(outcome, item);
    for one in item.there["aliases"].as_array().into_iter().flatten() {
        is_whole &= alias(copy, ids, item, one).await?;
    }
    Ok(is_whole)
}

/// Imports an alias, also if its mount is not here: templates in policies read it. Returns whether it leads to its
/// owner now.
async fn alias(copy: &mut Copy, ids: &Ids, owner: &Item, there: &Value) -> Result<bool, Failure> {
    let accessor = json!(ids.here(text(&there["mount_accessor"])));
    let class = owner.class;
    let here = owner.here.as_ref().unwrap_or(&Value::Null);
    let mut present = here["aliases"].as_array().into_iter().flatten().chain([&here["alias"]]);
    if let Some(present) = present.find(|alias| alias["mount_accessor"] == accessor) {
        let path = format!("identity/{class}-alias/id/{}", text(&present["id"]));
        let mut fields = body(["name", "custom_metadata"].map(|name| (name, &there[name])));
        if class == "group" {
            fields["mount_accessor"] = accessor;
        }
        return Ok(
            copy.put("aliases", &path, fields).await? == Outcome::Same || present["name"] == there["name"]
        );
    }
    let id = ids.here(text(&there["id"]));
    let path = format!("identity/{class}-alias/id/{id}");
    if let Some(taken) = copy.here(&path).await? {
        if copy.overwrites {
            let moved =
                json!({ "canonical_id": owner.id, "name": there["name"], "mount_accessor": accessor });
            return copy.send("aliases", &owner.path, Request::post(path, moved)).await;
        }
        copy.leave(format!(
            "{}: its alias {} at {} belongs to the {class} {} here: -overwrite moves it",
            owner.path,
            there["name"],
            text(&there["mount_path"]),
            text(&taken["canonical_id"])
        ));
        return Ok(false);
    }
    let mut new = body(["name", "metadata", "custom_metadata"].map(|name| (name, &there[name])));
    (new["canonical_id"], new["mount_accessor"]) = (owner.id.as_str().into(), accessor);
    let plain = Request::post(format!("identity/{class}-alias"), new.clone());
    new["id"] = there["id"].clone();
    let import = Request::post(format!("identity/import/{class}-alias"), new);
    if copy.create("aliases", &owner.path, import, plain).await?.is_some() {
        return Ok(true);
    }
    // Nobody logs in by an alias at a mount that stays behind: only policies that name it can miss it.
    let stays_behind = logins::obstacle(text(&there["mount_type"])).is_some();
    if stays_behind {
        copy.gaps.without_aliases.insert(text(&there["mount_accessor"]).to_owned());
    }
    Ok(stays_behind)
}

/// The members of a group that exist here, by their IDs here.
fn members(group: &Item, field: &str, ids: &Ids, present: &Present) -> Vec<String> {
    texts(&group.there[field])
        .map(|id| ids.here(id).to_owned())
        .filter(|id| present.all.contains(id))
        .collect()
}

/// Sets the members of an internal group. Returns whether it has all those now that exist here.
async fn memberships(copy: &mut Copy, ids: &Ids, group: &Item, present: &Present) -> Result<bool, Failure> {
    let fields = ["member_entity_ids", "member_group_ids"];
    let [entities, groups] = fields.map(|field| members(group, field, ids, present));
    let missing =
        fields.iter().flat_map(|field| texts(&group.there[field])).count() - entities.len() - groups.len();
    if missing > 0 {
        copy.leave(format!(
            "{}: {missing} of its members are not here: import them together with the group",
            group.path
        ));
    }
    let (kind, path) = ("memberships of groups", format!("identity/group/id/{}", group.id));
    let Some(here) = &group.here else {
        let request = Request::post(path, json!({ "member_group_ids": groups }));
        return Ok(groups.is_empty() || copy.send(kind, &group.path, request).await?);
    };
    let wanted = json!({ "member_entity_ids": entities, "member_group_ids": groups });
    if holds(here, &wanted) {
        return Ok(true);
    }
    // An import that was interrupted has created the group, and nobody has written it since.
    let is_untouched = here["id"] == group.there["id"] && here["creation_time"] == here["last_update_time"];
    if copy.overwrites || is_untouched {
        return copy.send(kind, &group.path, Request::post(path, wanted)).await;
    }
    // Nobody can have removed those members here that this import has created.
    let mut extended = json!({});
    let mut is_whole = true;
    for field in fields {
        let mut all: BTreeSet<&str> = texts(&here[field]).collect();
        all.extend(texts(&wanted[field]).filter(|id| present.created.contains(*id)));
        is_whole &= texts(&wanted[field]).all(|id| all.contains(id));
        extended[field] = json!(all);
    }
    if !holds(&extended, &wanted) {
        copy.leave(format!("the members of {}: {DIFFERS}", group.path));
    }
    Ok((holds(here, &extended) || copy.send(kind, &group.path, Request::post(path, extended)).await?)
        && is_whole)
}
