//! Restores a backup.
//!
//! The whole file is verified first. Then [`Staging`] writes it to the spare slot and switches slots. Before
//! the switch nothing that is served has changed, and after it every node has the whole backup. The nodes then
//! save the replaced state as a local backup, for an [undo](super::undo), and empty its slot (`backup/task/sweep.rs`).
//! That backup has every write up to the switch.
//!
//! A backup that this cluster's keys do not open replaces them with its own keys. Every node is then sealed,
//! and the cluster's own records wait until the backup's keys are unsealed ([`crate::backup::handover`]). A
//! backup of another cluster also puts this cluster on hold ([`conclave_kernel::hold`]), even if an earlier
//! restore has brought its keys already.

use std::fs::File;
use std::io::{BufReader, Seek as _};
use std::sync::Arc;

use conclave_access::policy::{Right, store};
use conclave_api::cluster::backup::{RestoreDryRunQuery, RestoreOptions, RestoreQuery, RestoreReport};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Operation, View};
use conclave_proto::secret::Secret;
use conclave_runtime::blocking::run_blocking;
use conclave_schema::Encode as _;
use conclave_system::mount::purged;
use conclave_system::restore::{Lineage, Merger, Mode, Report};

use super::local;
use super::staging::{Staging, next_batch, nothing_restored, unreadable};
use super::upload::{self, is_own, newest_keys};
use crate::backup::local::Reason;
use crate::backup::slot::RestoreMarker;
use crate::backup::{self, Contents, Excerpt, room};
use crate::cluster::backups::replaced_state_ms;
use crate::cluster::cuts::Cuts;
use crate::cluster::{Cluster, long_read};
use crate::failure::Failure;
use crate::fair::Resource;
use crate::membership::routes::node_key::KeySettings;
use crate::pipeline::envelope::Shape;
use crate::pipeline::queueing::queue_caller;
use crate::pipeline::{Answer, Call, Service, plan};
use crate::recovery::promoted;
use crate::registry::{METHODS, RECORD_TYPES};
use crate::routes::TABLE;
use crate::seal::auto::open_backup;

const PATH: &str = "sys/storage/raft/snapshot";
/// Copies of the state that must fit on the disk: the restored records, their log entries, and the backup of the
/// replaced state.
const COPIES: u64 = 3;
/// How far a backup's time may be ahead of the cluster's without a warning.
const CLOCK_LEAD_MS_MAX: u64 = 3_600_000;

const OTHER_KEYS: &str = "The backup has other keys than this cluster, so nothing of the present state is merged. \
    The nodes keep that state as a backup, which needs the present key shares or seal. What was revoked, \
    replaced or destroyed after the backup is not known: repeat those changes";
const NOT_DESCENDED: &str = "This cluster has not seen what happened after the backup, which is newer than its state or from \
    another cluster. So the backup's credentials and passwords become valid: repeat what was revoked, \
    replaced or destroyed since";

/// The route by which a backup was uploaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    Plain,
    Forced,
    DryRun,
}

