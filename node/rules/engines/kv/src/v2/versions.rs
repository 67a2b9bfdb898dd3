//! Deletes and undeletes versions, and destroys their data permanently.

use conclave_kernel::{Consent, Context, Error, Mount, Plan, Reply, Request};
use conclave_proto::path::SecretPath;
use conclave_schema::{Invalid, Object, Payload, Request, lenient};
use serde_json::Value;

use super::meta::Meta;
use super::{Slot, VERSIONS_MAX, destroyed, leaked, removal};

#[derive(Request)]
pub(super) struct VersionsRequest {
    /// The numbers of the versions.
    #[api(required, kind = Integers, with = integers)]
    versions: Vec<i64>,
}

/// `DELETE data/`: soft deletion of the current version.
pub(crate) fn delete_current(ctx: &mut Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Plan, Error> {
    let slot = Slot::load(ctx, mount, path)?;
    let current = slot.meta.as_ref().map_or(0, Meta::current);
    soft_delete(ctx, slot, &[current])
}

/// `POST delete/`: soft deletion of the named versions.
pub(super) fn delete(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, VersionsRequest>,
) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    let numbers = parse_numbers(payload, "No version number provided")?;
    let slot = Slot::load(ctx, mount, path)?;
    soft_delete(ctx, slot, &numbers)
}

fn soft_delete(ctx: &mut Context<'_>, slot: Slot<'_>, numbers: &[u64]) -> Result<Plan, Error> {
    slot.mount.check_deletable(slot.path.as_str())?;
    let now_ms = ctx.now_ms;
    change_each(ctx, slot, numbers, |meta, number| {
        if meta.version(number).is_some_and(|version| version.is_readable(now_ms)) {
            meta.set_deletion(number, Some(now_ms));
        }
    })
}

/// `POST undelete/`: makes versions readable again, for as long as a version that is written now would be.
/// Also cancels a scheduled deletion of the secret.
pub(super) fn undelete(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, VersionsRequest>,
) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    let numbers = parse_numbers(payload, "No version number provided")?;
    let slot = Slot::load(ctx, mount, path)?;
    let now_ms = ctx.now_ms;
    let mut plan = change_each(ctx, slot, &numbers, |meta, number| {
        if meta.version(number).is_some_and(|version| !version.destroyed) {
            meta.deleted_ms = 0;
            meta.purge_ms = 0;
            let deletion_ms = meta.automatic_deletion_ms(now_ms, mount.kv_config());
            meta.set_deletion(number, deletion_ms);
        }
    })?;
    plan.reply.harms.extend(leaked::harms_of_return(ctx, &plan.txn, mount, std::slice::from_ref(path))?);
    Ok(plan)
}

/// `POST destroy/`: the data is permanently deleted; the metadata still lists the version.
pub(super) fn destroy(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, VersionsRequest>,
) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    destroy_numbers(ctx, mount, path, &parse_numbers(payload, "no version number provided")?)
}

/// Permanently deletes the data of these versions.
pub(crate) fn destroy_numbers(
    ctx: &mut Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    numbers: &[u64],
) -> Result<Plan, Error> {
    let slot = Slot::load(ctx, mount, path)?;
    mount.check_deletable(path.as_str())?;
    let mut plan = change_each(ctx, slot, numbers, Meta::destroy)?;
    plan.reply.consent = Consent::ToLockouts;
    Ok(plan)
}

/// Applies `change` to each version, and stores the metadata if any has changed. Deletes the data of newly
/// destroyed versions.
fn change_each(
    ctx: &mut Context<'_>,
    mut slot: Slot<'_>,
    numbers: &[u64],
    change: impl Fn(&mut Meta, u64),
) -> Result<Plan, Error> {
    let Some(before) = slot.meta.take() else { return Ok(Reply::no_content().into()) };
    let mut meta = before.clone();
    for &number in numbers {
        change(&mut meta, number);
    }

    let unchanged = numbers.iter().filter(|number| meta.version(**number) == before.version(**number));
    let warnings = unchanged.map(|number| unchanged_warning(&meta, *number, ctx.now_ms)).collect();
    let reply = Reply { warnings, ..Reply::no_content() };
    if meta == before {
        return Ok(reply.into());
    }

    let mut txn = slot.txn(ctx)?;
    removal::reschedule(ctx, &mut txn, (slot.mount, slot.path), before.removal_ms(), meta.removal_ms())?;
    slot.put_meta(ctx, &mut txn, &meta)?;
    destroyed::note(ctx, &mut txn, &slot, &before, &meta)?;
    for (was, is) in before.versions().zip(meta.versions()) {
        if is.destroyed && !was.destroyed {
            slot.delete_version(ctx, &mut txn, is.number);
        }
    }
    Ok(Plan { txn, reply })
}

/// Explains why a version stayed as it was, for clients that ask for all warnings.
fn unchanged_warning(meta: &Meta, number: u64, now_ms: u64) -> String {
    match meta.version(number) {
        None if number == 0 => "The secret has no such version".to_owned(),
        None => format!("Version {number} does not exist"),
        Some(version) if version.destroyed => format!("Version {number} is destroyed"),
        Some(version) if version.is_readable(now_ms) => format!("Version {number} is not deleted"),
        Some(_) => format!("Version {number} is deleted already"),
    }
}

/// Parses a field that is a list of numbers or numeric strings, a single number, or a comma-separated string.
fn integers(body: &Object, name: &str) -> Result<Vec<i64>, Invalid> {
    let numbers = match body.get(name) {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(Value::Array(items)) => items.iter().map(lenient::integer_of).collect(),
        Some(Value::String(text)) => text
            .split(',')
            .filter(|item| !item.is_empty())
            .map(|item| lenient::integer_in(item.trim()))
            .collect(),
        Some(single) => lenient::integer_of(single).map(|number| vec![number]),
    };
    numbers.ok_or_else(|| {
        Invalid::new(format!("error converting input for field {name:?}: expected a list of integers"))
    })
}

/// Returns the version numbers that the request names. Negative numbers are ignored, as in Vault.
fn parse_numbers(payload: Payload<'_, VersionsRequest>, message_if_none: &str) -> Result<Vec<u64>, Error> {
    let numbers = payload.parse()?.versions;
    if numbers.is_empty() {
        return Err(Error::invalid(message_if_none));
    }
    if numbers.len() > usize::try_from(VERSIONS_MAX).unwrap_or(usize::MAX) {
        return Err(Error::invalid(format!("at most {VERSIONS_MAX} versions can be named at once")));
    }
    Ok(numbers.into_iter().filter_map(|number| u64::try_from(number).ok()).collect())
}
