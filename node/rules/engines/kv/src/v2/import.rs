//! `import/`: writes a secret from another server with its history, in one step. Its versions keep their
//! numbers and times.

use std::collections::BTreeMap;

use conclave_api::kv::WriteOptions;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_proto::log::Txn;
use conclave_schema::{Deferred, Invalid, Object, Payload, Request, lenient};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::meta::{Meta, Version};
use super::metadata_fields::Changes;
use super::{Author, Slot, VERSIONS_MAX, replaced};
use crate::records;

/// Maximum size of all versions together, in bytes, because they are written in one log entry.
const BYTES_MAX: usize = 4 * 1024 * 1024;
const AUTHOR_BYTES_MAX: usize = 1_024;

#[derive(Request)]
pub(crate) struct ImportRequest<'a> {
    /// The secret's metadata with its versions, as `metadata/` shows it.
    #[api(required)]
    metadata: Option<&'a Object>,
    /// Each version's fields, by its number. Other versions count as destroyed.
    #[api(required)]
    data: Option<&'a Object>,
    /// To replace an existing secret, `cas` must name its current version.
    options: Deferred<WriteOptions>,
}

/// What `metadata` has besides the secret's settings.
#[derive(Request)]
struct ImportedMetadata<'a> {
    versions: Option<&'a Object>,
    #[api(time)]
    created_time: Option<u64>,
    #[api(time)]
    updated_time: Option<u64>,
}

#[derive(Request)]
struct ImportedVersion<'a> {
    /// The author of the version. Ignored unless it is an object.
    created_by: Option<&'a Value>,
    #[api(time)]
    created_time: Option<u64>,
    #[api(time, with = time_unless_empty)]
    deletion_time: Option<u64>,
}

#[derive(Request)]
struct ImportedAuthor {
    #[api(bytes_max = AUTHOR_BYTES_MAX)]
    actor: String,
    #[api(bytes_max = AUTHOR_BYTES_MAX)]
    entity_id: String,
}

fn time_unless_empty(body: &Object, name: &str) -> Result<Option<u64>, Invalid> {
    let is_empty = lenient::text(body, name)?.is_none_or(|text| text.is_empty());
    if is_empty { Ok(None) } else { lenient::moment_ms(body, name) }
}

/// Imports a secret with its history, replacing the secret at the path if there is one.
///
/// # Errors
/// [`Error::Invalid`] if a secret already exists and `options.cas` does not name its current version.
/// [`Error::TooLarge`] if the versions exceed the size limit.
pub(super) fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ImportRequest<'static>>,
) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    let import = payload.parse()?;
    let cas = import.options.get()?.cas;
    let mut history = History::parse(&import, ctx.now_ms, BYTES_MAX)?;
    let slot = Slot::load(ctx, mount, path)?;

    let mut reply = Reply::no_content();
    reply.warnings.extend(history.keep_safeguards(ctx, &slot)?);
    let mut txn = history.replace(ctx, &slot)?;
    reply.warnings.extend(replaced::keep_versions(ctx, &mut txn, &slot, &history.meta, request.requester)?);

    let before = slot.meta.as_ref();
    Meta::check_cas(before.map_or(0, Meta::current), before.is_some(), cas)?;
    Ok(Plan { txn, reply })
}

/// An imported secret: its metadata and the data of its versions.
pub(crate) struct History {
    pub(crate) meta: Meta,
    /// The JSON text of each version that has data, by version number.
    pub(crate) data: BTreeMap<u64, Zeroizing<Vec<u8>>>,
}

impl History {
    /// Applies [`replaced::keep_safeguards`], and drops the data of the versions that were destroyed in this
    /// cluster. Returns a line for the import's report if there are such versions.
    pub(crate) fn keep_safeguards(
        &mut self,
        ctx: &Context<'_>,
        slot: &Slot<'_>,
    ) -> Result<Option<String>, Error> {
        let warning = replaced::keep_safeguards(ctx, slot, &mut self.meta)?;
        self.data.retain(|number, _| self.meta.version(*number).is_some_and(|version| !version.destroyed));
        Ok(warning)
    }

