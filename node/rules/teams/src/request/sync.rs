//! Where changes need approval, a new sync needs it too. So does a new token, which may lead to another account.
//!
//! The settings wait in a record beside the request, because that is kept for months and must not have the token.

use conclave_api::teams::Role;
use conclave_kernel::credential::Maker;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;

use super::record::{PENDING_MS, sync_key};
use crate::actor::Actor;
use crate::project::sync_record::{LiveSync, Settings, SyncName, check_giver, make_room};

/// Stores the settings of a sync until the request with this ID is decided, or expires.
pub fn plan_waiting(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    request_id: &str,
    sync: &LiveSync,
) -> Result<(), Error> {
    let key = sync_key(ctx, request_id);
    let until_ms = ctx.now_ms + PENDING_MS;
    stored::put(ctx, txn, &key, &sync.id(), &sync.settings, until_ms)
}

/// Adds the sync of a request that `approver` approves. `role` is the requester's present role, if they have one,
/// and `maker` names both people.
pub(super) fn plan_approval(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    approver: &Actor<'_>,
    request_id: &str,
    (role, maker): (Option<Role>, &Maker),
) -> Result<(), Error> {
    if role.is_some_and(|role| role != Role::Maintainer) {
        return Err(Error::refused("the requester is not a maintainer any more: refuse the request"));
    }

    let gone =
        || Error::invalid("the settings of this sync are gone: refuse the request, and add the sync again");
    let found =
        stored::load_named::<Settings>(ctx.view, ctx.barrier, &sync_key(ctx, request_id), ctx.now_ms)?;
    let (id, found) = found.ok_or_else(gone)?;
    let name = SyncName::parse(&id).ok_or_else(stored::unknown)?;
    let settings = Settings { maker: maker.clone(), ..found.value };
    let sync = LiveSync::of(ctx, name, settings)?.ok_or_else(gone)?;

    check_giver(ctx, approver, &sync)?;
    make_room(ctx, txn, &sync)?;
    sync.settings.put(ctx, txn, name)
}
