//! Imports ACL policies and password policies.

use std::collections::BTreeSet;

use conclave_client::Request;
use conclave_proto::policy_name;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::error::{Cause, ImportError};
use crate::ids::Ids;
use crate::importer::journal::Change;
use crate::importer::{DIFFERS, Importer, names, read_as};
use crate::json::{has_members, lenient, set_members};
use crate::namespaces;
use crate::policy_text::{self, PLACEHOLDER, Rewritten};
use crate::removal::Removal;
use crate::responses::Policy;
use crate::routed::was_brought;

const KIND: &str = "policies";
const ACL_POLICIES: &str = "sys/policies/acl";
pub const PASSWORD_POLICIES: &str = "sys/policies/password";
const DEFAULT: &str = "sys/policies/acl/default";
/// Built-in policies that nobody can change.
const FIXED: [&str; 2] = ["response-wrapping", "root"];
/// Read-only fields of a policy.
const READ_ONLY_FIELDS: [&str; 3] = ["modified", "name", "version"];

/// Imports all selected policies. If the source is a namespace, `only_paths` lists the paths that its
/// policies are confined to.
pub async fn import(
    importer: &mut Importer,
    ids: &Ids,
    only_paths: Option<&[String]>,
) -> Result<(), Failure> {
    if importer.is_stored() {
        import_stored(importer, ids, only_paths).await?;
    } else if importer.selection.overlaps(ACL_POLICIES) {
        let listed = names(&importer.source(), ACL_POLICIES).await;
        importer.gaps.is_everywhere |= listed.is_err();
        for name in importer.or_skip(ACL_POLICIES, listed)? {
            let path = format!("{ACL_POLICIES}/{name}");
            if !importer.selection.selects(&path) || FIXED.contains(&name.as_str()) {
                continue;
            }

            // A missing policy with an invalid name does not block all logins. Its holders are refused or held
            // back one by one.
            let is_sound = import_acl(importer, &path, ids, None).await?;
            if !is_sound && policy_name::is_valid(&name) {
                importer.gaps.is_everywhere = true;
            }
        }
    }

    for name in importer.selected_names(PASSWORD_POLICIES).await? {
        let path = format!("{PASSWORD_POLICIES}/{name}");
        if let Some(source) = importer.read_source(&path).await? {
            importer.put(KIND, &path, writable(&source)).await?;
        }
    }
    Ok(())
}

/// Imports the selected ACL policies from storage, and records as gaps all policy names that would give a
/// token other rights at the target than at the source.
async fn import_stored(
    importer: &mut Importer,
    ids: &Ids,
    only_paths: Option<&[String]>,
) -> Result<(), Failure> {
    let (from, to) = importer.servers();
    let there = BTreeSet::from_iter(names(&from, ACL_POLICIES).await?);

    // First delete the policies that are gone at the source. They must grant nothing to the tokens that are
    // imported now.
    importer.selection.selects(ACL_POLICIES);
    for name in &there {
        importer.offer(ACL_POLICIES, &format!("{ACL_POLICIES}/{name}"));
    }
    importer.sweep_singles(ACL_POLICIES).await?;

    let here = BTreeSet::from_iter(names(&to, ACL_POLICIES).await?);
    for name in there.union(&here).filter(|name| !FIXED.contains(&name.as_str())) {
        let path = format!("{ACL_POLICIES}/{name}");
        let is_sound = if there.contains(name) && importer.selection.selects(&path) {
            import_acl(importer, &path, ids, only_paths).await?
        } else if there.contains(name) {
            let source: Policy = read_as(&from, Request::get(&path)).await.ok().flatten().unwrap_or_default();
            let target = importer.read_target_as::<Policy>(&path).await?;
            keeps_default(importer, &path, source.text()).await?
                || target.is_some_and(|target| {
                    policy_text::rewrite(source.text(), ids)
                        .is_some_and(|own| target.policy == Some(confine_to_namespace(&own.text, only_paths)))
                })
        } else {
            // Only the target has this policy. In a namespace that is harmless, because such a name is
            // qualified with the namespace's path.
            only_paths.is_some() || path == DEFAULT || importer.deleted_policies.contains(name)
        };

        if !is_sound {
            importer.gaps.policies.insert(name.clone());
            if there.contains(name) && importer.selection.covers(&path) && !was_brought(importer, &path) {
                importer.gaps.missing_policies.insert(name.clone());
            }
        }
    }
    Ok(())
}

