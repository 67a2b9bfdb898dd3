//! Undoes the last restore, by restoring the backup that the nodes have made of the state that it replaced.

use std::sync::Arc;

use conclave_api::cluster::backup::{KeptStateDeletion, RestoreOptions, RestoreReport};
use conclave_kernel::restore::{self, restored_ms, undo_key, undo_record, unsaved_state_key};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::Response;
use conclave_schema::field::Fields;

use super::restore::{Job, Source, check_may_restore, requested_mode};
use super::{local, upload};
use crate::backup::local::{Reason, dropped_key};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Call, LazyPayload, Service};

pub async fn run(
    service: &Arc<Service>,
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

    let mut job = Job::new(service, cluster, call, requested_mode(&RestoreOptions::parse(&options)?))?;
    let record = cluster.view_now(undo_record)?.ok_or_else(|| {
        Failure::invalid(
            "there is no restore to undo. 'conclave operator snapshot list' shows what can be restored",
        )
    })?;
    job.mode.is_undo = true;
    job.mode.older_until = job.marker.revision;
    job.mode.backup_ms = restored_ms(&record.sealed);

    local::save_replaced(service, cluster).await?;
    let reason = Reason::BeforeRestore(job.marker.revision);
    let (file, contents) = local::fetch(service, cluster, "backup from before the last restore", |backup| {
        backup.reason == reason
    })
    .await?;
    if !upload::is_own(&contents, &*upload::newest_keys(cluster)?) {
        return Err(Failure::invalid(
            "the backup from before the last restore was modified: nothing was changed",
        ));
    }

    let report = if job.mode.is_dry_run {
        job.finish(Some(job.predict(call, &file).await?))?
    } else {
        job.spawn(Source { file, contents, is_own: true }).await?
    };
    Ok(Answer::data(&report, Shape::Envelope))
}

#[derive(Response)]
pub struct UndoableRestore {
    restore_time: String,
    undo_until: String,
}

pub fn read(ctx: &Context<'_>) -> Result<Reply<UndoableRestore>, Error> {
    let record = undo_record(ctx.view, ctx.now_ms)?.ok_or(Error::NotFound)?;
    let restore_time = time_text(restored_ms(&record.sealed));
    Ok(Reply::of(&UndoableRestore { restore_time, undo_until: time_text(record.expires_at_ms) }))
}

/// Gives up the state that the last restore has replaced. Each node then deletes its backup of it.
pub fn give_up(ctx: &Context<'_>) -> Result<Plan<KeptStateDeletion>, Error> {
    let record = undo_record(ctx.view, ctx.now_ms)?;
    let mut txn = Txn::default();
    if let Some(record) = &record {
        txn.delete(unsaved_state_key());
        txn.delete(undo_key());
        // A node that is down now must learn of this, even after another restore.
        txn.put_until(dropped_key(restore::marker(ctx)?), Vec::new(), record.expires_at_ms);
    }
    Ok(Plan { txn, reply: Reply::of(&KeptStateDeletion { dropped: record.is_some() }) })
}
