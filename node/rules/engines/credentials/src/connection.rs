//! The connection of a mount that has only one: the address of another system, and the cluster's login there.
//!
//! ```text
//! EngineRecord [mount, "config", "connection"]
//!              [mount, "retired", "connection"]   the same, for leases that a restored backup did not have
//! ```

use conclave_kernel::backend::importable::record_state;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::restore::{CARRIED_MS_MAX, Merge};
use conclave_kernel::{Barrier, Context, Error, Mount, Stored, View, stored};
use conclave_proto::log::Txn;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub const NAME: &str = "connection";
/// The record type that gives a connection its key, which is the same in all engines. Each engine declares its own
/// type, with a name and a class, through [`record_type`].
const RECORDS: RecordType = RecordType::engine(&["config", NAME], "connections", Class::Data(Merge::Backup));
/// Connections that are only kept to revoke their leases.
pub const RETIRED: RecordType =
    RecordType::engine(&["retired"], "retired connections", Class::Derived(Merge::Union));

/// Builds the record type of an engine's connection.
pub const fn record_type(name: &'static str, class: Class) -> RecordType {
    RecordType::engine(RECORDS.area, name, class)
}

pub fn key(barrier: &Barrier, mount_uuid: &str) -> Vec<u8> {
    RECORDS.key(barrier, mount_uuid, &[])
}

fn retired_key(barrier: &Barrier, mount_uuid: &str) -> Vec<u8> {
    RETIRED.key(barrier, mount_uuid, &[NAME])
}

pub fn load<T: DeserializeOwned>(ctx: &Context<'_>, mount_uuid: &str) -> Result<Option<Stored<T>>, Error> {
    stored::load(ctx.view, ctx.barrier, &key(ctx.barrier, mount_uuid), 0)
}

/// Returns the state of the connection record, for the `state` field of an engine's `Importable`.
pub fn state(ctx: &Context<'_>, mount: &Mount, _: &str) -> Result<Option<Value>, Error> {
    record_state(ctx, &key(ctx.barrier, mount.uuid()))
}

/// Makes the import of another server's lease depend on the mount's connection. Fails if there is no
/// connection, because the lease could then not be revoked.
pub fn require(ctx: &Context<'_>, txn: &mut Txn, mount: &Mount) -> Result<(), Error> {
    let key = key(ctx.barrier, mount.uuid());
    let missing = || Error::invalid("its mount has no connection here: configure one, and import again");
    let stamp = ctx.view.stamp(&key)?.ok_or_else(missing)?;
    txn.require(key, stamp.revision);
    Ok(())
}

/// Stores the connection, provided that its record still has this revision.
pub fn put<T: Serialize>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    revision: u64,
    connection: &T,
) -> Result<(), Error> {
    let key = key(ctx.barrier, mount_uuid);
    txn.require(key.clone(), revision);
    stored::put(ctx, txn, &key, NAME, connection, 0)
}

/// Loads the connection that revokes a mount's leases: the configured connection, or else the retired one.
/// Fails if there is neither.
pub fn load_for_lease<T: DeserializeOwned>(ctx: &Context<'_>, mount_uuid: &str) -> Result<Stored<T>, Error> {
    if let Some(found) = load(ctx, mount_uuid)? {
        return Ok(found);
    }
    let retired = stored::load(ctx.view, ctx.barrier, &retired_key(ctx.barrier, mount_uuid), 0)?;
    retired.ok_or_else(|| Error::invalid("the configuration of the mount is gone"))
}

/// Keeps the connection from before a restore as a retired connection, so that its leases can be revoked.
/// Does nothing if the restored state has a connection.
pub fn keep_retired<T: Serialize + DeserializeOwned>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    present: &dyn View,
    mount_uuid: &str,
) -> Result<(), Error> {
    let retired = retired_key(ctx.barrier, mount_uuid);
    if load_for_lease::<T>(ctx, mount_uuid).is_ok() || txn.writes.iter().any(|write| write.key == retired) {
        return Ok(());
    }

    for key in [key(ctx.barrier, mount_uuid), retired.clone()] {
        if let Some(before) = stored::load::<T>(present, ctx.barrier, &key, 0)? {
            return stored::put(ctx, txn, &retired, NAME, &before.value, ctx.now_ms + CARRIED_MS_MAX);
        }
    }
    Ok(())
}