/// Returns the members of a policy that a request may have.
fn writable(policy: &Value) -> Value {
    let mut body = set_members(policy);
    body.retain(|name, _| !READ_ONLY_FIELDS.contains(&name.as_str()));
    body.into()
}

/// Imports an ACL policy. Returns whether the target's policy denies everything that the source's denies. For a
/// stored source, the target's policy must also have been imported from the source's.
async fn import_acl(
    importer: &mut Importer,
    path: &str,
    ids: &Ids,
    only_paths: Option<&[String]>,
) -> Result<bool, Failure> {
    let Some(source) = importer.read_source(path).await? else { return Ok(false) };
    let there: Policy = lenient(&source);
    let original = there.text();

    let is_known = importer.journal.as_ref().is_some_and(|journal| journal.knows(path));
    if !is_known && keeps_default(importer, path, original).await? {
        if policy_text::is_old_default(original) {
            importer.note(format!(
                "{path}: it is the default policy of an old release, so this cluster keeps \
                its own, which also allows logins at the OIDC provider"
            ));
        }
        importer.settle(path);
        return Ok(true);
    }

    let names_lost_alias =
        importer.gaps.without_aliases.iter().any(|accessor| original.contains(accessor.as_str()));
    if names_lost_alias && !policy_text::denies_as_much_as("", original) {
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
    let wanted = confine_to_namespace(&rewritten.text, only_paths);
    let mut body = writable(&source);
    body["policy"] = wanted.as_str().into();

    // Compare with the target's policy, to decide whether it may be written.
    let target = importer.read_target(path).await?.unwrap_or_default();
    let here: Policy = lenient(&target);
    let present = here.text();
    let has_denies = policy_text::denies_as_much_as(present, &rewritten.text);
    // A policy in one of these three states may be overwritten, because the server or an earlier import has
    // written it, and no operator.
    let is_missing = present.is_empty() || present.starts_with(PLACEHOLDER);
    let is_outdated = present == original && present != rewritten.text;
    let is_default = path == DEFAULT && policy_text::is_unchanged_default(present);

    if wanted != present && namespaces::is_taken(importer, path, !is_missing && !is_default).await? {
        importer.gaps.policies.insert(path.trim_start_matches(namespaces::POLICIES).to_owned());
        return Ok(!importer.is_stored());
    }

    let change = if present.starts_with(PLACEHOLDER) {
        Change::New
    } else {
        importer.detect_change(path, &body, target.is_object().then_some(&target)).await?
    };
    let is_same = change == Change::New && has_members(&target, &body);
    match change {
        Change::Unchanged => return Ok(true),
        Change::Conflict | Change::DeletedHere => return Ok(false),
        Change::New if !(is_same || importer.overwrites || is_missing || is_outdated || is_default) => {
            let loss = if has_denies { "" } else { ", which denies paths that this one does not" };
            importer.skip(format!("{path}: {DIFFERS}{loss}"));
            return Ok(has_denies && !importer.is_stored());
        }
        Change::New | Change::Changed => {}
    }

    let removal = if path == DEFAULT { Removal::None } else { Removal::Delete(path.to_owned()) };
    importer.record_intent(path, removal).await?;
    if is_same {
        return importer.record_written(path, &body, &target).await.map(|()| true);
    }

    let mut request = body.clone();
    if there.cas_required || here.cas_required {
        request["cas"] = here.version.unwrap_or(-1).into();
    }
    match importer.attempt(Request::post(path, request)).await {
        Ok(()) => importer.count_written(KIND, path),
        // A placeholder also replaces the version of an earlier import, which may allow what the source no
        // longer does.
        Err(ImportError::Item(cause)) if is_missing || (change == Change::Changed && path != DEFAULT) => {
            return Ok(
                write_placeholder(importer, path, &rewritten.text, &cause).await? && !importer.is_stored()
            );
        }
        Err(error) => {
            return importer.or_skip(path, Err(error)).map(|()| has_denies && !importer.is_stored());
        }
    }

    if importer.is_stored() {
        let written = importer.read_target(path).await?.unwrap_or_default();
        importer.record_written(path, &body, &written).await?;
    }
    note_changes(importer, path, original, &rewritten, only_paths);
    if is_default {
        note_missing_defaults(importer, present, original);
    }
    Ok(true)
}

/// Reports the rules of the target's default policy that the imported one lacks. They are not added, because
/// they may have been removed on purpose.
fn note_missing_defaults(importer: &mut Importer, own: &str, imported: &str) {
    let missing = policy_text::missing_paths(own, imported).join(", ");
    if !missing.is_empty() {
        importer.note(format!(
            "{DEFAULT}: it is old or was edited, and lacks this server's rules for {missing}. Commands such as kv search \
             need them. Copy those that you want from the default policy of 'conclave dev'"
        ));
    }
}

/// Reports how a policy was rewritten for the target.
fn note_changes(
    importer: &mut Importer,
    path: &str,
    original: &str,
    rewritten: &Rewritten,
    only_paths: Option<&[String]>,
) {
    let plain = policy_text::without_recover(original);
    if plain != original {
        importer.note(format!(
            "{path}: imported without the capability recover, which this server does not have"
        ));
    }

    let merged = policy_text::without_repeated_keys(&plain);
    if merged != plain {
        importer.note(format!(
            "{path}: a rule has a key twice, so the two were merged, as Vault 1 and OpenBao do"
        ));
    }

    if rewritten.text != merged {
        importer.note(format!("{path}: rewritten for the accessors and IDs that are different here"));
    }
    if rewritten.has_moved_paths {
        importer.note(format!(
            "{path}: for entities and groups whose IDs are different here, its templates lead to other paths: \
             move their secrets. Paths that it denied by the former IDs are denied to all its holders"
        ));
    }

    let beyond = only_paths.map(|only| policy_text::beyond(&rewritten.text, only)).unwrap_or_default();
    if !beyond.is_empty() {
        importer.note(format!(
            "{path}: confined to the mounts of its namespace, without sudo, since its rules for {} would apply to the whole cluster. \
             If they should, remove only_paths from it",
            beyond.join(", ")
        ));
    }
}

/// Confines a policy to `only_paths` if the source is a namespace.
fn confine_to_namespace(text: &str, only_paths: Option<&[String]>) -> String {
    only_paths.map_or_else(|| text.to_owned(), |only| policy_text::confine(text, only))
}

/// Whether `source` is an unchanged default policy, so that the target can keep its own default policy. If a
/// namespace is involved, the target's default policy must be unchanged too.
async fn keeps_default(importer: &mut Importer, path: &str, source: &str) -> Result<bool, Failure> {
    if path != DEFAULT {
        return Ok(false);
    }

    // A default policy that lacks the rule for the OIDC provider may simply be old. But if the provider has
    // clients, the rule may have been removed on purpose, so the policy counts as changed.
    let is_old = policy_text::is_old_default(source)
        && names(&importer.source(), "identity/oidc/client").await.is_ok_and(|clients| clients.is_empty());
    if !is_old && !policy_text::is_unchanged_default(source) {
        return Ok(false);
    }

    if importer.namespace().is_none() && !importer.claims.contains_key(path) {
        return Ok(true);
    }
    let target: Policy = importer.read_target_as(path).await?.unwrap_or_default();
    Ok(policy_text::is_unchanged_default(target.text()))
}

/// Writes a stand-in for a policy that the target has refused, and reports the refusal. Returns whether the
/// stand-in was written.
async fn write_placeholder(
    importer: &mut Importer,
    path: &str,
    refused: &str,
    cause: &Cause,
) -> Result<bool, Failure> {
    if !policy_name::is_valid(path.trim_start_matches(namespaces::POLICIES)) {
        importer
            .skip(format!("{path}: {cause}: replace it there by one with another name, and import again"));
        return Ok(false);
    }

    let is_written = match policy_text::placeholder(refused) {
        Some(policy) => match importer.attempt(Request::post(path, json!({ "policy": policy }))).await {
            Err(ImportError::Fatal(failure)) => return Err(failure),
            written => written.is_ok(),
        },
        None => false,
    };

    let meanwhile =
        if is_written { " Until then, a policy of this name denies all of its paths" } else { "" };
    // With a stored source, writing the policy by hand does not help: the tokens and roles that have it are
    // imported only together with the policy.
    let otherwise = if importer.is_stored() { "" } else { ", or write it here by hand" };
    importer.skip(format!("{path}: {cause}: correct it there and import again{otherwise}.{meanwhile}"));
    Ok(is_written)
}
