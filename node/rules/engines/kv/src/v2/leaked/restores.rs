//! Erases leaked values from stored versions, for the secrets that come back as records and not by a write.

use conclave_api::guarded::is_placeholder;
use conclave_kernel::crypto::Kind;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::restore::Difference;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use serde_json::Value as Json;

use super::{Holder, Leaks, has_any};
use crate::records::{self, Address};
use crate::reference_syntax;
use crate::v2::value_authors::peek;
use crate::v2::{Meta, whole};
use crate::wiped::WipedValue;

/// Erases leaked values from a secret whose metadata differs between the restored and the present state. A secret that does not
/// differ has none but those that the present state has too.
pub(crate) fn merge_secret(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
) -> Result<(), Error> {
    let Some((record, mount)) = difference.restored.zip(difference.mount) else { return Ok(()) };
    let present = Context { view: difference.present_view, rng: &mut *ctx.rng, ..*ctx };
    if !has_any(&present)? {
        return Ok(());
    }

    let opened = present.barrier.open(difference.key, &record.sealed)?;
    let path = records::secret_path(&opened.path)?;
    let meta = Meta::from_payload(&opened.payload)?;
    let secret = Holder { mount, path: &path, meta: &meta };
    let leaks = Leaks::of(&present, secret)?;
    if leaks.0.is_empty() {
        return Ok(());
    }

    let replacements = present_fields(&present, secret)?;
    difference.warnings.extend(clean(ctx, txn, secret, &leaks, &replacements.0)?);
    Ok(())
}

/// Returns the fields that a restored secret has in the present state, even if it was renamed.
fn present_fields(present: &Context<'_>, restored: Holder<'_>) -> Result<WipedValue, Error> {
    let table = MountTable::load_shared(present.view, present.barrier)?;
    let Some(mount) = records::find_mount(&table, restored.mount.uuid()) else {
        return Ok(WipedValue(Json::Null));
    };
    let moved = mount.moved_to(restored.path.as_str());
    let path = crate::path_to_change(moved.as_deref().unwrap_or(restored.path.as_str()))?;
    match whole::meta(present, &mount, &path)?.and_then(|meta| meta.readable_version(present.now_ms)) {
        Some(number) => peek(present, &mount, &path, number),
        None => Ok(WipedValue(Json::Null)),
    }
}

/// Erases leaked values from all versions of a secret. In the current version, a key gets its value in `replacements` if it has
/// one there. Returns a warning for each key of the current version.
pub(crate) fn clean(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    secret: Holder<'_>,
    leaks: &Leaks,
    replacements: &Json,
) -> Result<Vec<String>, Error> {
    let Holder { mount, path, meta } = secret;
    let mut warnings = Vec::new();
    let mut changed = Vec::new();
    for number in meta.stored_versions() {
        let mut fields = peek(ctx, mount, path, number)?;
        let erased = leaks.erase(ctx, path, &mut fields.0);
        if erased.is_empty() {
            continue;
        }

        for key in erased.iter().filter(|_| meta.readable_version(ctx.now_ms) == Some(number)) {
            // References and placeholders work only with the metadata that lists them.
            let replacement = replacements.get(key).filter(|value| {
                !reference_syntax::has_opening(value) && !value.as_str().is_some_and(is_placeholder)
            });
            let outcome = match replacement {
                Some(value) => {
                    fields.0[key] = value.clone();
                    "it keeps its present value"
                }
                None => "it was erased: set a new value",
            };
            warnings.push(format!(
                "The restored value of {} in {}{} has leaked, so {outcome}",
                key_name::shown(key),
                mount.path(),
                path.as_str()
            ));
        }
        changed.push((number, fields));
    }
    put_versions(ctx, txn, secret, &changed)?;
    Ok(warnings)
}

/// Replaces the fields of stored versions. The metadata is written again, because its revision guards all versions.
///
/// Neither protection nor approvals apply, because an administrator can still get the value by withdrawing the leak.
pub(crate) fn put_versions(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    Holder { mount, path, meta }: Holder<'_>,
    versions: &[(u64, WipedValue)],
) -> Result<(), Error> {
    if versions.is_empty() {
        return Ok(());
    }
    for (number, fields) in versions {
        let address = Address::for_version(ctx.barrier, mount.uuid(), path, *number);
        records::put(ctx, txn, &address, &JsonText::of(&fields.0).into_bytes())?;
    }
    let address = Address::new(ctx.barrier, Kind::KvMeta, mount.uuid(), path);
    records::put(ctx, txn, &address, &meta.to_payload())
}
