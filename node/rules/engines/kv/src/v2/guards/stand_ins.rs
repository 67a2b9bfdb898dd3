//! Keys that stand for a guarded key of another secret, by inheritance or by a reference. Their readers get a placeholder, so
//! their writers expect a new value to be guarded too.

use conclave_api::guarded::GuardedKey;
use conclave_kernel::backend::read_rights::ReadRights;
use conclave_kernel::{Context, Error, MountTable, ResolvedPath};
use conclave_proto::reference::next_opening;

use super::description::{Owner, describe};
use super::list::replacement_refusal;
use crate::v2::expansion::{self, Origin};
use crate::v2::value::Value;
use crate::v2::{Slot, data};
use crate::wiped::WipedValue;

/// Follows every reference. No value that is read with these rights may reach the caller.
struct AllRights<'a>(&'a MountTable);

impl ReadRights for AllRights<'_> {
    fn mounts(&self) -> &MountTable {
        self.0
    }

    fn may_read(&self, _: &Context<'_>, _: &ResolvedPath<'_>) -> Result<bool, Error> {
        Ok(true)
    }

    fn may_resolve(&self, _: &Context<'_>, _: &ResolvedPath<'_>) -> Result<bool, Error> {
        Ok(true)
    }
}

/// Describes the keys of a secret's current version that resolve to nothing but a placeholder. The writer needs no right at
/// the targets, because the result only keeps their own value from being stored in clear.
pub(crate) fn stand_ins(
    ctx: &Context<'_>,
    table: &MountTable,
    place @ (mount, path, _): Owner<'_>,
    current: &Value,
) -> Result<Vec<GuardedKey>, Error> {
    if !current.has_references {
        return Ok(Vec::new());
    }

    let origin = Origin { mount, path, is_current: true };
    let mut value = current.clone();
    let targets = match expansion::read(ctx, Some(&AllRights(table)), origin, &mut value) {
        Err(Error::Invalid(_)) => return Ok(Vec::new()),
        read => read?.0,
    };
    let fields = WipedValue::parse(&value.json)?;
    let mut described = describe(ctx, table, place, &fields.0, &targets)?;
    described.retain(|found| fields.0[&found.key] == found.placeholder);
    Ok(described)
}

/// Refuses a `next` version, from a client that cannot guard values, that gives such a key a text of its own.
pub(crate) fn check_stand_ins(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    slot: &Slot<'_>,
    next: &Value,
) -> Result<(), Error> {
    let Some((meta, rights)) = slot.meta.as_ref().zip(rights) else { return Ok(()) };
    let Some(number) = meta.readable_version(ctx.now_ms).filter(|number| meta.has_references(*number)) else {
        return Ok(());
    };

    let place = (slot.mount, slot.path, Some(meta));
    for found in stand_ins(ctx, rights.mounts(), place, &data::read_value(ctx, slot, number)?)? {
        if let Some(text) = next.fields(false)?.0[&found.key].as_str()
            && text != found.placeholder
            && (!next.has_references || next_opening(text).is_none())
        {
            return Err(replacement_refusal(&found.key));
        }
    }
    Ok(())
}
