//! Restores a backup, or the state that the last restore replaced.
//!
//! The whole file is verified first. Then [`Staging`] writes it to the spare slot and switches slots. Before
//! the switch nothing that is served has changed, and after it every node has the whole backup. The replaced
//! state is kept for the trash's retention or until the next restore begins, and then deleted
//! (`backup/task/sweep.rs`).
//!
//! A backup that this cluster's keys do not open replaces them with its own keys. Every node is then sealed,
//! and the cluster's own records wait until the backup's keys are unsealed ([`crate::backup::handover`]). A
//! backup of another cluster also puts this cluster on hold ([`conclave_kernel::hold`]), even if an earlier
//! restore has brought its keys already.

use std::fs::File;
use std::io::{BufReader, Seek as _};
use std::path::Path;
use std::sync::Arc;

use conclave_access::policy::{Right, store};
use conclave_api::cluster::backup::{
    KeptStateDeletion, RestoreDryRunQuery, RestoreOptions, RestoreQuery, RestoreReport,
};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::restore::{kept_state_key, kept_state_warning};
use conclave_kernel::time::time_text;
use conclave_kernel::view::Record;
use conclave_kernel::{Context, Error, Operation, Plan, Reply, View};
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;
use conclave_runtime::blocking::run_blocking;
use conclave_schema::field::Fields;
use conclave_schema::{Encode as _, Response};
use conclave_system::restore::{Lineage, Merger, Mode, Report};

use super::staging::{Staging, kept_until_ms, next_batch, nothing_restored, unreadable};
use super::upload::{self, is_own, newest_keys};
use crate::backup::slot::RestoreMarker;
use crate::backup::{self, Contents, Excerpt, room};
use crate::cluster::cuts::Cuts;
use crate::cluster::{Cluster, long_read};
use crate::failure::Failure;
use crate::fair::Resource;
use crate::membership::routes::node_key::KeySettings;
use crate::pipeline::envelope::Shape;
use crate::pipeline::queueing::queue_caller;
use crate::pipeline::{Answer, Call, LazyPayload, Service, plan};
use crate::recovery::promoted;
use crate::registry::{METHODS, RECORD_TYPES};
use crate::routes::TABLE;
use crate::seal::auto::open_backup;

const PATH: &str = "sys/storage/raft/snapshot";
/// Copies of the state that must fit on the disk: the restored records, and their log entries.
const COPIES: u64 = 2;
/// How far a backup's time may be ahead of the cluster's without a warning.
const CLOCK_LEAD_MS_MAX: u64 = 3_600_000;

const OTHER_KEYS: &str = "The backup has other keys than this cluster, so nothing of the present state is merged or kept: the \
    present keys and secrets are lost, unless you have saved a backup of them. What was revoked, \
    replaced or destroyed after the backup is not known: repeat those changes";
const NOT_DESCENDED: &str = "This cluster has not seen what happened after the backup, which is newer than its state or from \
    another cluster. So the backup's credentials and passwords become valid: repeat what was revoked, \
    replaced or destroyed since";
const REPLACES_KEPT: &str =
    "This deletes the state from before the previous restore, so that restore cannot be undone any more";
const UNDO_LOST: &str = "The state from before the previous restore is already deleted, so that restore cannot be undone any more";

/// The route by which a backup was uploaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    Plain,
    Forced,
    DryRun,
}