    /// Returns the transaction that writes this history, replacing the slot's secret if there is one.
    pub(crate) fn replace(&self, ctx: &mut Context<'_>, slot: &Slot<'_>) -> Result<Txn, Error> {
        let before = slot.meta.as_ref();
        if before.is_some() {
            slot.mount.check_deletable(slot.path.as_str())?;
        }

        let mut txn = slot.txn(ctx)?;
        let versions = before.into_iter().flat_map(Meta::versions).filter(|version| !version.destroyed);
        for replaced in versions.filter(|version| !self.data.contains_key(&version.number)) {
            slot.delete_version(ctx, &mut txn, replaced.number);
        }

        for (number, text) in &self.data {
            let address = slot.version_address(ctx, *number);
            slot.forget_write(&mut txn, &address.key);
            records::put(ctx, &mut txn, &address, text).map_err(crate::reword_too_large)?;
        }
        slot.put_meta(ctx, &mut txn, &self.meta)?;
        Ok(txn)
    }

    /// Parses and validates an import. `bytes_max` limits the data of all versions together.
    pub(crate) fn parse(import: &ImportRequest<'_>, now_ms: u64, bytes_max: usize) -> Result<Self, Error> {
        let missing = |name: &str| Error::invalid(format!("missing {name}"));
        let metadata = import.metadata.ok_or_else(|| missing("metadata"))?;
        let data = version_texts(import.data.ok_or_else(|| missing("data"))?, bytes_max)?;
        let ImportedMetadata { versions, created_time, updated_time } = ImportedMetadata::parse(metadata)?;

        let versions = versions.ok_or_else(|| missing("versions"))?;
        let versions = by_version_number(versions)?;
        if versions.len() > usize::try_from(VERSIONS_MAX).unwrap_or(usize::MAX) {
            return Err(Error::invalid(format!("a secret has at most {VERSIONS_MAX} versions")));
        }

        // A version without data counts as destroyed.
        let mut states = Vec::with_capacity(versions.len());
        let mut authors = Vec::new();
        for (number, state) in versions {
            let state = state
                .as_object()
                .ok_or_else(|| Error::invalid("the metadata of a version must be an object"))?;
            let state = ImportedVersion::parse(state)?;
            if let Some(Value::Object(author)) = state.created_by {
                let ImportedAuthor { actor, entity_id } = ImportedAuthor::parse(author)?;
                authors.push((number, Author { actor, entity_id }));
            }
            states.push(Version {
                number,
                created_ms: state.created_time.unwrap_or(now_ms),
                deletion_ms: state.deletion_time,
                destroyed: !data.contains_key(&number),
            });
        }

        if states.windows(2).any(|pair| pair[0].number + 1 != pair[1].number) {
            return Err(Error::invalid("versions must follow each other without a gap"));
        }
        if data.keys().any(|number| !states.iter().any(|state| state.number == *number)) {
            return Err(Error::invalid("'data' has a version that 'metadata' does not list"));
        }

        let created_ms = created_time.unwrap_or(now_ms);
        let mut meta = Meta::from_history(created_ms, updated_time.unwrap_or(now_ms), &states);
        for (number, author) in &authors {
            meta.set_author(*number, author);
        }
        Changes::from_write(Payload::new(metadata))?.set(&mut meta)?;
        Ok(Self { meta, data })
    }
}

/// Parses the names of an object's members as version numbers, and returns the members in numerical order.
fn by_version_number(members: &Map<String, Value>) -> Result<BTreeMap<u64, &Value>, Error> {
    let number = |name: &str| name.parse().ok().filter(|number| (1..u64::from(u32::MAX)).contains(number));
    let numbered = members.iter().map(|(name, value)| Some((number(name)?, value)));
    numbered
        .collect::<Option<_>>()
        .ok_or_else(|| Error::invalid("the number of a version must be 1 or greater"))
}

/// Returns the JSON text of each version's data, by version number.
fn version_texts(
    data: &Map<String, Value>,
    bytes_max: usize,
) -> Result<BTreeMap<u64, Zeroizing<Vec<u8>>>, Error> {
    let mut texts = BTreeMap::new();
    let mut bytes = 0;
    for (number, data) in by_version_number(data)? {
        if !data.is_object() {
            return Err(Error::invalid("the data of a version must be an object"));
        }
        let text = JsonText::of(data).into_bytes();
        bytes += text.len();
        texts.insert(number, text);
    }

    if bytes > bytes_max {
        return Err(Error::TooLarge(format!(
            "all versions together have more than {bytes_max} bytes: leave out the data of the oldest"
        )));
    }
    Ok(texts)
}
