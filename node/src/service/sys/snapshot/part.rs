//! Restores one mount, folder or secret from a backup of this cluster, while the cluster serves.
//!
//! Secrets are copied as `kv cp` does it, each in one transaction. A mount that is gone comes back record by record, whatever its
//! engine: it waits in the trash as "incomplete" until one write mounts it, so that an interrupted restore shows nothing.

use std::fs::File;
use std::io::BufReader;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use conclave_access::policy::Caller;
use conclave_access::token::Identified;
use conclave_core::mount::trash;
use conclave_kernel::crypto::{Backup, Kind, Owner, plain_key};
use conclave_kernel::due::{self, Item};
use conclave_kernel::mount::record::MountRecord;
use conclave_kernel::scan::scan;
use conclave_kernel::trash::SINCE_FORMAT;
use conclave_kernel::{Barrier, Context, Error, Mount, MountTable, Reply, View, fields};
use conclave_kv::Location;
use conclave_kv::transfer::{Selection, Transfer};
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use serde_json::json;

use super::upload;
use crate::backup::{self, Contents, Excerpt, Record, room};
use crate::cluster::Cluster;
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::service::access::{caller_of, requester};
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::service::{Service, plan};

/// Bytes of records in one transaction, about; and entries of the index of due work.
const PIECE_BYTES: usize = 256 * 1024;
const PIECE_ENTRIES: usize = 512;
/// Attempts at a step that conflicts, or whose outcome is not known.
const TRIES_MAX: usize = 20;
/// How long the deletion of the mount's old records is waited for, in pauses.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSES_MAX: usize = 300;

pub async fn restore_part(
    service: &Service,
    cluster: &Arc<Cluster>,
    call: &Call,
    path: &str,
) -> Result<Answer, Failure> {
    let query = call.query.fields();
    let is_dry_run = fields::boolean(&query, "dry_run")?.unwrap_or(false);
    let to = fields::text(&query, "to")?.filter(|to| !to.is_empty()).unwrap_or_else(|| path.to_owned());
    let (file, contents) = upload::take(service, call).await?;
    service.read_index(cluster).await?;
    let (unsealed, data_dir) = (upload::newest_keys(cluster)?, &service.node().config.data_dir);
    if !upload::is_own(&contents, &unsealed) {
        return Err(Failure::invalid(format!(
            "the backup was created by the cluster {}, or modified since, and this cluster's keys do not open it: restore it \
             into a spare cluster, and fetch what you need from there with 'conclave import vault'",
            contents.cluster_id()
        )));
    }
    cluster.require_format(data_dir, SINCE_FORMAT).await?;
    room::check(&cluster.reader, data_dir, 1).map_err(|error| Failure::invalid(error.to_string()))?;
    let scratch = || tempfile::tempfile_in(data_dir).map_err(Failure::internal);
    let mounts = run_blocking(|| mounts_of(&contents, &unsealed.barrier, scratch()?))?;
    let (mount, below) =
        mounts.resolve(path).ok_or_else(|| Failure::invalid(format!("the backup has no mount at {path}")))?;
    let records = run_blocking(|| records_of(file, &unsealed.barrier, mount, scratch()?))?;
    let part = Part { service, cluster, call, mounts: &mounts, mount, records, path, to: &to, is_dry_run };
    let Restored { to, secrets, versions, unchanged, is_mount, warnings } =
        part.restore(below.is_empty()).await?;
    if !is_dry_run {
        tracing::warn!(request_id = call.request_id, secrets, is_mount, "restored a part of a backup");
    }
    let data = json!({
        "path": path, "to": to, "secrets": secrets, "versions": versions, "unchanged": unchanged, "mount": is_mount,
        "dry_run": is_dry_run,
    });
    Ok(Answer::of(Reply { warnings, ..Reply::json(&data) }, Shape::Envelope, None))
}

fn mounts_of(contents: &Contents, barrier: &Barrier, scratch: File) -> Result<MountTable, Failure> {
    let table = contents.mounts.clone().map(|sealed| Record {
        key: plain_key(Kind::Mounts),
        expires_at_ms: 0,
        sealed,
    });
    let view = Excerpt::collect(scratch, |keep| Ok(table.into_iter().try_for_each(keep)?))
        .map_err(Failure::internal)?;
    Ok(MountTable::load(&view, barrier)?)
}

