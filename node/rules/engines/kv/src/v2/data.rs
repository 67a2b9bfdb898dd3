//! `data/`: reads a version, and writes the next one. These are the hottest paths of the whole server.

use std::collections::BTreeMap;

use conclave_api::guarded::may_have_placeholder;
use conclave_api::kv::{SecretVersion, VersionedSecret, WriteSecretRequest};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Consent, Context, Error, Harm, HarmKind, Mount, Plan, Reply, Request, fields};
use conclave_schema::{Encode as _, Payload, Request};
use serde::Serialize;
use zeroize::Zeroizing;

use super::details::VersionDetails;
use super::expansion::{self, Origin, Targets};
use super::guards;
use super::meta::{Meta, Version, VersionJson};
use super::replacing::{Replaced, Writing};
use super::value::Value;
use super::{Author, Slot, value_authors};
use crate::envelope;
use crate::wiped::WipedValue;
use crate::{records, reference_syntax, text_reply};

/// Estimated size of a read's response without the secret, in bytes. Custom metadata can make it larger.
const READ_FRAME_BYTES: usize = 256;
/// Estimated size that each target of a reference adds to the response, without its path, in bytes.
const TARGET_FRAME_BYTES: usize = 8;

#[derive(Request)]
pub(super) struct VersionQuery {
    /// The version. Default: the current one.
    #[api(with = fields::query_integer)]
    version: Option<i64>,
}

impl VersionQuery {
    /// Returns the requested version, or `None` for the current one. 0 and negative numbers also mean the
    /// current version.
    pub(super) fn number(&self) -> Option<u64> {
        u64::try_from(self.version?).ok().filter(|&number| number > 0)
    }
}

/// The query parameters that are parsed only if the version has references.
#[derive(Request)]
pub(super) struct RawQuery {
    /// Whether to return references as they are written, instead of expanding them.
    raw: bool,
    /// Whether to also return how values are built from other keys of the secret, so that a client can override those keys.
    templates: bool,
}

#[derive(Serialize)]
struct WithTargets<'a> {
    #[serde(flatten)]
    version: VersionJson<'a>,
    /// The version of each target by its API path, for caches.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    targets: BTreeMap<&'a str, u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    guarded: Option<serde_json::Value>,
}

/// Reads a version. The response is built around the stored text.
pub(super) fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<VersionedSecret>, Error> {
    let path = &super::path_to_read(request)?;
    let query = request.query.fields();
    let requested_number = VersionQuery::parse(&query)?.number();
    let slot = Slot::load(ctx, mount, path)?;
    let meta = slot.meta.as_ref().ok_or(Error::NotFound)?;
    let version = requested_version(meta, requested_number)?;

    let is_readable = version.is_readable(ctx.now_ms);
    let mut stored = if is_readable { Some(read_version(ctx, &slot, version.number)?.payload) } else { None };

    // Only a version with references is parsed, to expand them.
    let expands = meta.has_references(version.number) && !RawQuery::parse(&query)?.raw;
    let mut targets = Targets::default();
    let mut templates = None;
    if expands && let Some(json) = stored.take() {
        let mut value = Value::from_fields(json).with_references(true);
        let origin = Origin { mount, path, is_current: version.number == meta.current() };
        if RawQuery::parse(&query)?.templates {
            templates = Some(expansion::templates(ctx, request.read_rights, origin, &value)?);
        }
        targets = expansion::read(ctx, request.read_rights, origin, &mut value)?;
        stored = Some(value.json);
    }

    // Most secrets have neither guarded keys nor targets, and their text is not searched.
    let mut guarded = Vec::new();
    if (!meta.guards.is_empty() || !targets.0.is_empty())
        && let Some((json, rights)) = stored.as_ref().zip(request.read_rights)
        && str::from_utf8(json).is_ok_and(may_have_placeholder)
    {
        let place = (mount, path, Some(meta));
        guarded = guards::describe(ctx, rights.mounts(), place, &WipedValue::parse(json)?.0, &targets.0)?;
    }

    // Splice the text into the response. A deleted or destroyed version gets a 404 that still has its
    // metadata.
    let data: &[u8] = stored.as_ref().map_or(b"null", |stored| stored.as_slice());
    let targets_bytes: usize =
        targets.0.iter().map(|target| target.data_path.len() + TARGET_FRAME_BYTES).sum();
    let mut text = JsonText::with_capacity(data.len() + targets_bytes + READ_FRAME_BYTES);

    text.push(b"{\"data\":");
    text.push(data);
    text.push(b",\"metadata\":");
    let version = VersionJson { meta, version };
    if targets.0.is_empty() && guarded.is_empty() {
        text.push_json(&version);
    } else {
        let targets = targets.0.iter().map(|target| (target.data_path.as_str(), target.version.unwrap_or(0)));
        let guarded = (!guarded.is_empty()).then(|| guarded.to_json());
        text.push_json(&WithTargets { version, targets: targets.collect(), guarded });
    }
    if let Some(templates) = &templates {
        text.push(b",\"templates\":");
        text.push_json(&templates.0);
    }
    text.push(b"}");

    let mut reply = text_reply(text, if is_readable { 200 } else { 404 });
    reply.warnings = fields::query_warnings(request.query, &[WriteSecretRequest::FIELDS, RawQuery::FIELDS]);
    targets.add_to(&mut reply);
    Ok(reply)
}

