//! Tells the reader of a secret which of its values are placeholders, and where these work.

use conclave_api::guarded::{GuardedKey, may_have_placeholder};
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::path::SecretPath;
use serde_json::Value as Json;

use super::FOLDER;
use crate::guarded_value as record;
use crate::v2::{Meta, whole};

/// A secret's mount and path, and its metadata if it has any.
pub(crate) type Owner<'a> = (&'a Mount, &'a SecretPath, Option<&'a Meta>);

/// Describes the keys of `fields` that contain a placeholder which works. `fields` are those of the secret at `own`, with
/// what its references have taken from `targets`. A placeholder that somebody has pasted is not described.
pub(crate) fn describe(
    ctx: &Context<'_>,
    table: &MountTable,
    own: Owner<'_>,
    fields: &Json,
    targets: &[TargetRead],
) -> Result<Vec<GuardedKey>, Error> {
    let all = fields.as_object().into_iter().flatten();
    let texts = all.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)));
    let candidates = Vec::from_iter(texts.filter(|(_, text)| may_have_placeholder(text)));
    let mut described = Vec::new();
    if candidates.is_empty() {
        return Ok(described);
    }

    add_owned(ctx, own, &candidates, &mut described)?;
    for target in targets {
        if let Some((mount, path)) = table.resolve(&target.path).filter(|(mount, _)| mount.is_versioned())
            && let Ok(path) = SecretPath::parse(path)
        {
            let meta = whole::meta(ctx, mount, &path)?;
            add_owned(ctx, (mount, &path, meta.as_ref()), &candidates, &mut described)?;
        }
    }
    described.sort_by(|left, right| left.key.cmp(&right.key));
    // An older version of a secret can have that secret among its targets.
    described.dedup_by(|left, right| left.key == right.key && left.placeholder == right.placeholder);
    Ok(described)
}

/// Adds those of the `candidates`, each a key with its value, that contain a placeholder of `owner`.
fn add_owned(
    ctx: &Context<'_>,
    (mount, path, meta): Owner<'_>,
    candidates: &[(&str, &str)],
    described: &mut Vec<GuardedKey>,
) -> Result<(), Error> {
    for guard in meta.into_iter().flat_map(|meta| meta.live_guards(ctx.now_ms)) {
        let placeholder = &guard.placeholder;
        for (key, _) in candidates.iter().filter(|(_, text)| text.contains(placeholder.as_str())) {
            ctx.view.spend(2)?;
            let Some(found) = record::load_owned(ctx, (mount, path), placeholder)? else { break };
            described.push(GuardedKey {
                key: (*key).to_owned(),
                placeholder: placeholder.clone(),
                owner: [mount.path(), path.as_str()].concat(),
                owner_key: guard.key.clone(),
                use_path: format!("{}{FOLDER}/{}", mount.path(), path.as_str()),
                set_time: time_text(found.value.set_ms),
                last_used_time: record::last_use_ms(ctx, mount, placeholder)?
                    .map(time_text)
                    .unwrap_or_default(),
                destination: found.value.destination,
            });
        }
    }
    Ok(())
}
