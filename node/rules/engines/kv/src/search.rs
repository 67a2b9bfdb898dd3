//! Searches all secrets: for a text, by age and use, for a value, or for those that given callers may read. No response
//! contains a value.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_access::policy::Caller;
use conclave_access::policy::iam::Action;
use conclave_api::kv::{
    FolderRequest, SecretMatch, SecretMatches, SecretReport, SecretReportRequest, SecretSearchRequest,
    SecretUsage, ValueMatch, ValueState,
};
use conclave_kernel::backend::read_rights::ReadRights as _;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::sorted_page::{ROWS_MAX, Rows, SortedPage};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, MountTable, Reply};
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::last_read::{self, HOUR_MS};
use crate::references::{self, Rights};
use crate::rights::Place;
use crate::store::{Location, Secret};
use crate::v2::value_authors::{self, WRITTEN, WRITTEN_ELSEWHERE};
use crate::v2::{Meta, value};
use crate::wiped::WipedValue;
pub use crate::wiped::has_text;
use crate::{rights, trashed};

/// Maximum number of words in a search, because each word is looked for in every name.
const WORDS_MAX: usize = 16;
/// Minimum length of a value that is also found as part of a field, in bytes. A shorter value would be part
/// of too many fields, so it must match a whole one.
const PART_BYTES_MIN: usize = 8;

/// The secrets that a caller may list: all of them, or those at and below the request's field `path`.
pub struct Scope<'a> {
    pub(crate) caller: &'a Caller,
    table: &'a MountTable,
    only: Option<Location<'a>>,
}

impl<'a> Scope<'a> {
    pub fn of(
        caller: &'a Caller,
        table: &'a MountTable,
        request: &Map<String, Value>,
    ) -> Result<Self, Error> {
        let path = FolderRequest::parse(request)?.path.filter(|path| !path.is_empty());
        Ok(Self { caller, table, only: path.map(|path| Location::find(table, &path)).transpose()? })
    }