pub async fn restore(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    call: &Call,
    variant: Variant,
) -> Result<Answer<RestoreReport>, Failure> {
    let query = call.query.fields();
    let RestoreQuery { options, report } = RestoreQuery::parse(&query)?;
    let is_dry_run = variant == Variant::DryRun;
    let mut mode = requested_mode(&options);
    mode.is_dry_run |= is_dry_run;
    let is_reported = report || mode.is_dry_run;
    let is_forced = variant == Variant::Forced || (is_dry_run && RestoreDryRunQuery::parse(&query)?.force);

    if is_dry_run {
        check_may_restore(cluster, call).await?;
    }

    // The rights are checked again after the upload, unless this very request has used the token up.
    let was_allowed = is_still_authorized(cluster, call);
    let (file, contents) = upload::take(service, call).await?;
    promoted::settle(cluster).await?;
    // Catch up again, because the upload may have taken hours.
    service.read_index(cluster).await?;
    if was_allowed && !is_still_authorized(cluster, call) {
        return Err(Failure::TokenNotValid);
    }

    let unsealed = newest_keys(cluster)?;
    let is_own = is_own(&contents, &unsealed);
    if !is_own {
        check_other_keys(&contents, is_forced)?;
        // In strict mode, a node needs the CA's key to reach the others after a restart. Until the restored
        // cluster is unsealed, no node could decrypt that key.
        if KeySettings::load(cluster)?.is_strict {
            return Err(Failure::invalid(
                "a backup with other keys cannot be restored in strict mode. Turn strict mode off until \
                 the restored cluster is unsealed: conclave write sys/cluster/strict enabled=false",
            ));
        }
        check_reversible(cluster, &contents).await?;
    }

    let mut job = Job::new(service, cluster, call, mode)?;
    cluster.plan(&unsealed, |ctx| job.place_backup(ctx, &contents, is_own))?;
    if is_own && let Some(warning) = upload::old_root_key_warning(&contents, &unsealed) {
        job.warnings.push(warning);
    }

    // The prediction takes about as long as the restore, so it is made only where a deny could be lost, or a purged
    // mount could come back. A record that cannot be read counts as none, because the damage may be the reason for the
    // restore.
    let accepts_harms = is_forced || call.headers.is_forced || mode.is_exact;
    let may_harm = |ctx: &mut Context<'_>| Ok::<_, Error>(store::any_denies(ctx)? || purged::has_any(ctx)?);
    let mut predicted = None;
    if is_own && (mode.is_dry_run || (!accepts_harms && cluster.plan(&unsealed, may_harm).unwrap_or(false))) {
        predicted = Some(job.predict(call, &file).await?);
    }

    let report = if mode.is_dry_run {
        job.finish(predicted)?
    } else {
        plan::admit(predicted.map(|report| report.harms).unwrap_or_default(), false)?;
        job.spawn(Source { file, contents, is_own }).await?
    };

    // Vault's clients expect no body.
    Ok(if is_reported { Answer::data(&report, Shape::Envelope) } else { Answer::no_content() })
}

pub(super) fn requested_mode(options: &RestoreOptions) -> Mode {
    Mode { is_exact: options.exact, is_dry_run: options.dry_run, ..Mode::default() }
}

/// Requires the right to write to the path of restores. An undo and a dry run have paths of their own, but
/// need this right too: an undo acts like a restore, and a dry run shows what a restore would do.
pub(super) async fn check_may_restore(cluster: &Cluster, call: &Call) -> Result<(), Failure> {
    plan::as_caller(&TABLE, cluster, call, |_, caller, _| {
        caller.identity.acl().require(&Right::new(Operation::Write, PATH))
    })
    .await
}

/// The verified backup that a job restores.
pub(super) struct Source {
    pub file: File,
    pub contents: Contents,
    /// Whether this cluster's keys open it.
    pub is_own: bool,
}

/// One restore or undo.
pub(super) struct Job {
    service: Arc<Service>,
    cluster: Arc<Cluster>,
    request_id: String,
    caller: Secret<String>,
    /// The restore marker that `mode` was decided from. The restore fails if another restore switches slots
    /// first.
    pub marker: RestoreMarker,
    pub mode: Mode,
    /// The record of which backups the present state descends from.
    lineage: Lineage,
    warnings: Vec<&'static str>,
}

impl Job {
    pub fn new(
        service: &Arc<Service>,
        cluster: &Arc<Cluster>,
        call: &Call,
        mode: Mode,
    ) -> Result<Self, Failure> {
        let data_dir = &service.node().config.data_dir;
        room::check(&cluster.reader, data_dir, COPIES)
            .map_err(|error| Failure::invalid(error.to_string()))?;

        let marker = cluster.marker()?;
        let mut lineage = cluster.view(Lineage::load)?;
        let mode = Mode { follows_exact: lineage.exact_ms.is_some(), ..mode };
        lineage.recoveries.extend(&cluster.recoveries);
        let request_id = call.request_id.clone();
        let caller = Secret::new(call.token()?.to_owned());
        Ok(Self {
            service: Arc::clone(service),
            cluster: Arc::clone(cluster),
            request_id,
            caller,
            marker,
            mode,
            lineage,
            warnings: Vec::new(),
        })
    }

