//! Records who wrote single values, so that offboarding can say which secrets a person knows. The authors of
//! versions are not enough for that: a value may have been promoted or copied from another secret, or the
//! version that introduced it may have been pruned.
//!
//! A value is remembered by a fingerprint, so it keeps its author through renames and rollbacks, and loses
//! the author when it is replaced.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::path::SecretPath;
use prost::Message;
use serde_json::Value as Json;

use super::expansion::{BYTES_PER_STEP, DEPTH_MAX};
use super::reference_target::present_path;
use super::{Author, Meta, Slot, whole};
use crate::records::Address;
use crate::reference_syntax;
use crate::wiped::WipedValue;

/// Maximum number of entries, and of fingerprints in all entries, because the metadata must stay small.
const ENTRIES_MAX: usize = 64;
const FINGERPRINTS_MAX: usize = 2_048;
/// Maximum number of versions of a source that are searched for the authors of its values.
const VERSIONS_MAX: usize = 64;
/// Minimum length of a value's JSON text for the value to be recognised under any key. A shorter value, such as `true`,
/// is recognised only under the same key.
const DISTINCT_BYTES_MIN: usize = 8;
/// Keeps 24 bits of a fingerprint. A fingerprint outlasts a destroyed version, so it must be too short to
/// identify a value among all possible ones.
const FINGERPRINT_MASK: u32 = 0xff_ffff;

/// The reasons why a person knows a secret, as offboarding reports them.
pub(crate) const WRITTEN: &str = "has written it";
pub(crate) const WRITTEN_ELSEWHERE: &str = "has written one of its values elsewhere";

/// The IDs of the entities that have written each key's value.
pub(crate) type KeyAuthors = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone, PartialEq, Message)]
struct ValueAuthors {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Entry>,
}

/// The values that one entity has written.
#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(string, tag = "1")]
    entity_id: String,
    /// Whether the entity wrote the values in another secret.
    #[prost(bool, tag = "2")]
    is_copied: bool,
    #[prost(uint32, repeated, tag = "3")]
    fingerprints: Vec<u32>,
}

impl ValueAuthors {
    fn from_meta(meta: &Meta) -> Self {
        Self::decode(meta.value_authors.as_slice()).unwrap_or_default()
    }

    /// Adds a value to an entity's entry. [`Self::shrink`] removes the duplicates.
    fn add(&mut self, entity_id: &str, is_copied: bool, fingerprint: u32) {
        let known = self
            .entries
            .iter_mut()
            .find(|entry| entry.entity_id == entity_id && entry.is_copied == is_copied);
        match known {
            Some(entry) => entry.fingerprints.push(fingerprint),
            None => {
                let entity_id = entity_id.to_owned();
                self.entries.push(Entry { entity_id, is_copied, fingerprints: vec![fingerprint] });
            }
        }
    }

    fn is_too_large(&self) -> bool {
        let count: usize = self.entries.iter().map(|entry| entry.fingerprints.len()).sum();
        self.entries.len() > ENTRIES_MAX || count > FINGERPRINTS_MAX
    }

    /// Removes duplicates. If the limits are exceeded, first forgets the values that are not in `current`, and then the
    /// entries that were added last.
    fn shrink(&mut self, current: &BTreeSet<u32>) {
        for entry in &mut self.entries {
            entry.fingerprints.sort_unstable();
            entry.fingerprints.dedup();
        }

        if self.is_too_large() {
            for entry in &mut self.entries {
                entry.fingerprints.retain(|fingerprint| current.contains(fingerprint));
                entry.fingerprints.truncate(FINGERPRINTS_MAX);
            }
            self.entries.retain(|entry| !entry.fingerprints.is_empty());
        }
        while self.is_too_large() {
            self.entries.pop();
        }
    }
}

/// Returns the fingerprint of each key's value. Dollar signs are ignored, because a secret with references
/// stores the same text with more of them.
fn fingerprints(ctx: &Context<'_>, fields: &Json) -> BTreeMap<String, u32> {
    let mut all = BTreeMap::new();
    for (key, value) in fields.as_object().into_iter().flatten() {
        let mut text = JsonText::of(value).into_bytes();
        text.retain(|byte| *byte != b'$');
        if text.len() < DISTINCT_BYTES_MIN {
            text.extend(key.as_bytes());
        }
        let mac = ctx.barrier.token_mac(&text);
        all.insert(key.clone(), u32::from_le_bytes([mac[0], mac[1], mac[2], mac[3]]) & FINGERPRINT_MASK);
    }
    all
}

/// Loads the fields of a version, or `null` if the version is gone or damaged. No value reaches the caller of the
/// request, so the load must not count as a read under temporary access. The record is therefore read through a cursor,
/// which is not counted.
pub(crate) fn peek(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    number: u64,
) -> Result<WipedValue, Error> {
    let key = Address::for_version(ctx.barrier, mount.uuid(), path, number).key;
    let found = ctx.view.cursor_below(&key).seek(&key)?;
    let Some((_, record)) = found.filter(|(found, _)| *found == key) else {
        return Ok(WipedValue(Json::Null));
    };
    ctx.view.spend(1 + record.sealed.len() / BYTES_PER_STEP)?;

    // A damaged version must not hold up the write that replaces it.
    let Ok(opened) = ctx.barrier.open(&key, &record.sealed) else { return Ok(WipedValue(Json::Null)) };
    Ok(WipedValue::parse(&opened.payload).unwrap_or(WipedValue(Json::Null)))
}

