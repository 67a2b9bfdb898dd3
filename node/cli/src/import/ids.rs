//! The IDs and accessors that an import cannot keep, because the mount, entity, group or alias exists here with
//! another one. All others are the same on both servers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use regex::{Captures, Regex};
use serde_json::Value;

use super::importer::{Copy, read, text};
use super::mounts::AUTH;
use crate::command::kv::object;

/// The paths whose items contain IDs.
const NEEDED_BY: [&str; 2] = ["sys/policies/acl", "identity"];

static WORD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("[A-Za-z0-9_-]+").expect("it is a valid expression"));

/// IDs on this server by those on the other server.
pub type Changed = BTreeMap<String, String>;

#[derive(Default)]
pub struct Ids {
    pub accessors: Changed,
    pub entities: Changed,
    pub groups: Changed,
    pub aliases: Changed,
}

impl Ids {
    pub async fn load(copy: &mut Copy) -> Result<Self, Failure> {
        let mut ids = Self::default();
        if !NEEDED_BY.iter().any(|path| copy.selection.touches(path)) {
            return Ok(ids);
        }
        let (there, here) = both(copy, AUTH.path, Request::get).await?;
        let place = |(path, mount): (&String, &Value)| {
            (text(&mount["accessor"]).to_owned(), format!("{path} {}", text(&mount["type"])))
        };
        ids.accessors = changed(object(&there).iter().map(place), object(&here).iter().map(place));
        let (there, here) = both(copy, "identity/group/id", Request::list).await?;
        ids.groups = changed(names(&there), names(&here));
        let (there, here) = both(copy, "identity/entity/id", Request::list).await?;
        ids.entities = changed(names(&there), names(&here));
        ids.aliases = changed(aliases(&there, &ids), aliases(&here, &ids));
        Ok(ids)
    }

    /// The ID here of what has this one there.
    pub fn here<'i>(&'i self, id: &'i str) -> &'i str {
        let all = [&self.accessors, &self.entities, &self.groups, &self.aliases];
        all.into_iter().find_map(|changed| changed.get(id)).map_or(id, String::as_str)
    }

    /// A text with the IDs of this server.
    pub fn replace(&self, text: &str) -> String {
        WORD.replace_all(text, |word: &Captures<'_>| self.here(&word[0]).to_owned()).into_owned()
    }
}

/// The data of both servers. Without it, it is not known what policies mean here.
async fn both(
    copy: &mut Copy,
    path: &str,
    request: fn(String) -> Request,
) -> Result<(Value, Value), Failure> {
    let (from, to) = copy.ends();
    let (there, here) =
        (read(&from, request(path.to_owned())).await, read(&to, request(path.to_owned())).await);
    copy.gaps.is_everywhere |= there.is_err() || here.is_err();
    Ok((copy.or_left(path, there)?.unwrap_or_default(), copy.or_left(path, here)?.unwrap_or_default()))
}

fn names(list: &Value) -> impl Iterator<Item = (String, String)> {
    object(&list["key_info"]).iter().map(|(id, info)| (id.clone(), text(&info["name"]).to_lowercase()))
}

fn aliases<'v>(entities: &'v Value, ids: &'v Ids) -> impl Iterator<Item = (String, String)> {
    let all = object(&entities["key_info"]).values().filter_map(|info| info["aliases"].as_array()).flatten();
    all.map(|alias| {
        let name =
            format!("{} {}", ids.here(text(&alias["mount_accessor"])), text(&alias["name"]).to_lowercase());
        (text(&alias["id"]).to_owned(), name)
    })
}

/// Pairs the items, given as ID and name, that have the same name. An ID that both servers have is the same item,
/// whatever its names are.
fn changed(
    there: impl Iterator<Item = (String, String)>,
    here: impl Iterator<Item = (String, String)>,
) -> Changed {
    let (there, here): (BTreeMap<_, _>, BTreeMap<_, _>) = (there.collect(), here.collect());
    let mut only_here: BTreeMap<_, _> =
        here.iter().filter(|(id, _)| !there.contains_key(*id)).map(|(id, name)| (name, id)).collect();
    let only_there = there.iter().filter(|(id, _)| !here.contains_key(*id));
    only_there.filter_map(|(id, name)| Some((id.clone(), only_here.remove(name)?.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_item_that_is_here_under_its_name_with_another_id_is_paired() {
        let items = |pairs: &'static [(&str, &str)]| {
            pairs.iter().map(|(id, name)| ((*id).to_owned(), (*name).to_owned()))
        };
        let there =
            items(&[("1", "same"), ("2", "other id"), ("3", "new"), ("4", "renamed"), ("5", "taken")]);
        let here = items(&[("1", "same"), ("x", "other id"), ("4", "taken"), ("y", "renamed")]);
        assert_eq!(changed(there, here), Changed::from([("2".to_owned(), "x".to_owned())]));
    }
}
