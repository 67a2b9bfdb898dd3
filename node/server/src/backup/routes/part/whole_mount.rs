//! Restores a mount that no longer exists, record by record, whatever its engine.
//!
//! The records go through Raft still sealed. The mount waits in the trash as incomplete until the last
//! transaction, so an interrupted restore shows nothing.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use conclave_api::cluster::backup::RestoredPart;
use conclave_kernel::backend::{Class, RecordIndex};
use conclave_kernel::crypto::Kind;
use conclave_kernel::due::{self, Item};
use conclave_kernel::mount::record::MountRecord;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, MountTable, View, stored, view};
use conclave_proto::log::Txn;
use conclave_system::mount::{purged, trash};

use super::{Method, Part, prefixes, superseded_error, upload};
use crate::failure::Failure;
use crate::pipeline::access::requester;
use crate::pipeline::plan;
use crate::registry::{ENGINES, METHODS, RECORD_TYPES};
use crate::routes::TABLE;

/// The approximate size of the records in one transaction.
const PIECE_BYTES: usize = 256 * 1024;
/// The number of entries from the index of due work that one transaction handles.
const PIECE_ENTRIES: usize = 512;
/// The wait for the deletion of the mount's old records lasts at most `PAUSES_MAX` of these pauses.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSES_MAX: usize = 300;

/// Plans one batch for the incomplete mount, starting at a key. Returns the key at which the next batch
/// starts.
type BatchFn<'f> = &'f (
        dyn Fn(
    &mut Context<'_>,
    &mut Txn,
    &Mount,
    &MountTable,
    Option<&[u8]>,
) -> Result<Option<Vec<u8>>, Error>
            + Sync
    );

