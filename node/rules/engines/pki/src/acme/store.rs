//! Reads and writes the ACME server's records. The transaction requires every record that was read or found
//! missing (I7).

use conclave_kernel::backend::RecordType;
use conclave_kernel::{Context, Error, Mount, Stored, stored};
use conclave_proto::log::Txn;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub const FOLDER: &str = "acme";

pub struct Store<'m> {
    pub mount_uuid: &'m str,
    pub txn: Txn,
}

impl<'m> Store<'m> {
    /// Starts a transaction that commits only if the mount is unchanged.
    pub fn for_mount(ctx: &Context<'_>, mount: &'m Mount) -> Self {
        Self { mount_uuid: mount.uuid(), txn: mount.guarded_txn(ctx) }
    }

    pub fn key(&self, ctx: &Context<'_>, row: &RecordType, path: &[&str]) -> Vec<u8> {
        row.key(ctx.barrier, self.mount_uuid, path)
    }

    /// Loads the record at `key`, and makes the transaction require it to be unchanged, or still missing.
    pub fn load_at<T: DeserializeOwned>(
        &mut self,
        ctx: &Context<'_>,
        key: &[u8],
    ) -> Result<Option<Stored<T>>, Error> {
        self.txn.require(key.to_vec(), ctx.view.stamp(key)?.map_or(0, |stamp| stamp.revision));
        stored::load(ctx.view, ctx.barrier, key, ctx.now_ms)
    }

    pub fn get<T: DeserializeOwned>(
        &mut self,
        ctx: &Context<'_>,
        row: &RecordType,
        path: &[&str],
    ) -> Result<Option<T>, Error> {
        Ok(self.load_at(ctx, &self.key(ctx, row, path))?.map(|found| found.value))
    }

    /// Writes a record that expires at `expires_ms`, or never if that is 0.
    pub fn put(
        &mut self,
        ctx: &mut Context<'_>,
        row: &RecordType,
        path: &[&str],
        value: &impl Serialize,
        expires_ms: u64,
    ) -> Result<(), Error> {
        let key = self.key(ctx, row, path);
        let name = path.last().or(row.area.last()).unwrap_or(&"");
        stored::put(ctx, &mut self.txn, &key, name, value, expires_ms)
    }

    pub fn delete(&mut self, ctx: &Context<'_>, row: &RecordType, path: &[&str]) {
        self.txn.delete(self.key(ctx, row, path));
    }
}
