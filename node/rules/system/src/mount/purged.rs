//! Keeps some data of a purged mount, so that restoring the mount from a backup revives no credential. The data is
//! the mount's revocations, and a hash of the ciphertext of each credential that was still valid. None of this
//! grants access.
//!
//! ```text
//! PurgedRecord [uuid]               a random ID of the purge: hashes from an earlier purge of the same mount do not count
//! PurgedRecord ++ a record's key    the revocation, or the hash
//! ```
//!
//! These records are kept for 90 days.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_access::identity::former;
use conclave_access::method::LoginMethods;
use conclave_access::review::preview::Preview;
use conclave_kernel::backend::{Class, Engines, RecordType};
use conclave_kernel::context::new_uuid;
use conclave_kernel::credential::{CredentialType, ENDED_MAX, Selection, Tracking, revocation};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::lease::secret;
use conclave_kernel::mount::KV_TYPE;
use conclave_kernel::restore::{Difference, Merge};
use conclave_kernel::scan::scan;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::view::Record;
use conclave_kernel::{Context, Error, Mount, MountTable, View as _, stored};
use conclave_proto::log::Txn;
use serde::de::IgnoredAny;

use crate::undo::on_view;

/// How long the hashes are kept. After that, no credential of the mount comes back. A revocation is kept
/// until it expires.
const KEPT_MS: u64 = 90 * DAY_MS;
/// Approximate limits of one transaction.
const BATCH_WRITES: usize = 512;
const BATCH_BYTES: usize = 1024 * 1024;

fn purge_key(ctx: &Context<'_>, uuid: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::PurgedRecord, [uuid])
}

fn kept_key(key: &[u8]) -> Vec<u8> {
    [&[Kind::PurgedRecord.byte()], key].concat()
}

fn purge_id(ctx: &Context<'_>, uuid: &str) -> Result<Option<String>, Error> {
    Ok(stored::load(ctx.view, ctx.barrier, &purge_key(ctx, uuid), ctx.now_ms)?.map(|found| found.value))
}

/// Whether a mount was purged in the time for which these records are kept, or is being purged.
pub fn has_any(ctx: &Context<'_>) -> Result<bool, Error> {
    let first = scan(ctx.view, &plain_key(Kind::PurgedRecord), None, |_, _| Ok(ControlFlow::Break(())))?;
    Ok(first.is_some() || !MountTable::load(ctx.view, ctx.barrier)?.dropped.is_empty())
}

fn hash(purge_id: &str, record: &Record) -> String {
    blake3::Hasher::new().update(purge_id.as_bytes()).update(&record.sealed).finalize().to_string()
}

/// Whether the credentials of a record type end by a change of their own records. Others end by a revocation.
pub fn ends_with_its_record(row: &RecordType) -> bool {
    matches!(
        row.class,
        Class::Credential(_, Merge::Intersection | Merge::With(_)) | Class::Derived(Merge::Intersection)
    )
}

/// Forgets the ID of an earlier purge, when a mount is disabled or purged. The mount may have been purged and
/// restored before.
pub(super) fn forget(ctx: &Context<'_>, txn: &mut Txn, uuid: &str) -> Result<(), Error> {
    let key = purge_key(ctx, uuid);
    if ctx.view.stamp(&key)?.is_some() {
        txn.delete(key);
    }
    Ok(())
}

/// Replaces some records of a purged mount by their hashes or revocations. This must be finished before
/// [`super::housekeeping`] deletes the rest.
pub fn next_batch(
    ctx: &mut Context<'_>,
    engines: Engines,
    methods: LoginMethods,
    table: &MountTable,
) -> Result<Option<Txn>, Error> {
    // Choose the mount as housekeeping does: the first dropped mount that has no leases left.
    for uuid in &table.dropped {
        if !secret::has_any(ctx.view, ctx.barrier, uuid, None)? {
            let mut txn = batch_for(ctx, engines, methods, uuid)?;
            txn.require(MountTable::record_key(ctx.barrier), table.revision());
            return Ok(Some(txn).filter(|txn| !txn.is_empty()));
        }
    }
    Ok(None)
}

fn batch_for(
    ctx: &mut Context<'_>,
    engines: Engines,
    methods: LoginMethods,
    uuid: &str,
) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    // The first batch only stores the ID of the purge.
    let Some(id) = purge_id(ctx, uuid)? else {
        let key = purge_key(ctx, uuid);
        let id = new_uuid(ctx);
        let until_ms = ctx.now_ms + KEPT_MS;
        txn.require(key.clone(), 0);
        stored::put(ctx, &mut txn, &key, uuid, &id, until_ms)?;
        return Ok(txn);
    };

    // The mount's type is forgotten by now, so the record types of all engines and login methods are tried. KV's
    // revocations are left out, because destroyed secrets are meant to come back from a backup.
    let of_engines = engines.iter().flat_map(|engine| {
        let is_kv = engine.types().iter().any(|name| name.starts_with(KV_TYPE));
        engine.record_types().iter().filter(move |row| !is_kv || ends_with_its_record(row))
    });
    let of_methods = methods.iter().flat_map(|method| method.record_types());
    for row in of_engines.chain(of_methods) {
        if txn.is_empty() && (ends_with_its_record(row) || matches!(row.class, Class::Revocation(_))) {
            txn = replace_records(ctx, uuid, &id, row)?;
        }
    }
    Ok(txn)
}

