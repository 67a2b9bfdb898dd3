//! The values that a person knows when they leave, and the keys that still have one of them.
//!
//! The values are remembered as keyed hashes, because versions are pruned long before the last key is replaced. So a key
//! leaves the list when its value changes, and returns with a rollback or a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::Continue;

use conclave_access::policy::Caller;
use conclave_api::guarded::is_placeholder;
use conclave_api::review::KnownKeys;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, MountTable};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::key_changes::may_compare;
use crate::reference_syntax::{self, ALL_KEYS};
use crate::search::versions_by;
use crate::store::{Location, Secret};
use crate::v2::guards;
use crate::v2::leaked::is_erased;
use crate::v2::value_authors::{self, WRITTEN, WRITTEN_ELSEWHERE, peek};
use crate::wiped::WipedValue;
use crate::{envelope, references, rights};

/// Maximum number of a secret's versions whose values are remembered, starting at the newest.
const VERSIONS_MAX: usize = 32;
/// Maximum size of all that is remembered about one person, in bytes.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of values that are remembered of one secret, so that they fit into a record.
const HASHES_MAX: usize = 10_000;
/// Minimum length of a value's JSON text for the value to be recognised under any key, and in any secret.
const DISTINCT_BYTES_MIN: usize = 16;
const SAME_VALUE: &str = "knows one of its values from another secret";

/// Tells from a key's name and value whether it is a secret (`true`) or a setting (`false`), or `None` if that is unclear. The
/// server supplies the rule that scans use.
pub type IsSecret = fn(&str, &Json) -> Option<bool>;

/// The values of one secret that a person knows.
#[derive(Serialize, Deserialize)]
pub struct KnownSecret {
    /// The secret's path at that time, as `kv get` takes it.
    path: String,
    reason: String,
    hashes: BTreeSet<u64>,
}

impl KnownSecret {
    /// Returns about the size as JSON.
    pub fn bytes(&self) -> usize {
        48 + self.path.len() + self.reason.len() + 21 * self.hashes.len()
    }
}

/// One key of a version.
struct Field {
    key: String,
    hash: u64,
    is_distinct: bool,
    is_secret: Option<bool>,
    /// For a guarded key, the only entity that knows the value.
    guarded_by: Option<String>,
}

pub struct KnownValues<'a> {
    table: &'a MountTable,
    is_secret: IsSecret,
    /// Versions that were written after this time are not known.
    until_ms: u64,
    by_path: BTreeMap<String, KnownSecret>,
    bytes: usize,
    /// Whether there was no room for some values.
    pub is_partial: bool,
}

impl<'a> KnownValues<'a> {
    pub fn new(table: &'a MountTable, is_secret: IsSecret, until_ms: u64, secrets: Vec<KnownSecret>) -> Self {
        let by_path = secrets.into_iter().map(|secret| (secret.path.clone(), secret)).collect();
        Self { table, is_secret, until_ms, by_path, bytes: 0, is_partial: false }
    }

    pub fn into_secrets(self) -> impl Iterator<Item = KnownSecret> {
        self.by_path.into_values()
    }

    /// Adds the values of a secret that the person could read, or those of one key for `PATH#KEY`. The person could also read
    /// the history, unless only a key was shared.
    pub fn add_readable(&mut self, ctx: &Context<'_>, row: &str, reason: &str) -> Result<(), Error> {
        let (found, only) = match (self.find(ctx, row)?, row.rsplit_once('#')) {
            (None, Some((path, key))) => (self.find(ctx, path)?, Some(key)),
            (found, _) => (found, None),
        };
        let Some(secret) = found else { return Ok(()) };

        let mut numbers = secret.stored_versions();
        if let Some(meta) = &secret.meta {
            // If all versions of that time are pruned, the oldest one is the closest.
            let is_old =
                |number: &&u64| meta.version(**number).is_some_and(|one| one.created_ms <= self.until_ms);
            numbers.truncate(numbers.iter().filter(is_old).count().max(1));
        }

        let mut hashes = Vec::new();
        for number in numbers.into_iter().rev().take(VERSIONS_MAX) {
            if self.is_partial {
                return Ok(());
            }
            let is_known =
                |field: &Field| field.guarded_by.is_none() && only.is_none_or(|key| field.key == key);
            hashes.extend(
                self.fields(ctx, &secret, number)?.into_iter().filter(is_known).map(|field| field.hash),
            );
        }
        self.add(&secret, reason, hashes);
        Ok(())
    }