impl Part<'_> {
    pub(super) async fn restore_mount(&self, path: String) -> Result<RestoredPart, Failure> {
        let counts = plan::as_caller(&TABLE, self.cluster, self.call, |ctx, _, _| {
            let count = |kind| {
                let mut count = 0_u64;
                scan(&self.records, &ctx.barrier.key(kind, [self.mount.uuid()]), None, |_, _| {
                    count += 1;
                    Ok(ControlFlow::Continue(()))
                })?;
                Ok::<_, Error>(count)
            };
            Ok((count(Kind::KvV1)?, count(Kind::KvMeta)?, count(Kind::KvData)?))
        });
        let (plain, versioned, versions) = counts.await?;
        let mut stay_ended =
            plan::as_caller(&TABLE, self.cluster, self.call, |ctx, _, _| self.count_ended(ctx)).await?;

        let mut gate_warnings = Vec::new();
        if !self.is_dry_run {
            let begun_ms = self.begin_mount().await?;
            self.write_records(begun_ms).await?;
            self.park_due_work(begun_ms).await?;
            if self.mount.is_kv() {
                self.catch_up_replicas(begun_ms).await?;
            } else if !self.is_exact {
                self.revoke_again(begun_ms, &mut stay_ended).await?;
            }

            // Only this last write makes the mount visible.
            gate_warnings = self
                .commit(|ctx, caller, table| {
                    if table.iter().any(|live| live.uuid() == self.mount.uuid()) {
                        return Ok((Txn::default(), Vec::new()));
                    }
                    self.guard(ctx, table, begun_ms)?;
                    let path =
                        trash::check_target(caller.identity.acl(), table, &self.mount.record, Some(&path))?;
                    let mut txn = trash::plan_restore(ctx, table, &self.mount.record, path)?;
                    let gate_report = self.pass_gate(ctx, &mut txn, caller, table, "")?;
                    Ok((txn, gate_report.warnings))
                })
                .await?;
        }

        Ok(RestoredPart {
            to: path,
            secrets: plain + versioned,
            versions: plain + versions,
            is_mount: true,
            warnings: [self.mount_warnings(&stay_ended), gate_warnings].concat(),
            stay_ended: stay_ended.into_iter().map(|(name, count)| (name.to_owned(), count)).collect(),
            ..RestoredPart::default()
        })
    }

    fn mount_warnings(&self, stay_ended: &BTreeMap<&str, usize>) -> Vec<String> {
        if self.mount.is_kv() && stay_ended.is_empty() {
            return Vec::new();
        }
        if self.mount.is_kv() {
            let warning = "Guarded keys that may have changed or ended after the backup come back without their values. \
                           Set each again with 'conclave set -guard'";
            return vec![warning.to_owned()];
        }

        let mut warnings = vec![match self.is_exact {
            true => "The mount is as it was in the backup: passwords, secret IDs and certificates that were replaced or revoked \
                     since are valid again. Its leases and tokens stay revoked".to_owned(),
            false => "The mount's settings, roles, keys and issuers are as they were in the backup: it is not known which were \
                      changed, rotated or deleted since. Its leases and tokens stay revoked".to_owned(),
        }];
        if !stay_ended.is_empty() {
            let counts =
                Vec::from_iter(stay_ended.iter().map(|(name, count)| format!("{name}: {count}"))).join(", ");
            warnings.push(format!(
                "Credentials that may have been changed or revoked after the backup do not come back ({counts}). A restore with \
                 -exact includes them"
            ));
        }
        warnings
    }

    /// Returns whether `record` is a credential that must not come back, because it may have been changed or
    /// revoked after the backup.
    fn has_ended(
        &self,
        ctx: &Context<'_>,
        index: &RecordIndex<'_>,
        key: &[u8],
        record: &view::Record,
    ) -> Result<bool, Error> {
        let can_end = index.find(key).is_some_and(|range| purged::ends_with_its_record(range.row));
        Ok(can_end && !self.is_exact && !purged::was_valid(ctx, self.mount, key, record)?)
    }

    /// Counts the backup's unexpired credentials that do not come back, by the name of their type.
    fn count_ended(&self, ctx: &Context<'_>) -> Result<BTreeMap<&'static str, usize>, Error> {
        let index = RECORD_TYPES.index(ctx.barrier, [self.mount]);
        let mut counts = BTreeMap::new();
        for row in
            RECORD_TYPES.rows(Some(self.mount)).filter(|row| matches!(row.class, Class::Credential(..)))
        {
            scan(&self.records, &row.prefix(ctx.barrier, Some(self.mount)), None, |key, record| {
                if !stored::has_expired(record.expires_at_ms, ctx.now_ms)
                    && self.has_ended(ctx, &index, key, record)?
                {
                    *counts.entry(row.name).or_default() += 1;
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(counts)
    }

    /// Applies the revocations that are newer than the backup, before the mount serves.
    async fn revoke_again(
        &self,
        begun_ms: u64,
        ended: &mut BTreeMap<&'static str, usize>,
    ) -> Result<(), Failure> {
        let rows = Vec::from_iter(RECORD_TYPES.rows(Some(self.mount)));
        for row in rows {
            self.in_batches(begun_ms, &|ctx, txn, mount, _, from| {
                purged::merge_batch(ctx, txn, mount, row, from)
            })
            .await?;
        }

        let kinds = match METHODS.of(self.mount) {
            Some(method) => method.credential_types(),
            None => ENGINES.of(self.mount)?.credential_types(),
        };
        for kind in kinds {
            loop {
                let batch = self.commit(|ctx, _, table| {
                    let mut txn = self.guard(ctx, table, begun_ms)?;
                    let count =
                        purged::end_revoked(ctx, &mut txn, &table.mount_of(self.mount.record.clone()), kind)?;
                    let count = if txn.is_empty() { 0 } else { count };
                    Ok((txn, count))
                });
                match batch.await? {
                    0 => break,
                    count => *ended.entry(kind.name).or_default() += count,
                }
            }
        }
        Ok(())
    }

    async fn catch_up_replicas(&self, begun_ms: u64) -> Result<(), Failure> {
        self.in_batches(begun_ms, &|ctx, txn, mount, table, from| {
            let batch = conclave_kv::catch_up_replicas(ctx, table, &mount.record, from)?;
            txn.append(batch.txn);
            Ok(batch.next)
        })
        .await
    }

    /// Commits the batches that `step` plans, until it reports that none is left.
    async fn in_batches(&self, begun_ms: u64, step: BatchFn<'_>) -> Result<(), Failure> {
        let mut from = None::<Vec<u8>>;
        loop {
            let batch = self.commit(|ctx, _, table| {
                let mut txn = self.guard(ctx, table, begun_ms)?;
                let next =
                    step(ctx, &mut txn, &table.mount_of(self.mount.record.clone()), table, from.as_deref())?;
                Ok((txn, next))
            });
            let Some(next) = batch.await? else { return Ok(()) };
            from = Some(next);
        }
    }

    /// Puts the mount into the trash as incomplete, once none of its old records is left. Returns the time of that entry.
    async fn begin_mount(&self) -> Result<u64, Failure> {
        let record: &MountRecord = &self.mount.record;
        for _ in 0..PAUSES_MAX {
            let begun = self.commit(|ctx, caller, table| {
                if !matches!(self.choose_method(caller, table, true, false)?, Method::SameMount(_)) {
                    return Err(superseded_error());
                }
                // An entry in the trash is from an earlier attempt, perhaps with another backup, whose records must
                // not mix with those of this attempt.
                if let Some(earlier) = table.trashed.iter().find(|trashed| trashed.record.uuid == record.uuid)
                {
                    return Ok((trash::plan_drop(ctx, table, &[earlier])?, None));
                }
                // Wait while the mount's old records are being deleted.
                if table.dropped.contains(&record.uuid) {
                    return Ok((Txn::default(), None));
                }

                let txn = trash::plan_incomplete(ctx, table, record, &requester(caller, "").name())?;
                Ok((txn, Some(ctx.now_ms)))
            });
            match begun.await? {
                Some(begun_ms) => return Ok(begun_ms),
                None => tokio::time::sleep(PAUSE).await,
            }
        }
        Err(Failure::invalid(format!(
            "the old records of {} are still being deleted, or wait until its leases are revoked: see 'conclave lease failing', and try \
             again later",
            record.path
        )))
    }

    /// Returns a transaction that applies only while the mount's entry in the trash belongs to this restore.
    fn guard(&self, ctx: &Context<'_>, table: &MountTable, begun_ms: u64) -> Result<Txn, Error> {
        let entry = table.trashed.iter().find(|trashed| trashed.record.uuid == self.mount.uuid());
        if !entry.is_some_and(|entry| entry.is_incomplete && entry.deleted_ms == begun_ms) {
            return Err(superseded_error());
        }

        let mut txn = Txn::default();
        txn.require(MountTable::record_key(ctx.barrier), table.revision());
        Ok(txn)
    }

    /// Copies the mount's records from the backup, except those that have expired or ended.
    async fn write_records(&self, begun_ms: u64) -> Result<(), Failure> {
        for prefix in prefixes(&upload::newest_keys(self.cluster)?.barrier, self.mount) {
            let mut from = Some(prefix.clone());
            while let Some(first) = from {
                let piece = self.commit(|ctx, _, table| {
                    let mut txn = self.guard(ctx, table, begun_ms)?;
                    let mut bytes = 0;
                    let index = RECORD_TYPES.index(ctx.barrier, [self.mount]);
                    let next = scan(&self.records, &prefix, Some(&first), |key, record| {
                        if bytes >= PIECE_BYTES {
                            return Ok(ControlFlow::Break(()));
                        }
                        if !stored::has_expired(record.expires_at_ms, ctx.now_ms)
                            && !self.has_ended(ctx, &index, key, record)?
                        {
                            bytes += key.len() + record.sealed.len();
                            txn.put_until(key.to_vec(), record.sealed.clone(), record.expires_at_ms);
                        }
                        Ok(ControlFlow::Continue(()))
                    })?;
                    Ok((txn, next))
                });
                from = piece.await?;
            }
        }
        Ok(())
    }

    /// Parks the mount's scheduled work from the backup, such as rotations, so that it continues once the
    /// mount is mounted.
    async fn park_due_work(&self, begun_ms: u64) -> Result<(), Failure> {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let piece = self.commit(|ctx, _, table| {
                let mut txn = self.guard(ctx, table, begun_ms)?;

                // Read the backup with the latest possible time, so that all of its work counts as due.
                let view: &dyn View = &self.records;
                let Context { barrier, agreed_ms, .. } = *ctx;
                let backup = Context { view, barrier, now_ms: u64::MAX, agreed_ms, rng: &mut *ctx.rng };
                let mut entries = due::entries(&backup, after.as_deref(), PIECE_ENTRIES)?;
                for entry in &entries {
                    if let Item::Record { mount_uuid, .. } = &entry.item
                        && mount_uuid == self.mount.uuid()
                    {
                        due::park(ctx, &mut txn, entry, self.mount.uuid())?;
                    }
                }
                Ok((txn, entries.pop().map(|last| last.key)))
            });
            let Some(last) = piece.await? else { return Ok(()) };
            after = Some(last);
        }
    }
}
