//! Keeps destroyed versions from coming back with a restored backup or an import, and purged secrets from
//! coming back with a backup. What merely expires in the trash may come back, since nobody has asked to erase it.
//!
//! ```text
//! EngineRecord [mount, "destroyed", path, id]  a tombstone: which versions one request has destroyed
//! ```
//!
//! The secret's metadata also marks a version as destroyed, but only until the version is pruned, or the
//! secret is moved or deleted.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::context::new_uuid;
use conclave_kernel::restore::{Difference, Merge, Outcome};
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, MountTable, View, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};

use super::{Meta, Slot, resource_policy};
use crate::{records, trashed};

pub(crate) const RECORDS: RecordType = RecordType::engine(
    &["destroyed"],
    "tombstones of destroyed versions",
    Class::Revocation(Merge::With(merge_tombstone)),
);

#[derive(Serialize, Deserialize)]
struct Tombstone {
    path: String,
    /// The secret's former paths, each with its mount. A backup may have the secret at one of them.
    former_paths: Vec<String>,
    /// Each destroyed version's number and creation time. The time distinguishes it from a version with the
    /// same number of another secret at the path.
    versions: Vec<(u64, u64)>,
    /// For a purge: when the secret was created. All of its versions are meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    purged: Option<u64>,
}

/// Adds a tombstone to `txn` for the versions that the change from `before` to `after` destroys.
pub(crate) fn note(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    slot: &Slot<'_>,
    before: &Meta,
    after: &Meta,
) -> Result<(), Error> {
    let mut tombstone = Tombstone::new(slot.path, after);
    tombstone.versions.retain(|version| is_stored(before, *version));
    if tombstone.versions.is_empty() {
        return Ok(());
    }
    put(ctx, txn, (slot.mount, slot.path), tombstone)
}

/// Adds to `txn` the tombstone of a purged secret with the metadata `meta`.
pub(crate) fn note_purge(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    place: (&Mount, &SecretPath),
    meta: Meta,
) -> Result<(), Error> {
    let purged = Some(meta.created_ms);
    put(
        ctx,
        txn,
        place,
        Tombstone { path: String::new(), former_paths: meta.former_paths, versions: Vec::new(), purged },
    )
}

/// Like [`note_purge`], for the secret that is at the path now.
pub(crate) fn note_purge_at(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    place: (&Mount, &SecretPath),
) -> Result<(), Error> {
    Slot::load(ctx, place.0, place.1)?.meta.map_or(Ok(()), |meta| note_purge(ctx, txn, place, meta))
}

fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    mut tombstone: Tombstone,
) -> Result<(), Error> {
    let id = new_uuid(ctx);
    let expires_ms = ctx.now_ms + records::TOMBSTONE_MS;
    let former_paths = tombstone.former_paths.clone();
    let mut places = BTreeSet::from([(mount.uuid(), path.as_str())]);

    // Each former path gets a tombstone too, because an import brings the secret to the path that it was
    // moved from.
    let table;
    if !former_paths.is_empty() {
        table = MountTable::load(ctx.view, ctx.barrier)?;
        for (mount, path) in former_paths.iter().filter_map(|former| table.resolve(former)) {
            if mount.is_versioned() {
                places.insert((mount.uuid(), path));
            }
        }
    }

    for (mount_uuid, path) in places {
        path.clone_into(&mut tombstone.path);
        let key = RECORDS.key(ctx.barrier, mount_uuid, &[path, &id]);
        stored::put(ctx, txn, &key, &id, &tombstone, expires_ms)?;
    }
    Ok(())
}