    /// Returns whether another cluster made the backup. The keys do not show that, because a copy of a
    /// cluster has the keys of its original.
    fn is_foreign(&self, contents: &Contents) -> bool {
        contents.meta.cluster_id != self.cluster.cluster_id.to_string()
    }

    /// Decides whether the backup lies in the past of the present state, and sets the mode of the merge and
    /// the warnings accordingly.
    fn place_backup(&mut self, ctx: &Context<'_>, contents: &Contents, is_own: bool) -> Result<(), Error> {
        let meta = &contents.meta;
        self.mode.backup_ms = meta.time_ms;
        if meta.time_ms > ctx.now_ms + CLOCK_LEAD_MS_MAX {
            self.warnings.push(
                "The backup's time is ahead of this cluster's. Its tokens, secret IDs and leases last that much longer here, and \
                 its deleted versions may be readable: revoke and delete them again",
            );
        }

        self.mode.is_known = self.knows_history_after(ctx, contents)?;

        // If the present state began as an older backup, its records from before that restore must not
        // count as newer than this backup.
        let is_refresh = !self.mode.is_known && self.lineage.restored_ms.contains_key(&meta.cluster_id);
        let is_after_exact_restore = self.lineage.exact_ms.is_some_and(|exact_ms| exact_ms < meta.time_ms);
        if is_refresh || is_after_exact_restore {
            self.mode.older_until = self.marker.revision;
        }

        if !is_own {
            self.warnings.push(OTHER_KEYS);
            self.lineage = Lineage { replaced_ms: ctx.now_ms, ..Lineage::default() };
        } else if !self.mode.is_known {
            self.warnings.push(NOT_DESCENDED);
        }

        // Record this restore in the lineage.
        self.lineage.add_restored(meta.cluster_id.clone(), meta.time_ms);
        self.lineage.exact_ms = self.mode.is_exact.then_some(meta.time_ms);
        Ok(())
    }

    /// Returns whether the present state descends from the backup, and so shows what happened after it.
    fn knows_history_after(&self, ctx: &Context<'_>, contents: &Contents) -> Result<bool, Error> {
        let meta = &contents.meta;
        let is_apart = self.is_apart(ctx, contents)?;

        // After another site was promoted, the old site may have gone on making backups. Their times do not
        // show that they are outside this history, so compare the backup's epoch and index with the cuts.
        let is_cut_off =
            !self.is_foreign(contents) && Cuts::load(ctx.view)?.exclude(meta.epoch.unwrap_or(0), meta.index);
        if is_cut_off || !self.marker.is_whole() {
            return Ok(false);
        }

        Ok(!is_apart || self.lineage.has_restored(&meta.cluster_id, meta.time_ms))
    }

    /// Returns whether the backup shows a state that this cluster's log has not passed through.
    fn is_apart(&self, ctx: &Context<'_>, contents: &Contents) -> Result<bool, Error> {
        if self.is_foreign(contents) {
            return Ok(true);
        }

        let meta = &contents.meta;
        let last_log_index = self.cluster.raft_metrics().last_log_index.unwrap_or(0);
        let is_ahead = meta.index > last_log_index.max(self.cluster.reader.applied_index());
        if is_ahead || self.lineage.has_lost(meta.index, meta.time_ms) {
            return Ok(true);
        }

        // The seal count is the record that counts encryptions. If this cluster's record was written before
        // the backup's index, it should equal the backup's. A difference means that the nodes were started
        // from older copies of their disks, which leaves no other trace.
        let Some(count) = ctx.view.get(&plain_key(Kind::SealCount))? else { return Ok(false) };
        let differs = contents.seal_count.as_ref().is_some_and(|theirs| count.sealed != *theirs);
        Ok(count.revision <= meta.index && differs)
    }

