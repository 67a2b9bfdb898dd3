//! Backups: downloads, restores and schedules.

use conclave_api::cluster::backup::{
    BackupScheduleStatus, KeptStateDeletion, PartRestoreQuery, RestoreDryRunQuery, RestoreOptions,
    RestoreQuery, RestoreReport, RestoredPart,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, text};
use conclave_kernel::{Context, Error, Plan};
use conclave_system::backup_schedule::api::{self, BackupRequest as B};
use conclave_system::backup_schedule::{self, BackupSchedule};

use super::Variant;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::Any;
use crate::pipeline::route::row::{Route, route};

pub(crate) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/storage/raft/snapshot", "Download a backup.")
        .local(|service, cluster, _, _| Box::pin(super::save(service, cluster)))
        .raw_answer(),
    route(Sys, &[Write], "sys/storage/raft/snapshot", "Restore a backup.")
        .local(|service, cluster, call, _| Box::pin(super::restore(service, cluster, call, Variant::Plain)))
        .upload()
        .parameters(&[RestoreQuery::FIELDS])
        .returns::<RestoreReport>(),
    route(Sys, &[Write], "sys/storage/raft/snapshot-force", "Restore a backup.")
        .local(|service, cluster, call, _| Box::pin(super::restore(service, cluster, call, Variant::Forced)))
        .upload()
        .parameters(&[RestoreQuery::FIELDS])
        .returns::<RestoreReport>(),
    route(Sys, &[Write], "sys/storage/raft/snapshot-dry-run", "Report what restoring a backup would do.")
        .local(|service, cluster, call, _| Box::pin(super::restore(service, cluster, call, Variant::DryRun)))
        .upload()
        .parameters(&[RestoreDryRunQuery::FIELDS])
        .returns::<RestoreReport>(),
    route(Sys, &[Read], UNDO, "Read until when the last restore can be undone.")
        .reply(|ctx, _| super::read_kept_state(ctx))
        .returns::<super::KeptState>(),
    route(Sys, &[Write], UNDO, "Bring back the state that the last restore replaced.")
        .local(|_, cluster, call, _| Box::pin(super::undo(cluster, call)))
        .fields(&[RestoreOptions::FIELDS])
        .returns::<RestoreReport>(),
    route(Sys, &[Delete], UNDO, "Delete the state that the last restore replaced.")
        .plan(Any, |ctx, _| super::drop_kept_state(ctx))
        .sudo()
        .returns::<KeptStateDeletion>(),
    route(Sys, &[List], "sys/storage/raft/snapshot-auto/config", "List all backup schedules.")
        .plan(Any, |ctx, request| schedule(ctx, request, B::List))
        .sudo(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Read a backup schedule, without its credentials.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Read))
    .sudo()
    .returns::<BackupSchedule>(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Create or update a backup schedule.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Write))
    .unchecked_fields(backup_schedule::FIELDS)
    .sudo(),
    route(
        Sys,
        &[Delete],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Delete a backup schedule, but not its backups.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Delete))
    .sudo(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-auto/start/{name}",
        "Start a schedule's next backup now.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Start))
    .no_fields()
    .sudo()
    .returns::<BackupScheduleStatus>(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-auto/status/{name}",
        "Read the status of a schedule's backups.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Status))
    .returns::<BackupScheduleStatus>(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-part/{path}",
        "Restore one mount, secret, folder or object from a backup of this cluster.",
    )
    .local(|service, cluster, call, path| Box::pin(super::restore_part(service, cluster, call, path)))
    .upload()
    .parameters(&[PART_PATH, PartRestoreQuery::FIELDS])
    .returns::<RestoredPart>(),
];

const UNDO: &str = "sys/storage/raft/snapshot-undo";
const PART_PATH: &[Field] = &[text("path", "The mount, secret, folder or object in the backup.")];

fn schedule(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: B) -> Result<Plan, Error> {
    api::handle(ctx, kind, request.captured, request.fields, request.decision.cluster.backup.as_ref())
}
