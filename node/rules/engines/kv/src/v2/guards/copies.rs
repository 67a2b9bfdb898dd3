//! Guarded keys when a whole secret is copied, moved, deleted or brought back. A value has one owner: it follows a move
//! and goes into the trash, but no copy gets it.

use conclave_api::guarded::is_placeholder;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use super::Guard;
use crate::guarded_value as record;
use crate::v2::Meta;
use crate::v2::leaked::has_guarded_leak;
use crate::v2::value::Value;
use crate::whole::WholeSecret;
use crate::wiped::WipedValue;

fn meta_of(whole: &WholeSecret) -> Result<Option<Meta>, Error> {
    whole.metadata.as_ref().map(|payload| Meta::from_payload(payload)).transpose()
}

/// Makes the secret at `path` the owner of the guarded keys that it brings from its former path or from the trash, and
/// drops all other guards from `meta`.
pub(crate) fn adopt(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    whole: &WholeSecret,
    meta: &mut Meta,
) -> Result<(), Error> {
    for guard in std::mem::take(&mut meta.guards) {
        let Some(mut found) = record::load(ctx, mount, &guard.placeholder)? else { continue };
        if record::is_trashed(&found) && has_guarded_leak(ctx, (mount, path), &guard.key, &guard.placeholder)?
        {
            // The key stays guarded, so that its next value is not readable.
            txn.delete(record::key(ctx, mount, &guard.placeholder));
            meta.guards.push(guard);
        } else if record::is_trashed(&found) || whole.moved_from.as_ref() == Some(&found.value.owner) {
            path.as_str().clone_into(&mut found.value.owner);
            record::put(ctx, txn, mount, &found.value, 0)?;
            meta.guards.push(guard);
        }
    }
    Ok(())
}

/// Deletes the values of a secret that is removed, except those that `txn` moves or puts into the trash.
pub(crate) fn end_all(
    ctx: &Context<'_>,
    txn: &mut Txn,
    place: (&Mount, &SecretPath),
    meta: &Meta,
) -> Result<(), Error> {
    meta.guards.iter().try_for_each(|guard| record::end(ctx, txn, place, &guard.placeholder))
}

/// Deletes the values of a secret that is purged from the trash.
pub(crate) fn purge(ctx: &Context<'_>, txn: &mut Txn, mount: &Mount, meta: &Meta) -> Result<(), Error> {
    for Guard { placeholder, .. } in &meta.guards {
        let key = record::key(ctx, mount, placeholder);
        // After a restore from a backup, several entries may list the same value.
        if let Some(found) = record::load(ctx, mount, placeholder)?.filter(record::is_trashed)
            && txn.writes.iter().all(|write| write.key != key)
        {
            txn.require(key.clone(), found.revision);
            txn.delete(key);
        }
    }
    Ok(())
}

/// Takes the guarded keys out of all versions of a secret that is copied to `target`, and returns their names. A secret
/// from a backup keeps those that were deleted at that same path, and are still in the trash.
pub(crate) fn leave_out(
    ctx: &Context<'_>,
    whole: &mut WholeSecret,
    (mount, path): (&Mount, &SecretPath),
    is_from_backup: bool,
) -> Result<Vec<String>, Error> {
    let Some(mut meta) = meta_of(whole)?.filter(|meta| !meta.guards.is_empty()) else {
        return Ok(Vec::new());
    };
    let mut details = meta.details()?;
    let mut keys = Vec::new();
    for guard in std::mem::take(&mut meta.guards) {
        let found = record::load(ctx, mount, &guard.placeholder)?;
        if is_from_backup
            && found.is_some_and(|found| record::is_trashed(&found) && found.value.owner == path.as_str())
        {
            meta.guards.push(guard);
            continue;
        }

        for (number, json) in whole.versions.iter_mut().filter(|(number, _)| guard.is_in(**number)) {
            let mut fields = WipedValue::parse(json)?;
            if let Some(fields) = fields.0.as_object_mut() {
                fields.retain(|_, value| *value != guard.placeholder);
            }
            *json = JsonText::of(&fields.0).into_bytes();
            // The version's form for the clouds' clients may not fit the remaining fields.
            details.versions.remove(number);
        }
        if guard.is_in(meta.current()) {
            keys.push(guard.key);
        }
    }
    meta.set_details(&details);
    whole.metadata = Some(meta.to_payload());
    Ok(keys)
}

/// Returns a version of the secret with the metadata `meta` as a copy gets it. In place of each placeholder, the copy keeps
/// what it has in `present`.
pub(crate) fn without_placeholders(
    value: Value,
    meta: Option<&Meta>,
    present: Option<&Value>,
) -> Result<Value, Error> {
    if meta.is_none_or(|meta| meta.guards.is_empty()) {
        return Ok(value);
    }

    let present = present.map(|present| present.fields(value.has_references)).transpose()?;
    let mut fields = value.fields(false)?;
    if let Some(fields) = fields.0.as_object_mut() {
        fields.retain(|key, field| {
            if !field.as_str().is_some_and(is_placeholder) {
                return true;
            }
            let Some(kept) = present.as_ref().and_then(|present| present.0.get(key)) else { return false };
            field.clone_from(kept);
            true
        });
    }
    Ok(value.with_fields(JsonText::of(&fields.0).into_bytes()))
}
