//! `import/`: writes a secret from another server with its history, in one step. Its versions keep their
//! numbers and times.

use std::collections::BTreeMap;

use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, fields};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};

use super::meta::{Meta, Version};
use super::metadata_fields::Changes;
use super::{Author, Slot, VERSIONS_MAX, data, replaced};
use crate::records;

/// Maximum size of all versions together, in bytes: they are written in one log entry.
const BYTES_MAX: usize = 4 * 1024 * 1024;
const AUTHOR_BYTES_MAX: usize = 1_024;

/// `POST`: the fields `metadata`, as `metadata/` answers it, and `data`, an object of each
/// version's data by its number. Versions without data there are destroyed here.
///
/// # Errors
/// [`Error::Invalid`]: there is a secret already, and `options.cas` does not name its newest
/// version. [`Error::TooLarge`].
pub(super) fn write(
    context: &mut Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let cas = data::cas_of(request.body)?;
    let mut history = History::of(request.body, context.now_ms, BYTES_MAX)?;
    let slot = Slot::load(context, mount, path)?;
    let before = slot.meta.as_ref();
    let mut reply = Reply::no_content();
    reply.warnings.extend(history.keep_safeguards(context, &slot)?);
    let mut txn = history.replace(context, &slot)?;
    reply.warnings.extend(replaced::keep_versions(
        context,
        &mut txn,
        &slot,
        &history.meta,
        request.requester,
    )?);
    Meta::check_cas(before.map_or(0, Meta::current), before.is_some(), cas)?;
    Ok(Plan { txn, reply })
}

pub(crate) struct History {
    pub(crate) meta: Meta,
    /// The JSON text of each version that has any.
    pub(crate) data: BTreeMap<u64, zeroize::Zeroizing<Vec<u8>>>,
}

impl History {
    pub(crate) fn keep_safeguards(
        &mut self,
        context: &Context<'_>,
        slot: &Slot<'_>,
    ) -> Result<Option<String>, Error> {
        let warning = replaced::keep_safeguards(context, slot, &mut self.meta)?;
        self.data.retain(|number, _| self.meta.version(*number).is_some_and(|version| !version.destroyed));
        Ok(warning)
    }

    /// Writes it in the place of the slot's secret, if there is one.
    pub(crate) fn replace(&self, context: &mut Context<'_>, slot: &Slot<'_>) -> Result<Txn, Error> {
        let before = slot.meta.as_ref();
        if before.is_some() {
            slot.mount.check_deletable(slot.path.as_str())?;
        }
        let mut txn = slot.txn(context)?;
        let versions = before.into_iter().flat_map(Meta::versions).filter(|version| !version.destroyed);
        for replaced in versions.filter(|version| !self.data.contains_key(&version.number)) {
            slot.delete_version(context, &mut txn, replaced.number);
        }
        for (number, text) in &self.data {
            let address = slot.version_address(context, *number);
            slot.forget_write(&mut txn, &address.key);
            records::put(context, &mut txn, &address, text).map_err(crate::of_secret)?;
        }
        slot.put_meta(context, &mut txn, &self.meta)?;
        Ok(txn)
    }

    pub(crate) fn of(body: &Map<String, Value>, now_ms: u64, bytes_max: usize) -> Result<Self, Error> {
        let missing = |name: &str| Error::invalid(format!("missing {name}"));
        let metadata = fields::object(body, "metadata")?.ok_or_else(|| missing("metadata"))?;
        let data = texts(fields::object(body, "data")?.ok_or_else(|| missing("data"))?, bytes_max)?;
        let versions = fields::object(metadata, "versions")?.ok_or_else(|| missing("versions"))?;
        let versions = numbered(versions)?;
        if versions.len() > usize::try_from(VERSIONS_MAX).unwrap_or(usize::MAX) {
            return Err(Error::invalid(format!("a secret has at most {VERSIONS_MAX} versions")));
        }
        let moment =
            |of: &Map<String, Value>, name| Ok::<_, Error>(fields::moment_ms(of, name)?.unwrap_or(now_ms));
        let mut states = Vec::with_capacity(versions.len());
        let mut authors = Vec::new();
        for (number, state) in versions {
            let state = state
                .as_object()
                .ok_or_else(|| Error::invalid("the metadata of a version must be an object"))?;
            if let Some(Value::Object(author)) = state.get("created_by") {
                let text = |name| fields::bounded_text(author, name, AUTHOR_BYTES_MAX);
                authors.push((number, Author { actor: text("actor")?, entity_id: text("entity_id")? }));
            }
            let deletion = fields::text(state, "deletion_time")?.filter(|text| !text.is_empty());
            states.push(Version {
                number,
                created_ms: moment(state, "created_time")?,
                deletion_ms: deletion.map(|_| moment(state, "deletion_time")).transpose()?,
                destroyed: !data.contains_key(&number),
            });
        }
        if states.windows(2).any(|pair| pair[0].number + 1 != pair[1].number) {
            return Err(Error::invalid("versions must follow each other without a gap"));
        }
        if data.keys().any(|number| !states.iter().any(|state| state.number == *number)) {
            return Err(Error::invalid("'data' has a version that 'metadata' does not list"));
        }
        let created_ms = moment(metadata, "created_time")?;
        let mut meta = Meta::of_history(created_ms, moment(metadata, "updated_time")?, &states);
        authors.iter().for_each(|(number, author)| meta.set_author(*number, author));
        Changes::of(metadata)?.set(&mut meta)?;
        Ok(Self { meta, data })
    }
}

/// By number, and in its order.
fn numbered(members: &Map<String, Value>) -> Result<BTreeMap<u64, &Value>, Error> {
    let number = |name: &str| name.parse().ok().filter(|number| (1..u64::from(u32::MAX)).contains(number));
    let numbered = members.iter().map(|(name, value)| Some((number(name)?, value)));
    numbered
        .collect::<Option<_>>()
        .ok_or_else(|| Error::invalid("the number of a version must be 1 or greater"))
}

fn texts(
    data: &Map<String, Value>,
    bytes_max: usize,
) -> Result<BTreeMap<u64, zeroize::Zeroizing<Vec<u8>>>, Error> {
    let mut texts = BTreeMap::new();
    let mut bytes = 0;
    for (number, data) in numbered(data)? {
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
