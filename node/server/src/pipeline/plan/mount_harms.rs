//! Asks engines and login methods what a change from outside their mounts would break.

use conclave_access::review::preview::Preview;
use conclave_kernel::external_change::ExternalChange;
use conclave_kernel::{Context, Error, Harm, HarmKind, MountTable};
use conclave_proto::log::Txn;

use crate::registry::{ENGINES, METHODS};

/// Returns the harms of the mounts that `txn` moves, or brings back from the trash. `pattern` is that of the request's route.
pub(super) fn harms_to_mounts(
    ctx: &Context<'_>,
    pattern: &str,
    table: &MountTable,
    txn: &Txn,
) -> Result<Vec<Harm>, Error> {
    let mut harms = Vec::new();
    if !["sys/remount", "sys/trash/restore/{path}"].contains(&pattern) {
        return Ok(harms);
    }

    let afterwards = MountTable::load(&Preview::new(ctx.view, &txn.writes, None), ctx.barrier)?;
    for mount in afterwards.iter().filter(|mount| !mount.is_auth() && table.find(mount.path()).is_none()) {
        let engine = ENGINES.of(mount)?;
        match table.iter().find(|earlier| earlier.uuid() == mount.uuid()) {
            Some(earlier) => harms.extend(engine.harm_of_move(ctx, earlier)?),
            None => harms.extend(engine.harms_of_return(ctx, table, mount)?),
        }
    }
    Ok(harms)
}

/// Returns the harm of ending a credential in another system, if a login mount acts with it.
pub(super) fn harm_to_login_mounts(
    ctx: &Context<'_>,
    table: &MountTable,
    change: &ExternalChange,
) -> Result<Option<Harm>, Error> {
    let Some(credential_id) = &change.ended_credential else { return Ok(None) };
    for mount in table.iter() {
        if let Some(method) = METHODS.of(mount)
            && method.acts_with(ctx, mount, credential_id)?
        {
            let text = "A login mount acts with the same key, which the rotation deletes. Give it a key of its own first";
            return Ok(Some(Harm::new(HarmKind::BrokenCredentials, text)));
        }
    }
    Ok(None)
}