    fn merger(&self, restored: &dyn View, mode: Mode) -> Result<Merger, Failure> {
        let unsealed = newest_keys(&self.cluster)?;
        let caller = Some(self.caller.clone());
        let now_ms = self.cluster.optimistic_now(|_, now_ms| now_ms);
        let new = |ctx: &mut Context<'_>| Merger::new(ctx, RECORD_TYPES, METHODS, mode, caller);
        Ok(self
            .cluster
            .plan_on(restored, now_ms, &unsealed.barrier, new)?
            .with_probes(|ctx, path, mounts, caller| plan::probes_for_path(&TABLE, ctx, path, mounts, caller))
            .with_restored_names(conclave_teams::project::moved::plan_restored_names))
    }

    /// Runs the merge of `file` without committing it, and rewinds the file.
    pub async fn predict(&self, call: &Call, mut file: &File) -> Result<Report, Failure> {
        let predict = move || {
            let scratch =
                tempfile::tempfile_in(&self.service.node().config.data_dir).map_err(Failure::internal)?;
            let backup = Excerpt::collect(scratch, |keep| backup::read(BufReader::new(file), keep).map(drop));
            file.rewind().map_err(Failure::internal)?;
            let backup = backup.map_err(unreadable)?;

            let mut merger = self.merger(&backup, Mode { is_dry_run: true, ..self.mode })?;
            while !merger.is_done() {
                next_batch(&self.cluster, &backup, &mut merger)?;
            }
            Ok(merger.report)
        };
        long_read::run(&self.cluster.queues, Resource::LongReads, queue_caller(&self.cluster, call), predict)
            .await
    }

    /// Runs the job in a task of its own, so that a restore does not stop halfway if the client or a proxy
    /// disconnects.
    pub async fn spawn(mut self, source: Source) -> Result<RestoreReport, Failure> {
        let restored = tokio::spawn(async move {
            let request_id = self.request_id.clone();
            let Mode { is_exact, is_undo, .. } = self.mode;
            tracing::warn!(request_id, is_exact, is_undo, "restoring a backup");
            let restored = self.run(source).await;
            match &restored {
                Ok(RestoreReport { merge, .. }) => {
                    // Log a summary, because Vault's clients get no report. It has only the names of types,
                    // and counts.
                    let stay_ended = merge.stay_ended.to_json().to_string();
                    let kept = merge.kept.to_json().to_string();
                    let unverified = merge.unverified.to_json().to_string();
                    tracing::warn!(request_id, stay_ended, kept, unverified, "restored a backup");
                }
                Err(failure) => {
                    tracing::warn!(request_id, why = %failure.messages().concat(), "a restore failed")
                }
            }
            restored
        });
        restored.await.map_err(Failure::internal)?
    }

    async fn run(&mut self, source: Source) -> Result<RestoreReport, Failure> {
        let cluster = Arc::clone(&self.cluster);
        super::merge_after_earlier_release(&cluster).await.map_err(nothing_restored)?;
        local::save_replaced(&self.service, &cluster).await.map_err(nothing_restored)?;
        let mut staging = Staging::begin(&cluster, std::mem::take(&mut self.marker)).await?;
        let report = self.stage_and_switch(&mut staging, source).await;
        staging.end(report.is_ok()).await;
        let report = report?;

        // Refresh before answering, because the restore may have replaced the keys that this node holds.
        cluster.refresh_keys()?;
        self.finish(report)
    }

