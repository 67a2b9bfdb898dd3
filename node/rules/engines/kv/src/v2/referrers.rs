//! Records which secrets a version refers to, and keeps the reverse index from each target to its referrers.
//!
//! ```text
//! KvReference [referrer's mount, target's path..., "", referrer's path]  for each target of a current version
//! ```
//!
//! An index entry is stored in the referrer's mount, so it goes into the trash and into backups with that
//! mount. The entry changes together with the referrer's metadata.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_kernel::crypto::{Kind, after_prefix, child_key, plain_key};
use conclave_kernel::scan::scan;
use conclave_kernel::view::Folder;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use prost::Message;

use super::{Meta, Slot};
use crate::records::{self, Address};
use crate::reference_syntax;
use crate::wiped::WipedValue;

/// Consecutive versions that have references to the same secrets.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Run {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
    /// The paths of the targets, one per line.
    #[prost(string, tag = "3")]
    targets: String,
}

impl Meta {
    fn run(&self, number: u64) -> Option<&Run> {
        self.references.iter().rfind(|run| (run.first..=run.last).contains(&number))
    }

    pub(crate) fn has_references(&self, number: u64) -> bool {
        self.run(number).is_some()
    }

    /// Returns the paths of the secrets that a version's references name.
    pub(crate) fn targets(&self, number: u64) -> impl Iterator<Item = &str> {
        self.run(number).into_iter().flat_map(|run| run.targets.lines())
    }

    /// Records the targets of the newest version, whose fields are `json`.
    pub(super) fn note_references(&mut self, json: &[u8]) -> Result<(), Error> {
        let fields = WipedValue::parse(json)?;
        let Some(mut paths) = reference_syntax::targets(&fields.0)? else { return Ok(()) };
        // The empty path stands for the secret itself.
        paths.remove("");
        let targets = Vec::from_iter(paths).join("\n");

        let number = self.current_version;
        match self.references.last_mut() {
            Some(run) if run.last + 1 == number && run.targets == targets => run.last = number,
            _ => self.references.push(Run { first: number, last: number, targets }),
        }
        Ok(())
    }

    /// Drops the runs of which no version is left.
    pub(super) fn prune_references(&mut self) {
        let mut runs = std::mem::take(&mut self.references);
        runs.retain(|run| {
            let older = self.numbers().take_while(|number| *number <= run.last);
            self.own_version(run.last).is_some() || older.last() >= Some(run.first)
        });
        self.references = runs;
    }
}

/// Updates the index for the targets of the secret's current version. Every transaction that writes or
/// deletes a metadata record must call this. `after` is the new metadata, or `None` for a deletion.
pub(super) fn reindex(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    slot: &Slot<'_>,
    after: Option<&Meta>,
) -> Result<(), Error> {
    fn targets(meta: Option<&Meta>) -> BTreeSet<&str> {
        meta.into_iter().flat_map(|meta| meta.targets(meta.current())).collect()
    }

    if !slot.has_references && after.is_none_or(|meta| meta.references.is_empty()) {
        return Ok(());
    }

    let barrier = ctx.barrier;
    let key = |target: &str| {
        let segments = [slot.mount.uuid()].into_iter().chain(target.split('/'));
        barrier.key(Kind::KvReference, segments.chain(["", slot.path.as_str()]))
    };

    let before = Slot::load(ctx, slot.mount, slot.path)?.meta;
    let old = targets(before.as_ref());
    let new = targets(after);
    for target in old.difference(&new) {
        txn.delete(key(target));
    }

    // A replica's entries are always written, because a new replica may replace a secret whose entries the
    // same transaction deletes.
    let is_replica = after.is_some_and(|meta| meta.primary.is_some());
    for target in new.iter().filter(|target| is_replica || !old.contains(*target)) {
        let address = Address { key: key(target), path: slot.address.path.clone() };
        records::put(ctx, txn, &address, target.as_bytes())?;
    }
    Ok(())
}

/// Returns the mounts that have index entries. Every overwrite of a secret asks this, so the view caches their IDs until
/// the index changes.
pub(crate) fn mounts<'t>(ctx: &Context<'_>, table: &'t MountTable) -> Result<Vec<&'t Mount>, Error> {
    let kind = plain_key(Kind::KvReference);
    let uuids = ctx.view.folder(&kind, &mut || mount_uuids(ctx, &kind))?;
    Ok(uuids.names.iter().filter_map(|uuid| table.iter().find(|mount| mount.uuid() == uuid)).collect())
}

fn mount_uuids(ctx: &Context<'_>, kind: &[u8]) -> Result<Folder, Error> {
    let mut cursor = ctx.view.cursor_below(kind);
    let mut from = Some(kind.to_vec());
    let mut names = Vec::new();

    // Open one entry of each mount, and then seek past the mount's other entries.
    while let Some(start) = from
        && let Some((key, record)) = cursor.seek(&start)?
        && let Some(mount_prefix) = child_key(kind, &key)
    {
        let opened = ctx.barrier.open(&key, &record.sealed)?;
        names.extend(opened.path.split('/').next().map(str::to_owned));
        from = after_prefix(mount_prefix);
    }
    names.sort_unstable();
    Ok(Folder { names, expires: false })
}

/// Calls `visit` with each secret of `mount` that refers to the path `typed`, and with the target that it
/// names. With `is_recursive`, targets below `typed` count too.
pub(crate) fn each(
    ctx: &Context<'_>,
    mount: &Mount,
    (typed, is_recursive): (&str, bool),
    mut visit: impl FnMut(SecretPath, &str) -> Result<ControlFlow<()>, Error>,
) -> Result<(), Error> {
    let segments = [mount.uuid()].into_iter().chain(typed.trim_end_matches('/').split('/'));
    // In an entry's key, an empty segment ends the target's path.
    let end_of_target = if is_recursive { None } else { Some("") };
    let prefix = ctx.barrier.key(Kind::KvReference, segments.chain(end_of_target));

    scan(ctx.view, &prefix, None, |key, record| {
        let opened = ctx.barrier.open(key, &record.sealed)?;
        let referrer = records::secret_path(&opened.path)?;
        let target = str::from_utf8(&opened.payload).map_err(|_| stored::unknown())?;
        visit(referrer, target)
    })?;
    Ok(())
}

/// Whether the current version of any secret names the secret at `typed`, by its present or a former path.
pub fn has_referrers(ctx: &Context<'_>, table: &MountTable, typed: &str) -> Result<bool, Error> {
    let mut is_found = false;
    for mount in mounts(ctx, table)? {
        for target in table.former_paths(typed).iter().map(String::as_str).chain([typed]) {
            each(ctx, mount, (target, false), |_, _| {
                is_found = true;
                Ok(ControlFlow::Break(()))
            })?;
        }
    }
    Ok(is_found)
}
