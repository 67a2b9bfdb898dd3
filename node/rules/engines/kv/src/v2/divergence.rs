//! After a promotion, describes how a secret at the old site differs from the present one. The two sites may have given
//! the same number to different versions.

use conclave_kernel::Error;
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::{DivergedSecret, SecretPair};

use super::Meta;
use crate::records;

/// Describes the changes that only the old site made to a secret. Returns `None` if the present secret lacks
/// none of them.
pub fn describe(pair: &SecretPair<'_>) -> Result<Option<DivergedSecret>, Error> {
    let path = records::secret_path(pair.sealed_path)?.as_str().to_owned();
    let with_change =
        |change: &str| DivergedSecret { change: change.to_owned(), ..DivergedSecret::default() };
    let found = match pair.old {
        None => {
            let verb = if pair.kind == Kind::KvV1 { "delete" } else { "metadata delete" };
            Some(DivergedSecret { deletions: vec![verb.to_owned()], ..with_change("deleted") })
        }
        Some(_) if pair.kind == Kind::KvV1 => {
            Some(DivergedSecret { has_lost_value: true, ..with_change("written") })
        }
        Some(old) => {
            let present = pair.present.map(Meta::from_payload).transpose()?;
            compare_versions(&Meta::from_payload(old)?, present.as_ref(), pair.cut_ms)
        }
    };
    Ok(found.map(|found| DivergedSecret { path, ..found }))
}

/// Compares the metadata of a KV v2 secret at the two sites. The reported author is that of the newest lost
/// version.
fn compare_versions(old: &Meta, present: Option<&Meta>, cut_ms: u64) -> Option<DivergedSecret> {
    // Sort the old site's versions by how they differ. `taken` has the numbers that the present
    // secret has given to other versions.
    let [mut written, mut taken, mut destroyed, mut deleted, mut readable]: [Vec<u64>; 5] =
        Default::default();
    for version in old.versions() {
        let is_pruned = present.is_some_and(|present| version.number < present.oldest_version);
        let numbers = match present.and_then(|present| present.version(version.number)) {
            None if is_pruned && version.created_ms <= cut_ms => continue,
            None => &mut written,
            Some(here) if here.created_ms != version.created_ms => &mut taken,
            Some(here) if here.destroyed => continue,
            Some(_) if version.destroyed => &mut destroyed,
            Some(here) if here.deletion_ms.is_some() == version.deletion_ms.is_some() => continue,
            Some(_) if version.deletion_ms.is_some() => &mut deleted,
            Some(_) => &mut readable,
        };
        numbers.push(version.number);
    }

    let newest = written.last().max(taken.last());
    let by = newest.and_then(|number| old.authors().get(*number).map(|author| author.actor.clone()));
    let has_lost_value = newest.is_some();

    // These arguments of `conclave kv` repeat the old site's deletions.
    let mut deletions = Vec::new();
    for (verb, numbers) in [("destroy", &destroyed), ("delete", &deleted)] {
        if !numbers.is_empty() {
            let list = Vec::from_iter(numbers.iter().map(u64::to_string)).join(",");
            deletions.push(format!("{verb} -versions={list}"));
        }
    }

    let kinds = [
        (taken, "written (not the same as here)"),
        (written, "written"),
        (destroyed, "destroyed"),
        (deleted, "deleted"),
        (readable, "not deleted"),
    ];
    let mut changes: Vec<_> = kinds
        .iter()
        .filter_map(|(numbers, what)| Some(format!("{} {what}", version_list(numbers)?)))
        .collect();
    if present.map_or(changes.is_empty(), |present| has_other_metadata(old, present)) {
        changes.push("other metadata".to_owned());
    }
    if present.is_none() && old.versions().any(|version| version.created_ms < cut_ms) {
        changes.push("here it is deleted, or has another path".to_owned());
    }

    if changes.is_empty() {
        return None;
    }
    Some(DivergedSecret { path: String::new(), change: changes.join("; "), by, has_lost_value, deletions })
}

/// Whether the two sites differ in anything besides the versions and their states.
fn has_other_metadata(old: &Meta, present: &Meta) -> bool {
    let settings = |meta: &Meta| {
        (
            meta.max_versions,
            meta.cas_required,
            meta.metadata_cas_required,
            meta.delete_version_after_s,
            meta.expires_ms,
        )
    };
    let details = |meta: &Meta| {
        meta.details().ok().map(|details| (details.labels, details.description, details.settings))
    };

    // A different current version is a change of its own only if newer versions do not explain it.
    let is_pinned = old.current() != old.current_version;
    let has_same_newest = old.current_version == present.current_version;
    let has_other_pin = old.current() != present.current() && (is_pinned || has_same_newest);

    settings(old) != settings(present)
        || details(old) != details(present)
        || old.custom_metadata != present.custom_metadata
        || old.resource_policy != present.resource_policy
        || old.replicas != present.replicas
        || has_other_pin
}

/// Names a list of versions for the report. Returns `None` for an empty list.
fn version_list(numbers: &[u64]) -> Option<String> {
    match numbers {
        [] => None,
        [only] => Some(format!("version {only}")),
        [first, .., last] => Some(format!("{} versions from {first} to {last}", numbers.len())),
    }
}
