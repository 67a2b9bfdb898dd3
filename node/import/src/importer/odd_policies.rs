//! Policy names that this server refuses, in the items of a running source. [`crate::stored::Source`] translates those in storage.

use conclave_proto::policy_name;
use serde_json::Value;

use super::{Importer, names};
use crate::error::ImportError;
use crate::gaps;
use crate::json::texts;
use crate::stored::fields::to_list;

pub fn dropped_line(name: &str) -> String {
    format!(
        "the policy name {name:?}: it is left out, since no policy has it there, and none can have it here"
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
                let line = gaps::held_back_line(path, &format!("the policy {name:?} did not come"));
                importer.skip(format!("{line} with -overwrite"));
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