fn replace_records(ctx: &mut Context<'_>, uuid: &str, id: &str, row: &RecordType) -> Result<Txn, Error> {
    let prefix = ctx.barrier.key(row.kind, std::iter::once(uuid).chain(row.area.iter().copied()));
    let until_ms = ctx.now_ms + KEPT_MS;
    let view = ctx.view;
    let mut txn = Txn::default();
    scan(view, &prefix, None, |key, record| {
        let kept = kept_key(key);
        let ends_ms = if record.expires_at_ms == 0 { until_ms } else { record.expires_at_ms };
        if ends_with_its_record(row) {
            stored::put(ctx, &mut txn, &kept, "", &hash(id, record), ends_ms.min(until_ms))?;
        } else {
            txn.put_until(kept.clone(), reseal(ctx, key, record, &kept)?, record.expires_at_ms);
        }
        txn.delete(key.to_vec());
        Ok(if is_full(&txn) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(txn)
}

fn reseal(ctx: &mut Context<'_>, key: &[u8], record: &Record, new_key: &[u8]) -> Result<Vec<u8>, Error> {
    let opened = ctx.barrier.open(key, &record.sealed)?;
    ctx.barrier.seal(new_key, &opened.path, &opened.payload, ctx.rng)
}

/// Whether a record of a backup is known to have been the same when its mount was purged.
pub fn was_valid(ctx: &Context<'_>, mount: &Mount, key: &[u8], record: &Record) -> Result<bool, Error> {
    if let Some(not_deleted_yet) = ctx.view.get(key)? {
        return Ok(not_deleted_yet.sealed == record.sealed);
    }
    let kept = stored::load::<String>(ctx.view, ctx.barrier, &kept_key(key), ctx.now_ms)?;
    Ok(purge_id(ctx, mount.uuid())?.zip(kept).is_some_and(|(id, kept)| kept.value == hash(&id, record)))
}

/// Merges one batch of the restored records of the type `row`, by that type's rule. Revocations are merged with
/// those that the purge has kept. Key material is merged with what the cluster knows about it, for example that an
/// issuer is revoked. Returns the key to continue from.
pub fn merge_batch(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    row: &RecordType,
    from: Option<&[u8]>,
) -> Result<Option<Vec<u8>>, Error> {
    let view = ctx.view;
    let prefix = row.prefix(ctx.barrier, Some(mount));
    let (scanned, is_kept) = match row.class {
        Class::Revocation(_) => (kept_key(&prefix), true),
        Class::KeyMaterial(..) => (prefix, false),
        _ => return Ok(None),
    };

    scan(view, &scanned, from, |found, record| {
        // A kept revocation has one byte in front of its original key.
        let key = if is_kept { &found[1..] } else { found };
        if is_full(txn) {
            return Ok(ControlFlow::Break(()));
        } else if stored::has_expired(record.expires_at_ms, ctx.now_ms) {
            return Ok(ControlFlow::Continue(()));
        }

        // Give the rule a present state that has the kept revocation at its original key, or that lacks the
        // key material.
        let mut at_purge = Txn::default();
        if is_kept {
            at_purge.put_until(key.to_vec(), reseal(ctx, found, record, key)?, record.expires_at_ms);
        } else {
            at_purge.delete(key.to_vec());
        }
        let restored_view = Preview::new(view, &txn.writes, None);
        let present_view = Preview::new(view, &at_purge.writes, None);
        let restored = restored_view.get(key)?;
        let present = present_view.get(key)?;
        let mut difference = Difference {
            key,
            mount: Some(mount),
            restored: restored.as_ref(),
            present: present.as_ref(),
            present_view: &present_view,
            is_present_newer: is_kept,
            is_rolled_back: false,
            trashed: None,
            counts: Vec::new(),
            warnings: Vec::new(),
            loosened_secret: None,
        };

        let mut merged = Txn::default();
        match row.merge() {
            Merge::With(rule) => rule(&mut on_view(ctx, &restored_view), &mut merged, &mut difference)?,
            _ => difference.take_present(&mut merged),
        }
        txn.writes.extend(merged.writes);
        Ok(ControlFlow::Continue(()))
    })
}

fn is_full(txn: &Txn) -> bool {
    txn.writes.len() >= BATCH_WRITES || txn.size_bytes() >= BATCH_BYTES
}

/// Ends one batch of restored credentials whose holder or maker was offboarded while the mount was gone.
/// Returns how many it ends.
pub fn end_revoked(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    kind: &CredentialType,
) -> Result<usize, Error> {
    let Tracking::Stored { each, end, .. } = kind.tracking else { return Ok(0) };

    // Collect the names by which offboarded people logged in at this mount.
    let mut names = BTreeSet::new();
    let prefix = plain_key(Kind::Revocation);
    stored::each_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms, |id, _: IgnoredAny| {
        let entity = former::load(ctx.view, ctx.barrier, id)?;
        for alias in entity.iter().flat_map(|entity| entity.aliases_at(mount.accessor())) {
            names.insert(alias.name.to_lowercase());
        }
        Ok(())
    })?;

    let mut revoked = Vec::new();
    each(ctx, mount, &Selection { everything: true, ..Selection::default() }, &mut |credential| {
        if revoked.len() >= ENDED_MAX {
            return Ok(());
        }

        // A user's record names no holder, and offboarding has deleted their entity. So the user is recognized by name.
        let has_left = credential.holder.is_empty() && names.contains(&credential.handle);
        let ids = [credential.id.as_str(), &credential.holder];
        if has_left
            || revocation::covers(ctx.view, ctx.barrier, &ids, &credential.maker, credential.issued_ms)?
        {
            revoked.push(credential);
        }
        Ok(())
    })?;

    if !revoked.is_empty() {
        end(ctx, txn, mount, &revoked)?;
    }
    Ok(revoked.len())
}
