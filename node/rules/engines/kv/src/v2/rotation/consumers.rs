//! `consumers/PATH`: accepts reports from the consumers of a rotated secret about the version that they have.

use conclave_api::rotation::ConsumerReport;
use conclave_credentials::consumers::Report;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_schema::Payload;

use super::{load, put, record_name};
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
    let mut found = load(ctx, mount.uuid(), &record)?
        .filter(|found| found.value.settings.confirmed_by_consumers)
        .ok_or(Error::NotFound)?;

    let rotation = &mut found.value;
    if !rotation.consumers.note(report, ctx.now_ms)? {
        return Ok(Reply::no_content().into());
    }
    if let Some((_, newest)) = &rotation.completed
        && rotation.consumers.all_have(*newest)
        && let Some(retiring) = &mut rotation.retiring
    {
        retiring.ends_ms = ctx.now_ms.min(retiring.ends_ms);
    }

    let mut txn = mount.guarded_txn(ctx);
    put(ctx, &mut txn, mount.uuid(), &record, found)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
