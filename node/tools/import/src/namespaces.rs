//! Keeps imported namespaces apart, although the target has no namespaces. A namespace's policies are limited
//! to its own paths, and it shares no policy or mount with another.

use std::collections::{BTreeMap, BTreeSet};

use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::error::ImportError;
use crate::importer::journal::{Head, JOURNALS};
use crate::importer::{Importer, names, read_as};
use crate::json::{Texts, lenient};
use crate::mounts::{BUILT_IN, Mount};
use crate::policy_text;
use crate::responses::Policy;

pub const POLICIES: &str = "sys/policies/acl/";

/// The part of a journal's state that says what its namespace has at the target.
#[derive(Response)]
struct Claims {
    namespace: String,
    claims: Texts,
}

/// The response to a dry run of a policy.
#[derive(Response)]
struct PolicyDryRun {
    holders: Option<u64>,
}

/// Loads the policies and mounts that imports of other namespaces have claimed.
pub async fn load_claims(importer: &mut Importer) -> Result<(), Failure> {
    let (from, to) = importer.servers();
    let sources = match names(&to, JOURNALS).await {
        Err(ImportError::Item(_)) => {
            importer.note(format!(
                "{JOURNALS} cannot be listed, so it is not known whether a namespace was imported here whose tokens gain by this import"
            ));
            return Ok(());
        }
        sources => sources?,
    };

    let mut claims = BTreeMap::new();
    for name in sources.iter().filter(|name| importer.journal.as_ref().is_none_or(|own| own.name != **name)) {
        let head: Head = read_as(&to, Request::get(format!("{JOURNALS}/{name}"))).await?.unwrap_or_default();
        let state: Claims = lenient(&head.state);
        claims.extend(state.claims.iter().map(|path| (path.clone(), state.namespace.clone())));
    }

    // A claimed policy that differs from the source's is a gap. An import from storage skips this check,
    // because it compares all policies anyway.
    if !importer.is_stored() {
        for path in claims.keys() {
            let Some(name) = path.strip_prefix(POLICIES).filter(|name| *name != "default") else { continue };
            let source: Policy = read_as(&from, Request::get(path)).await.ok().flatten().unwrap_or_default();
            let target: Policy = importer.read_target_as(path).await?.unwrap_or_default();
            if target.policy != source.policy {
                importer.gaps.policies.insert(name.to_owned());
            }
        }
    }

    importer.claims = claims;
    Ok(())
}

/// Records in the journal which policies and mounts belong to this namespace. This must happen before anybody
/// can log in with them.
pub async fn claim(importer: &mut Importer) -> Result<(), Failure> {
    if importer.namespace().is_none() {
        return Ok(());
    }
    let Some(journal) = importer.writable_journal() else { return Ok(()) };

    let is_claimed =
        |path: &&String| path.starts_with(POLICIES) || (path.ends_with('/') && *path != "auth/token/");
    let paths = journal.singles.values().map(|note| &note.path).filter(is_claimed);
    let mut claims: BTreeSet<String> = paths.filter(|path| journal.knows(path)).cloned().collect();

    // Every login gets the default policy.
    let has_logins = journal.singles.values().any(|note| note.path.starts_with("auth/"));
    if has_logins {
        claims.insert(format!("{POLICIES}default"));
    }
    journal.claim(claims).await
}

