//! Restores one mount, folder, secret or object from a backup of this cluster, while the cluster serves.
//!
//! Secrets are copied as `kv cp` does it, each in one transaction; objects come back as from the trash.

mod whole_mount;

use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;

use conclave_access::policy::Caller;
use conclave_access::review::{Review, lock_out};
use conclave_access::token::{Identified, load_caller};
use conclave_api::cluster::backup::{PartRestoreQuery, RestoredPart};
use conclave_kernel::crypto::{Backup, Kind, Owner, plain_key};
use conclave_kernel::{Barrier, Context, Error, Harm, HarmKind, Mount, MountTable, Reply};
use conclave_kv::Location;
use conclave_kv::transfer::{Selection, Transfer};
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use conclave_system::gate::GateReport;
use conclave_system::mount::trash;
use conclave_system::undo::{Realm, Undo, on_view};
use conclave_teams::project::audience::Audiences;

use super::upload;
use crate::backup::{self, Contents, Excerpt, Record, room};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::access::requester;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Call, Service, plan};
use crate::registry::{METHODS, RECORD_TYPES};
use crate::routes::TABLE;
use crate::routes::objects::place_of;

/// The maximum number of object paths, and of warnings, in an answer.
const LISTED_MAX: usize = 1_000;
/// The maximum number of attempts at a step that conflicts, or whose outcome is not known.
const TRIES_MAX: usize = 20;

pub async fn restore_part(
    service: &Service,
    cluster: &Arc<Cluster>,
    call: &Call,
    path: &str,
) -> Result<Answer<RestoredPart>, Failure> {
    let PartRestoreQuery { to, dry_run: is_dry_run, exact: is_exact } =
        PartRestoreQuery::parse(&call.query.fields())?;
    let to = if to.is_empty() { path.to_owned() } else { to };

    let (file, contents) = upload::take(service, call).await?;
    service.read_index(cluster).await?;
    let unsealed = upload::newest_keys(cluster)?;
    let data_dir = &service.node().config.data_dir;
    if !upload::is_own(&contents, &unsealed) {
        return Err(Failure::invalid(format!(
            "the backup was created by the cluster {}, or modified since, and this cluster's keys do not open it: restore it \
             into a spare cluster, and fetch what you need from there with 'conclave import vault'",
            contents.cluster_id()
        )));
    }
    room::check(&cluster.reader, data_dir, 1).map_err(|error| Failure::invalid(error.to_string()))?;

    // Find the part in the backup's own mount table, and extract only its records.
    let scratch = || tempfile::tempfile_in(data_dir).map_err(Failure::internal);
    let mounts = run_blocking(|| read_mount_table(&contents, &unsealed.barrier, scratch()?))?;
    let (realm, below) = Realm::of(RECORD_TYPES, &mounts, path);
    let barrier = &unsealed.barrier;
    let mut wanted = match realm.mount {
        Some(mount) => prefixes(barrier, mount),
        None => realm.prefixes(barrier, below),
    };
    if wanted.is_empty() {
        return Err(Failure::invalid(format!(
            "the backup has no mount at {path}, and no policy, group or role has such a path"
        )));
    }
    // For a mount, extract all due work, because its keys do not show which mount it belongs to. For the
    // cluster's own objects, extract the members of groups, because a group is read together with them.
    wanted.push(plain_key(if realm.mount.is_some() { Kind::Due } else { Kind::GroupMember }));
    // A project comes back with the groups of its roles.
    if wanted.contains(&plain_key(Kind::Project)) {
        wanted.push(plain_key(Kind::Group));
    }
    let records = run_blocking(|| extract_records(file, &wanted, scratch()?))?;

    let mount = realm.mount.unwrap_or(mounts.token_mount());
    let part =
        Part { service, cluster, call, mounts: &mounts, mount, records, path, to: &to, is_dry_run, is_exact };
    let restored = match realm.mount {
        Some(_) => part.restore(below).await?,
        None => part.restore_objects(None, below).await?,
    };

    let restored = RestoredPart { path: path.to_owned(), dry_run: is_dry_run, ..restored };
    let reply = Reply::of(&restored);
    let RestoredPart { secrets, objects, is_mount, mut warnings, .. } = restored;
    warnings.extend(upload::old_root_key_warning(&contents, &unsealed).map(str::to_owned));
    if !is_dry_run {
        tracing::warn!(
            request_id = call.request_id,
            secrets,
            objects,
            is_mount,
            "restored a part of a backup"
        );
    }
    Ok(Answer::from_reply(Reply { warnings, ..reply }, Shape::Envelope, None))
}

