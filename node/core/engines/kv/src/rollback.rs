//! Recognises a rollback by Vault's own clients. They read an old version and write its fields with check-and-set, without saying
//! which version that was. The new version gets the old one's exact bytes and form all the same.

use conclave_access::policy::{Caller, Permit};
use conclave_api::kv::WriteSecretRequest;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, Operation, Plan, Request};
use conclave_proto::path::SecretPath;

use crate::rights::{self, Place};
use crate::v2::value::Value;
use crate::v2::{Slot, data};

/// Versions that are compared, from the newest: more than a secret of a cloud's API keeps by default.
const VERSIONS_MAX: usize = 256;
/// Bytes that take as long to decrypt and compare as a record takes to read.
const BYTES_PER_STEP: usize = 1_024;

/// `None`: the request is no such rollback. `caller` is asked only if it may be one.
pub fn plan<'c>(
    ctx: &mut Context<'_>,
    permit: &Permit,
    mount: &Mount,
    request: &Request<'_>,
    caller: &dyn Fn(&Context<'_>) -> Result<&'c Caller, Error>,
) -> Result<Option<Plan>, Error> {
    let may_be_one = permit.operation() == Operation::Write
        && request.operation == Operation::Write
        && mount.is_versioned();
    let Some(path) = request.path.strip_prefix("data/").filter(|_| may_be_one) else { return Ok(None) };
    let Ok(write) = WriteSecretRequest::parse(request.body) else { return Ok(None) };
    if !matches!((write.options.cas, write.options.from_version.get()), (Some(1..), Ok(None))) {
        return Ok(None);
    }
    let Ok(path) = SecretPath::parse(path) else { return Ok(None) };
    let slot = Slot::load(ctx, mount, &path)?;
    let Some(meta) = slot.meta.as_ref().filter(|meta| meta.is_used_by_clouds()) else { return Ok(None) };
    // Else the form of the new version would confirm a guess to a caller who may only write.
    if !rights::may_read(caller(ctx)?, Place { mount, path: &path, meta: Some(meta) }, "data") {
        return Ok(None);
    }
    let json = JsonText::of(write.checked_data()?).into_bytes();
    let details = meta.details()?;
    let mut newest = None::<(u64, Value)>;
    let mut other = None;
    for number in
        meta.numbers().rev().filter(|number| meta.is_readable(*number, ctx.now_ms)).take(VERSIONS_MAX)
    {
        let value = Value::from_stored(
            data::read_version(ctx, &slot, number)?.payload,
            details.versions.get(&number),
        );
        ctx.view.spend(1 + value.json.len() / BYTES_PER_STEP)?;
        match &newest {
            _ if !value.has_fields(&json) => {}
            None => newest = Some((number, value)),
            Some((_, chosen)) if chosen.is_same(&value) => {}
            Some(_) => other = other.or(Some(number)),
        }
    }
    let Some((number, _)) = newest else { return Ok(None) };
    let mut plan = data::write_from(ctx, slot, request, &write, Some(number))?;
    plan.reply.warnings.extend(other.map(|other| {
        format!(
            "Versions {other} and {number} have these fields, in different forms for clients of AWS, Google and \
             Azure. The new version is as {number}; for the other, use 'conclave kv rollback -version={other} PATH'"
        )
    }));
    Ok(Some(plan))
}