/// Returns the paths at which a namespace's policies may grant access, or `None` for the root namespace. Most
/// auth and system paths are left out, because writing a user, role, entity or policy could give any right in
/// the cluster.
pub fn own_paths(importer: &Importer, mounts: [&[Mount]; 2]) -> Option<Vec<String>> {
    importer.namespace()?;
    let journal = importer.journal.as_ref()?;

    let mut paths = Vec::new();
    for folder in journal.source.folders().filter(|folder| !BUILT_IN.contains(&folder.kind.as_str())) {
        let path = &folder.path;
        // As a pattern, a path with `+` would match other mounts too.
        if path.split('/').any(|segment| segment == "+") {
            continue;
        }

        let is_here = mounts.iter().copied().flatten().any(|mount| mount.path == *path)
            || (journal.knows(path) && !importer.selection.overlaps(path));
        if is_here && !path.starts_with("auth/") {
            paths.push(format!("{path}*"));
        } else if is_here && folder.kind == "approle" {
            paths.extend(["role-id", "secret-id*"].map(|below| format!("{path}role/+/{below}")));
        }
    }

    paths.extend(policy_text::self_service_paths().map(str::to_owned));
    Some(paths)
}

/// Returns whether writing this policy would share it between a namespace and others, and reports it if so.
/// `exists` says that the target has the policy with another text.
pub async fn is_taken(importer: &mut Importer, path: &str, exists: bool) -> Result<bool, Failure> {
    let is_own = importer.journal.as_ref().is_some_and(|journal| journal.knows(path));
    let owner = match importer.claims.get(path) {
        _ if importer.overwrites && importer.selection.names(path) => return Ok(false),
        Some(namespace) => format!("the namespace {namespace}"),
        None if importer.namespace().is_none() || is_own => return Ok(false),
        None if exists || has_holders(importer, path).await? => "holders outside this namespace".to_owned(),
        None => return Ok(false),
    };

    importer.skip(format!(
        "{path}: this name is used here by {owner}, and one side would gain the other's rights: move its rules to a policy of another \
         name there, or import into another cluster. -overwrite -only={path} writes it for both"
    ));
    Ok(true)
}

/// Whether anything at the target holds this policy. Tokens and roles can name a policy that does not exist.
/// If the check is refused, holders are assumed.
async fn has_holders(importer: &Importer, path: &str) -> Result<bool, Failure> {
    let body = json!({ "policy": r#"path "*" { capabilities = ["deny"] }"#, "limit": 1 });
    let request = Request::post(path.replacen("/acl/", "/dry-run/", 1), body);
    match read_as::<PolicyDryRun>(&importer.target(), request).await {
        Err(ImportError::Item(_)) => Ok(true),
        found => Ok(found?.is_none_or(|dry_run| dry_run.holders != Some(0))),
    }
}

/// Reports the policies from outside a namespace that grant access to its mounts. They did not at the source,
/// where the paths of these mounts began with the namespace's name.
pub async fn report_reach(importer: &mut Importer, mounts: [&[Mount]; 2]) -> Result<(), Failure> {
    let mut owners = importer.claims.clone();
    if let Some(namespace) = importer.namespace() {
        let own = mounts.into_iter().flatten().filter(|mount| mount.kind != "token");
        owners.extend(own.map(|mount| (mount.path.clone(), namespace.to_owned())));
    }
    owners.retain(|path, _| path.ends_with('/'));
    if owners.is_empty() {
        return Ok(());
    }

    let listed = names(&importer.target(), POLICIES).await;
    for name in importer.or_skip(POLICIES, listed)? {
        let path = format!("{POLICIES}{name}");
        let is_own = importer.namespace().is_some()
            && importer.journal.as_ref().is_some_and(|journal| journal.knows(&path));
        if is_own || importer.claims.contains_key(&path) {
            continue;
        }

        let policy: Policy = importer.read_target_as(&path).await?.unwrap_or_default();
        let reached = owners.iter().filter(|(mount, _)| policy_text::grants_below(policy.text(), mount));
        let reached =
            Vec::from_iter(reached.map(|(mount, namespace)| format!("{mount} (there {namespace}{mount})")));
        if !reached.is_empty() {
            importer.note(format!(
                "Access may be gained by all who have the policy {name:?}: it matches mounts of a namespace, and rules for their former \
                 paths no longer apply. Deny those that they should not have: {}",
                reached.join(", ")
            ));
        }
    }
    Ok(())
}