fn read_mount_table(contents: &Contents, barrier: &Barrier, scratch: File) -> Result<MountTable, Failure> {
    let table = contents.mounts.clone().map(|sealed| Record {
        key: plain_key(Kind::Mounts),
        expires_at_ms: 0,
        sealed,
    });
    let view = Excerpt::collect(scratch, |keep| Ok(table.into_iter().try_for_each(keep)?))
        .map_err(Failure::internal)?;
    Ok(MountTable::load(&view, barrier)?)
}

/// Returns the sorted key prefixes of those records of a mount that a restore brings back.
fn prefixes(barrier: &Barrier, mount: &Mount) -> Vec<Vec<u8>> {
    let comes_back = |kind: &&Kind| {
        kind.lifecycle().owner == Owner::Mount && matches!(kind.lifecycle().backup, Backup::Restored(_))
    };
    let mut prefixes: Vec<_> =
        Kind::ALL.iter().filter(comes_back).map(|kind| barrier.key(*kind, [mount.uuid()])).collect();
    prefixes.sort_unstable();
    prefixes
}

fn extract_records(file: File, prefixes: &[Vec<u8>], scratch: File) -> Result<Excerpt, Failure> {
    let is_wanted = |record: &Record| prefixes.iter().any(|prefix| record.key.starts_with(prefix));
    Excerpt::collect(scratch, |keep| {
        backup::read(BufReader::new(file), &mut |record| {
            if is_wanted(&record) { keep(record) } else { Ok(()) }
        })
        .map(drop)
    })
    .map_err(|error| Failure::Internal(format!("the verified backup could not be read again: {error}")))
}

/// How a part comes back.
enum Method {
    /// Object by object, into the mount with this UUID.
    Objects(String),
    /// Secret by secret, into a mount that exists.
    Secrets,
    /// Secret by secret, into a new mount at this path. Used if the original mount is still mounted or in the trash.
    NewMount(String),
    /// Record by record, as the original mount with its UUID, at this path. Used if the original is gone.
    SameMount(String),
}

struct Part<'a> {
    service: &'a Service,
    cluster: &'a Cluster,
    call: &'a Call,
    /// The backup's mount table.
    mounts: &'a MountTable,
    /// The backup's mount that the part is in, or the token mount for the cluster's own objects.
    mount: &'a Mount,
    records: Excerpt,
    /// The path of the part in the backup.
    path: &'a str,
    /// The path that the part is restored to.
    to: &'a str,
    is_dry_run: bool,
    /// Whether credentials and grants that have ended come back too.
    is_exact: bool,
}

