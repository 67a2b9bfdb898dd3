//! Recognises a rollback by Vault's own clients. They read an old version and write its fields with
//! check-and-set, without saying which version they read. The new version still gets the old version's exact
//! bytes and form.

use conclave_access::policy::{Caller, Permit};
use conclave_api::kv::WriteSecretRequest;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, Operation, Plan, Request};
use conclave_proto::path::SecretPath;

use crate::rights::{self, Place};
use crate::v2::value::Value;
use crate::v2::{Slot, data};

/// Maximum number of versions that are compared, starting at the newest. It exceeds the number that a secret
/// of a cloud's API keeps by default.
const VERSIONS_MAX: usize = 256;
/// Number of bytes that take as long to decrypt and compare as one record takes to read.
const BYTES_PER_STEP: usize = 1_024;

/// Plans a write as a rollback, or returns `None` if the request is no such rollback. `caller` is called only
/// if the request may be one.
pub fn plan<'c>(
    ctx: &mut Context<'_>,
    permit: &Permit,
    mount: &Mount,
    request: &Request<'_>,
    caller: &dyn Fn(&Context<'_>) -> Result<&'c Caller, Error>,
) -> Result<Option<Plan>, Error> {
    // A rollback is a write of `data/` with check-and-set, and without `from_version`.
    let is_write = permit.operation() == Operation::Write && request.operation == Operation::Write;
    if !is_write || !mount.is_versioned() {
        return Ok(None);
    }
    let Some(path) = request.path.strip_prefix("data/") else { return Ok(None) };
    let Ok(write) = WriteSecretRequest::parse(request.body) else { return Ok(None) };
    if !matches!((write.options.cas, write.options.from_version.get()), (Some(1..), Ok(None))) {
        return Ok(None);
    }

    let Ok(path) = SecretPath::parse(path) else { return Ok(None) };
    let slot = Slot::load(ctx, mount, &path)?;
    let Some(meta) = slot.meta.as_ref().filter(|meta| meta.is_used_by_clouds()) else { return Ok(None) };

    // The caller must be allowed to read, because the form of the new version would confirm a guess at the
    // old fields.
    if !rights::may_read(caller(ctx)?, Place { mount, path: &path, meta: Some(meta) }, "data") {
        return Ok(None);
    }

    // Find the newest version with these fields, and note another that has them in a different form.
    let json = JsonText::of(&*write.checked_data()?).into_bytes();
    let details = meta.details()?;
    let mut newest = None::<(u64, Value)>;
    let mut other = None;
    let readable = meta.numbers().rev().filter(|number| meta.is_readable(*number, ctx.now_ms));
    for number in readable.take(VERSIONS_MAX) {
        let stored = data::read_version(ctx, &slot, number)?;
        let value = Value::from_stored(stored.payload, details.versions.get(&number));
        ctx.view.spend(1 + value.json.len() / BYTES_PER_STEP)?;
        if !value.has_fields(&json) {
            continue;
        }

        match &newest {
            None => newest = Some((number, value)),
            Some((_, chosen)) if chosen.is_same(&value) => {}
            Some(_) => other = other.or(Some(number)),
        }
    }

    let Some((number, _)) = newest else { return Ok(None) };
    let mut plan = data::write_from(ctx, slot, request, &write, Some(number))?;
    if let Some(other) = other {
        plan.reply.warnings.push(format!(
            "Versions {other} and {number} have these fields, in different forms for clients of AWS, Google \
             and Azure. The new version has the form of version {number}. For the other form, use 'conclave \
             kv rollback -version={other} PATH'"
        ));
    }
    Ok(Some(plan.erase_type()))
}
