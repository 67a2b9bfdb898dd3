//! The records of secrets in the trash. They expire when their retention ends.
//!
//! ```text
//! TrashedSecret   [mount uuid, path..., \, id]   who deleted it, and when
//! TrashedVersion  [mount uuid, id, version]      its JSON text; version 0 is KV v2's metadata
//! ```
//!
//! No path contains a backslash, so the entries of one path are adjacent, and separate from those of the
//! paths below it.

use std::ops::ControlFlow;

use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::{Kind, after_prefix, parent_key};
use conclave_kernel::scan::scan;
use conclave_kernel::trash::{Deletion, undo_hint};
use conclave_kernel::{Context, Error, Mount, Reply, Request, Stored, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::records;
use crate::whole::WholeSecret;

/// The key segment between a secret's path and the ID of its entry.
const MARK: &str = "\\";
/// The version number under which KV v2's metadata is stored.
const METADATA: u64 = 0;

/// One deletion of a secret, or the value that a write of KV v1 has replaced. A path has several entries if it was
/// reused.
#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) id: String,
    pub(crate) deleted_ms: u64,
    pub(crate) deleted_by: String,
    /// The version numbers of the entry's `TrashedVersion` records.
    records: Vec<u64>,
    /// See [`WholeSecret::rotation`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rotation: Option<Zeroizing<String>>,
}