/// Returns the version with this number, or the current version if the request names none.
pub(super) fn requested_version(meta: &Meta, number: Option<u64>) -> Result<Version, Error> {
    meta.version(number.unwrap_or_else(|| meta.current())).ok_or(Error::NotFound)
}

/// Reads the JSON text of a version that the metadata lists as stored.
pub(crate) fn read_version(
    ctx: &Context<'_>,
    slot: &Slot<'_>,
    number: u64,
) -> Result<records::Stored, Error> {
    if let Some(unversioned) = &slot.unversioned {
        let payload = Zeroizing::new(unversioned.secret.json_text().to_vec());
        return Ok(records::Stored { revision: unversioned.revision, payload });
    }
    records::read(ctx, &slot.version_address(ctx, number).key)?
        .ok_or_else(|| Error::Corrupt("a version that the metadata lists has no record".to_owned()))
}

/// Reads a stored version together with its form, its properties and its flag for references.
pub(crate) fn read_value(ctx: &Context<'_>, slot: &Slot<'_>, number: u64) -> Result<Value, Error> {
    let meta = slot.meta.as_ref().ok_or(Error::NotFound)?;
    let json = read_version(ctx, slot, number)?.payload;
    let value = Value::from_stored(json, meta.details()?.versions.get(&number));
    Ok(value.with_references(meta.has_references(number)))
}

/// Writes the next version of a secret, and creates the secret if it does not exist.
pub(super) fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, WriteSecretRequest<'static>>,
) -> Result<Plan<SecretVersion>, Error> {
    let path = &super::path_to_change(request)?;
    let slot = Slot::load(ctx, mount, path)?;
    let write = payload.parse()?;
    write_from(ctx, slot, request, &write, write.options.from_version.get()?)
}

