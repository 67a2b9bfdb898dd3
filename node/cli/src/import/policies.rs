//! Imports ACL policies and password policies.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::ids::Ids;
use super::importer::{DIFFERS, ImportError, Importer, has_members, names, set_members, text};
use super::policy_text::{self, PLACEHOLDER};

const KIND: &str = "policies";
const ACL_POLICIES: &str = "sys/policies/acl";
const PASSWORD_POLICIES: &str = "sys/policies/password";
const DEFAULT: &str = "sys/policies/acl/default";
/// Built-in policies that nobody can change.
const FIXED: [&str; 2] = ["response-wrapping", "root"];
/// Read-only fields of a policy.
const READ_ONLY_FIELDS: [&str; 3] = ["modified", "name", "version"];

pub async fn all(importer: &mut Importer, ids: &Ids) -> Result<(), Failure> {
    if importer.selection.overlaps(ACL_POLICIES) {
        let listed = names(&importer.clients().0, ACL_POLICIES).await;
        importer.gaps.is_everywhere |= listed.is_err();
        for name in importer.or_skip(ACL_POLICIES, listed)? {
            let path = format!("{ACL_POLICIES}/{name}");
            if importer.selection.selects(&path)
                && !FIXED.contains(&name.as_str())
                && !acl(importer, &path, ids).await?
            {
                importer.gaps.is_everywhere = true;
            }
        }
    }
    for name in importer.names(PASSWORD_POLICIES).await? {
        let path = format!("{PASSWORD_POLICIES}/{name}");
        if let Some(source) = importer.read_source(&path).await? {
            importer.put(KIND, &path, writable(&source)).await?;
        }
    }
    Ok(())
}

fn writable(policy: &Value) -> Value {
    let mut body = set_members(policy);
    body.retain(|name, _| !READ_ONLY_FIELDS.contains(&name.as_str()));
    body.into()
}

/// Imports an ACL policy. Returns whether the target denies all that it denies.
async fn acl(importer: &mut Importer, path: &str, ids: &Ids) -> Result<bool, Failure> {
    let Some(source) = importer.read_source(path).await? else { return Ok(false) };
    let original = text(&source["policy"]);
    if path == DEFAULT && policy_text::is_unchanged_default(original) {
        return Ok(true);
    }
    let names_lost_alias =
        importer.gaps.without_aliases.iter().any(|accessor| original.contains(accessor.as_str()));
    if names_lost_alias && !policy_text::has_denies_of("", original) {
        importer.skip(format!(
            "{path}: it denies paths, and names aliases that only a token with sudo can import"
        ));
        importer.gaps.is_everywhere = true;
    }
    let Some(rewritten) = policy_text::rewrite(original, ids) else {
        importer.skip(format!(
            "{path}: it denies paths by IDs that are different here: delete the entities and groups that exist here \
             with other IDs, and import again"
        ));
        return Ok(false);
    };
    let mut body = writable(&source);
    body["policy"] = rewritten.text.as_str().into();
    let target = importer.read_target(path).await?.unwrap_or_default();
    if has_members(&target, &body) {
        return Ok(true);
    }
    let present = text(&target["policy"]);
    let has_denies = policy_text::has_denies_of(present, &rewritten.text);
    // These may be overwritten: the server or an earlier import has written them, and no operator.
    let is_missing = present.is_empty() || present.starts_with(PLACEHOLDER);
    let is_outdated = present == original && present != rewritten.text;
    let is_default = path == DEFAULT && policy_text::is_unchanged_default(present);
    if !(importer.overwrites || is_missing || is_outdated || is_default) {
        let loss = if has_denies { "" } else { ", which denies paths that this one does not" };
        importer.skip(format!("{path}: {DIFFERS}{loss}"));
        return Ok(has_denies);
    }
    if body["cas_required"] == true || target["cas_required"] == true {
        body["cas"] = target.get("version").cloned().unwrap_or(json!(-1));
    }
    match importer.attempt(Request::post(path, body)).await {
        Ok(()) => importer.count_written(KIND, path),
        Err(ImportError::Item(cause)) if is_missing => {
            return placeholder(importer, path, &rewritten.text, &cause).await;
        }
        Err(error) => return importer.or_skip(path, Err(error)).map(|()| has_denies),
    }
    if rewritten.text != original {
        importer.note(format!("{path}: rewritten for the accessors and IDs that are different here"));
    }
    if rewritten.has_moved_paths {
        importer.note(format!(
            "{path}: for those whose IDs are different here, its templates lead to other paths: move their secrets. \
             Paths that it denied by the former IDs are denied to all its holders"
        ));
    }
    Ok(true)
}

/// Writes a stand-in for a policy that this server has refused. Returns whether that has worked.
async fn placeholder(
    importer: &mut Importer,
    path: &str,
    refused: &str,
    cause: &str,
) -> Result<bool, Failure> {
    let is_written = match policy_text::placeholder(refused) {
        Some(policy) => match importer.attempt(Request::post(path, json!({ "policy": policy }))).await {
            Err(ImportError::Fatal(failure)) => return Err(failure),
            written => written.is_ok(),
        },
        None => false,
    };
    let meanwhile =
        if is_written { " Until then, a policy of this name denies all of its paths" } else { "" };
    importer.skip(format!(
        "{path}: {cause}: correct it there and import again, or write it here by hand.{meanwhile}"
    ));
    Ok(is_written)
}