pub async fn restore(
    service: &Service,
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

    let data_dir = &service.node().config.data_dir;
    room::check(&cluster.reader, data_dir, COPIES).map_err(|error| Failure::invalid(error.to_string()))?;

    let mut job = Job::new(cluster, call, mode)?;
    cluster.plan(&unsealed, |ctx| job.place_backup(ctx, &contents, is_own))?;
    if is_own && let Some(warning) = upload::old_root_key_warning(&contents, &unsealed) {
        job.warnings.push(warning);
    }

    // The prediction takes about as long as the restore, so it is made only where a deny could be lost.
    // A policy that cannot be read counts as none, because the damage may be the reason for the restore.
    let accepts_harms = is_forced || call.headers.is_forced || mode.is_exact;
    let has_denials = || cluster.plan(&unsealed, |ctx| store::any_denies(ctx)).unwrap_or(false);
    let mut predicted = None;
    if is_own && (mode.is_dry_run || (!accepts_harms && has_denials())) {
        let predict = || job.predict_backup(&file, data_dir);
        predicted = Some(
            long_read::run(&cluster.queues, Resource::LongReads, queue_caller(cluster, call), predict)
                .await?,
        );
    }

    let report = if mode.is_dry_run {
        job.finish(predicted)?
    } else {
        plan::admit(predicted.map(|report| report.harms).unwrap_or_default(), false)?;
        job.spawn(Source::Backup { file, contents: Box::new(contents), is_own }).await?
    };

    // Vault's clients expect no body.
    Ok(if is_reported { Answer::data(&report, Shape::Envelope) } else { Answer::no_content() })
}

/// Brings back the state that the last restore replaced.
pub async fn undo(
    cluster: &Arc<Cluster>,
    call: &Call,
    payload: LazyPayload<'_, RestoreOptions>,
) -> Result<Answer<RestoreReport>, Failure> {
    let mut options = call.query.fields();
    options.extend(payload.read()?.json().clone());
    // Refuse unknown fields, so that a misspelt `dry_run` does not cause a real undo.
    if options.keys().any(|name| !Fields(&[RestoreOptions::FIELDS]).has(name)) {
        return Err(Failure::invalid("an undo takes only the fields dry_run and exact: nothing was changed"));
    }
    check_may_restore(cluster, call).await?;

    let mut job = Job::new(cluster, call, requested_mode(&RestoreOptions::parse(&options)?))?;
    job.mode.is_undo = true;
    job.mode.older_until = job.marker.revision;
    let kept = cluster.view_now(kept_state)?.ok_or_else(|| {
        Failure::invalid(
            "there is no restore to undo: the state that a restore replaces is kept only for the trash's \
             retention period, or until it is dropped or the next restore begins",
        )
    })?;
    job.mode.backup_ms = restored_ms(&kept);

    let report = if job.mode.is_dry_run {
        let predict = || cluster.view_slot(job.marker.slot.other(), |view| job.predict(view));
        job.finish(Some(
            long_read::run(&cluster.queues, Resource::LongReads, queue_caller(cluster, call), predict)
                .await?,
        ))?
    } else {
        job.spawn(Source::Kept { revision: kept.revision }).await?
    };
    Ok(Answer::data(&report, Shape::Envelope))
}

#[derive(Response)]
pub struct KeptState {
    restore_time: String,
    undo_until: String,
    warning: Option<String>,
}

pub fn read_kept_state(ctx: &Context<'_>) -> Result<Reply<KeptState>, Error> {
    let kept = kept_state(ctx.view, ctx.now_ms)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&KeptState {
        restore_time: time_text(restored_ms(&kept)),
        undo_until: time_text(kept.expires_at_ms),
        warning: kept_state_warning(ctx)?,
    }))
}

/// Gives up the state that the last restore has replaced. The leader then deletes its records.
pub fn drop_kept_state(ctx: &Context<'_>) -> Result<Plan<KeptStateDeletion>, Error> {
    let kept = kept_state(ctx.view, ctx.now_ms)?;
    let mut txn = Txn::default();
    if let Some(kept) = &kept {
        txn.require(kept_state_key(), kept.revision);
        txn.delete(kept_state_key());
    }
    Ok(Plan { txn, reply: Reply::of(&KeptStateDeletion { dropped: kept.is_some() }) })
}

/// Returns the record that marks the *kept state*: the state from before the last restore, which stays in the
/// spare slot for an undo. Returns `None` if there is no such record, or if it has expired.
fn kept_state(view: &dyn View, now_ms: u64) -> Result<Option<Record>, Error> {
    Ok(view.get(&kept_state_key())?.filter(|kept| kept.expires_at_ms > now_ms))
}