    /// Returns the mounts or the folder to search, as far as the caller can reach them.
    pub(crate) fn locations(&self) -> Vec<Location<'a>> {
        let mut locations = match &self.only {
            Some(only) => vec![only.clone()],
            None => self
                .table
                .iter()
                .filter(|mount| mount.is_kv())
                .map(|mount| Location { mount, path: None })
                .collect(),
        };
        locations.retain(|location| rights::reaches(self.caller, location.mount));
        locations
    }

    /// Calls `visit` with each secret in the scope that the caller may list.
    fn each(
        &self,
        ctx: &Context<'_>,
        mut visit: impl FnMut(Secret<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.locations().iter().try_for_each(|location| self.each_at(ctx, location, &mut visit))
    }

    fn each_at(
        &self,
        ctx: &Context<'_>,
        location: &Location<'_>,
        mut visit: impl FnMut(Secret<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let visit = |secret: Secret<'_>| {
            if rights::may_name(self.caller, &secret) {
                visit(secret)?;
            }
            Ok(ControlFlow::Continue(()))
        };
        location.each(ctx, None, visit).map(drop)
    }

    /// Whether the caller may read the secret in at least one of these folders of the API.
    fn may_read(&self, secret: &Secret<'_>, folders: &[&str]) -> bool {
        folders.iter().any(|folder| rights::may_read(self.caller, secret, folder))
    }

    /// `sys/secrets/search`: searches the paths, field names and custom metadata of secrets, ignoring case.
    pub fn search(
        &self,
        ctx: &Context<'_>,
        request: &Map<String, Value>,
    ) -> Result<Reply<SecretMatches>, Error> {
        let search = SecretSearchRequest::parse(request)?;
        let text = search.text.to_lowercase();
        let words: Vec<&str> =
            if search.words { text.split_whitespace().collect() } else { vec![text.as_str()] };
        if words.iter().all(|word| word.is_empty()) {
            return Err(Error::invalid("missing text"));
        }
        if words.len() > WORDS_MAX {
            return Err(Error::invalid(format!("search for at most {WORDS_MAX} words")));
        }

        let mut page = SortedPage::parse(request)?;
        let has_text = |found: &str| {
            let found = found.to_lowercase();
            words.iter().any(|word| found.contains(*word))
        };
        self.each(ctx, |secret| {
            // Collect what matches any word, as far as the caller may see it.
            let mut field_names = Vec::new();
            let version = secret.readable_version(ctx.now_ms);
            if let Some(number) = version
                && self.may_read(&secret, &["data", "subkeys"])
            {
                let names: Option<BTreeMap<String, IgnoredAny>> =
                    serde_json::from_slice(&secret.read(ctx, number)?).unwrap_or_default();
                field_names.extend(names.unwrap_or_default().into_keys().filter(|name| has_text(name)));
            }

            let all_labels = secret.meta.iter().flat_map(|meta| &meta.custom_metadata);
            let mut labels: BTreeMap<_, _> =
                all_labels.filter(|(name, label)| has_text(name) || has_text(label)).collect();
            // The right to read the data suffices, because that read returns the custom metadata too.
            if !labels.is_empty() && !self.may_read(&secret, &["metadata", "data"]) {
                labels.clear();
            }

            // The secret is a result only if every word matches somewhere.
            let in_name = has_text(secret.path.as_str());
            let has_word = |word: &&str| {
                let is_in = |found: &str| found.to_lowercase().contains(*word);
                (in_name && is_in(secret.path.as_str()))
                    || field_names.iter().any(|name| is_in(name))
                    || labels.iter().any(|(name, label)| is_in(name) || is_in(label))
            };
            if words.iter().all(has_word) {
                let path = secret.shown();
                page.add(path.clone(), || SecretMatch {
                    path,
                    in_name,
                    fields: field_names,
                    custom_metadata: labels
                        .into_iter()
                        .map(|(name, label)| (name.clone(), label.clone()))
                        .collect(),
                    deleted: version.is_none(),
                });
            }
            Ok(())
        })?;

        let Rows { rows, total, next } = page.into_rows();
        Ok(Reply::of(&SecretMatches { secrets: rows, total, next }))
    }

    /// `sys/secrets/report`: reports when secrets were last written and read.
    pub fn report(
        &self,
        ctx: &Context<'_>,
        request: &Map<String, Value>,
    ) -> Result<Reply<SecretReport>, Error> {
        let filter = SecretReportRequest::parse(request)?;
        let before_ms = |age_s: u64| ctx.now_ms.saturating_sub(age_s.saturating_mul(1_000));
        let written_before_ms = filter.older_than.get()?.map(before_ms);
        let read_before_ms = filter.unread_for.get()?.map(before_ms);
        let noted_since_ms = last_read::noted_since_ms(ctx)?.unwrap_or(ctx.now_ms);

        let mut page = SortedPage::parse(request)?;
        let mut ageless = 0_u64;
        self.each(ctx, |secret| {
            if secret.meta.is_some() && !self.may_read(&secret, &["metadata", "data"]) {
                return Ok(());
            }

            let written_ms = secret.meta.as_ref().map(Meta::written_ms);
            ageless += u64::from(written_ms.is_none());
            if written_before_ms
                .is_some_and(|before_ms| written_ms.is_none_or(|written_ms| written_ms > before_ms))
            {
                return Ok(());
            }

            let mut read_ms = last_read::load(ctx, secret.mount, &secret.path)?;
            // A primary is in use as long as one of its replicas is.
            if secret.meta.as_ref().is_some_and(|meta| !meta.replicas.is_empty()) {
                for mount in secret.other_regions(ctx, self.table)? {
                    read_ms = read_ms.max(last_read::load(ctx, &mount, &secret.path)?);
                }
            }

            // People delete the secrets that this report lists, so in doubt a secret counts as read. A recorded read
            // counts as made at the end of its hour. A secret without one counts as read when the recording of reads
            // began.
            let may_be_read_ms = read_ms.map_or(noted_since_ms, |hour_ms| hour_ms + HOUR_MS);
            let created_ms = secret.meta.as_ref().map_or(0, |meta| meta.created_ms);
            if read_before_ms.is_some_and(|before_ms| may_be_read_ms.max(created_ms) > before_ms) {
                return Ok(());
            }

            let path = secret.shown();
            page.add(path.clone(), || {
                let meta = secret.meta.as_ref();
                let author = match meta {
                    Some(meta) if self.may_read(&secret, &["metadata"]) => meta.author(meta.current()),
                    _ => None,
                };
                SecretUsage {
                    path,
                    version: meta.map(Meta::current),
                    deleted: secret.readable_version(ctx.now_ms).is_none(),
                    written_time: written_ms.map(time_text),
                    written_by: author.map(|author| author.actor),
                    last_read_hour: read_ms.map(time_text),
                }
            });
            Ok(())
        })?;

        let mut warnings = Vec::new();
        let since = time_text(noted_since_ms / 1_000 * 1_000);
        if read_before_ms.is_some_and(|before_ms| before_ms < noted_since_ms) {
            warnings.push(format!(
                "Reads are recorded only since {since}, so no secret is known to be unread for that long"
            ));
        }
        if written_before_ms.is_some() && ageless > 0 {
            warnings
                .push(format!("Secrets in mounts without versions have no age, and are left out: {ageless}"));
        }

        let Rows { rows, total, next } = page.into_rows();
        let report = SecretReport { secrets: rows, reads_noted_since: since, total, next };
        Ok(Reply { warnings, ..Reply::of(&report) })
    }

    /// Returns the secrets that at least one of `callers` could read. If they can get only single keys of a secret,
    /// through shares or by inheritance, these are listed as `PATH#KEY`.
    pub fn readable_by(
        &self,
        ctx: &Context<'_>,
        callers: &[Caller],
        request: &Map<String, Value>,
    ) -> Result<Rows<String>, Error> {
        let mut page = SortedPage::parse(request)?;
        let mut shared = BTreeMap::<_, BTreeSet<String>>::new();
        let mut inherited = BTreeMap::<_, BTreeSet<String>>::new();
        for caller in callers {
            let rights = Rights { caller, table: self.table };
            for (api_path, key) in caller.acl().named_keys() {
                let shared_key = self.table.resolve_path(api_path).with_key(key);
                if let Some(typed) = shared_key.path_of_values()
                    && rights.may_resolve(ctx, &shared_key)?
                {
                    shared.entry(typed).or_default().insert(key.to_owned());
                }
            }
            for (typed, key) in references::inherited_keys(ctx, &rights)? {
                inherited.entry(typed).or_default().insert(key);
            }
        }

        self.each(ctx, |secret| {
            let path = secret.shown();
            // The names of shared keys come from policies, but those of inherited keys come from the secret itself.
            // If the searcher may read neither its data nor its subkeys, list only the secret's path.
            let has_hidden_keys =
                inherited.contains_key(&path) && !self.may_read(&secret, &["data", "subkeys"]);
            if has_hidden_keys || callers.iter().any(|caller| rights::could_read(caller, &secret)) {
                page.add(path.clone(), || path);
                return Ok(());
            }

            let keys = shared.get(&path).into_iter().chain(inherited.get(&path)).flatten();
            for key in BTreeSet::from_iter(keys) {
                let row = format!("{path}#{key}");
                page.add(row.clone(), || row);
            }
            Ok(())
        })?;
        Ok(page.into_rows())
    }

    /// Returns the secrets whose values these entities know, each with the reason. Either the entities wrote the
    /// values, or `others` gives a reason for the secret's present path or for a former one.
    pub fn known_to(
        &self,
        ctx: &Context<'_>,
        entity_ids: &BTreeSet<String>,
        others: &BTreeMap<String, &'static str>,
    ) -> Result<BTreeMap<String, &'static str>, Error> {
        let mut known = BTreeMap::new();
        let mut written = BTreeSet::new();
        self.each(ctx, |secret| {
            let path = secret.shown();
            let mut reason =
                secret.former_paths().iter().chain([&path]).find_map(|path| others.get(path).copied());
            let is_readable = self.may_read(&secret, &["data"]);
            for number in versions_by(&secret, entity_ids) {
                reason.get_or_insert(WRITTEN);
                if is_readable {
                    written.extend(field_hashes(ctx, &secret.read(ctx, number)?)?);
                }
            }
            if reason.is_none()
                && is_readable
                && let Some(meta) = &secret.meta
            {
                let keys = value_authors::keys_by(ctx, (secret.mount, &secret.path), meta, entity_ids)?;
                reason = keys.into_values().next();
            }

            if let Some(reason) = reason {
                known.insert(path, reason);
            }
            Ok(())
        })?;
        written.extend(self.hashes_in_trash(ctx, entity_ids)?);

        // If a client has copied a value, the copy has another author. So also search all current versions for the
        // values that the entities wrote.
        self.each(ctx, |secret| {
            if written.is_empty() {
                return Ok(());
            }
            let Some(number) = secret.readable_version(ctx.now_ms) else { return Ok(()) };
            if self.may_read(&secret, &["data"])
                && field_hashes(ctx, &secret.read(ctx, number)?)?.iter().any(|hash| written.contains(hash))
            {
                known.entry(secret.shown()).or_insert(WRITTEN_ELSEWHERE);
            }
            Ok(())
        })?;
        Ok(known)
    }

    /// Returns the [`field_hashes`] of the versions that these entities wrote in secrets that are in the
    /// trash.
    fn hashes_in_trash(
        &self,
        ctx: &Context<'_>,
        entity_ids: &BTreeSet<String>,
    ) -> Result<Vec<String>, Error> {
        let mut hashes = Vec::new();
        for Location { mount, path } in self.locations() {
            trashed::each(ctx, (mount, path.as_ref()), None, |path, entries| {
                for entry in &entries {
                    let secret = Secret::from_trash_entry(ctx, mount, &path, &entry.value)?;
                    let numbers = versions_by(&secret, entity_ids);
                    if numbers.is_empty() || !self.may_read(&secret, &["data"]) {
                        continue;
                    }
                    for (number, json) in entry.value.load(ctx, mount)?.versions {
                        if numbers.contains(&number) {
                            hashes.extend(field_hashes(ctx, &json)?);
                        }
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(hashes)
    }

    /// Maps each former path of a moved secret to the present paths of the secrets that had it. At most
    /// [`ROWS_MAX`] moves are returned.
    pub fn moved(&self, ctx: &Context<'_>) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let mut moved = BTreeMap::<_, Vec<_>>::new();
        let mut rows_left = ROWS_MAX;
        self.each(ctx, |secret| {
            for former in secret.former_paths().iter().take(rows_left) {
                moved.entry(former.clone()).or_default().push(secret.shown());
                rows_left -= 1;
            }
            Ok(())
        })?;
        Ok(moved)
    }

    /// Adds to `page` the versions that hold the value `wanted`, including deleted versions and those in the
    /// trash.
    pub fn find_value(
        &self,
        ctx: &Context<'_>,
        wanted: &str,
        page: &mut SortedPage<ValueMatch>,
    ) -> Result<(), Error> {
        let mac_of = |bytes: &[u8]| ctx.barrier.token_mac(bytes);
        let mac_of_json = |fields: &WipedValue| mac_of(&JsonText::of(&fields.0).into_bytes());

        // A cloud's client gets the whole value, so the value may have leaked as JSON in any layout, or in
        // base64.
        let as_object = WipedValue::parse(wanted.as_bytes())
            .ok()
            .filter(|parsed| parsed.0.is_object())
            .map(|parsed| mac_of_json(&parsed));
        let unwrapped = Zeroizing::new(wanted.replace(['\r', '\n'], ""));
        let as_base64 =
            STANDARD.decode(&*unwrapped).ok().map(|bytes| mac_of(Zeroizing::new(bytes).trim_ascii()));
        let mac = mac_of(wanted.as_bytes());

        let mut examine = |secret: &Secret<'_>, number: u64, value: value::Value, trash_id: Option<&str>| {
            // Even a match of the whole value confirms a guess, so an explicit denial hides the secret.
            if Place::from(secret).is_denied(self.caller, &[Action::GetSecretValue]) {
                return Ok(());
            }

            let is_readable = secret.is_readable(number, ctx.now_ms);
            // A caller who may not read the secret could guess it piece by piece, from partial matches or
            // from the timing of a comparison that ends early. So for such a caller, only keyed hashes of
            // whole values are compared.
            let finds_parts = wanted.len() >= PART_BYTES_MIN && self.may_read(secret, &["data"]);
            let holds = |found: &str| {
                if finds_parts { found.contains(wanted) } else { mac_of(found.trim().as_bytes()) == mac }
            };

            let parsed = WipedValue::parse(&value.json)?;
            let bytes = value.bytes()?;
            let is_whole = as_object.is_some_and(|mac| mac == mac_of_json(&parsed))
                || as_base64.is_some_and(|mac| mac == mac_of(bytes.trim_ascii()))
                || match str::from_utf8(&bytes) {
                    // The JSON text is searched only if the wanted value contains a quote, and so may be a piece of
                    // JSON. Other values could match the mere name of a field.
                    Ok(text) => wanted.contains('"') && holds(text),
                    Err(_) => bytes.utf8_chunks().any(|chunk| finds_parts && holds(chunk.valid())),
                };

            // Report the fields that hold the value. A match of the whole secret reports all its fields.
            let fields =
                parsed.0.as_object().into_iter().flatten().filter(|(_, field)| has_text(field, &holds));
            let mut names: Vec<&String> = fields.map(|(name, _)| name).collect();
            // Of a guarded key, only the whole value is compared, for every caller.
            for guard in secret.meta.iter().flat_map(|meta| meta.live_guards(ctx.now_ms)) {
                if trash_id.is_none()
                    && secret.readable_version(ctx.now_ms) == Some(number)
                    && let Some(found) = crate::v2::guards::find(ctx, secret.mount, &secret.path, &guard.key)?
                    && found.value.matches(wanted.as_bytes())
                {
                    names.push(&guard.key);
                }
            }
            if names.is_empty() && is_whole {
                names.extend(parsed.0.as_object().into_iter().flat_map(Map::keys));
            }

            if !names.is_empty() {
                let state = match (trash_id, is_readable) {
                    (Some(_), _) => ValueState::InTrash,
                    (None, false) => ValueState::Deleted,
                    (None, true) if secret.readable_version(ctx.now_ms) == Some(number) => {
                        ValueState::Current
                    }
                    (None, true) => ValueState::Older,
                };
                let path = secret.shown();
                page.add(format!("{path} {number:020} {}", trash_id.unwrap_or_default()), || {
                    let version = secret.meta.as_ref().map(|_| number);
                    let fields = names.into_iter().cloned().collect();
                    ValueMatch { path, version, fields, state: state.into(), kind: None, id: None }
                });
            }
            Ok::<_, Error>(())
        };

        // Look in the live mounts, in the mounts in the trash, and in each mount's trashed secrets.
        let trashed_mounts =
            self.table.trashed.iter().map(|trashed| self.table.mount_of(trashed.record.clone()));
        let trashed_mounts: Vec<Mount> =
            trashed_mounts.filter(|mount| mount.is_kv() && self.only.is_none()).collect();
        let live = self.locations().into_iter().map(|location| (location, None));
        let in_trash =
            trashed_mounts.iter().map(|mount| (Location { mount, path: None }, Some(mount.uuid())));
        for (location, trash_id) in live.chain(in_trash) {
            self.each_at(ctx, &location, |secret| {
                let details = secret.details()?;
                for number in secret.stored_versions() {
                    examine(&secret, number, secret.value(ctx, &details, number)?, trash_id)?;
                }
                Ok(())
            })?;

            trashed::each(ctx, (location.mount, location.path.as_ref()), None, |path, entries| {
                for entry in &entries {
                    let secret = Secret::from_trash_entry(ctx, location.mount, &path, &entry.value)?;
                    if !rights::may_name(self.caller, &secret) {
                        continue;
                    }
                    let details = secret.details()?;
                    for (number, text) in entry.value.load(ctx, location.mount)?.versions {
                        let value = value::Value::from_stored(text, details.versions.get(&number));
                        examine(&secret, number, value, Some(&entry.value.id))?;
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(())
    }
}

/// Returns the numbers of the stored versions that one of these entities has written.
pub(crate) fn versions_by(secret: &Secret<'_>, entity_ids: &BTreeSet<String>) -> Vec<u64> {
    let Some(meta) = &secret.meta else { return Vec::new() };
    let is_theirs =
        |number: &u64| meta.author(*number).is_some_and(|author| entity_ids.contains(&author.entity_id));
    meta.stored_versions().filter(is_theirs).collect()
}

/// Returns a keyed hash for each field of a version. The caller must be allowed to read the secret, because a
/// match confirms a guess. A short value's hash includes the field's name, so it matches only under the same
/// name.
fn field_hashes(ctx: &Context<'_>, json: &[u8]) -> Result<Vec<String>, Error> {
    let fields = WipedValue::parse(json)?;
    let hash = |(name, value): (&String, &Value)| {
        let text = JsonText::of(value).into_bytes();
        ctx.barrier.token_hash(&text) + if text.len() < 2 * PART_BYTES_MIN { name } else { "" }
    };
    Ok(fields.0.as_object().into_iter().flatten().map(hash).collect())
}

/// Whether a response may name an API path. Only the path of a secret that the caller may not list is hidden.
pub fn may_name(ctx: &Context<'_>, caller: &Caller, table: &MountTable, api_path: &str) -> bool {
    let Some((mount, rest)) = table.resolve(api_path).filter(|(mount, _)| mount.is_kv()) else { return true };
    let path = if mount.is_versioned() { rest.split_once('/').map_or("", |(_, path)| path) } else { rest };
    let Ok(Some(path)) = crate::prefix_to_list(path) else { return true };

    let Ok(found) = Secret::find(ctx, mount, path.clone()) else { return false };
    rights::may_name(caller, Place::new(mount, &path, found.as_ref()))
}