/// The beginnings of the keys of a mount's records, in order.
fn prefixes(barrier: &Barrier, mount: &Mount) -> Vec<Vec<u8>> {
    let comes_back = |kind: &&Kind| {
        kind.lifecycle().owner == Owner::Mount && matches!(kind.lifecycle().backup, Backup::Restored(_))
    };
    let mut prefixes: Vec<_> =
        Kind::ALL.iter().filter(comes_back).map(|kind| barrier.key(*kind, [mount.uuid()])).collect();
    prefixes.sort_unstable();
    prefixes
}

/// The records of one mount, and the index of due work, whose keys do not show their mount.
fn records_of(file: File, barrier: &Barrier, mount: &Mount, scratch: File) -> Result<Excerpt, Failure> {
    let mut prefixes = prefixes(barrier, mount);
    prefixes.push(plain_key(Kind::Due));
    let is_wanted = |record: &Record| prefixes.iter().any(|prefix| record.key.starts_with(prefix));
    Excerpt::collect(scratch, |keep| {
        backup::read(BufReader::new(file), &mut |record| {
            if is_wanted(&record) { keep(record) } else { Ok(()) }
        })
        .map(drop)
    })
    .map_err(|error| Failure::Internal(format!("the verified backup could not be read again: {error}")))
}

struct Restored {
    to: String,
    secrets: u64,
    versions: u64,
    /// Secrets that were there already, as in the backup.
    unchanged: u64,
    is_mount: bool,
    warnings: Vec<String>,
}

/// How a part comes back.
enum Method {
    /// Secret by secret, into a mount that exists.
    Secrets,
    /// Secret by secret, into a new mount at this path: the cluster still has the records of the original.
    NewMount(String),
    /// Record by record, as the same mount, at this path.
    SameMount(String),
}

struct Part<'a> {
    service: &'a Service,
    cluster: &'a Cluster,
    call: &'a Call,
    /// Those of the backup, and the one that the part is in.
    mounts: &'a MountTable,
    mount: &'a Mount,
    records: Excerpt,
    path: &'a str,
    to: &'a str,
    is_dry_run: bool,
}

