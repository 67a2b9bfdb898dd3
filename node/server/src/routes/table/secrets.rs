//! Secrets across mounts, the trash, and protection from deletion.

use std::sync::Arc;

use conclave_api::kv::{
    FolderRequest, ReferencesRequest, SecretDiff, SecretDiffRequest, SecretReferences, SecretReportRequest,
    SecretSearchRequest, TransferRequest, TransferResponse, TrashConfig,
};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::sorted_page::PageRequest;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_kv::references::{self, Rights};
use conclave_kv::search::Scope;
use conclave_kv::transfer::Selection;
use conclave_kv::{diff, transfer};
use conclave_schema::payload::Payload;
use conclave_system::mount::trash::{plan_config, read_config};
use conclave_teams::project::{audience, verdict};
use conclave_teams::rename;

use crate::cluster::Cluster;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Answering, Route, route};
use crate::pipeline::{Call, Service};
use crate::routes::{find_value, fingerprints, trash};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/secrets/search", "Search secrets by names, field names and custom metadata.")
        .on(&|ctx, request| scope(ctx, request)?.search(ctx, request.fields))
        .parameters(&[SecretSearchRequest::FIELDS, PageRequest::FIELDS])
        .scanning(),
    route(Sys, &[Read], "sys/secrets/report", "List secrets with their age and their last read.")
        .on(&|ctx, request| scope(ctx, request)?.report(ctx, request.fields))
        .middleware(commit_last_reads)
        .parameters(&[SecretReportRequest::FIELDS, PageRequest::FIELDS])
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/secrets/find-value",
        "Find the secrets, stored passwords and credentials that hold a value.",
    )
    .with_payload(&find_value::find)
    .sudo()
    .scanning(),
    route(
        Sys,
        &[Read],
        "sys/secrets/fingerprints",
        "List fingerprints of leaked and replaced values, for scans.",
    )
    .filtered(&fingerprints::list)
    .parameters(&[FolderRequest::FIELDS])
    .without_recorded_data()
    .scanning(),
    route(
        Sys,
        &[Read],
        "sys/secrets/diff/{path}",
        "Compare two versions, secrets or folders, without values.",
    )
    .on(&diff)
    .parameters(&[SecretDiffRequest::FIELDS, PageRequest::FIELDS])
    .scanning(),
    route(Sys, &[Read], "sys/secrets/references/{path}", "List the references from and to a secret.")
        .on(&list_references)
        .parameters(&[ReferencesRequest::FIELDS, PageRequest::FIELDS]),
    route(
        Sys,
        &[Read],
        "sys/rotations/{path}",
        "List the rotated keys of a secret or a folder, with their states.",
    )
    .filtered(&|ctx, actor, caller, path, _| conclave_kv::key_rotation::list(ctx, caller, actor.mounts, path))
    .scanning(),
    route(Sys, &[Write], "sys/secrets/copy/{path}", "Copy a secret or a folder, with versions and metadata.")
        .with_payload(&|ctx, request, payload| transfer(ctx, request, payload, false))
        .scanning(),
    route(Sys, &[Write], "sys/secrets/move/{path}", "Move a secret or a folder, with versions and metadata.")
        .with_payload(&|ctx, request, payload| transfer(ctx, request, payload, true))
        .scanning(),
    route(Sys, &[Read], "sys/trash", "List the mounts, secrets and objects in the trash.")
        .on(&trash::list)
        .parameters(&[FolderRequest::FIELDS, PageRequest::FIELDS])
        .scanning(),
    route(Sys, &[Read], "sys/trash/config", "Read how long the trash keeps what is deleted.")
        .on(&read_trash_config),
    route(Sys, &[Write], "sys/trash/config", "Set how long the trash keeps what is deleted.")
        .with_payload(&|ctx, request, payload| plan_config(ctx, request.mounts, payload))
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/trash/restore/{path}",
        "Restore a mount, a secret, an object or a folder from the trash.",
    )
    .with_payload(&trash::restore)
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/trash/purge/{path}",
        "Delete a mount, a secret, an object or a folder from the trash, for good.",
    )
    .with_payload(&trash::purge)
    .scanning(),
    route(Sys, &[Read], "sys/protected", "List the paths that are protected from deletion.")
        .on(&trash::list_protected),
    route(
        Sys,
        &[Write],
        "sys/protected/{path}",
        "Protect a mount, a secret, an object or a folder from deletion.",
    )
    .on(&|ctx, request| trash::set_protected(ctx, request, true)),
    route(Sys, &[Delete], "sys/protected/{path}", "Remove the deletion protection of a path.")
        .on(&|ctx, request| trash::set_protected(ctx, request, false))
        .sudo(),
];

fn scope<'a>(ctx: &Context<'_>, request: &'a Permitted<'_>) -> Result<Scope<'a>, Error> {
    Scope::of(request.rights(ctx)?, request.mounts, request.fields)
}

fn diff(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<SecretDiff>, Error> {
    let caller = request.rights(ctx)?;
    diff::handle(ctx, caller, request.mounts, request.captured, request.fields)
}

fn list_references(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<SecretReferences>, Error> {
    let rights = Rights { caller: request.rights(ctx)?, table: request.mounts };
    let mut listed = references::list(ctx, &rights, request.captured, request.fields)?;

    let ReferencesRequest { recursive, deletion, folder_only } = ReferencesRequest::parse(request.fields)?;
    if deletion {
        let selection = Selection::new(recursive, folder_only);
        let harms = verdict::harms_of_removal(ctx, &rights, request.captured, selection)?;
        listed.harms = Some(harms.into_iter().map(|harm| harm.text).collect());
    }
    Ok(Reply::of(&listed))
}

fn read_trash_config(_: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<TrashConfig>, Error> {
    Ok(read_config(request.mounts))
}

fn transfer(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, TransferRequest>,
    moves: bool,
) -> Result<Plan<TransferResponse>, Error> {
    let caller = (request.rights(ctx)?, request.author());
    let mut plan = transfer::handle(ctx, caller, request.mounts, request.captured, payload, moves)?;
    let harms = &mut plan.reply.harms;
    harms.extend(audience::request_harms(ctx, request.captured, payload.json())?);

    // The guard sees only one batch, so the first request is judged for the whole move.
    let TransferRequest { folder_only, batch, .. } = payload.parse()?;
    if moves && batch.recursive && fields::cursor(payload.json())?.is_none() {
        let rights = Rights { caller: caller.0, table: request.mounts };
        let selection = Selection::new(batch.recursive, folder_only);
        harms.extend(verdict::harms_of_removal(ctx, &rights, request.captured, selection)?);
        harms.extend(rename::harm_of_move(ctx, &request.actor(), request.captured)?);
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
