//! Finds the versions that a transaction writes, for the audit records of work that no request has caused.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;

pub struct WrittenVersion {
    pub mount: Mount,
    /// The API path at which the version is read.
    pub data_path: String,
    pub number: u64,
}

/// Returns the versions of KV v2 secrets that `txn` writes.
pub fn versions(ctx: &Context<'_>, txn: &Txn) -> Result<Vec<WrittenVersion>, Error> {
    let mut written = Vec::new();
    for write in txn.writes.iter().filter(|write| Kind::KvData.matches(&write.key)) {
        let Some(sealed) = &write.value else { continue };
        let sealed_path = ctx.barrier.open(&write.key, sealed)?.path;
        let (uuid, rest) = sealed_path.split_once('/').ok_or_else(stored::unknown)?;
        let (name, number) = rest.rsplit_once('/').ok_or_else(stored::unknown)?;
        let number = number.parse().map_err(|_| stored::unknown())?;

        let table = MountTable::load_shared(ctx.view, ctx.barrier)?;
        if let Some(mount) = table.iter().find(|mount| mount.uuid() == uuid) {
            let data_path = format!("{}data/{name}", mount.path());
            written.push(WrittenVersion { mount: mount.clone(), data_path, number });
        }
    }
    Ok(written)
}