/// Destroys the versions of an imported secret that have a tombstone at its path, and returns their numbers.
/// The present metadata cannot replace the tombstones, because it also marks as destroyed the versions that
/// an earlier import could not read.
pub(super) fn repeat(ctx: &Context<'_>, slot: &Slot<'_>, imported: &mut Meta) -> Result<Vec<u64>, Error> {
    let prefix = RECORDS.key(ctx.barrier, slot.mount.uuid(), &[slot.path.as_str()]);
    let mut numbers = Vec::new();
    stored::each_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms, |_, tombstone: Tombstone| {
        // A caller who purges a secret and imports it again wants it back.
        if tombstone.purged.is_none() {
            numbers.extend(tombstone.destroy(imported, slot.meta.as_ref()));
        }
        Ok(())
    })?;
    numbers.sort_unstable();
    Ok(numbers)
}

/// Whether a secret in `backup`, with the metadata `saved`, has a version that has since been destroyed or purged at its
/// path.
pub(crate) fn has_any(
    ctx: &Context<'_>,
    backup: &dyn View,
    (mount, path): (&Mount, &SecretPath),
    saved: &Meta,
) -> Result<bool, Error> {
    let prefix = RECORDS.key(ctx.barrier, mount.uuid(), &[path.as_str()]);
    let found = scan(ctx.view, &prefix, None, |key, _| {
        let tombstone = stored::load::<Tombstone>(ctx.view, ctx.barrier, key, ctx.now_ms)?;
        let applies = tombstone.is_some_and(|found| !found.value.stored_in(saved).is_empty());
        Ok(if applies && backup.get(key)?.is_none() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    Ok(found.is_some())
}

/// Whether `meta` has a version with this number and creation time that is not destroyed.
fn is_stored(meta: &Meta, (number, created_ms): (u64, u64)) -> bool {
    meta.own_version(number).is_some_and(|version| !version.destroyed && version.created_ms == created_ms)
}

/// During a restore, copies a tombstone of the present state into the restored state, and destroys its versions there.
pub(crate) fn merge_tombstone(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
) -> Result<(), Error> {
    let Some(found) = difference.load_present::<Tombstone>(ctx)? else { return Ok(()) };
    difference.take_present(txn);
    found.value.apply(ctx, txn, difference)
}

/// Merges a metadata record during a restore. The backup's secret is restored, but without leaked values, and without the
/// versions that the present metadata marks as destroyed. Tombstones do not suffice for that, because earlier releases left none.
pub(crate) fn merge_metadata(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
) -> Result<(), Error> {
    super::leaked::merge_secret(ctx, txn, difference)?;
    let Some(present) = difference.present else { return Ok(()) };
    let opened = ctx.barrier.open(difference.key, &present.sealed)?;
    let path = records::secret_path(&opened.path)?;
    let meta = Meta::from_payload(&opened.payload)?;

    // Warn if the restored resource policy allows more than the present one.
    let mut restored = at_former_paths(ctx, &meta)?;
    if let Some((record, mount)) = difference.restored.zip(difference.mount) {
        let in_place = Meta::from_payload(&ctx.barrier.open(difference.key, &record.sealed)?.payload)?;
        restored.push(([mount.path(), path.as_str()].concat(), in_place));
    }
    for (secret, restored) in restored {
        if let Some(how) = resource_policy::loosening(&meta, &restored) {
            difference.warnings.push(format!("Access is gained to {secret}: its resource policy {how}"));
            difference.loosened_secret = Some(secret);
        }
    }

    Tombstone::new(&path, &meta).apply(ctx, txn, difference)
}

/// Returns the full path and the metadata that the restored state has for a secret that was moved after the
/// backup.
fn at_former_paths(ctx: &Context<'_>, present: &Meta) -> Result<Vec<(String, Meta)>, Error> {
    let mut found = Vec::new();
    if present.former_paths.is_empty() {
        return Ok(found);
    }

    let table = MountTable::load(ctx.view, ctx.barrier)?;
    for former in &present.former_paths {
        let Some((mount, name)) = table.resolve(former) else { continue };
        let Ok(path) = SecretPath::parse(name) else { continue };
        // Another secret may have had the path.
        if let Some(meta) = Slot::load(ctx, mount, &path)?.meta
            && meta.created_ms == present.created_ms
        {
            found.push((former.clone(), meta));
        }
    }
    Ok(found)
}

impl Tombstone {
    fn new(path: &SecretPath, meta: &Meta) -> Self {
        let destroyed = meta.versions().filter(|version| version.destroyed);
        let versions = destroyed.map(|version| (version.number, version.created_ms)).collect();
        Self {
            path: path.as_str().to_owned(),
            former_paths: meta.former_paths.clone(),
            versions,
            purged: None,
        }
    }

    /// Returns the tombstone's versions that `meta` still stores.
    fn stored_in(&self, meta: &Meta) -> Vec<(u64, u64)> {
        let mut versions = self.versions.clone();
        if self.purged == Some(meta.created_ms) {
            versions.extend(meta.versions().map(|version| (version.number, version.created_ms)));
        }
        versions.retain(|version| is_stored(meta, *version));
        versions
    }

    /// Destroys the tombstone's versions wherever the restored state has the secret: at its path, at former
    /// paths, in replicas and in the trash.
    fn apply(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        difference: &mut Difference<'_>,
    ) -> Result<(), Error> {
        let Some(own_mount) = difference.mount else { return Ok(()) };
        if self.versions.is_empty() && self.purged.is_none() {
            return Ok(());
        }

        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let former = self.former_paths.iter().filter_map(|former| table.resolve(former));
        let mut to_visit: Vec<(Mount, &str)> = former.map(|(mount, path)| (mount.clone(), path)).collect();
        to_visit.push((own_mount.clone(), &self.path));

        let mut seen = BTreeSet::new();
        let mut count = 0;
        while let Some((mount, name)) = to_visit.pop() {
            if !seen.insert((mount.uuid().to_owned(), name)) {
                continue;
            }
            let Ok(path) = SecretPath::parse(name) else { continue };

            let mut slot = Slot::load(ctx, &mount, &path)?;
            if let Some(mut meta) = slot.meta.take() {
                // If the present state has a copy at this path that still stores the version, the version is
                // spared.
                let present = Context { view: difference.present_view, rng: &mut *ctx.rng, ..*ctx };
                let copy = Slot::load(&present, &mount, &path)?.meta.filter(|copy| copy.primary.is_none());
                let numbers = self.destroy(&mut meta, copy.as_ref());
                if !numbers.is_empty() {
                    let mut secret_txn = slot.txn(ctx)?;
                    for &number in &numbers {
                        slot.delete_version(ctx, &mut secret_txn, number);
                    }
                    records::put(ctx, &mut secret_txn, &slot.address, &meta.to_payload())?;
                    txn.append(secret_txn);
                    count += numbers.len();

                    let replica_mounts = meta.replicas.iter().filter_map(|link| link.mount(&table));
                    to_visit.extend(replica_mounts.map(|mount| (mount, name)));
                }
            }

            for entry in trashed::entries_at(ctx, &mount, &path)? {
                let Some(payload) = entry.value.metadata(ctx, &mount)? else { continue };
                let mut meta = Meta::from_payload(&payload)?;
                let numbers = self.destroy(&mut meta, None);
                if !numbers.is_empty() {
                    trashed::drop_versions(ctx, txn, (&mount, &path), entry, &numbers, &meta.to_payload())?;
                    count += numbers.len();
                }
            }
        }

        if count > 0 {
            let name = if self.purged.is_some() {
                "versions of purged secrets"
            } else {
                "destroyed versions of secrets"
            };
            difference.count(Outcome::StaysEnded, name, count as u64);
        }
        Ok(())
    }

    /// Marks the tombstone's versions as destroyed in `meta`, except those that `spared` still stores.
    /// Returns the numbers of the versions that had data.
    fn destroy(&self, meta: &mut Meta, spared: Option<&Meta>) -> Vec<u64> {
        let mut numbers = Vec::new();
        for version @ (number, _) in self.stored_in(meta) {
            if !spared.is_some_and(|copy| is_stored(copy, version)) {
                meta.destroy(number);
                numbers.push(number);
            }
        }
        numbers
    }
}
