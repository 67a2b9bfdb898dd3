//! Imports entities, groups and their aliases, with their IDs, from a running server.

use std::collections::BTreeSet;

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::error::ImportError;
use crate::ids::Ids;
use crate::importer::{DIFFERS, Importer, Outcome, names, read};
use crate::json::{body, has_members, lenient, object};
use crate::mounts::login_obstacle;
use crate::responses::{Alias, Identity, IdentityList};

const ENTITY_FIELDS: [&str; 4] = ["name", "metadata", "policies", "disabled"];
const GROUP_FIELDS: [&str; 4] = ["name", "metadata", "policies", "type"];

/// An entity or a group of the source.
struct Item {
    /// `entity` or `group`.
    class: &'static str,
    /// The item's API path by name.
    path: String,
    source: Identity,
    /// The request body that gives an item the source's settings, apart from its members and aliases.
    fields: Value,
    /// The item at the target, or `None` if the target does not have it.
    target: Option<Identity>,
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
pub async fn import(importer: &mut Importer, ids: &mut Ids) -> Result<(), Failure> {
    if importer.is_stored() {
        return Ok(());
    }

    let mut present = Present::default();
    if importer.selection.overlaps("identity/group/name") {
        for list in ["identity/entity/id", "identity/group/id"] {
            let listed = names(&importer.target(), list).await;
            present.all.extend(importer.or_skip(list, listed)?);
        }
    }

    for (id, path, info) in list_selected(importer, "entity").await? {
        if keep_out(importer, ids, &id, &path, &info).await? {
            continue;
        }
        let mut item = load(importer, ids, "entity", &id, path).await?;
        let is_complete = match &mut item {
            Some(item) => import_entity(importer, ids, item, &mut present).await?,
            None => false,
        };
        if !is_complete {
            importer.gaps.accessors.extend(info.aliases.iter().map(|alias| alias.accessor().to_owned()));
        }
    }

    // Create all groups before their memberships, since a group may be a member of another.
    let mut groups = Vec::new();
    for (id, path, _) in list_selected(importer, "group").await? {
        let Some(mut item) = load(importer, ids, "group", &id, path).await? else {
            importer.gaps.is_everywhere = true;
            continue;
        };

        item.source.member_entity_ids.0.retain(|id| !importer.offboarded.entity_ids.contains(id));
        let entity_ids = members_here(&item.source.member_entity_ids, ids, &present);
        let has_only_new = entity_ids.iter().all(|id| present.created.contains(id));
        let mut new = item.fields.clone();
        new["member_entity_ids"] = entity_ids.into();

        // Mute the cluster's warnings if the group and its members are all new. It would only warn that they
        // get the group's rights.
        let writer = importer.mute(item.target.is_none() && has_only_new);
        let outcome = write(importer, ids, &mut item, "groups", new).await?;
        importer.writer = writer;

        importer.gaps.is_everywhere |=
            is_gap(outcome, &item) || importer.gaps.names_policy(&item.source.policies);
        if outcome != Outcome::Refused {
            present.add(&item);
            groups.push(item);
        }
    }

    for item in &groups {
        let is_complete = if item.source.is_external_group() {
            item.source.alias.name.is_none() || import_alias(importer, ids, item, &item.source.alias).await?
        } else {
            import_memberships(importer, ids, item, &present).await?
        };
        importer.gaps.is_everywhere |= !is_complete;
    }
    Ok(())
}

/// Returns whether an entity was offboarded at the target, and reports it if so. Its aliases are still sent, so
/// that the cluster also blocks those that it did not know of.
async fn keep_out(
    importer: &mut Importer,
    ids: &Ids,
    id: &str,
    path: &str,
    info: &Identity,
) -> Result<bool, Failure> {
    let mut logins =
        Vec::from_iter(info.aliases.iter().map(|alias| (ids.translate(alias.accessor()), alias.name())));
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
async fn list_selected(
    importer: &mut Importer,
    class: &str,
) -> Result<Vec<(String, String, Identity)>, Failure> {
    let folder = format!("identity/{class}/name");
    if !importer.selection.overlaps(&folder) {
        return Ok(Vec::new());
    }
    // This marks the folder as found, so that selecting an empty one is no error.
    importer.selection.selects(&folder);

    let listed = match read(&importer.source(), Request::list(format!("identity/{class}/id"))).await {
        Ok(listed) => listed.unwrap_or_default(),
        // `Ids::load` has already reported this failure.
        Err(ImportError::Item(_)) => Value::Null,
        Err(ImportError::Fatal(failure)) => return Err(failure),
    };

    let summaries = lenient::<IdentityList>(&listed).key_info.into_iter();
    let all = summaries.map(|(id, info)| (id, format!("{folder}/{}", info.name), info));
    Ok(all.filter(|(_, path, _)| importer.selection.selects(path)).collect())
}

/// Reads an entity or a group from both servers. Returns `None` if the source's cannot be read.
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
    let names = if class == "group" { GROUP_FIELDS } else { ENTITY_FIELDS };
    let fields = body(names.map(|name| (name, &source[name])));

    let id = ids.translate(id).to_owned();
    let target = importer.read_target_as(&format!("identity/{class}/id/{id}")).await?;
    Ok(Some(Item { class, path, source: lenient(&source), fields, target, id }))
}

/// Creates an entity or a group from `new` if the target lacks it, and otherwise updates its `fields`.
async fn write(
    importer: &mut Importer,
    ids: &mut Ids,
    item: &mut Item,
    kind: &'static str,
    new: Value,
) -> Result<Outcome, Failure> {
    if item.target.is_none() {
        return create(importer, ids, item, kind, new).await;
    }

    let Item { class, path, id, .. } = &*item;
    if item.source.id != *id {
        importer.note(format!(
            "{path}: it exists here with the ID {id} instead of {}, which changes claims such as sub, and paths with the \
             ID. To keep the ID, delete it here and import again",
            item.source.id
        ));
    }
    importer.put(kind, &format!("identity/{class}/id/{id}"), item.fields.clone()).await
}

/// Creates an entity or a group. If it gets another ID than at the source, records that in `ids` and in `item`.
async fn create(
    importer: &mut Importer,
    ids: &mut Ids,
    item: &mut Item,
    kind: &'static str,
    mut new: Value,
) -> Result<Outcome, Failure> {
    let class = item.class;
    // Check the name first, because the ordinary route would update an item that has it.
    if matches!(read(&importer.target(), Request::get(&item.path)).await, Ok(Some(_))) {
        importer.skip(format!(
            "{}: another {class} has this name here: rename one of them, and import again",
            item.path
        ));
        return Ok(Outcome::Refused);
    }

    // The ordinary route takes no members for an external group.
    let plain = if item.source.is_external_group() { item.fields.clone() } else { new.clone() };
    let plain = Request::post(format!("identity/{class}"), plain);
    new["id"] = item.id.as_str().into();
    let import = Request::post(format!("identity/import/{class}"), new);
    let path = format!("identity/{class}/id/{}", item.id);
    let Some(created) = importer.create(kind, &item.path, &path, import, plain).await? else {
        return Ok(Outcome::Refused);
    };

    let id = lenient::<Identity>(&created).id;
    if !id.is_empty() && id != item.id {
        let changed = if class == "group" { &mut ids.groups } else { &mut ids.entities };
        changed.insert(std::mem::replace(&mut item.id, id.clone()), id);
    }
    Ok(Outcome::Same)
}

/// Whether an item may lack a restriction at the target.
fn is_gap(outcome: Outcome, item: &Item) -> bool {
    let missing = Identity::default();
    let source = &item.source;
    let target = item.target.as_ref().unwrap_or(&missing);

    let lacks_policy = source
        .policies
        .iter()
        .any(|policy| target.policies.iter().all(|other| !other.eq_ignore_ascii_case(policy)));
    let lacks_metadata = object(&source.metadata).iter().any(|(key, value)| target.metadata[key] != *value);
    let is_enabled_only_here = source.disabled && !target.disabled;
    match outcome {
        Outcome::Same => false,
        Outcome::Differs => lacks_policy || lacks_metadata || is_enabled_only_here,
        Outcome::Refused => true,
    }
}

/// Imports an entity with its aliases. Returns whether its logins lead to an entity with the same
/// restrictions at the target.
async fn import_entity(
    importer: &mut Importer,
    ids: &mut Ids,
    item: &mut Item,
    present: &mut Present,
) -> Result<bool, Failure> {
    let new = item.fields.clone();
    let outcome = write(importer, ids, item, "entities", new).await?;
    if outcome == Outcome::Refused {
        return Ok(false);
    }

    present.add(item);
    let mut is_complete = !is_gap(outcome, item) && !importer.gaps.names_policy(&item.source.policies);
    for source in &item.source.aliases {
        is_complete &= import_alias(importer, ids, item, source).await?;
    }
    Ok(is_complete)
}

/// Imports an alias, and returns whether it now belongs to its owner. An alias is imported even if its mount
/// is not, because templates in policies read it.
async fn import_alias(
    importer: &mut Importer,
    ids: &Ids,
    owner: &Item,
    source: &Alias,
) -> Result<bool, Failure> {
    let accessor = ids.translate(source.accessor());
    let class = owner.class;
    let name = json!(source.name);

    // If the owner has an alias at this mount, update that alias. An entity from an old release can have
    // several aliases at one mount, so an alias that matches another one of the source is not updated.
    let is_sibling = |alias: &Alias| {
        alias.id != source.id && owner.source.aliases.iter().any(|other| other.id == alias.id)
    };
    let mut aliases_here =
        owner.target.iter().flat_map(|target| target.aliases.iter().chain([&target.alias]));
    if let Some(here) =
        aliases_here.find(|alias| alias.mount_accessor.as_deref() == Some(accessor) && !is_sibling(alias))
    {
        let path = format!("identity/{class}-alias/id/{}", here.id());
        let mut fields = body([("name", &name), ("custom_metadata", &source.custom_metadata)]);
        if class == "group" {
            fields["mount_accessor"] = accessor.into();
        }
        return Ok(importer.put("aliases", &path, fields).await? == Outcome::Same || here.name == source.name);
    }

    // The alias may exist at the target with another owner.
    let path = format!("identity/{class}-alias/id/{}", ids.translate(source.id()));
    if let Some(taken) = importer.read_target_as::<Alias>(&path).await? {
        if importer.overwrites {
            let moved = json!({ "canonical_id": owner.id, "name": name, "mount_accessor": accessor });
            return importer.send("aliases", &owner.path, Request::post(path, moved)).await;
        }
        importer.skip(format!(
            "{}: its alias {name} at {} belongs to the {class} {} here: -overwrite moves it",
            owner.path, source.mount_path, taken.canonical_id
        ));
        return Ok(false);
    }

    let mut new =
        body([("name", &name), ("metadata", &source.metadata), ("custom_metadata", &source.custom_metadata)]);
    new["canonical_id"] = owner.id.as_str().into();
    new["mount_accessor"] = accessor.into();
    let plain = Request::post(format!("identity/{class}-alias"), new.clone());
    new["id"] = json!(source.id);
    let import = Request::post(format!("identity/import/{class}-alias"), new);
    if importer.create("aliases", &owner.path, &path, import, plain).await?.is_some() {
        return Ok(true);
    }

    // No login uses an alias at a mount that is not imported. Only policies that name it are affected.
    let stays_behind = login_obstacle(&source.mount_type).is_some();
    if stays_behind {
        importer.gaps.without_aliases.insert(source.accessor().to_owned());
    }
    Ok(stays_behind)
}

/// Returns the target's IDs of a group's members, leaving out the members that the target lacks.
fn members_here(source_ids: &[String], ids: &Ids, present: &Present) -> Vec<String> {
    source_ids.iter().map(|id| ids.translate(id).to_owned()).filter(|id| present.all.contains(id)).collect()
}

/// Sets the members of an internal group. Returns whether the group now has all of its members that exist at
/// the target.
async fn import_memberships(
    importer: &mut Importer,
    ids: &Ids,
    group: &Item,
    present: &Present,
) -> Result<bool, Failure> {
    let source = &group.source;
    let entities = members_here(&source.member_entity_ids, ids, present);
    let groups = members_here(&source.member_group_ids, ids, present);
    let missing =
        source.member_entity_ids.len() + source.member_group_ids.len() - entities.len() - groups.len();
    if missing > 0 {
        importer.skip(format!(
            "{}: {missing} of its members are not here: import them together with the group",
            group.path
        ));
    }

    let kind = "memberships of groups";
    let path = format!("identity/group/id/{}", group.id);
    let Some(target) = &group.target else {
        let request = Request::post(path, json!({ "member_group_ids": groups }));
        return Ok(groups.is_empty() || importer.send(kind, &group.path, request).await?);
    };

    let wanted = json!({ "member_entity_ids": entities, "member_group_ids": groups });
    let current = json!({ "member_entity_ids": target.member_entity_ids.0, "member_group_ids": target.member_group_ids.0 });
    if has_members(&current, &wanted) {
        return Ok(true);
    }

    // If an interrupted import has created the group and nobody has written it since, it may be overwritten.
    let is_untouched = target.id == source.id && target.creation_time == target.last_update_time;
    if importer.overwrites || is_untouched {
        return importer.send(kind, &group.path, Request::post(path, wanted)).await;
    }

    // Members that this import has created are always added: no operator can have removed them on purpose.
    let mut extended = json!({});
    let mut is_complete = true;
    for (field, here, there) in [
        ("member_entity_ids", &target.member_entity_ids, &entities),
        ("member_group_ids", &target.member_group_ids, &groups),
    ] {
        let mut all = BTreeSet::from_iter(here.iter());
        all.extend(there.iter().filter(|id| present.created.contains(*id)));
        is_complete &= there.iter().all(|id| all.contains(id));
        extended[field] = json!(all);
    }

    if !has_members(&extended, &wanted) {
        importer.skip(format!("the members of {}: {DIFFERS}", group.path));
    }
    let is_extended = has_members(&current, &extended)
        || importer.send(kind, &group.path, Request::post(path, extended)).await?;
    Ok(is_extended && is_complete)
}
