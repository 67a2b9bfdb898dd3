//! Backups: downloads, restores and schedules.

use conclave_api::cluster::backup::{PartRestoreQuery, RestoreDryRunQuery, RestoreOptions, RestoreQuery};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, text};
use conclave_kernel::sorted_page::PageRequest;
use conclave_kernel::word_search::SearchRequest;
use conclave_system::backup_schedule::{Schedule, api};

use super::Variant;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};

pub(crate) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/storage/raft/snapshot", "Download a backup.")
        .local(&|service, cluster, _, _| Box::pin(super::save(service, cluster)))
        .raw_answer(),
    route(Sys, &[Write], "sys/storage/raft/snapshot", "Restore a backup.")
        .local(&|service, cluster, call, _| Box::pin(super::restore(service, cluster, call, Variant::Plain)))
        .upload()
        .parameters(&[RestoreQuery::FIELDS]),
    route(Sys, &[Write], "sys/storage/raft/snapshot-force", "Restore a backup.")
        .local(&|service, cluster, call, _| Box::pin(super::restore(service, cluster, call, Variant::Forced)))
        .upload()
        .parameters(&[RestoreQuery::FIELDS]),
    route(Sys, &[Write], "sys/storage/raft/snapshot-dry-run", "Report what restoring a backup would do.")
        .local(&|service, cluster, call, _| Box::pin(super::restore(service, cluster, call, Variant::DryRun)))
        .upload()
        .parameters(&[RestoreDryRunQuery::FIELDS]),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-local",
        "List the backups that the nodes keep by themselves.",
    )
    .local(&|service, cluster, _, _| Box::pin(super::local::list(service, cluster))),
    route(Sys, &[Read], "sys/storage/raft/snapshot-local/{name}", "Download a backup that a node keeps.")
        .local(&|service, cluster, _, name| Box::pin(super::local::download(service, cluster, name)))
        .raw_answer(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-files",
        "Find the backup files of all schedules, and those that the nodes keep by themselves.",
    )
    .local(&|service, cluster, call, _| Box::pin(super::files::list(service, cluster, call)))
    .parameters(&[SearchRequest::FIELDS, PageRequest::FIELDS])
    .sudo(),
    route(Sys, &[Read], UNDO, "Read until when the last restore can be undone.")
        .on(&|ctx, _| super::undo::read(ctx)),
    route(Sys, &[Write], UNDO, "Bring back the state that the last restore replaced.")
        .local_with_payload(&|service, cluster, call, _, payload| {
            Box::pin(super::undo::run(service, cluster, call, payload))
        })
        .parameters(&[RestoreOptions::FIELDS]),
    route(Sys, &[Delete], UNDO, "Delete the state that the last restore replaced.")
        .on(&|ctx, _| super::undo::give_up(ctx))
        .sudo(),
    route(Sys, &[List], "sys/storage/raft/snapshot-auto/config", "List all backup schedules.")
        .on(&|ctx, request| api::list(ctx, configured_schedule(request)))
        .sudo(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Read a backup schedule, without its credentials.",
    )
    .on(&|ctx, request| api::read(ctx, request.captured, configured_schedule(request)))
    .sudo(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Create or update a backup schedule.",
    )
    .with_payload(&|ctx, request, payload| api::write(ctx, request.captured, payload))
    .allow_unknown_fields()
    .sudo(),
    route(
        Sys,
        &[Delete],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Delete a backup schedule, but not its backups.",
    )
    .on(&|ctx, request| api::delete(ctx, request.captured, configured_schedule(request)))
    .sudo(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-auto/start/{name}",
        "Start a schedule's next backup now.",
    )
    .on(&|ctx, request| api::start(ctx, request.captured, configured_schedule(request)))
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-auto/status/{name}",
        "Read the status of a schedule's backups.",
    )
    .on(&|ctx, request| api::read_status(ctx, request.captured, configured_schedule(request))),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-part/{path}",
        "Restore one mount, secret, folder or object from a backup of this cluster.",
    )
    .local(&|service, cluster, call, path| Box::pin(super::restore_part(service, cluster, call, path)))
    .upload()
    .parameters(&[PART_PATH, PartRestoreQuery::FIELDS]),
];

const UNDO: &str = "sys/storage/raft/snapshot-undo";
const PART_PATH: &[Field] = &[text("path", "The mount, secret, folder or object in the backup.")];

/// Returns the schedule in this node's configuration, if it has one.
fn configured_schedule<'a>(request: &Permitted<'a>) -> Option<&'a Schedule> {
    request.decision.cluster.backup.as_ref()
}
