//! `sys/hold` and `sys/activate`.

use std::collections::BTreeSet;

use conclave_api::system::{Activation, HoldBacklog, HoldDetails, HoldResponse, HoldScope, HoldStatus};
use conclave_kernel::backend::Engines;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::hold::{Hold, Scope};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::Request;
use conclave_schema::payload::Payload;

const REASON_BYTES_MAX: usize = 256;

#[derive(Request)]
pub struct HoldMountsRequest {
    /// The mounts to hold, in addition to those that are held already.
    #[api(required)]
    mounts: Vec<String>,
    /// A note for the operator who finds the hold.
    #[api(bytes_max = REASON_BYTES_MAX)]
    reason: String,
}

pub fn read(ctx: &Context<'_>, engines: Engines, table: &MountTable) -> Result<Reply<HoldResponse>, Error> {
    let response = match Hold::load(ctx.view, ctx.barrier)? {
        Some(hold) => describe(ctx, engines, table, &hold)?,
        None => HoldResponse { held: false, hold: None },
    };
    Ok(Reply::of(&response))
}

/// Holds the rotations of some mounts.
///
/// # Errors
/// [`Error::Invalid`]: no mount is named, or one that does not exist.
pub fn hold_mounts(
    ctx: &mut Context<'_>,
    table: &MountTable,
    payload: Payload<'_, HoldMountsRequest>,
) -> Result<Plan, Error> {
    let HoldMountsRequest { mounts, reason } = payload.parse()?;
    let mounts = named_mounts(table, &mounts)?;

    let mut txn = Txn::default();
    Hold::add(ctx, &mut txn, mounts, reason)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Ends the hold, if there is one.
pub fn activate(ctx: &Context<'_>, engines: Engines, table: &MountTable) -> Result<Plan<Activation>, Error> {
    let Some(hold) = Hold::load(ctx.view, ctx.barrier)? else {
        return Ok(Reply::of(&Activation { held: false, ended: None }).into());
    };

    let key = plain_key(Kind::Hold);
    let mut txn = Txn::default();
    txn.require(key.clone(), hold.revision);
    txn.delete(key);
    let activation = Activation { held: false, ended: Some(describe(ctx, engines, table, &hold)?) };
    Ok(Plan { txn, reply: Reply::of(&activation) })
}

fn named_mounts(table: &MountTable, paths: &[String]) -> Result<BTreeSet<String>, Error> {
    if paths.is_empty() {
        return Err(Error::invalid("'mounts' must name the mounts whose rotations wait"));
    }
    let uuid_of = |path: &String| {
        let mount = table.find(&format!("{}/", path.trim_matches('/')));
        let missing = || Error::invalid(format!("nothing is mounted at {path:?}"));
        mount.map(|mount| mount.uuid().to_owned()).ok_or_else(missing)
    };
    paths.iter().map(uuid_of).collect()
}

pub fn status(hold: &Hold) -> HoldStatus {
    let scope = match hold.scope {
        Scope::Cluster => HoldScope::Cluster,
        Scope::Mounts(_) => HoldScope::Mounts,
    };
    HoldStatus { scope: scope.into(), since: time_text(hold.since_ms), promoted: hold.is_promotion }
}

fn describe(
    ctx: &Context<'_>,
    engines: Engines,
    table: &MountTable,
    hold: &Hold,
) -> Result<HoldResponse, Error> {
    let backlog = super::backlog(hold, ctx, engines)?;
    let waiting = HoldBacklog {
        revocations: backlog.revocations,
        rotations: backlog.rotations,
        more: backlog.is_partial,
    };
    let mounts = match &hold.scope {
        Scope::Cluster => None,
        Scope::Mounts(uuids) => {
            let held = table.iter().filter(|mount| uuids.contains(mount.uuid()));
            Some(held.map(|mount| mount.path().to_owned()).collect())
        }
    };
    let details = HoldDetails { status: status(hold), reason: hold.reason.clone(), waiting, mounts };
    Ok(HoldResponse { held: true, hold: Some(details) })
}
