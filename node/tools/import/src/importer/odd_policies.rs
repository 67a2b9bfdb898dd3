//! Handles policy names that the target refuses, in the items of a running source. [`crate::stored::Source`]
//! does the same for storage.

use conclave_client::Request;
use conclave_proto::policy_name;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::{Importer, names, read};
use crate::error::ImportError;
use crate::json::{lenient, texts};
use crate::responses::Identity;
use crate::stored::fields::to_list;
use crate::{gaps, policy_names};

/// A user, group, entity or mapping whose people should be kept from logging in, because one of its policies
/// cannot be imported.
pub struct Holder {
    /// The item's path at the target.
    path: String,
    /// The member that lists the item's policies.
    field: &'static str,
    /// The policy that could not be imported.
    policy: String,
}

/// Handles the invalid policy names in `item`. If the source has no policy of such a name, the name gets a
/// stand-in. If it has one, the item's people are held back.
pub async fn translate(importer: &mut Importer, path: &str, item: &mut Value) -> Result<(), ImportError> {
    // A role or user with an invalid policy name needs no handling. The target refuses it, so nobody can log in
    // with it.
    let is_role = item.get("token_policies").is_some();
    for field in ["policies", "token_policies", "value"] {
        let list = to_list(&item[field]);
        let odd = Vec::from_iter(texts(&list).filter(|name| !policy_name::is_valid(name.trim())));
        if odd.is_empty() {
            continue;
        }

        let existing = names(&importer.from, "sys/policies/acl").await?;
        match odd.iter().find(|name| existing.contains(&name.trim().to_lowercase())) {
            Some(_) if is_role => {}
            Some(name) => {
                gaps::hold_back(&mut item[field]);
                // Use the path by name, because an entity or group may have another ID at the target.
                let item_name = lenient::<Identity>(item).name;
                let path = match path.split_once("/id/") {
                    Some((class, _)) if path.starts_with("identity/") && !item_name.is_empty() => {
                        format!("{class}/name/{item_name}")
                    }
                    _ => path.to_owned(),
                };
                importer.holders.push(Holder { path, field, policy: (*name).to_owned() });
            }
            None => {
                let valid = Vec::from_iter(texts(&list).filter_map(policy_names::usable));
                item[field] = if item[field].is_string() { valid.join(",").into() } else { valid.into() };
                for line in odd.into_iter().filter_map(policy_names::replaced_line) {
                    if !importer.notes.contains(&line) {
                        importer.note(line);
                    }
                }
            }
        }
    }
    Ok(())
}

/// Reports each [`Holder`], and whether it is really held back. That is read from the target, because an item
/// that the target had before changes only with `-overwrite`. All holders are reported, even if the cluster
/// does not respond.
pub async fn report_holders(importer: &mut Importer) -> Result<(), Failure> {
    let mut reached = Ok(());
    for holder in std::mem::take(&mut importer.holders) {
        // This stays `None` if the item cannot be read.
        let mut found = None;
        if reached.is_ok() {
            match is_held_back(importer, &holder).await {
                Err(ImportError::Fatal(failure)) => reached = Err(failure),
                answer => found = answer.ok(),
            }
        }

        let path = &holder.path;
        let cause = format!("the policy {:?} was not imported", holder.policy);
        let remedy = "import again with -overwrite to lock them out";
        importer.skip(match found {
            Some(true) => format!("{} with -overwrite", gaps::held_back_line(path, &cause)),
            Some(false) => format!("{path}: its people lack a restriction here, because {cause}: {remedy}"),
            None => format!("{path}: it cannot be read here, and its people may lack a restriction, because {cause}: {remedy}"),
        });
    }
    reached
}

/// Whether the target's item is held back, or would be after the writes of a dry run.
async fn is_held_back(importer: &Importer, holder: &Holder) -> Result<bool, ImportError> {
    let target = read(&importer.target(), Request::get(&holder.path)).await?.unwrap_or_default();
    // An entity or group is created by its name, and updated by its ID.
    let by_id = holder
        .path
        .split_once("/name/")
        .map(|(class, _)| format!("{class}/id/{}", lenient::<Identity>(&target).id));
    let is_planned = by_id.iter().chain([&holder.path]).any(|path| importer.planned.contains(path));
    Ok(is_planned || gaps::is_held_back(&to_list(&target[holder.field])))
}
