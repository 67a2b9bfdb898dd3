//! Gives the KV engine the caller's rights at the targets of references.

use conclave_access::token::Identified;
use conclave_kernel::backend::read_rights::ReadRights;
use conclave_kernel::{Context, Error, Mount, MountTable, ResolvedPath};
use conclave_kv::references::Rights;

use super::Decision;

/// The caller's read rights for the KV engine. They cost nothing until a reference is met.
pub(super) struct Reader<'a> {
    pub decision: &'a Decision<'a>,
    pub caller: &'a Identified,
    pub table: &'a MountTable,
}

impl Reader<'_> {
    fn rights_at(&self, ctx: &Context<'_>, path: &ResolvedPath<'_>) -> Result<Rights<'_>, Error> {
        let caller = match path.kv_mount() {
            Some(mount) => self.decision.caller_at(ctx, self.caller, self.table, mount)?,
            None => self.caller.identity.plain_caller(),
        };
        Ok(Rights { caller, table: self.table })
    }
}

impl ReadRights for Reader<'_> {
    fn mounts(&self) -> &MountTable {
        self.table
    }

    fn may_read(&self, ctx: &Context<'_>, path: &ResolvedPath<'_>) -> Result<bool, Error> {
        self.rights_at(ctx, path)?.may_read(ctx, path)
    }

    fn may_resolve(&self, ctx: &Context<'_>, key: &ResolvedPath<'_>) -> Result<bool, Error> {
        self.rights_at(ctx, key)?.may_resolve(ctx, key)
    }

    fn note_read(&self, ctx: &Context<'_>, mount: &Mount, path: &str) {
        self.decision.cluster.last_reads.note(mount.uuid(), path, ctx.now_ms);
    }
}