impl Part<'_> {
    /// Restores the path `below` within the mount, or the whole mount if `below` is empty.
    async fn restore(&self, below: &str) -> Result<RestoredPart, Failure> {
        let is_mount = below.is_empty();
        let method = plan::as_caller(&TABLE, self.cluster, self.call, |ctx, caller, table| {
            // A key-value mount has a few objects beside its secrets.
            let realm = Realm { types: RECORD_TYPES, table: self.mounts, mount: Some(self.mount) };
            let is_object = self.mount.is_kv()
                && realm.is_object_path(below)
                && realm.resolve(&on_view(ctx, &self.records), below)?.is_some();
            self.choose_method(caller, table, is_mount, is_object)
        });
        match method.await? {
            Method::Objects(uuid) => self.restore_objects(Some(&uuid), below).await,
            Method::Secrets => self.copy_secrets(None).await,
            Method::NewMount(path) => Ok(RestoredPart { is_mount, ..self.copy_secrets(Some(path)).await? }),
            Method::SameMount(path) => self.restore_mount(path).await,
        }
    }

    /// Decides how the part comes back, given the cluster's present mount `table`.
    fn choose_method(
        &self,
        caller: &Identified,
        table: &MountTable,
        is_mount: bool,
        is_object: bool,
    ) -> Result<Method, Error> {
        let record = &self.mount.record;
        let shown = self.mount.path();
        let is_mount_to_other_path = is_mount && self.to != self.path;
        if is_object || (!self.mount.is_kv() && !is_mount_to_other_path) {
            if table.iter().any(|live| live.uuid() == record.uuid) {
                return Ok(Method::Objects(record.uuid.clone()));
            } else if !is_mount {
                return Err(Error::invalid(format!(
                    "the backup's {shown} was disabled, and its objects come back only with it: run 'conclave trash restore \
                     {shown}', or restore -only={shown}"
                )));
            }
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
                "{shown} is still mounted, at {}, and only key-value mounts can be restored as a second \
                 copy",
                live.path()
            ))),
            (None, true) => Err(Error::invalid(format!(
                "{shown} is in the trash: run 'conclave trash restore {shown}', or purge it first to \
                 restore the mount from the backup"
            ))),
        }
    }

    /// Restores objects in batches. `uuid` identifies their mount, which may have moved since the backup.
    async fn restore_objects(&self, uuid: Option<&str>, below: &str) -> Result<RestoredPart, Failure> {
        if self.to != self.path {
            return Err(Failure::invalid(
                "-to is for secrets and mounts: an object comes back at its own path",
            ));
        }

        let mut restored = RestoredPart::default();
        let mut from = None::<String>;
        loop {
            let step = self.commit(|ctx, caller, table| {
                let mount = match uuid {
                    Some(uuid) => {
                        Some(table.iter().find(|live| live.uuid() == uuid).ok_or_else(superseded_error)?)
                    }
                    None => None,
                };
                let realm = Realm { types: RECORD_TYPES, table, mount };
                let rights = load_caller(ctx, caller, table, self.call.origin())?;
                let undo = Undo { realm, caller: &rights, author: requester(caller, ""), place_of };
                let mut batch = undo.restore_from(ctx, &self.records, below, from.as_deref())?;

                let mut txn = std::mem::take(&mut batch.txn);
                let gate_report = self.pass_gate(ctx, &mut txn, caller, table, &realm.full_path(below))?;
                // The gate, not the batch, restores a project's approvals. The transaction then has writes
                // although the batch lists no path, so list the requested path.
                if batch.paths.is_empty() && !txn.is_empty() {
                    batch.paths.push(realm.full_path(below));
                    batch.skipped = 0;
                }
                batch.paths.retain(|path| !gate_report.withheld.contains(path));
                batch.warnings.extend(gate_report.warnings);

                let review = Review { acl: rights.acl(), mounts: table, methods: METHODS };
                if !txn.is_empty()
                    && lock_out::takes_last_administrator(
                        ctx,
                        review,
                        caller,
                        &mut txn,
                        &mut Default::default(),
                    )?
                {
                    return Err(Error::invalid(
                        "this would take away the last administrator: create another administrator first",
                    ));
                }

                let admitted = plan::admit(gate_report.harms, self.is_dry_run || self.call.headers.is_forced);
                if self.is_dry_run || admitted.is_err() {
                    txn = Txn::default();
                }
                Ok((txn, (realm.full_path(below), batch, admitted)))
            });
            let (to, batch, admitted) = step.await?;
            restored.warnings.extend(admitted?);

            restored.objects += batch.paths.len();
            restored.unchanged += batch.skipped;
            restored.paths.extend(batch.paths);
            restored.paths.truncate(LISTED_MAX);
            restored.warnings.extend(batch.warnings);
            restored.warnings.truncate(LISTED_MAX);

            from = batch.next;
            if from.is_none() {
                return Ok(RestoredPart { to, ..restored });
            }
        }
    }

    fn pass_gate(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        caller: &Identified,
        table: &MountTable,
        named: &str,
    ) -> Result<GateReport, Error> {
        let mut gate = plan::gate(ctx.view, caller, table, named);
        gate.replay.is_exact = self.is_exact;
        gate.replay.backup_mounts = Some(self.mounts);
        gate.pass(ctx, txn)
    }

    /// Returns where the backup has the secrets. Their project or environment may have been renamed since.
    fn source(&self, ctx: &mut Context<'_>, table: &MountTable) -> Result<Location<'_>, Error> {
        let typed = Location::find(self.mounts, self.path)?;
        let Some((mount, path)) = table.resolve(self.path.trim_start_matches('/')) else { return Ok(typed) };
        let backup = on_view(ctx, &self.records);
        if mount.uuid() != typed.mount.uuid() || typed.has_secrets(&backup)? {
            return Ok(typed);
        }

        for other in mount.other_paths(path) {
            let renamed = Location::find(self.mounts, &format!("{}{other}", typed.mount.path()))?;
            if renamed.has_secrets(&backup)? {
                return Ok(renamed);
            }
        }
        Ok(typed)
    }

    fn transfer<'t>(
        &'t self,
        ctx: &mut Context<'_>,
        table: &MountTable,
        (caller, rights): (&'t Identified, &'t Caller),
        target: Location<'t>,
    ) -> Result<Transfer<'t>, Error> {
        Ok(Transfer {
            caller: rights,
            requester: requester(caller, ""),
            source: self.source(ctx, table)?,
            backup: Some(&self.records),
            target,
            selection: Selection::Tree,
            moves: false,
            overwrites: false,
        })
    }

    /// Checks that all secrets can be copied, creates a mount at `new_mount` if that is given, and copies the
    /// secrets in batches.
    async fn copy_secrets(&self, new_mount: Option<String>) -> Result<RestoredPart, Failure> {
        let empty = |path: &String, now_ms| trash::empty_like(&self.mount.record, path.clone(), now_ms);
        let restored = plan::as_caller(&TABLE, self.cluster, self.call, |ctx, caller, table| {
            let planned = new_mount.as_ref().map(|path| table.mount_of(empty(path, ctx.now_ms)));
            let target = match &planned {
                Some(mount) => Location { mount, path: None },
                None => Location::find(table, self.to)?,
            };
            let rights = load_caller(ctx, caller, table, self.call.origin())?;
            let transfer = self.transfer(ctx, table, (caller, &rights), target)?;
            let mut harms = Audiences::load(ctx)?.harms(self.path, self.to, true);
            let survey = transfer.survey(ctx, &mut harms)?;
            let erased = survey.erased.into_iter().filter(|_| !self.is_exact);
            harms.extend(erased.map(|text| Harm::new(HarmKind::LiftedSafeguard, text)));
            let restored = RestoredPart {
                to: transfer.target.shown(),
                secrets: survey.total,
                versions: survey.versions,
                unchanged: survey.unchanged,
                warnings: transfer.warning().into_iter().chain(survey.warnings).collect(),
                ..RestoredPart::default()
            };
            Ok((restored, harms))
        });
        let (mut restored, harms) = restored.await?;
        restored.warnings.extend(plan::admit(harms.clone(), self.is_dry_run || self.call.headers.is_forced)?);
        if self.is_dry_run {
            return Ok(RestoredPart { harms: harms.into_iter().map(Into::into).collect(), ..restored });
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
                let rights = load_caller(ctx, caller, table, self.call.origin())?;
                let target = Location::find(table, self.to)?;
                let transfer = self.transfer(ctx, table, (caller, &rights), target)?;
                let batch = transfer.next_batch(ctx, from.as_deref())?;
                Ok((batch.txn, batch.next))
            });
            let next: Option<Vec<u8>> = batch.await?;
            if next.is_none() {
                return Ok(restored);
            }
            from = next;
        }
    }

    /// Plans a step and commits it. A step can safely be planned again after it was applied, so a change of
    /// leaders does not end the restore.
    async fn commit<T>(
        &self,
        step: impl Fn(&mut Context<'_>, &Identified, &MountTable) -> Result<(Txn, T), Error>,
    ) -> Result<T, Failure> {
        for _ in 0..TRIES_MAX {
            let planned = plan::as_caller(&TABLE, self.cluster, self.call, |ctx, caller, table| {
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

fn superseded_error() -> Error {
    Error::invalid("another request has restored or purged this mount meanwhile: see 'conclave trash list'")
}