/// Copies the secret that `load` returns into the trash, unless the trash is turned off or the request skips
/// it. The caller must delete the secret itself.
pub(crate) fn keep(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    request: &Request<'_>,
    load: impl FnOnce(&Context<'_>) -> Result<WholeSecret, Error>,
) -> Result<Reply, Error> {
    keep_as(ctx, txn, (mount, path), Deletion::of(request.query, request.requester)?, load)
}

/// Like `keep`, with the options of the deletion given directly.
pub(crate) fn keep_as(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    deletion: Deletion,
    load: impl FnOnce(&Context<'_>) -> Result<WholeSecret, Error>,
) -> Result<Reply, Error> {
    let Some(purge_ms) = deletion.purge_ms(ctx, mount.trash_retention_s) else {
        return Ok(Reply { warnings: Vec::from_iter(deletion.trash_off_warning()), ..Reply::no_content() });
    };

    let secret = load(ctx)?;
    crate::guarded_value::to_trash(ctx, txn, (mount, path), &secret, purge_ms)?;
    let id = new_uuid(ctx);
    put(ctx, txn, (mount, path), (id, deletion.by), &secret, purge_ms)?;
    let hint = undo_hint(&format!("{}{}", mount.path(), path.as_str()), purge_ms);
    Ok(Reply { warnings: vec![hint], ..Reply::no_content() })
}

/// Writes an entry and its versions, which all expire at `purge_ms`.
pub(crate) fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    (id, deleted_by): (String, String),
    secret: &WholeSecret,
    purge_ms: u64,
) -> Result<(), Error> {
    let metadata = secret.metadata.iter().map(|payload| (&METADATA, payload));
    let mut records = Vec::new();
    for (number, payload) in metadata.chain(&secret.versions) {
        let key = version_key(ctx, mount, &id, *number);
        let sealed = ctx.barrier.seal(&key, "", payload, ctx.rng)?;
        txn.put_until(key, sealed, purge_ms);
        records.push(*number);
    }

    let key = entry_key(ctx, mount, path, &id);
    let entry = Entry { id, deleted_ms: ctx.now_ms, deleted_by, records, rotation: secret.rotation.clone() };
    stored::put(ctx, txn, &key, path.as_str(), &entry, purge_ms)
}

/// Calls `visit` with each path at or below `folder` that has entries, and with those entries, the newest
/// last. `from` and the result are as for [`scan`].
pub(crate) fn each(
    ctx: &Context<'_>,
    (mount, folder): (&Mount, Option<&SecretPath>),
    from: Option<&[u8]>,
    mut visit: impl FnMut(SecretPath, Vec<Stored<Entry>>) -> Result<ControlFlow<()>, Error>,
) -> Result<Option<Vec<u8>>, Error> {
    let below = folder.into_iter().flat_map(SecretPath::segments);
    let prefix = ctx.barrier.key(Kind::TrashedSecret, std::iter::once(mount.uuid()).chain(below));
    let mut from = from.map_or_else(|| prefix.clone(), <[u8]>::to_vec);

    // Open one entry of each path to learn that path, and then seek past its other entries.
    let mut cursor = ctx.view.cursor_below(&prefix);
    while let Some((key, record)) = cursor.seek(&from)?.filter(|(key, _)| key.starts_with(&prefix)) {
        let path_prefix = parent_key(&key).ok_or_else(stored::unknown)?;
        let path = SecretPath::parse(&ctx.barrier.open(&key, &record.sealed)?.path)
            .map_err(|_| stored::unknown())?;
        let entries = entries_below(ctx, path_prefix)?;
        if !entries.is_empty() && visit(path, entries)?.is_break() {
            return Ok(Some(path_prefix.to_vec()));
        }
        let Some(beyond) = after_prefix(path_prefix) else { break };
        from = beyond;
    }
    Ok(None)
}

/// Returns the entries of one path, the newest last.
pub(crate) fn entries_at(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
) -> Result<Vec<Stored<Entry>>, Error> {
    let segments = std::iter::once(mount.uuid()).chain(path.segments()).chain([MARK]);
    entries_below(ctx, &ctx.barrier.key(Kind::TrashedSecret, segments))
}

fn entries_below(ctx: &Context<'_>, prefix: &[u8]) -> Result<Vec<Stored<Entry>>, Error> {
    let mut entries: Vec<Stored<Entry>> = Vec::new();
    scan(ctx.view, prefix, None, |key, _| {
        entries.extend(stored::load(ctx.view, ctx.barrier, key, ctx.now_ms)?);
        Ok(ControlFlow::Continue(()))
    })?;
    entries.sort_by_key(|entry| (entry.value.deleted_ms, entry.revision));
    Ok(entries)
}

impl Entry {
    /// Counts the versions that are not destroyed.
    pub(crate) fn version_count(&self) -> usize {
        self.records.iter().filter(|number| **number != METADATA).count()
    }

    /// Reads the entry's [`WholeSecret::metadata`], without reading its versions.
    pub(crate) fn metadata(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        Ok(records::read(ctx, &version_key(ctx, mount, &self.id, METADATA))?.map(|found| found.payload))
    }

    /// Reads the entry's metadata and all its versions.
    pub(crate) fn load(&self, ctx: &Context<'_>, mount: &Mount) -> Result<WholeSecret, Error> {
        let mut secret = WholeSecret { rotation: self.rotation.clone(), ..WholeSecret::default() };
        for number in &self.records {
            let found = records::read(ctx, &version_key(ctx, mount, &self.id, *number))?;
            let found =
                found.ok_or_else(|| Error::Corrupt("a version in the trash has no record".to_owned()))?;
            match *number {
                METADATA => secret.metadata = Some(found.payload),
                number => secret.add(ctx, number, found.payload)?,
            }
        }
        Ok(secret)
    }
}

/// Permanently deletes an entry with all its versions.
pub(crate) fn remove(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
    entry: &Stored<Entry>,
) {
    let Entry { id, records, .. } = &entry.value;
    let key = entry_key(ctx, mount, path, id);
    txn.require(key.clone(), entry.revision);
    txn.delete(key);
    for &number in records {
        txn.delete(version_key(ctx, mount, id, number));
    }
}

/// Deletes versions from an entry, and replaces its metadata. `metadata` must mark these versions as
/// destroyed.
pub(crate) fn drop_versions(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    Stored { value: mut entry, expires_at_ms, .. }: Stored<Entry>,
    numbers: &[u64],
    metadata: &[u8],
) -> Result<(), Error> {
    entry.records.retain(|number| !numbers.contains(number));
    for &number in numbers {
        txn.delete(version_key(ctx, mount, &entry.id, number));
    }

    let key = version_key(ctx, mount, &entry.id, METADATA);
    let sealed = ctx.barrier.seal(&key, "", metadata, ctx.rng)?;
    txn.put_until(key, sealed, expires_at_ms);

    let key = entry_key(ctx, mount, path, &entry.id);
    stored::put(ctx, txn, &key, path.as_str(), &entry, expires_at_ms)
}

pub(crate) fn entry_key(ctx: &Context<'_>, mount: &Mount, path: &SecretPath, id: &str) -> Vec<u8> {
    ctx.barrier
        .key(Kind::TrashedSecret, std::iter::once(mount.uuid()).chain(path.segments()).chain([MARK, id]))
}

pub(crate) fn version_key(ctx: &Context<'_>, mount: &Mount, id: &str, number: u64) -> Vec<u8> {
    ctx.barrier.key(Kind::TrashedVersion, [mount.uuid(), id, &number.to_string()])
}
