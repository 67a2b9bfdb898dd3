//! `sys/hold` and `sys/activate`.

use std::collections::BTreeSet;

use conclave_kernel::backend::Engines;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::hold::{Hold, Scope};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable, Plan, Reply, fields};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

const REASON_BYTES_MAX: usize = 256;

/// The requests about a hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HoldRequest {
    Read,
    /// Holds the rotations of some mounts.
    Write,
    /// Ends the hold.
    Activate,
}

/// # Errors
/// [`Error::Invalid`]: no mount is named, or one that does not exist. [`Error::Corrupt`], [`Error::View`].
pub fn handle(
    ctx: &mut Context<'_>,
    engines: Engines,
    request: HoldRequest,
    table: &MountTable,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let hold = Hold::load(ctx.view, ctx.barrier)?;
    let (key, mut txn) = (plain_key(Kind::Hold), Txn::default());
    match (request, hold) {
        (HoldRequest::Write, _) => {
            let mounts = named_mounts(table, body)?;
            let reason = fields::bounded_text(body, "reason", REASON_BYTES_MAX)?;
            Hold::add(ctx, &mut txn, mounts, reason)?;
            Ok(Plan { txn, reply: Reply::no_content() })
        }
        (_, None) => Ok(Reply::json(&json!({ "held": false })).into()),
        (HoldRequest::Read, Some(hold)) => Ok(Reply::json(&describe(ctx, engines, table, &hold)?).into()),
        (HoldRequest::Activate, Some(hold)) => {
            txn.require(key.clone(), hold.revision);
            txn.delete(key);
            let ended = json!({ "held": false, "ended": describe(ctx, engines, table, &hold)? });
            Ok(Plan { txn, reply: Reply::json(&ended) })
        }
    }
}

fn named_mounts(table: &MountTable, body: &Map<String, Value>) -> Result<BTreeSet<String>, Error> {
    let paths = fields::texts(body, "mounts")?.filter(|paths| !paths.is_empty());
    let paths = paths.ok_or_else(|| Error::invalid("'mounts' must name the mounts whose rotations wait"))?;
    let uuid_of = |path: &String| {
        let mount = table.find(&format!("{}/", path.trim_matches('/')));
        let missing = || Error::invalid(format!("nothing is mounted at {path:?}"));
        mount.map(|mount| mount.uuid().to_owned()).ok_or_else(missing)
    };
    paths.iter().map(uuid_of).collect()
}

fn describe(ctx: &Context<'_>, engines: Engines, table: &MountTable, hold: &Hold) -> Result<Value, Error> {
    let backlog = super::backlog(hold, ctx, engines)?;
    let mut described = json!({
        "held": true,
        "scope": hold.scope.name(),
        "since": time_text(hold.since_ms),
        "reason": hold.reason,
        "waiting": {
            "revocations": backlog.revocations,
            "rotations": backlog.rotations,
            "more": backlog.is_partial,
        },
    });
    if hold.is_promotion {
        described["promoted"] = true.into();
    }
    if let Scope::Mounts(held) = &hold.scope {
        let held = table.iter().filter(|mount| held.contains(mount.uuid()));
        described["mounts"] = held.map(|mount| mount.path()).collect();
    }
    Ok(described)
}
