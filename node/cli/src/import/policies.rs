//! Imports ACL policies and password policies.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::ids::Ids;
use super::importer::{Copy, DIFFERS, Trouble, holds, names, set_members, text};
use super::policy_text::{self, STAND_IN};

const KIND: &str = "policies";
const ACL_POLICIES: &str = "sys/policies/acl";
const PASSWORD_POLICIES: &str = "sys/policies/password";
const DEFAULT: &str = "sys/policies/acl/default";
/// Built-in policies that nobody can change.
const FIXED: [&str; 2] = ["response-wrapping", "root"];
/// Read-only fields of a policy.
const READ_ONLY_FIELDS: [&str; 3] = ["modified", "name", "version"];

pub async fn all(copy: &mut Copy, ids: &Ids) -> Result<(), Failure> {
    if copy.selection.touches(ACL_POLICIES) {
        let listed = names(&copy.ends().0, ACL_POLICIES).await;
        copy.gaps.is_everywhere |= listed.is_err();
        for name in copy.or_left(ACL_POLICIES, listed)? {
            let path = format!("{ACL_POLICIES}/{name}");
            if copy.selection.takes(&path)
                && !FIXED.contains(&name.as_str())
                && !acl(copy, &path, ids).await?
            {
                copy.gaps.is_everywhere = true;
            }
        }
    }
    for name in copy.names(PASSWORD_POLICIES).await? {
        let path = format!("{PASSWORD_POLICIES}/{name}");
        if let Some(there) = copy.there(&path).await? {
            copy.put(KIND, &path, writable(&there)).await?;
        }
    }
    Ok(())
}

fn writable(policy: &Value) -> Value {
    let mut body = set_members(policy);
    body.retain(|name, _| !READ_ONLY_FIELDS.contains(&name.as_str()));
    body.into()
}

/// Imports an ACL policy. Returns whether all that it denies is denied here too.
async fn acl(copy: &mut Copy, path: &str, ids: &Ids) -> Result<bool, Failure> {
    let Some(there) = copy.there(path).await? else { return Ok(false) };
    let original = text(&there["policy"]);
    if path == DEFAULT && policy_text::is_unchanged_default(original) {
        return Ok(true);
    }
    let names_lost_alias =
        copy.gaps.without_aliases.iter().any(|accessor| original.contains(accessor.as_str()));
    if names_lost_alias && !policy_text::has_denies_of("", original) {
        copy.leave(format!(
            "{path}: it denies paths, and names aliases that only a token with sudo can import"
        ));
        copy.gaps.is_everywhere = true;
    }
    let Some(rewritten) = policy_text::rewrite(original, ids) else {
        copy.leave(format!(
            "{path}: it denies paths by IDs that are different here: delete the entities and groups that exist here \
             with other IDs, and import again"
        ));
        return Ok(false);
    };
    let mut body = writable(&there);
    body["policy"] = rewritten.text.as_str().into();
    let here = copy.here(path).await?.unwrap_or_default();
    if holds(&here, &body) {
        return Ok(true);
    }
    let present = text(&here["policy"]);
    let has_denies = policy_text::has_denies_of(present, &rewritten.text);
    // Nobody has written these here: the server has, or an earlier import.
    let is_missing = present.is_empty() || present.starts_with(STAND_IN);
    let is_outdated = present == original && present != rewritten.text;
    let is_default = path == DEFAULT && policy_text::is_unchanged_default(present);
    if !(copy.overwrites || is_missing || is_outdated || is_default) {
        let loss = if has_denies { "" } else { ", which denies paths that this one does not" };
        copy.leave(format!("{path}: {DIFFERS}{loss}"));
        return Ok(has_denies);
    }
    if body["cas_required"] == true || here["cas_required"] == true {
        body["cas"] = here.get("version").cloned().unwrap_or(json!(-1));
    }
    match copy.attempt(Request::post(path, body)).await {
        Ok(()) => copy.count_written(KIND, path),
        Err(Trouble::Item(why)) if is_missing => return stand_in(copy, path, &rewritten.text, &why).await,
        Err(trouble) => return copy.or_left(path, Err(trouble)).map(|()| has_denies),
    }
    if rewritten.text != original {
        copy.note(format!("{path}: rewritten for the accessors and IDs that are different here"));
    }
    if rewritten.has_moved_paths {
        copy.note(format!(
            "{path}: for those whose IDs are different here, its templates lead to other paths: move their secrets. \
             Paths that it denied by the former IDs are denied to all its holders"
        ));
    }
    Ok(true)
}

/// Writes a stand-in for a policy that this server has refused. Returns whether that has worked.
async fn stand_in(copy: &mut Copy, path: &str, refused: &str, why: &str) -> Result<bool, Failure> {
    let is_written = match policy_text::stand_in(refused) {
        Some(policy) => match copy.attempt(Request::post(path, json!({ "policy": policy }))).await {
            Err(Trouble::All(failure)) => return Err(failure),
            written => written.is_ok(),
        },
        None => false,
    };
    let meanwhile =
        if is_written { " Until then, a policy of this name denies all of its paths" } else { "" };
    copy.leave(format!(
        "{path}: {why}: correct it there and import again, or write it here by hand.{meanwhile}"
    ));
    Ok(is_written)
}
