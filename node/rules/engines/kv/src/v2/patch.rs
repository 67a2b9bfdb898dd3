//! `PATCH data/`: applies a JSON merge patch (RFC 7396) to the current version, and writes the result as the
//! next one. Numbers keep their digits, because they are merged as text and never converted to floating
//! point.

use std::collections::BTreeSet;

use conclave_api::kv::{SecretVersion, WriteSecretRequest};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Consent, Context, Error, Mount, Plan, Request};
use conclave_schema::Payload;
use serde_json::{Map, Value};

use super::expansion::Origin;
use super::meta::{Meta, VersionJson};
use super::reference_target::may_read_values;
use super::write_back::{self, WriteBack};
use super::{Author, Slot, data, event, expansion, value};
use crate::envelope;
use crate::reference_syntax::{escape, text_harm, variable_warning};
use crate::text_reply;
use crate::wiped::{WipedValue, wipe};

pub(super) fn patch(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, WriteSecretRequest<'static>>,
) -> Result<Plan<SecretVersion>, Error> {
    let path = &super::path_to_change(request)?;
    let write = payload.parse()?;
    let patch = &*write.checked_data()?;

    let slot = Slot::load(ctx, mount, path)?;
    let meta = slot.meta.as_ref().ok_or(Error::NotFound)?;
    let current = meta.version(meta.current()).ok_or(Error::NotFound)?;
    Meta::check_cas(meta.current(), data::cas_is_required(mount, Some(meta)), write.options.cas)?;
    if !current.is_readable(ctx.now_ms) {
        return Ok(text_reply(JsonText::of(&VersionJson { meta, version: current }), 404).into());
    }

    let earlier = data::read_value(ctx, &slot, current.number)?;
    let references_option = write.options.references.get()?;
    let mut changes = WipedValue(patch.clone());

    // The result may depend on the secret's values only if the caller may read the secret.
    let mut warnings = Vec::new();
    if (earlier.has_references || references_option == Some(true))
        && let Some(rights) = request.read_rights
        && may_read_values(ctx, rights, mount, path)?
    {
        let reader = WriteBack { ctx: &*ctx, rights, origin: Origin { mount, path, is_current: true } };
        warnings = keep_references(&reader, &earlier, &mut changes.0, references_option)?;
    }

    let mut value = earlier.with_patch(&changes.0, references_option)?;
    expansion::check_write(ctx, request.read_rights, (mount, path), &mut value)?;
    super::guards::check_stand_ins(ctx, request.read_rights, &slot, &value)?;

    let harm = if meta.is_used_by_clouds() { data::form_harm(&earlier, &value) } else { None };
    let of_guards =
        super::guards::added_key_harms(ctx, (mount, path, Some(meta)), patch, request.requester.entity_id)?;

    let (mut plan, meta) =
        data::next_version(ctx, slot, &value, None, &Author::from_requester(request.requester))?;
    let versions = (meta.current_version, meta.oldest_version);
    event::announce_patch(ctx, &mut plan.txn, mount, ("data", path), versions)?;
    plan.reply.warnings = data::body_warnings(request);
    plan.reply.warnings.extend(warnings);
    if references_option.is_none()
        && !earlier.has_references
        && let Some(harm) = text_harm(patch)
    {
        plan.reply.warn_of(harm);
    }
    plan.reply.harms.extend(harm.into_iter().chain(of_guards));
    plan.reply.harms.extend(envelope::patch_harm(patch, &value.json));
    plan.reply.consent = Consent::ToRemovedKeys;
    Ok(plan)
}

/// Takes the keys out of a patch that would only replace a reference by its value, and returns warnings about
/// the patch's references. A client that sets the option `references` knows what it replaces, so its patch
/// stays whole.
fn keep_references(
    reader: &WriteBack<'_, '_>,
    earlier: &value::Value,
    patch: &mut Value,
    references_option: Option<bool>,
) -> Result<Vec<String>, Error> {
    let kept = match references_option {
        None => reader.unchanged_keys(earlier, patch, |key| patch.get(key).is_some_and(Value::is_null))?,
        Some(_) => BTreeSet::new(),
    };
    let mut warnings = Vec::from_iter(write_back::kept_warning(&kept));
    let Some(fields) = patch.as_object_mut() else { return Ok(warnings) };
    for key in &kept {
        if let Some(mut value) = fields.remove(key) {
            wipe(&mut value);
        }
    }

    let old = earlier.fields(true)?;
    if references_option != Some(false) {
        warnings.extend(variable_warning(fields, |key| fields.contains_key(key) || old.0.get(key).is_some()));
    }
    warnings.extend(write_back::replaced_warning(&old.0, patch));
    Ok(warnings)
}

impl value::Value {
    /// Returns this value with a merge patch applied. `has_references` says whether the patch has references,
    /// and defaults to whether this value has. If only one side has references, the other is escaped, so that
    /// its text stays text.
    pub(crate) fn with_patch(&self, patch: &Value, has_references: Option<bool>) -> Result<Self, Error> {
        let mut merged = WipedValue::parse(&self.json)?;
        let mut patch = WipedValue(patch.clone());
        match (self.has_references, has_references) {
            (false, Some(true)) => escape(&mut merged.0),
            (true, Some(false)) => escape(&mut patch.0),
            _ => {}
        }

        merge(&mut merged.0, &patch.0);
        let value = self.with_fields(JsonText::of(&merged.0).into_bytes());
        Ok(value.with_references(self.has_references || has_references == Some(true)))
    }
}

/// Applies a JSON merge patch to `target`, and wipes the values that it replaces. The recursion is bounded by
/// the depth of the request's body, which the parser limits.
pub(super) fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        wipe(target);
        *target = patch.clone();
        return;
    };

    if !target.is_object() {
        wipe(target);
        *target = Value::Object(Map::new());
    }
    let Value::Object(target) = target else { return };
    for (name, change) in patch {
        if change.is_null() {
            if let Some(mut removed) = target.remove(name) {
                wipe(&mut removed);
            }
        } else {
            merge(target.entry(name.clone()).or_insert(Value::Null), change);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(target: &str, patch: &str, expect: &str) {
        let mut merged = serde_json::from_str(target).unwrap();
        merge(&mut merged, &serde_json::from_str(patch).unwrap());
        let expect: Value = serde_json::from_str(expect).unwrap();
        assert_eq!(merged, expect, "{target} + {patch}");
    }

    #[test]
    fn merging_follows_the_examples_of_rfc_7396() {
        check(r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#);
        check(r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#);
        check(r#"{"a":"b"}"#, r#"{"a":null}"#, r#"{}"#);
        check(r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#);
        check(r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#);
        check(r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#);
        check(r#"{"a":{"b":"c"}}"#, r#"{"a":{"b":"d","c":null}}"#, r#"{"a":{"b":"d"}}"#);
        check(r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#);
        check(r#"["a","b"]"#, r#"["c","d"]"#, r#"["c","d"]"#);
        check(r#"{"a":"b"}"#, r#"["c"]"#, r#"["c"]"#);
        check(r#"{"a":"foo"}"#, "null", "null");
        check(r#"{"e":null}"#, r#"{"a":1}"#, r#"{"e":null,"a":1}"#);
        check("[1,2]", r#"{"a":"b","c":null}"#, r#"{"a":"b"}"#);
        check("{}", r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#);
    }

    #[test]
    fn merging_keeps_every_digit() {
        check(
            r#"{"n":9007199254740993,"f":1.50}"#,
            r#"{"big":123456789012345678901234567890}"#,
            r#"{"n":9007199254740993,"f":1.50,"big":123456789012345678901234567890}"#,
        );
    }
}
