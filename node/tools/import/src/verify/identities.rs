//! Compares entities, groups and their aliases.

use conclave_client::Request;
use serde_json::{Value, json};

use super::findings::{Finding, Verdict};
use super::members;
use super::servers::Servers;
use crate::json::lenient;
use crate::responses::{Alias, Identity};

pub async fn entity(servers: &Servers, path: &str) -> Verdict {
    let mut names = "name disabled policies metadata".to_owned();
    // An entity does not record when its memberships changed, so a rehearsal could not tell a later change from
    // a difference. It compares memberships only at the groups.
    if servers.snapshot_ms.is_none() {
        names.push_str(" group_ids");
    }
    servers.same(Request::get(path), &names).await.map(drop)
}

pub async fn group(servers: &Servers, path: &str) -> Verdict {
    let (source, target) =
        servers.same(Request::get(path), "name type policies metadata member_group_ids").await?;
    let verdict = members::compare(&servers.translate_ids(&source), &target, "member_entity_ids");

    // Logins change the members of an external group without updating its time. So in a rehearsal, a difference
    // is taken to be a change after the snapshot.
    if verdict.is_err() && servers.snapshot_ms.is_some() && lenient::<Identity>(&source).is_external_group() {
        return Err(Finding::changed_since());
    }
    servers.unless_changed(&source, verdict)
}

pub async fn alias(servers: &Servers, path: &str) -> Verdict {
    let members = "name canonical_id mount_accessor metadata custom_metadata";
    let verdict = servers.same(Request::get(path), members).await.map(drop);

    // The target keeps one alias for all spellings of a name, so a missing alias may not be a loss.
    if matches!(verdict, Err(Finding::Different(_)))
        && let (source, Value::Null) = servers.each(Request::get(servers.ids.replace(path))).await?
    {
        let alias: Alias = lenient(&source);
        let login = json!({ "alias_name": alias.name, "alias_mount_accessor": alias.mount_accessor });
        let owner = servers.target(Request::post("identity/lookup/entity", login)).await?;
        if owner.is_object() && lenient::<Identity>(&owner).id == alias.canonical_id {
            return Err(Finding::Note(
                "its entity has the same alias in another case, which serves for both".to_owned(),
            ));
        }
    }
    verdict
}
