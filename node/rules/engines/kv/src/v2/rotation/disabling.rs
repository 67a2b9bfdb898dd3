//! Keeps a mount from being disabled while its rotations still have values to revoke.

use std::ops::ControlFlow;

use conclave_api::rotation::ROTATIONS_PATH;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, stored};
use conclave_proto::log::Txn;

use super::{ENDED_RECORDS, RECORDS, Rotation, key};

/// Maximum number of rotations that the transaction requires to be unchanged.
const REQUIRED_MAX: usize = 1_000;

/// Returns the harm of disabling a mount that is the only one to know valid credentials. Makes `txn` conflict with a
/// rotation that begins meanwhile.
pub fn harm(ctx: &Context<'_>, txn: &mut Txn, mount: &Mount) -> Result<Option<Harm>, Error> {
    let mut examined = 0;
    let mut count = 0;
    for row in [&RECORDS, &ENDED_RECORDS, &key::RECORDS] {
        scan(ctx.view, &row.prefix(ctx.barrier, Some(mount)), None, |key, record| {
            let found = stored::load::<Rotation>(ctx.view, ctx.barrier, key, 0)?;
            count += usize::from(found.is_some_and(|found| found.value.has_values_to_revoke()));
            examined += 1;
            if examined <= REQUIRED_MAX {
                txn.require(key.to_vec(), record.revision);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }

    let path = mount.path();
    let text = format!(
        "Rotations in {path} have made credentials that stay valid, because a disabled mount revokes nothing. Such \
         rotations: {count}. Stop and confirm them first. 'conclave read {ROTATIONS_PATH}/{path}' and 'conclave list \
         {path}rotation' show them"
    );
    Ok((count > 0).then(|| Harm::new(HarmKind::LiftedSafeguard, text)))
}

impl Rotation {
    fn has_values_to_revoke(&self) -> bool {
        let has_key = self.key.as_ref().is_some_and(|key| key.has_valid_values());
        !self.settings.is_random && (self.run.is_some() || self.retiring.is_some() || has_key)
    }
}
