//! `consumers/PATH`: accepts reports from the consumers of a rotated secret about the version that they have.

use conclave_api::rotation::ConsumerReport;
use conclave_credentials::consumers::Report;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_proto::log::Txn;
use conclave_schema::Payload;

use super::{key, load, put, record_name};
use crate::v2::path_to_change;

/// Records a consumer's report. Once all consumers have the newest value, the grace period of the earlier value ends.
///
/// # Errors
/// [`Error::NotFound`] if the secret has no rotation that waits for reports.
pub fn report(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConsumerReport>,
) -> Result<Plan, Error> {
    let path = &path_to_change(request)?;
    let report = Report::parse(payload.json())?;
    let record = record_name(path);
    let whole = load(ctx, mount.uuid(), &record)?.filter(|found| found.value.settings.confirmed_by_consumers);
    let keys = key::of_secret(ctx, mount, path)?;
    if whole.is_none() && keys.is_empty() {
        return Err(Error::NotFound);
    }

    // For a key, reports can only prolong the grace period.
    let mut txn = mount.guarded_txn(ctx);
    for mut found in keys {
        if found.value.consumers.note(report.clone(), ctx.now_ms)? {
            key::put(ctx, &mut txn, mount, found)?;
        }
    }

    let Some(mut found) = whole else { return Ok(accepted(txn)) };
    let rotation = &mut found.value;
    if !rotation.consumers.note(report, ctx.now_ms)? {
        return Ok(accepted(txn));
    }
    if let Some((_, newest)) = &rotation.completed
        && rotation.consumers.all_have(*newest)
        && let Some(retiring) = &mut rotation.retiring
    {
        retiring.ends_ms = ctx.now_ms.min(retiring.ends_ms);
    }

    put(ctx, &mut txn, mount.uuid(), &record, found)?;
    Ok(accepted(txn))
}

fn accepted(txn: Txn) -> Plan {
    Plan { txn, reply: Reply::no_content() }
}