impl Part<'_> {
    async fn restore(&self, is_mount: bool) -> Result<Restored, Failure> {
        let method =
            plan::as_caller(self.cluster, self.call, |_, caller, table| self.method(caller, table, is_mount))
                .await?;
        match method {
            Method::Secrets => self.copy_secrets(None).await,
            Method::NewMount(path) => Ok(Restored { is_mount, ..self.copy_secrets(Some(path)).await? }),
            Method::SameMount(path) => self.restore_mount(path).await,
        }
    }

    fn method(&self, caller: &Identified, table: &MountTable, is_mount: bool) -> Result<Method, Error> {
        let (record, shown) = (&self.mount.record, self.mount.path());
        if !is_mount && !self.mount.is_kv() {
            return Err(Error::invalid(format!(
                "{shown} is no key-value mount, and comes back only as a whole"
            )));
        }
        if self.mount.is_kv() && table.resolve(self.to.trim_start_matches('/')).is_some() {
            return Ok(Method::Secrets);
        }
        if !is_mount {
            let to = self.to;
            return Err(Error::invalid(format!(
                "nothing is mounted at {to}: restore all of {shown}, or name a target with -to"
            )));
        }
        let path = trash::check_target(caller.identity.acl(), table, record, Some(self.to))?;
        let is_in_trash =
            table.trashed.iter().any(|trashed| trashed.record.uuid == record.uuid && !trashed.is_incomplete);
        match (table.iter().find(|live| live.uuid() == record.uuid), is_in_trash) {
            (None, false) => Ok(Method::SameMount(path)),
            _ if self.mount.is_kv() => Ok(Method::NewMount(path)),
            (Some(live), _) => Err(Error::invalid(format!(
                "{shown} is still mounted, at {}, and only key-value mounts can be restored beside themselves",
                live.path()
            ))),
            (None, true) => Err(Error::invalid(format!(
                "{shown} is in the trash: run 'conclave trash restore {shown}', or purge it to get that of the backup"
            ))),
        }
    }

    fn transfer<'t>(
        &'t self,
        (caller, rights): (&'t Identified, &'t Caller),
        target: Location<'t>,
    ) -> Result<Transfer<'t>, Error> {
        Ok(Transfer {
            caller: rights,
            requester: requester(caller, ""),
            source: Location::find(self.mounts, self.path)?,
            backup: Some(&self.records),
            target,
            selection: Selection::Tree,
            moves: false,
        })
    }

    /// Checks all secrets, mounts `new_mount`, and copies them.
    async fn copy_secrets(&self, new_mount: Option<String>) -> Result<Restored, Failure> {
        let empty = |path: &String, now_ms| trash::empty_like(&self.mount.record, path.clone(), now_ms);
        let restored = plan::as_caller(self.cluster, self.call, |ctx, caller, table| {
            let planned = new_mount.as_ref().map(|path| table.mount_of(empty(path, ctx.now_ms)));
            let target = match &planned {
                Some(mount) => Location { mount, path: None },
                None => Location::find(table, self.to)?,
            };
            let rights = caller_of(ctx, caller, table, self.call.origin())?;
            let transfer = self.transfer((caller, &rights), target)?;
            let survey = transfer.survey(ctx)?;
            let (to, warnings) = (transfer.target.shown(), Vec::from_iter(transfer.warning()));
            let (secrets, versions, unchanged) = (survey.total, survey.versions, survey.unchanged);
            Ok(Restored { to, secrets, versions, unchanged, is_mount: false, warnings })
        });
        let restored = restored.await?;
        if self.is_dry_run {
            return Ok(restored);
        }
        if let Some(path) = &new_mount {
            self.commit(|ctx, _, table| match table.find(path) {
                Some(_) => Ok((Txn::default(), ())),
                None => Ok((trash::plan_enable(ctx, table, &empty(path, ctx.now_ms))?, ())),
            })
            .await?;
        }
        let mut from = None;
        loop {
            let batch = self.commit(|ctx, caller, table| {
                let rights = caller_of(ctx, caller, table, self.call.origin())?;
                let batch = self
                    .transfer((caller, &rights), Location::find(table, self.to)?)?
                    .next_batch(ctx, from.as_deref())?;
                Ok((batch.txn, batch.next))
            });
            let next: Option<Vec<u8>> = batch.await?;
            if next.is_none() {
                return Ok(restored);
            }
            from = next;
        }
    }

    async fn restore_mount(&self, path: String) -> Result<Restored, Failure> {
        let counts = plan::as_caller(self.cluster, self.call, |ctx, _, _| {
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
        if !self.is_dry_run {
            let begun_ms = self.begin_mount().await?;
            self.write_records(begun_ms).await?;
            self.park_due_work(begun_ms).await?;
            self.commit(|ctx, caller, table| {
                if table.iter().any(|live| live.uuid() == self.mount.uuid()) {
                    return Ok((Txn::default(), ()));
                }
                self.guard(ctx, table, begun_ms)?;
                let path =
                    trash::check_target(caller.identity.acl(), table, &self.mount.record, Some(&path))?;
                Ok((trash::plan_restore(ctx, table, &self.mount.record, path)?, ()))
            })
            .await?;
        }
        let warning = "The mount is as it was in the backup: what was changed or used up since, such as users, passwords, secret IDs \
                       and revocations, is as it was then. Its leases and tokens stay ended";
        let warnings = Vec::from_iter((!self.mount.is_kv()).then(|| warning.to_owned()));
        Ok(Restored {
            to: path,
            secrets: plain + versioned,
            versions: plain + versions,
            unchanged: 0,
            is_mount: true,
            warnings,
        })
    }

    /// Puts the mount into the trash as incomplete, once none of its old records is left. Returns the time of that entry.
    async fn begin_mount(&self) -> Result<u64, Failure> {
        let record: &MountRecord = &self.mount.record;
        for _ in 0..PAUSES_MAX {
            let begun = self.commit(|ctx, caller, table| {
                if !matches!(self.method(caller, table, true)?, Method::SameMount(_)) {
                    return Err(superseded());
                }
                // An earlier attempt, perhaps from another backup: its records must not mix with these.
                if let Some(earlier) = table.trashed.iter().find(|trashed| trashed.record.uuid == record.uuid)
                {
                    return Ok((trash::plan_drop(ctx, table, &[earlier])?, None));
                }
                if table.dropped.contains(&record.uuid) {
                    return Ok((Txn::default(), None));
                }
                Ok((
                    trash::plan_incomplete(ctx, table, record, &requester(caller, "").name())?,
                    Some(ctx.now_ms),
                ))
            });
            match begun.await? {
                Some(begun_ms) => return Ok(begun_ms),
                None => tokio::time::sleep(PAUSE).await,
            }
        }
        Err(Failure::invalid(format!(
            "the old records of {} are still being deleted, or wait for its leases to end: see 'conclave lease failing', and try \
             again later",
            record.path
        )))
    }

    /// A transaction that is applied only while the entry in the trash is that of this restore.
    fn guard(&self, ctx: &Context<'_>, table: &MountTable, begun_ms: u64) -> Result<Txn, Error> {
        let entry = table.trashed.iter().find(|trashed| trashed.record.uuid == self.mount.uuid());
        entry.filter(|entry| entry.is_incomplete && entry.deleted_ms == begun_ms).ok_or_else(superseded)?;
        let mut txn = Txn::default();
        txn.require(MountTable::record_key(ctx.barrier), table.revision());
        Ok(txn)
    }

    async fn write_records(&self, begun_ms: u64) -> Result<(), Failure> {
        for prefix in prefixes(&upload::newest_keys(self.cluster)?.barrier, self.mount) {
            let mut from = Some(prefix.clone());
            while let Some(first) = from {
                let piece = self.commit(|ctx, _, table| {
                    let (mut txn, mut bytes) = (self.guard(ctx, table, begun_ms)?, 0);
                    let next = scan(&self.records, &prefix, Some(&first), |key, record| {
                        if bytes >= PIECE_BYTES {
                            return Ok(ControlFlow::Break(()));
                        }
                        if record.expires_at_ms == 0 || record.expires_at_ms > ctx.now_ms {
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

    /// The mount's scheduled work, such as rotations, goes on once it is mounted.
    async fn park_due_work(&self, begun_ms: u64) -> Result<(), Failure> {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let piece = self.commit(|ctx, _, table| {
                let (mut txn, view): (_, &dyn View) = (self.guard(ctx, table, begun_ms)?, &self.records);
                let Context { barrier, agreed_ms, .. } = *ctx;
                let backup = Context { view, barrier, now_ms: u64::MAX, agreed_ms, rng: &mut *ctx.rng };
                let mut entries = due::entries(&backup, after.as_deref(), PIECE_ENTRIES)?;
                for entry in &entries {
                    if matches!(&entry.item, Item::Record { mount_uuid, .. } if mount_uuid == self.mount.uuid()) {
                        due::park(ctx, &mut txn, entry, self.mount.uuid())?;
                    }
                }
                Ok((txn, entries.pop().map(|last| last.key)))
            });
            let Some(last) = piece.await? else { return Ok(()) };
            after = Some(last);
        }
    }

    /// Plans a step and commits it. Each can be planned again after it was applied, so a change of leaders does not end the restore.
    async fn commit<T>(
        &self,
        step: impl Fn(&mut Context<'_>, &Identified, &MountTable) -> Result<(Txn, T), Error>,
    ) -> Result<T, Failure> {
        for _ in 0..TRIES_MAX {
            let planned = plan::as_caller(self.cluster, self.call, |ctx, caller, table| {
                let (mut txn, result) = step(ctx, caller, table)?;
                txn.preconditions.extend(caller.preconditions.iter().cloned());
                Ok((txn, result))
            });
            let (txn, result) = planned.await?;
            if txn.writes.is_empty() {
                return Ok(result);
            }
            match self.cluster.propose_with_retries(txn).await {
                Ok(Outcome::Applied { .. }) => return Ok(result),
                Ok(Outcome::Conflict { .. }) | Err(Failure::Unknown) => {
                    self.service.read_index(self.cluster).await?
                }
                Err(failure) => return Err(failure),
            };
        }
        Err(Failure::Overloaded(
            "other changes kept conflicting with the restore: start it again to do the rest".to_owned(),
        ))
    }
}

fn superseded() -> Error {
    Error::invalid("another request has restored or purged this mount meanwhile: see 'conclave trash list'")
}