/// Returns the time of the last restore, which is the content of the kept state's record.
fn restored_ms(kept: &Record) -> u64 {
    kept.sealed.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn requested_mode(options: &RestoreOptions) -> Mode {
    Mode { is_exact: options.exact, is_dry_run: options.dry_run, ..Mode::default() }
}

/// Requires the right to write to the path of restores. An undo and a dry run have paths of their own, but
/// need this right too: an undo acts like a restore, and a dry run shows what a restore would do.
async fn check_may_restore(cluster: &Cluster, call: &Call) -> Result<(), Failure> {
    plan::as_caller(&TABLE, cluster, call, |_, caller, _| {
        caller.identity.acl().require(&Right::new(Operation::Write, PATH))
    })
    .await
}

/// What a job restores.
enum Source {
    /// An uploaded backup. `is_own` says whether this cluster's keys open it.
    Backup { file: File, contents: Box<Contents>, is_own: bool },
    /// The state that the last restore replaced. `revision` is the revision of the kept state's record.
    Kept { revision: u64 },
}

/// One restore or undo.
struct Job {
    cluster: Arc<Cluster>,
    request_id: String,
    caller: Secret<String>,
    /// The restore marker that `mode` was decided from. The restore fails if another restore switches slots
    /// first.
    marker: RestoreMarker,
    mode: Mode,
    /// The record of which backups the present state descends from.
    lineage: Lineage,
    warnings: Vec<&'static str>,
}

impl Job {
    fn new(cluster: &Arc<Cluster>, call: &Call, mode: Mode) -> Result<Self, Failure> {
        let marker = cluster.marker()?;
        let mut lineage = cluster.view(Lineage::load)?;
        let mode = Mode { follows_exact: lineage.exact_ms.is_some(), ..mode };
        lineage.recoveries.extend(&cluster.recoveries);
        let request_id = call.request_id.clone();
        let caller = Secret::new(call.token()?.to_owned());
        Ok(Self {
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
        if kept_state(ctx.view, ctx.now_ms)?.is_some() {
            self.warnings.push(REPLACES_KEPT);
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

    /// Runs the merge without committing it. Blocks the thread.
    fn predict(&self, restored: &dyn View) -> Result<Report, Failure> {
        let mut merger = self.merger(restored, Mode { is_dry_run: true, ..self.mode })?;
        while !merger.is_done() {
            next_batch(&self.cluster, restored, &mut merger)?;
        }
        Ok(merger.report)
    }

    /// Like [`Self::predict`], for an uploaded file, which is then rewound.
    fn predict_backup(&self, mut file: &File, data_dir: &Path) -> Result<Report, Failure> {
        let scratch = tempfile::tempfile_in(data_dir).map_err(Failure::internal)?;
        let backup = Excerpt::collect(scratch, |keep| backup::read(BufReader::new(file), keep).map(drop));
        file.rewind().map_err(Failure::internal)?;
        self.predict(&backup.map_err(unreadable)?)
    }

    /// Runs the job in a task of its own, so that a restore does not stop halfway if the client or a proxy
    /// disconnects.
    async fn spawn(mut self, source: Source) -> Result<RestoreReport, Failure> {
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
        let kept = if let Source::Kept { revision } = source { Some(revision) } else { None };
        let deletes_kept_state = kept.is_none() && cluster.view_now(kept_state)?.is_some();
        let mut staging = Staging::begin(&cluster, std::mem::take(&mut self.marker), kept).await?;
        let report = self.stage_and_switch(&mut staging, source).await;
        staging.end(report.is_ok()).await;
        let report = if deletes_kept_state { report.map_err(with_lost_undo)? } else { report? };

        // Refresh before answering, because the restore may have replaced the keys that this node holds.
        cluster.refresh_keys()?;
        self.finish(report)
    }

    /// Fills the spare slot, unless it holds the kept state, and switches to it. Returns the report of the merge,
    /// or `None` if the backup has other keys, so that nothing was merged.
    async fn stage_and_switch(
        &mut self,
        staging: &mut Staging<'_>,
        source: Source,
    ) -> Result<Option<Report>, Failure> {
        let mut is_foreign = false;
        let mut with_other_keys = None;
        if let Source::Backup { file, contents, is_own } = source {
            staging.fill(file, is_own).await?;
            is_foreign = self.is_foreign(&contents);
            if !is_own {
                with_other_keys = Some(contents);
            }
        }

        // The new lineage also names the backups from which the restored state descends.
        let theirs = self.cluster.view_slot(staging.target(), Lineage::load)?;
        if self.mode.is_undo {
            self.lineage.exact_ms = theirs.exact_ms.or(self.mode.is_exact.then_some(self.mode.backup_ms));
        }
        for (cluster_id, time_ms) in theirs.restored_ms {
            self.lineage.add_restored(cluster_id, time_ms);
        }

        if let Some(contents) = with_other_keys {
            staging.hand_over(&contents, &self.lineage, is_foreign).await?;
            return Ok(None);
        }

        let mut merger =
            run_blocking(|| self.cluster.view_slot(staging.target(), |view| self.merger(view, self.mode)))?;
        staging.merge_and_switch(&mut merger, &self.lineage, is_foreign).await?;
        Ok(Some(merger.report))
    }

    /// Builds the answer. `merged` is `None` if the backup has other keys.
    fn finish(&self, merged: Option<Report>) -> Result<RestoreReport, Failure> {
        let cluster = &self.cluster;
        let is_merged = merged.is_some();
        let until_ms = if !is_merged {
            None
        } else if self.mode.is_dry_run {
            cluster.plan(&*newest_keys(cluster)?, |ctx| kept_until_ms(ctx))?
        } else {
            cluster.view_now(kept_state)?.map(|kept| kept.expires_at_ms)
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

/// Adds to the failure of a restore that the previous restore cannot be undone any more.
fn with_lost_undo(failure: Failure) -> Failure {
    let extend = |text: &str| format!("{text}. {UNDO_LOST}");
    match failure {
        Failure::Rule(Error::Invalid(message)) => Failure::Rule(Error::Invalid(message.reword(extend))),
        Failure::Overloaded(text) => Failure::Overloaded(extend(&text)),
        Failure::Internal(text) => Failure::Internal(extend(&text)),
        // The usual messages of these two failures say that nothing was changed.
        Failure::OutOfTime { .. } => {
            Failure::Overloaded(extend("the cluster is overloaded, so nothing was restored: try again"))
        }
        Failure::NoSpace(shortage) => Failure::invalid(format!(
            "{}. Nothing was restored. {UNDO_LOST}. {}",
            shortage.describe(),
            shortage.remedy()
        )),
        Failure::NoLeader { .. } | Failure::NoQuorum { .. } => Failure::Overloaded(extend(
            "no majority of the nodes answers, so nothing was restored: try again",
        )),
        failure => failure,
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_failure_after_the_kept_state_was_deleted_says_that_the_undo_is_lost() {
        for failure in [
            nothing_restored(Failure::Unknown),
            Failure::invalid("this restore would leave no administrator"),
            Failure::OutOfTime { waited: Duration::from_secs(1) },
            Failure::NoLeader { waited: Duration::from_secs(1) },
        ] {
            let status = failure.status();
            let failure = with_lost_undo(failure);
            let text = failure.messages().concat();
            assert!(text.ends_with(UNDO_LOST) && !text.contains("was changed"), "{text}");
            assert_eq!(failure.status(), status, "{text}");
        }
    }

    #[test]
    fn a_switch_whose_outcome_is_unknown_stays_unknown() {
        assert_eq!(with_lost_undo(Failure::Unknown), Failure::Unknown);
    }
}
