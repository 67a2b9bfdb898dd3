//! Lets the rotations of keys follow the changes that people make to their secrets.

use conclave_kernel::{Context, Error, Harm, HarmKind, Mount};
use conclave_proto::key_name::quoted;
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use super::place::{digest, own_text};
use super::{of_secret, put};
use crate::v2::value::Value;

/// Makes the leader review the rotations of the keys that `txn` changes, removes, moves or brings back. `renamed` has the old and the new
/// name of a renamed key.
pub fn follow_edit(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    is_changed: impl Fn(&str) -> bool,
    renamed: Option<[&str; 2]>,
) -> Result<(), Error> {
    for mut found in of_secret(ctx, mount, path)? {
        let Some(key) = &mut found.value.key else { continue };
        let place = &mut key.place;
        if !is_changed(&place.name) && !place.previous_name.as_deref().is_some_and(&is_changed) {
            continue;
        }

        if let Some([from, to]) = renamed
            && key.removed_until_ms.is_none()
        {
            for name in place.previous_name.iter_mut().chain([&mut place.name]).filter(|name| *name == from) {
                to.clone_into(name);
            }
        }
        place.path = place.secret(mount)?.as_str().to_owned();
        key.review_ms = ctx.now_ms;
        put(ctx, txn, mount, found)?;
    }
    Ok(())
}

/// Returns the harm of a rollback that gives a key a value which its rotation has revoked. `is_restored` says which keys
/// of `restored` are written.
pub fn rollback_harm(
    ctx: &Context<'_>,
    (mount, path): (&Mount, &SecretPath),
    restored: &Value,
    is_restored: impl Fn(&str) -> bool,
) -> Result<Option<Harm>, Error> {
    for key in of_secret(ctx, mount, path)?.into_iter().filter_map(|found| found.value.key) {
        let name = &key.place.name;
        if is_restored(name)
            && own_text(restored, name).is_some_and(|text| key.revoked.contains(&digest(ctx, &text)))
        {
            let text = format!(
                "The key {} gets a value that its rotation has revoked. Roll back only the other keys",
                quoted(name)
            );
            return Ok(Some(Harm::new(HarmKind::BrokenCredentials, text)));
        }
    }
    Ok(None)
}