/// Writes the request's fields as the next version. `base` is the version that the client read to make these fields. If
/// possible, the new version keeps that version's form for the clouds' clients. Without a base, nothing is taken from
/// earlier versions.
///
/// The caller needs no right to read, because neither the response nor the new metadata depends on whether
/// the fields equal those of `base`.
pub(crate) fn write_from(
    ctx: &mut Context<'_>,
    mut slot: Slot<'_>,
    request: &Request<'_>,
    write: &WriteSecretRequest<'_>,
    base: Option<u64>,
) -> Result<Plan<SecretVersion>, Error> {
    let data = &*write.checked_data()?;
    let json = JsonText::of(data).into_bytes();

    let meta = slot.meta.as_ref();
    if let Some(meta) = meta {
        meta.check_not_deleted()?;
    }
    Meta::check_cas(meta.map_or(0, Meta::current), cas_is_required(slot.mount, meta), write.options.cas)?;

    if let Some(base) = base {
        check_base(ctx, &slot, base)?;
    }

    // The form of the earlier value matters only if a cloud's API uses the secret.
    let mut earlier = None;
    if let Some(meta) = meta
        && meta.is_used_by_clouds()
        && let Some(number) = base.or(meta.readable_version(ctx.now_ms))
    {
        earlier = Some(read_value(ctx, &slot, number)?);
    }
    let value = match &earlier {
        Some(earlier) if base.is_some() => earlier.with_fields(json),
        _ => Value::from_fields(json),
    };

    // Only the request says whether the new version has references. The flag of `base` is not kept, because a
    // client that does not know references has read that version expanded.
    let references_option = write.options.references.get()?;
    let mut value = value.with_references(references_option == Some(true));
    expansion::check_write(ctx, request.read_rights, (slot.mount, slot.path), &mut value)?;
    guards::check_stand_ins(ctx, request.read_rights, &slot, &value)?;

    // The author of an edit has seen the current version, and so knows which keys the write leaves out.
    let is_edit = base.is_some() && base == meta.map(Meta::current);
    let is_rollback = base.is_some() && !is_edit;
    let harms = if is_rollback {
        Vec::from_iter(super::rotation::key::rollback_harm(ctx, (slot.mount, slot.path), &value, |_| true)?)
    } else {
        harms_of_write(ctx, &slot, data, references_option, request.requester.entity_id)?
    };
    if !envelope::has_marks(data) {
        slot.writing = Writing::after(meta, request.is_by_own_client);
    }

    let (mut plan, _) = next_version(ctx, slot, &value, None, &Author::from_requester(request.requester))?;
    plan.reply.warnings = body_warnings(request);
    plan.reply.harms = harms;
    if references_option.is_none()
        && let Some(harm) = reference_syntax::text_harm(data)
    {
        // An edit or a rollback may only repeat text that was stored before.
        if base.is_some() { plan.reply.warnings.push(harm.text) } else { plan.reply.warn_of(harm) }
    }
    if references_option == Some(true)
        && let Some(fields) = data.as_object()
    {
        plan.reply
            .warnings
            .extend(reference_syntax::variable_warning(fields, |key| fields.contains_key(key)));
    }
    if is_edit {
        plan.reply.consent = Consent::ToRemovedKeys;
    }

    // A write without a base replaces the whole value on purpose, and so may choose another form.
    match earlier.and_then(|earlier| form_harm(&earlier, &value)) {
        Some(harm) if base.is_some() => plan.reply.harms.push(harm),
        harm => plan.reply.warnings.extend(harm.map(|harm| harm.text)),
    }
    Ok(plan)
}

/// Refuses a write whose `base` version cannot be read. A write that is based on an older version is a
/// rollback, so it is also refused where rollbacks need approval.
fn check_base(ctx: &Context<'_>, slot: &Slot<'_>, base: u64) -> Result<(), Error> {
    let Some(meta) = slot.meta.as_ref().filter(|meta| meta.is_readable(base, ctx.now_ms)) else {
        return Err(Error::unknown_item(format!(
            "from_version: version {base} is deleted or destroyed, or never existed"
        )));
    };

    if base != meta.current() {
        slot.mount.check_approved(slot.path.as_str(), &format!("-rollback={base}"))?;
    }
    Ok(())
}

