//! Secrets across mounts, the trash, and protection from deletion.

use std::sync::Arc;

use conclave_api::kv::{
    FindValueRequest, FolderRequest, ProtectedPaths, ReferencesRequest, SecretDiff, SecretDiffRequest,
    SecretMatches, SecretReferences, SecretReport, SecretReportRequest, SecretSearchRequest, TransferRequest,
    TransferResponse, TrashBatch, TrashConfig, TrashConfigRequest, TrashList, TrashRestoreRequest,
    TrashSelection, ValueMatches,
};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::sorted_page::PageRequest;
use conclave_kernel::trash::SINCE_FORMAT;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_kv::references::{self, Rights};
use conclave_kv::search::Scope;
use conclave_kv::{diff, transfer};
use conclave_system::mount::trash::{plan_config, read_config};
use conclave_teams::project::audience;
use conclave_teams::rename;

use crate::cluster::Cluster;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::Since;
use crate::pipeline::route::row::{Answering, Route, route};
use crate::pipeline::{Call, Service};
use crate::routes::{find_value, trash};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/secrets/search", "Search secrets by names, field names and custom metadata.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            Ok(scope(ctx, request)?.search(ctx, request.fields)?.into())
        })
        .parameters(&[SecretSearchRequest::FIELDS, PageRequest::FIELDS])
        .returns::<SecretMatches>()
        .scanning(),
    route(Sys, &[Read], "sys/secrets/report", "List secrets with their age and their last read.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            Ok(scope(ctx, request)?.report(ctx, request.fields)?.into())
        })
        .middleware(commit_last_reads)
        .parameters(&[SecretReportRequest::FIELDS, PageRequest::FIELDS])
        .returns::<SecretReport>()
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/secrets/find-value",
        "Find the secrets, stored passwords and credentials that hold a value.",
    )
    .plan(Since(SINCE_FORMAT), find_value::find)
    .fields(&[FindValueRequest::FIELDS, PageRequest::FIELDS])
    .returns::<ValueMatches>()
    .sudo()
    .scanning(),
    route(
        Sys,
        &[Read],
        "sys/secrets/diff/{path}",
        "Compare two versions, secrets or folders, without values.",
    )
    .plan(Since(SINCE_FORMAT), diff)
    .parameters(&[SecretDiffRequest::FIELDS, PageRequest::FIELDS])
    .returns::<SecretDiff>()
    .scanning(),
    route(Sys, &[Read], "sys/secrets/references/{path}", "List the references from and to a secret.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            let rights = Rights { caller: request.rights(ctx)?, table: request.mounts };
            Ok(Reply::legacy(&references::list(ctx, &rights, request.captured, request.fields)?).into())
        })
        .parameters(&[ReferencesRequest::FIELDS, PageRequest::FIELDS])
        .returns::<SecretReferences>(),
    route(Sys, &[Write], "sys/secrets/copy/{path}", "Copy a secret or a folder, with versions and metadata.")
        .plan(Since(SINCE_FORMAT), |ctx, request| transfer(ctx, request, false))
        .fields(&[TransferRequest::FIELDS])
        .returns::<TransferResponse>()
        .scanning(),
    route(Sys, &[Write], "sys/secrets/move/{path}", "Move a secret or a folder, with versions and metadata.")
        .plan(Since(SINCE_FORMAT), |ctx, request| transfer(ctx, request, true))
        .fields(&[TransferRequest::FIELDS])
        .returns::<TransferResponse>()
        .scanning(),
    route(Sys, &[Read], "sys/trash", "List the mounts, secrets and objects in the trash.")
        .plan(Since(SINCE_FORMAT), trash::list)
        .parameters(&[FolderRequest::FIELDS, PageRequest::FIELDS])
        .returns::<TrashList>()
        .scanning(),
    route(Sys, &[Read], "sys/trash/config", "Read how long the trash keeps what is deleted.")
        .plan(Since(SINCE_FORMAT), |_, request| Ok(read_config(request.mounts).into()))
        .returns::<TrashConfig>(),
    route(Sys, &[Write], "sys/trash/config", "Set how long the trash keeps what is deleted.")
        .plan(Since(SINCE_FORMAT), |ctx, request| plan_config(ctx, request.mounts, request.fields))
        .fields(&[TrashConfigRequest::FIELDS])
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/trash/restore/{path}",
        "Restore a mount, a secret, an object or a folder from the trash.",
    )
    .plan(Since(SINCE_FORMAT), trash::restore)
    .fields(&[TrashRestoreRequest::FIELDS])
    .returns::<TrashBatch>()
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/trash/purge/{path}",
        "Delete a mount, a secret, an object or a folder from the trash, for good.",
    )
    .plan(Since(SINCE_FORMAT), trash::purge)
    .fields(&[TrashSelection::FIELDS])
    .returns::<TrashBatch>()
    .scanning(),
    route(Sys, &[Read], "sys/protected", "List the paths that are protected from deletion.")
        .plan(Since(SINCE_FORMAT), trash::list_protected)
        .returns::<ProtectedPaths>(),
    route(
        Sys,
        &[Write],
        "sys/protected/{path}",
        "Protect a mount, a secret, an object or a folder from deletion.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| trash::set_protected(ctx, request, true))
    .no_fields(),
    route(Sys, &[Delete], "sys/protected/{path}", "Remove the deletion protection of a path.")
        .plan(Since(SINCE_FORMAT), |ctx, request| trash::set_protected(ctx, request, false))
        .sudo(),
];

fn scope<'a>(ctx: &Context<'_>, request: &'a Permitted<'_>) -> Result<Scope<'a>, Error> {
    Scope::of(request.rights(ctx)?, request.mounts, request.fields)
}

fn diff(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let caller = request.rights(ctx)?;
    Ok(diff::handle(ctx, caller, request.mounts, request.captured, request.fields)?.into())
}

fn transfer(ctx: &mut Context<'_>, request: &Permitted<'_>, moves: bool) -> Result<Plan, Error> {
    let caller = (request.rights(ctx)?, request.author());
    let mut plan = transfer::handle(ctx, caller, request.mounts, request.captured, request.fields, moves)?;
    plan.reply.warnings.extend(audience::request_warnings(ctx, request.captured, request.fields)?);
    if moves {
        plan.reply.warnings.extend(rename::move_warning(ctx, &request.actor(), request.captured)?);
    }
    Ok(plan)
}

/// Commits the reads that this node has only noted in memory, so that the report does not call those secrets
/// unread.
fn commit_last_reads<'a>(
    service: &'a Arc<Service>,
    cluster: &'a Arc<Cluster>,
    route: &'static Route,
    call: &'a Call,
) -> Answering<'a> {
    Box::pin(async move {
        if service.is_allowed(cluster, call).await {
            let _retried_by_the_periodic_job = cluster.commit_last_reads().await;
        }
        service.read(cluster, route, call).await
    })
}