/// Finds a secret that has versions, by a path as `kv get` takes it.
fn find<'t>(
    ctx: &Context<'_>,
    table: &'t MountTable,
    typed: &str,
) -> Result<Option<(&'t Mount, SecretPath, Meta)>, Error> {
    let Some((mount, rest)) = table.resolve(typed).filter(|(mount, _)| mount.is_versioned()) else {
        return Ok(None);
    };
    let Ok(path) = SecretPath::parse(rest) else { return Ok(None) };
    Ok(whole::meta(ctx, mount, &path)?.map(|meta| (mount, path, meta)))
}

/// Returns the authors of `fields`, which are values of `source` or of the secrets that it inherits from.
/// `source` is a path as `kv get` takes it.
pub(crate) fn find_key_authors(
    ctx: &Context<'_>,
    table: &MountTable,
    source: &str,
    fields: &Json,
) -> Result<KeyAuthors, Error> {
    let wanted = fingerprints(ctx, fields);
    let mut authors = KeyAuthors::new();
    let mut credit = |entity_id: &String, written: BTreeSet<u32>| {
        for (key, _) in wanted.iter().filter(|(_, fingerprint)| written.contains(*fingerprint)) {
            authors.entry(key.clone()).or_default().insert(entity_id.clone());
        }
    };

    // Search the source, and then each of its ancestors.
    let mut next = find(ctx, table, source)?;
    for _ in 0..=DEPTH_MAX {
        let Some((mount, path, meta)) = next.take() else { break };
        for entry in ValueAuthors::from_meta(&meta).entries {
            credit(&entry.entity_id, BTreeSet::from_iter(entry.fingerprints));
        }

        let runs = meta.authors();
        for number in meta.numbers().rev().take(VERSIONS_MAX) {
            if let Some(author) = runs.get(number).filter(|author| !author.entity_id.is_empty()) {
                let written = fingerprints(ctx, &peek(ctx, mount, &path, number)?.0);
                credit(&author.entity_id, BTreeSet::from_iter(written.into_values()));
            }
        }

        if meta.has_references(meta.current())
            && let Some(parent) = reference_syntax::parent(&peek(ctx, mount, &path, meta.current())?.0)
        {
            next = find(ctx, table, &present_path(table, parent))?;
        }
    }
    Ok(authors)
}

/// Records the authors of values in a new version with the text `json`. Two kinds of authors are recorded: those of
/// copied values, which the slot names, and those whose last version is among the `pruned`. `meta` must still know who
/// wrote the pruned versions.
pub(super) fn note(
    ctx: &Context<'_>,
    slot: &Slot<'_>,
    meta: &mut Meta,
    (json, author): (&[u8], &Author),
    pruned: &[u64],
) -> Result<(), Error> {
    if pruned.is_empty() && slot.copied_authors.is_empty() {
        return Ok(());
    }

    // A pruned version's author needs no entry if the author is unknown, or has also written the following version or
    // the new one. That holds for most writes, which then decrypt nothing.
    let runs = meta.authors();
    let author_entity = |number: u64| runs.get(number).map_or("", |run| run.entity_id.as_str());
    let is_forgotten = |number: &&u64| {
        let entity_id = author_entity(**number);
        !entity_id.is_empty()
            && entity_id != author.entity_id.as_str()
            && entity_id != author_entity(**number + 1)
    };
    let forgotten = Vec::from_iter(pruned.iter().filter(is_forgotten).take(VERSIONS_MAX));
    if forgotten.is_empty() && slot.copied_authors.is_empty() {
        return Ok(());
    }

    let by_key = fingerprints(ctx, &WipedValue::parse(json)?.0);
    let current = BTreeSet::from_iter(by_key.values().copied());
    let mut authors = ValueAuthors::from_meta(meta);
    for (key, fingerprint) in &by_key {
        for entity_id in slot.copied_authors.get(key).into_iter().flatten() {
            authors.add(entity_id, true, *fingerprint);
        }
    }
    for &number in forgotten {
        let written = fingerprints(ctx, &peek(ctx, slot.mount, slot.path, number)?.0);
        for fingerprint in written.into_values().filter(|fingerprint| current.contains(fingerprint)) {
            authors.add(author_entity(number), false, fingerprint);
        }
    }

    authors.shrink(&current);
    meta.value_authors = authors.encode_to_vec();
    Ok(())
}

/// Returns the keys whose current value one of these entities has written, if that was recorded here, each with the reason.
pub(crate) fn keys_by(
    ctx: &Context<'_>,
    (mount, path): (&Mount, &SecretPath),
    meta: &Meta,
    entity_ids: &BTreeSet<String>,
) -> Result<BTreeMap<String, &'static str>, Error> {
    let mut keys = BTreeMap::new();
    let mut entries = ValueAuthors::from_meta(meta).entries;
    entries.retain(|entry| entity_ids.contains(&entry.entity_id));
    if entries.is_empty() {
        return Ok(keys);
    }

    for (key, fingerprint) in fingerprints(ctx, &peek(ctx, mount, path, meta.current())?.0) {
        if let Some(entry) = entries.iter().find(|entry| entry.fingerprints.contains(&fingerprint)) {
            keys.insert(key, if entry.is_copied { WRITTEN_ELSEWHERE } else { WRITTEN });
        }
    }
    Ok(keys)
}