/// Returns the harms of replacing the secret with `data`. `references_option` is the request's option
/// `references`. A client that sends it knows of references, and drops none by accident.
fn harms_of_write(
    ctx: &Context<'_>,
    slot: &Slot<'_>,
    data: &serde_json::Value,
    references_option: Option<bool>,
    entity_id: &str,
) -> Result<Vec<Harm>, Error> {
    let mut harms = Vec::from_iter(envelope::write_harm(data));
    let Some(meta) = &slot.meta else { return Ok(harms) };
    harms.extend(guards::added_key_harms(ctx, (slot.mount, slot.path, Some(meta)), data, entity_id)?);

    let replaced = Replaced { mount: slot.mount, path: slot.path, meta };
    if references_option.is_none() {
        harms.extend(replaced.flattening_harm(ctx.now_ms));
    }
    if !envelope::has_marks(data) {
        harms.extend(replaced.decryption_harm(ctx)?);
    }
    Ok(harms)
}

/// Returns a harm if the clouds' clients get another kind of value from `next` than from `earlier`.
pub(super) fn form_harm(earlier: &Value, next: &Value) -> Option<Harm> {
    let change = earlier.change_of_form(next)?;
    let text = format!(
        "The form of the value changes: clients of AWS, Google and Azure get {change}. To keep the form, keep the \
         secret's fields, and put further ones into another secret"
    );
    Some(Harm::new(HarmKind::WrongValue, text))
}

pub(crate) fn cas_is_required(mount: &Mount, meta: Option<&Meta>) -> bool {
    mount.kv_config().cas_required || meta.is_some_and(|meta| meta.cas_required)
}

pub(super) fn body_warnings(request: &Request<'_>) -> Vec<String> {
    fields::body_warnings(request.body, &[WriteSecretRequest::FIELDS])
}

/// Plans the next version, and prunes the oldest versions beyond the limit. The version gets the ID `id`
/// unless another version already has it. Returns the plan and the new metadata.
pub(crate) fn next_version(
    ctx: &mut Context<'_>,
    mut slot: Slot<'_>,
    value: &Value,
    id: Option<&str>,
    author: &Author,
) -> Result<(Plan<SecretVersion>, Meta), Error> {
    let mut meta = slot.meta.take().unwrap_or_else(|| Meta::new(ctx.now_ms));
    let config = slot.mount.kv_config();
    let deletion_ms = meta.automatic_deletion_ms(ctx.now_ms, config);

    // Details are stored only if the version has any, so that plain secrets keep a small metadata record.
    let mut details = meta.details()?;
    details.retire(meta.current());
    let free_id = id.filter(|id| meta.number_of_id(&details, id).is_none());
    let version_details = value.details(free_id.unwrap_or_default());
    if version_details != VersionDetails::default() {
        details.versions.insert(meta.current_version + 1, version_details);
    }
    meta.set_details(&details);

    // Add the version, and prune. The authors of values are noted before the new author is set, because
    // setting it forgets the authors of pruned versions.
    let number = meta.push_version(ctx.now_ms, deletion_ms);
    meta.set_writing(slot.writing);
    if value.has_references {
        meta.note_references(&value.json)?;
    }
    let dropped = meta.prune(slot.versions_to_keep(ctx, &meta, value.json.len())?);
    value_authors::note(ctx, &slot, &mut meta, (&value.json, author), &dropped)?;
    meta.set_author(number, author);

    // The version's record goes into the transaction before the metadata, because replicas copy it from
    // there.
    let mut txn = slot.txn(ctx)?;
    let address = slot.version_address(ctx, number);
    records::put(ctx, &mut txn, &address, &value.json).map_err(crate::reword_too_large)?;
    slot.put_meta(ctx, &mut txn, &meta)?;
    for version in dropped {
        slot.delete_version(ctx, &mut txn, version);
    }

    let version = meta.version(number).expect("it was pushed just now, and pruning keeps at least one");
    let mut reply = text_reply(JsonText::of(&VersionJson { meta: &meta, version }), 200);
    reply.writes_references = value.has_references;
    Ok((Plan { txn, reply }, meta))
}
