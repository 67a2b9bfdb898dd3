//! `DeleteSecret` and `RestoreSecret`.

use std::ops::RangeInclusive;

use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, Plan};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::json;

use super::target::{ARN, HAS_FALLBACK};
use super::{Arns, Input, arn, errors, find, find_existing, find_live, name_members, name_of, seconds};
use crate::cloud::{Request, Secret, State, reply};

/// The allowed recovery windows. The longest is the default.
const WINDOW_DAYS: RangeInclusive<i64> = 7..=30;

pub(super) fn delete(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    let days = input.integer("RecoveryWindowInDays", i64::MIN..=i64::MAX)?;
    if input.flag("ForceDeleteWithoutRecovery")?.unwrap_or(false) {
        if days.is_some() {
            return Err(errors::invalid_parameter(
                "You can't use ForceDeleteWithoutRecovery in conjunction with RecoveryWindowInDays.",
            ));
        }
        return purge(ctx, request);
    }

    let days = days.unwrap_or(*WINDOW_DAYS.end());
    if !WINDOW_DAYS.contains(&days) {
        return Err(errors::invalid_parameter(
            "The RecoveryWindowInDays value must be between 7 and 30 days (inclusive).",
        ));
    }

    let mut secret = find_live(ctx, request)?;
    let purge_ms = ctx.now_ms + days.unsigned_abs() * DAY_MS;
    secret.plan_deletion(ctx.now_ms, purge_ms, request.author())?;
    let mut json = name_members(ctx, &secret)?;
    json["DeletionDate"] = seconds(purge_ms).into();
    Ok(reply(secret.save(ctx)?, &json))
}

/// Deletes a secret without recovery. This skips the trash, and succeeds even if there is no such secret.
fn purge(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let (txn, mut json) = match find(ctx, request)? {
        Some(secret) => (secret.purge(ctx)?, name_members(ctx, &secret)?),
        None if has_other_reading(ctx, request)? => return Err(errors::no_secret()),
        None => {
            let arn = Arns::new(ctx, request.mount)?.partial(&request.path()?);
            (Txn::default(), json!({ "ARN": arn, "Name": name_of(request.name) }))
        }
    };
    json["DeletionDate"] = seconds(ctx.now_ms).into();
    Ok(reply(txn, &json))
}

/// Whether the request's ARN is ambiguous, and may name another secret (see `Target::fallback`). That secret has yet to
/// be tried, or was denied to the caller. The response must then not claim a deletion.
fn has_other_reading(ctx: &Context<'_>, request: &Request<'_>) -> Result<bool, Error> {
    let query = request.inner.query;
    if query.first(HAS_FALLBACK).is_some() {
        return Ok(true);
    }

    // This request may be the fallback, which reads the ARN's suffix as part of the name. The first attempt then looked
    // for the name without the suffix.
    let Some(given) = query.first(ARN) else { return Ok(false) };
    let Some(path) = arn::without_suffix(request.name).and_then(|path| SecretPath::parse(path).ok()) else {
        return Ok(false);
    };
    let arns = Arns::new(ctx, request.mount)?;
    Ok(Secret::load(ctx, request.mount, path)?.is_some_and(|secret| arns.arn(&secret) == given))
}

pub(super) fn restore(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let mut secret = find_existing(ctx, request)?;
    // Each call undoes one deletion. A version that was disabled before the secret was deleted stays disabled.
    match secret.current(ctx).map(|current| (current.number, current.state)) {
        _ if secret.deletion().is_some() => secret.cancel_deletion(),
        Some((number, State::Disabled)) => secret.set_state(ctx, number, State::Enabled)?,
        Some((_, State::Destroyed)) => {
            return Err(errors::invalid_request(
                "The current version of the secret is destroyed, and can't be restored. Write a new one with \
                 PutSecretValue, or move AWSCURRENT with UpdateSecretVersionStage.",
            ));
        }
        Some((_, State::Enabled)) | None => {}
    }
    Ok(reply(secret.save(ctx)?, &name_members(ctx, &secret)?))
}
