//! Policy names that this server refuses, in the items of a running source. [`crate::stored::Source`] translates those in storage.

use conclave_proto::policy_name;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::{Importer, names};
use crate::error::ImportError;
use crate::gaps;
use crate::json::texts;
use crate::stored::fields::to_list;

/// An item whose people should be held back.
pub struct Holder {
    /// At the target.
    path: String,
    field: &'static str,
    policy: String,
}

pub fn dropped_line(name: &str) -> String {
    format!(
        "the policy name {name:?}: it is left out, since no policy has it there, and none can have it here. So a token is \
         renewed here even if this name was given to its user or taken away since the login"
    )
}

/// Drops those that no policy has, and holds back the people who have another.
pub async fn translate(importer: &mut Importer, path: &str, item: &mut Value) -> Result<(), ImportError> {
    // A role or user with such a policy is refused, which keeps its holders out.
    let is_role = item.get("token_policies").is_some();
    for field in ["policies", "token_policies", "value"] {
        let list = to_list(&item[field]);
        let (valid, odd): (Vec<_>, Vec<_>) =
            texts(&list).partition(|name| policy_name::is_valid(name.trim()));
        if odd.is_empty() {
            continue;
        }
        let existing = names(&importer.from, "sys/policies/acl").await?;
        match odd.iter().find(|name| existing.contains(&name.trim().to_lowercase())) {
            Some(_) if is_role => {}
            Some(name) => {
                gaps::hold_back(&mut item[field]);
                // The ID of an entity or group may be another at the target.
                let path =
                    match (path.starts_with("identity/"), path.split_once("/id/"), item["name"].as_str()) {
                        (true, Some((class, _)), Some(name)) => format!("{class}/name/{name}"),
                        _ => path.to_owned(),
                    };
                importer.holders.push(Holder { path, field, policy: (*name).to_owned() });
            }
            None => {
                item[field] = if item[field].is_string() { valid.join(",").into() } else { valid.into() };
                for line in odd.into_iter().map(dropped_line) {
                    if !importer.notes.contains(&line) {
                        importer.note(line);
                    }
                }
            }
        }
    }
    Ok(())
}

/// Reads back who is held back: an item that was here before changes only with `-overwrite`.
pub async fn report_holders(importer: &mut Importer) -> Result<(), Failure> {
    for Holder { path, field, policy } in std::mem::take(&mut importer.holders) {
        let cause = format!("the policy {policy:?} did not come");
        let target = importer.read_target(&path).await?;
        let would_be_written = importer.is_dry_run && (importer.overwrites || target.is_none());
        let is_held_back = target.is_some_and(|target| gaps::is_held_back(&to_list(&target[field])));
        importer.skip(if is_held_back || would_be_written {
            format!("{} with -overwrite", gaps::held_back_line(&path, &cause))
        } else {
            format!("{path}: its people lack a restriction here, because {cause}: import again with -overwrite to lock them out")
        });
    }
    Ok(())
}
