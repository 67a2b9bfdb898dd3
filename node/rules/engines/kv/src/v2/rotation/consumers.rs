//! `consumers/PATH`: accepts reports from the consumers of a rotated secret about the version that they have.

use conclave_credentials::consumers::Report;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_proto::path::SecretPath;

use super::{load, name_of, put};

/// Records a consumer's report. Once all consumers have the newest value, the earlier value ends.
///
/// # Errors
/// [`Error::NotFound`] if the secret has no rotation that waits for reports.
pub fn report(
    ctx: &mut Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let report = Report::parse(request.body)?;
    let record = name_of(path);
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
