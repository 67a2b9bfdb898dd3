//! Maps the IDs and accessors that an import cannot keep, because the target has the same mount, entity,
//! group or alias under another ID. All others are the same on both servers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use regex::{Captures, Regex};
use serde_json::Value;

use crate::importer::{Importer, read};
use crate::json::lenient;
use crate::mounts::AUTH;
use crate::responses::{IdentityList, mount_entries};

/// The paths whose items contain IDs.
const NEEDED_BY: [&str; 2] = ["sys/policies/acl", "identity"];

static WORD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("[A-Za-z0-9_-]+").expect("it is a valid expression"));

/// Maps IDs at the source to IDs at the target.
pub type IdMap = BTreeMap<String, String>;

/// The IDs that differ between the two servers.
#[derive(Default)]
pub struct Ids {
    pub accessors: IdMap,
    pub entities: IdMap,
    pub groups: IdMap,
    pub aliases: IdMap,
}

impl Ids {
    /// Finds the items that both servers have under the same name, but with different IDs.
    pub async fn load(importer: &mut Importer) -> Result<Self, Failure> {
        let mut ids = Self::default();
        if !importer.is_stored() && !NEEDED_BY.iter().any(|path| importer.selection.overlaps(path)) {
            return Ok(ids);
        }

        let [source, target] = read_both(importer, AUTH.path, Request::get).await?;
        ids.accessors = pair_by_name(mount_places(&source), mount_places(&target));

        // From storage, entities and groups are imported with their IDs or not at all.
        if importer.is_stored() {
            return Ok(ids);
        }

        let [source, target] =
            read_both(importer, "identity/group/id", Request::list).await?.each_ref().map(lenient);
        ids.groups = pair_by_name(names(&source), names(&target));

        let [source, target] =
            read_both(importer, "identity/entity/id", Request::list).await?.each_ref().map(lenient);
        ids.entities = pair_by_name(names(&source), names(&target));
        ids.aliases = pair_by_name(aliases(&source, &ids), aliases(&target, &ids));
        Ok(ids)
    }

    /// Returns the target's ID for an ID of the source.
    pub fn translate<'i>(&'i self, id: &'i str) -> &'i str {
        let all = [&self.accessors, &self.entities, &self.groups, &self.aliases];
        all.into_iter().find_map(|changed| changed.get(id)).map_or(id, String::as_str)
    }

    /// Replaces each of the source's IDs in `text` with the target's.
    pub fn replace(&self, text: &str) -> String {
        WORD.replace_all(text, |word: &Captures<'_>| self.translate(&word[0]).to_owned()).into_owned()
    }
}

/// Reads a path of the source and of the target. If that fails, the IDs in policies cannot be translated, which
/// counts as a gap.
async fn read_both(
    importer: &mut Importer,
    path: &str,
    request: fn(String) -> Request,
) -> Result<[Value; 2], Failure> {
    let (from, to) = importer.servers();
    let source = read(&from, request(path.to_owned())).await;
    let target = read(&to, request(path.to_owned())).await;
    importer.gaps.is_everywhere |= source.is_err() || target.is_err();
    Ok([
        importer.or_skip(path, source)?.unwrap_or_default(),
        importer.or_skip(path, target)?.unwrap_or_default(),
    ])
}

/// Returns the accessor of each mount, and a name that consists of the mount's path and type.
fn mount_places(table: &Value) -> impl Iterator<Item = (String, String)> {
    mount_entries(table)
        .into_iter()
        .map(|(path, mount)| (mount.accessor.unwrap_or_default(), format!("{path} {}", mount.kind)))
}

/// Returns the ID and the name of each entity or group.
fn names(list: &IdentityList) -> impl Iterator<Item = (String, String)> {
    list.key_info.iter().map(|(id, info)| (id.clone(), info.name.to_lowercase()))
}

/// Returns the ID of each alias, and a name that consists of the target's accessor and the login name.
fn aliases(entities: &IdentityList, ids: &Ids) -> impl Iterator<Item = (String, String)> {
    entities.key_info.values().flat_map(|entity| &entity.aliases).map(|alias| {
        let name = format!("{} {}", ids.translate(alias.accessor()), alias.name().to_lowercase());
        (alias.id().to_owned(), name)
    })
}

/// Maps the source's IDs to the target's, for items that have the same name but different IDs. Items are
/// given as ID and name. An ID that both servers have is the same item, whatever its names are.
fn pair_by_name(
    source: impl Iterator<Item = (String, String)>,
    target: impl Iterator<Item = (String, String)>,
) -> IdMap {
    let source = BTreeMap::from_iter(source);
    let target = BTreeMap::from_iter(target);

    let mut only_target: BTreeMap<_, _> =
        target.iter().filter(|(id, _)| !source.contains_key(*id)).map(|(id, name)| (name, id)).collect();
    let only_source = source.iter().filter(|(id, _)| !target.contains_key(*id));
    only_source.filter_map(|(id, name)| Some((id.clone(), only_target.remove(name)?.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_item_that_is_here_under_its_name_with_another_id_is_paired() {
        let items = |pairs: &'static [(&str, &str)]| {
            pairs.iter().map(|(id, name)| ((*id).to_owned(), (*name).to_owned()))
        };
        let source =
            items(&[("1", "same"), ("2", "other id"), ("3", "new"), ("4", "renamed"), ("5", "taken")]);
        let target = items(&[("1", "same"), ("x", "other id"), ("4", "taken"), ("y", "renamed")]);
        assert_eq!(pair_by_name(source, target), IdMap::from([("2".to_owned(), "x".to_owned())]));
    }
}
