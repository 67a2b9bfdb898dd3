//! The values that secrets had in earlier versions. A provider may still accept them, so scans look for them too.

use std::ops::ControlFlow::Continue;

use conclave_api::guarded::is_placeholder;
use conclave_api::kv::is_ignored_by_scans;
use conclave_kernel::{Context, Error};
use serde_json::Value as Json;

use crate::search::Scope;
use crate::store::Secret;
use crate::v2::leaked::is_erased;
use crate::v2::value_authors::peek;
use crate::wiped::WipedValue;
use crate::{envelope, rights};

/// Maximum number of a secret's versions that are searched, starting at the newest.
const VERSIONS_MAX: usize = 100;

/// A value that a key has had.
pub struct EarlierValue<'a> {
    /// The secret, as `kv get` takes it.
    pub path: &'a str,
    pub key: &'a str,
    pub value: &'a Json,
    /// Whether the caller could simply read the value, because its version is not deleted.
    pub is_readable: bool,
}

/// Calls `visit` with each value that was replaced or removed, in the secrets of `scope` that the caller may read.
pub fn each(
    ctx: &Context<'_>,
    scope: &Scope<'_>,
    mut visit: impl FnMut(EarlierValue<'_>),
) -> Result<(), Error> {
    for location in scope.locations().iter().filter(|location| location.mount.is_versioned()) {
        location.each(ctx, None, |secret| {
            if rights::may_read(scope.caller, &secret, "data") {
                each_of_secret(ctx, &secret, &mut visit)?;
            }
            Ok(Continue(()))
        })?;
    }
    Ok(())
}

fn each_of_secret(
    ctx: &Context<'_>,
    secret: &Secret<'_>,
    visit: &mut impl FnMut(EarlierValue<'_>),
) -> Result<(), Error> {
    let current = secret.readable_version(ctx.now_ms);
    let mut numbers = secret.stored_versions();
    numbers.retain(|number| Some(*number) != current);
    let Some(meta) = secret.meta.as_ref().filter(|_| !numbers.is_empty()) else { return Ok(()) };

    let path = secret.shown();
    let load = |number| peek(ctx, secret.mount, &secret.path, number);
    let mut later = current.map_or(Ok(WipedValue(Json::Null)), load)?;
    for number in numbers.into_iter().rev().take(VERSIONS_MAX) {
        let fields = load(number)?;
        if envelope::has_marks(&fields.0) {
            continue;
        }

        for (key, value) in fields.0.as_object().into_iter().flatten() {
            let is_stand_in = is_erased(value) || value.as_str().is_some_and(is_placeholder);
            if later.0.get(key) != Some(value)
                && !is_stand_in
                && !is_ignored_by_scans(&meta.custom_metadata, key)
            {
                visit(EarlierValue {
                    path: &path,
                    key,
                    value,
                    is_readable: meta.is_readable(number, ctx.now_ms),
                });
            }
        }
        later = fields;
    }
    Ok(())
}