    /// Adds the values that these entities have brought into any secret. `reasons` has the secrets that they are already
    /// known to have written, or that have a copy of such a value.
    pub fn add_written(
        &mut self,
        ctx: &Context<'_>,
        entity_ids: &BTreeSet<String>,
        reasons: &BTreeMap<String, &'static str>,
    ) -> Result<(), Error> {
        each_secret(ctx, self.table, |secret| {
            let hashes = self.written_hashes(ctx, &secret, entity_ids)?;
            if !hashes.is_empty() {
                self.add(&secret, reasons.get(&secret.shown()).copied().unwrap_or(WRITTEN), hashes);
            }
            Ok(())
        })?;

        let all = BTreeSet::from_iter(self.by_path.values().flat_map(|known| known.hashes.iter().copied()));
        for (path, reason) in reasons {
            let Some(secret) = self.find(ctx, path)?.filter(|secret| self.known_at(secret).is_none()) else {
                continue;
            };
            let mut copied =
                Vec::from_iter(self.current_fields(ctx, &secret)?.into_iter().map(|field| field.hash));
            copied.retain(|hash| all.contains(hash));
            if *reason == WRITTEN_ELSEWHERE && !copied.is_empty() {
                self.add(&secret, reason, copied);
            } else {
                self.add_readable(ctx, path, reason)?;
            }
        }
        Ok(())
    }

    /// Adds a secret that the audit logs show as read, unless its values are known for another reason. Returns whether the path
    /// is one of a secret that is gone.
    pub fn add_read(&mut self, ctx: &Context<'_>, path: &str) -> Result<bool, Error> {
        match self.find(ctx, path)? {
            Some(secret) if self.known_at(&secret).is_none() => self.add_readable(ctx, path, "has read")?,
            Some(_) => {}
            None => return Ok(Location::find(self.table, path).is_ok()),
        }
        Ok(false)
    }

    fn written_hashes(
        &self,
        ctx: &Context<'_>,
        secret: &Secret<'_>,
        entity_ids: &BTreeSet<String>,
    ) -> Result<Vec<u64>, Error> {
        let mut hashes = Vec::new();
        let Some(meta) = &secret.meta else { return Ok(hashes) };

        let stored = secret.stored_versions();
        for &number in versions_by(secret, entity_ids).iter().rev().take(VERSIONS_MAX) {
            let before = if stored.contains(&(number - 1)) {
                self.fields(ctx, secret, number - 1)?
            } else {
                Vec::new()
            };
            let before = BTreeSet::from_iter(before.into_iter().map(|field| field.hash));
            let fields =
                self.fields(ctx, secret, number)?.into_iter().filter(|field| field.guarded_by.is_none());
            hashes.extend(fields.map(|field| field.hash).filter(|hash| !before.contains(hash)));
        }

        let credited = value_authors::keys_by(ctx, (secret.mount, &secret.path), meta, entity_ids)?;
        if !credited.is_empty() || meta.live_guards(ctx.now_ms).next().is_some() {
            for field in self.current_fields(ctx, secret)? {
                let is_known = field
                    .guarded_by
                    .as_ref()
                    .map_or(credited.contains_key(&field.key), |id| entity_ids.contains(id));
                if is_known {
                    hashes.push(field.hash);
                }
            }
        }
        Ok(hashes)
    }

    /// Remembers values of a secret. The first of `hashes` are kept if there are too many.
    fn add(&mut self, secret: &Secret<'_>, reason: &str, hashes: Vec<u64>) {
        self.is_partial |= self.bytes >= BYTES_MAX;
        if self.is_partial {
            return;
        }

        let path = secret.shown();
        let new = || KnownSecret { path: secret.shown(), reason: reason.to_owned(), hashes: BTreeSet::new() };
        let known = self.by_path.entry(path).or_insert_with(new);
        for hash in hashes {
            if known.hashes.len() < HASHES_MAX {
                known.hashes.insert(hash);
            }
        }
        self.bytes += known.bytes();
    }

