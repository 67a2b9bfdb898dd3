//! Tells a caller who brings a secret back that some of its keys return without their leaked values.

use conclave_access::review::preview::Preview;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::Value as Json;

use super::{Holder, Leaks, for_arrival, has_any, is_erased};
use crate::v2::value_authors::peek;
use crate::v2::whole;
use crate::whole::WholeSecret;
use crate::wiped::WipedValue;

/// Returns a harm for each of the secrets at `paths` that `txn` makes readable again without a leaked value.
pub(crate) fn harms_of_return(
    ctx: &mut Context<'_>,
    txn: &Txn,
    mount: &Mount,
    paths: &[SecretPath],
) -> Result<Vec<Harm>, Error> {
    let mut harms = Vec::new();
    if !mount.is_versioned() || !has_any(ctx)? {
        return Ok(harms);
    }

    let preview = Preview::new(ctx.view, &txn.writes, None);
    for path in paths {
        if readable_version(ctx, mount, path)?.is_some() {
            continue;
        }
        let after = &Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
        let Some(number) = readable_version(after, mount, path)? else { continue };
        let fields = peek(after, mount, path, number)?;
        harms.extend(harm_of_fields(ctx, (mount, path), &fields.0)?);
    }
    Ok(harms)
}

/// Like [`harms_of_return`], for the copy of a backup's secret that is not planned yet. `export` reads that secret.
pub(crate) fn harm_of_copy(
    ctx: &mut Context<'_>,
    source: Holder<'_>,
    target: (&Mount, &SecretPath),
    export: impl FnOnce(&mut Context<'_>) -> Result<WholeSecret, Error>,
) -> Result<Option<Harm>, Error> {
    if !has_any(ctx)? {
        return Ok(None);
    }
    let whole = export(ctx)?;
    let arrived = for_arrival(ctx, Some(source), target, &whole)?.unwrap_or(whole);
    let number = source.meta.readable_version(ctx.now_ms);
    let Some(text) = number.and_then(|number| arrived.versions.get(&number)) else { return Ok(None) };
    harm_of_fields(ctx, target, &WipedValue::parse(text)?.0)
}

fn readable_version(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Option<u64>, Error> {
    Ok(whole::meta(ctx, mount, path)?.and_then(|meta| meta.readable_version(ctx.now_ms)))
}

fn harm_of_fields(
    ctx: &Context<'_>,
    (mount, path): (&Mount, &SecretPath),
    fields: &Json,
) -> Result<Option<Harm>, Error> {
    let leaks = Leaks::at(ctx, mount, path)?;
    let mut keys = Vec::new();
    for (key, value) in fields.as_object().into_iter().flatten() {
        if is_erased(value) || leaks.behind(ctx, mount, key, value)?.is_some() {
            keys.push(key);
        }
    }
    Ok((!keys.is_empty()).then(|| {
        let text = format!(
            "{}{} comes back without the leaked value of {}: set a new one before programs read it",
            mount.path(),
            path.as_str(),
            key_name::list(keys)
        );
        Harm::new(HarmKind::WrongValue, text)
    }))
}