    /// Fills the spare slot, and switches to it. Returns the report of the merge,
    /// or `None` if the backup has other keys, so that nothing was merged.
    async fn stage_and_switch(
        &mut self,
        staging: &mut Staging<'_>,
        Source { file, contents, is_own }: Source,
    ) -> Result<Option<Report>, Failure> {
        staging.fill(file, is_own).await?;
        let is_foreign = self.is_foreign(&contents);

        // The new lineage also names the backups from which the restored state descends.
        let theirs = self.cluster.view_slot(staging.target(), Lineage::load)?;
        if self.mode.is_undo {
            self.lineage.exact_ms = theirs.exact_ms.or(self.mode.is_exact.then_some(self.mode.backup_ms));
        }
        for (cluster_id, time_ms) in theirs.restored_ms {
            self.lineage.add_restored(cluster_id, time_ms);
        }

        if !is_own {
            // After the switch, no node has the keys for a backup of the replaced state.
            if self.cluster.marker()?.is_whole() {
                let reason = Reason::BeforeRestore(self.cluster.reader.applied_index());
                local::save_present(&self.service, &self.cluster, reason).await?;
            }
            staging.hand_over(&contents, &self.lineage, is_foreign).await?;
            return Ok(None);
        }

        let mut merger =
            run_blocking(|| self.cluster.view_slot(staging.target(), |view| self.merger(view, self.mode)))?;
        staging.merge_and_switch(&mut merger, &self.lineage, is_foreign).await?;
        Ok(Some(merger.report))
    }

    /// Builds the answer. `merged` is `None` if the backup has other keys.
    pub fn finish(&self, merged: Option<Report>) -> Result<RestoreReport, Failure> {
        let is_merged = merged.is_some();
        let undo_until = |ctx: &mut Context<'_>| Ok::<_, Error>(ctx.now_ms + replaced_state_ms(ctx)?);
        let until_ms = if is_merged {
            Some(self.cluster.plan(&*newest_keys(&self.cluster)?, undo_until)?)
        } else {
            None
        };

        let mut report = merged.unwrap_or_default();
        let is_refusable = self.mode.is_dry_run && !self.mode.is_exact && !self.mode.is_undo;
        let harms = report.harms.iter().filter(|_| is_refusable);
        report.warnings.extend(harms.map(|harm| format!("{}, so the restore needs -force", harm.text)));
        report.warnings.splice(..0, self.warnings.iter().map(ToString::to_string));
        Ok(RestoreReport {
            merge: report.described(),
            dry_run: self.mode.is_dry_run,
            exact: self.mode.is_exact,
            merged: is_merged,
            undo_until: until_ms.map(time_text),
        })
    }
}

/// Returns whether the caller's token and policies still allow the request. Returns `false` if this very
/// request has taken the token's last use.
fn is_still_authorized(cluster: &Cluster, call: &Call) -> bool {
    plan::authorize(&TABLE, cluster, call).is_ok_and(|(_, verdict)| verdict.is_ok())
}

/// Refuses a backup that this cluster's keys do not open, if it can be restored only where it was made, or if
/// the restore is not forced.
fn check_other_keys(contents: &Contents, is_forced: bool) -> Result<(), Failure> {
    let made_by =
        format!("the backup was created by the cluster {}, or modified since", contents.cluster_id());
    if !contents.restores_anywhere() {
        return Err(Failure::invalid(format!(
            "{made_by}. It lacks the keyring and the seal configuration, which only backups of later \
             versions contain, so it can be restored only into the cluster that created it; if that cluster \
             still runs, create a new backup there"
        )));
    }
    if !is_forced {
        return Err(Failure::invalid(format!(
            "{made_by}. Restoring it replaces this cluster's keys and all its secrets with those of the \
             backup: if that is intended, use the force option (sys/storage/raft/snapshot-force), and have \
             the backup's key shares ready"
        )));
    }
    Ok(())
}

/// Refuses a restore that no operator could undo. If no seal of this node opens the backup, only key shares
/// of this cluster can take the restore back.
async fn check_reversible(cluster: &Cluster, contents: &Contents) -> Result<(), Failure> {
    if cluster.seal_config().is_some_and(|config| config.shares() > 0) {
        return Ok(());
    }
    open_backup(&cluster.seal.configured, contents).await.map(drop).map_err(|why| {
        Failure::invalid(format!(
            "this cluster has no key shares, which would be needed to undo the restore if the backup cannot \
             be unsealed ({why}): start its nodes with a copy of the key file or of the seal block that \
             unseals the backup, or restore into a cluster that has key shares"
        ))
    })
}