    /// Returns, by path, the keys that still have a known value. Every secret that the person knew has an entry, if the caller
    /// may compare its versions.
    pub fn remaining(
        &self,
        ctx: &Context<'_>,
        caller: &Caller,
    ) -> Result<BTreeMap<String, KnownKeys>, Error> {
        // A value counts in other secrets too, but only if the caller may read where it came from. Otherwise they could
        // write guesses, and see which are listed.
        let mut comparable = BTreeSet::new();
        for known in self.by_path.values() {
            let is_readable = caller.acl().is_unlimited()
                || self
                    .find(ctx, &known.path)?
                    .is_some_and(|secret| rights::may_read(caller, &secret, "data"));
            if is_readable {
                comparable.extend(known.hashes.iter().copied());
            }
        }

        let mut remaining = BTreeMap::new();
        each_secret(ctx, self.table, |secret| {
            let known = self.known_at(&secret);
            let finds_copies = !comparable.is_empty() && rights::may_read(caller, &secret, "data");
            let is_shown = rights::may_name(caller, &secret) && may_compare(caller, (&secret).into());
            if !is_shown || (known.is_none() && !finds_copies) {
                return Ok(());
            }

            let fields = self.current_fields(ctx, &secret)?;
            // Where no key looks like a secret, any of the unclear ones may be the reason for storing them.
            let counts_unclear = fields.iter().all(|field| field.is_secret != Some(true));
            let mut row = KnownKeys {
                reason: known.map_or(SAME_VALUE, |known| known.reason.as_str()).to_owned(),
                deleted: secret.readable_version(ctx.now_ms).is_none(),
                ..KnownKeys::default()
            };
            for field in fields {
                let is_own = known.is_some_and(|known| known.hashes.contains(&field.hash));
                let is_copy = finds_copies && field.is_distinct && comparable.contains(&field.hash);
                if (is_own || is_copy) && field.is_secret.unwrap_or(counts_unclear) {
                    row.keys.push(field.key);
                } else if is_own {
                    row.settings.push(field.key);
                }
            }
            if known.is_some() || !row.keys.is_empty() {
                remaining.insert(secret.shown(), row);
            }
            Ok(())
        })?;
        Ok(remaining)
    }

    fn find(&self, ctx: &Context<'_>, typed: &str) -> Result<Option<Secret<'a>>, Error> {
        references::find(ctx, self.table, typed)
    }

    /// Returns what is known of a secret, also if it has been moved since.
    fn known_at(&self, secret: &Secret<'_>) -> Option<&KnownSecret> {
        let own = self.by_path.get(&secret.shown());
        own.or_else(|| secret.former_paths().iter().rev().find_map(|path| self.by_path.get(path)))
    }

    fn current_fields(&self, ctx: &Context<'_>, secret: &Secret<'_>) -> Result<Vec<Field>, Error> {
        secret.readable_version(ctx.now_ms).map_or(Ok(Vec::new()), |number| self.fields(ctx, secret, number))
    }

    /// Returns the keys to which a version gives a value of its own. A version that a client has encrypted has the one key `*`.
    fn fields(&self, ctx: &Context<'_>, secret: &Secret<'_>, number: u64) -> Result<Vec<Field>, Error> {
        let mut all = peek(ctx, secret.mount, &secret.path, number)?;
        if !secret.mount.is_versioned() || (all.0.is_null() && secret.mount.is_upgrading()) {
            // A damaged secret must not hold up an offboarding.
            all = secret.read(ctx, number).and_then(|text| WipedValue::parse(&text)).unwrap_or(all);
        }
        if envelope::has_marks(&all.0) {
            return Ok(vec![Field { is_secret: Some(true), ..self.field(ctx, ALL_KEYS, &all.0) }]);
        }

        let has_references = secret.meta.as_ref().is_some_and(|meta| meta.has_references(number));
        let mut fields = Vec::new();
        for (key, value) in all.0.as_object().into_iter().flatten() {
            if value.as_str().is_some_and(is_placeholder) {
                let Some(found) = guards::find(ctx, secret.mount, &secret.path, key)? else { continue };
                let field = self.field(ctx, key, &WipedValue(found.value.expose().as_str().into()).0);
                fields.push(Field { is_secret: Some(true), guarded_by: Some(found.set_by_entity), ..field });
                continue;
            }

            // The target of a reference is listed by itself. Only the text around it can be a secret of this key.
            let is_built = has_references && !reference_syntax::references(value).is_empty();
            let has_own_value = !is_built || (self.is_secret)("", value) == Some(true);
            if has_own_value && !value.is_null() && !is_erased(value) {
                fields.push(self.field(ctx, key, value));
            }
        }
        Ok(fields)
    }

    /// Dollar signs do not count, because a secret with references stores the same text with more of them.
    fn field(&self, ctx: &Context<'_>, key: &str, value: &Json) -> Field {
        let mut text = JsonText::of(value).into_bytes();
        text.retain(|byte| *byte != b'$');
        let mac = ctx.barrier.token_mac(&text);
        Field {
            key: key.to_owned(),
            hash: u64::from_le_bytes(*mac.first_chunk().expect("a MAC has more than eight bytes")),
            is_distinct: text.len() >= DISTINCT_BYTES_MIN,
            is_secret: (self.is_secret)(key, value),
            guarded_by: None,
        }
    }
}

fn each_secret(
    ctx: &Context<'_>,
    table: &MountTable,
    mut visit: impl FnMut(Secret<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    for mount in table.iter().filter(|mount| mount.is_kv()) {
        Location { mount, path: None }.each(ctx, None, |secret| visit(secret).map(Continue))?;
    }
    Ok(())
}
