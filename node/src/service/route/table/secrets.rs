//! Secrets across mounts, the trash, and protection from deletion.

use std::sync::Arc;

use conclave_core::mount::trash::{plan_config, read_config};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, duration, integer, secret, text};
use conclave_kernel::trash::SINCE_FORMAT;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_kv::references::{self, Rights};
use conclave_kv::search::Scope;
use conclave_kv::{diff, transfer};
use conclave_teams::project::audience;

use super::super::Label::Sys;
use super::super::row::Format::Since;
use super::super::row::{Answering, Route, route};
use super::{CURSOR, SORTED_PAGE};
use crate::cluster::Cluster;
use crate::service::plan::Permitted;
use crate::service::sys::{find_value, trash};
use crate::service::{Call, Service};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/secrets/search", "Search secrets by names, field names and custom metadata.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            Ok(scope(ctx, request)?.search(ctx, request.fields)?.into())
        })
        .parameters(&[SEARCH, FOLDER, SORTED_PAGE])
        .scanning(),
    route(Sys, &[Read], "sys/secrets/report", "List secrets with their age and their last read.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            Ok(scope(ctx, request)?.report(ctx, request.fields)?.into())
        })
        .middleware(commit_last_reads)
        .parameters(&[REPORT, FOLDER, SORTED_PAGE])
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/secrets/find-value",
        "Find the secrets, stored passwords and credentials that hold a value.",
    )
    .plan(Since(SINCE_FORMAT), find_value::find)
    .fields(&[VALUE, FOLDER, SORTED_PAGE])
    .sudo()
    .scanning(),
    route(
        Sys,
        &[Read],
        "sys/secrets/diff/{path}",
        "Compare two versions, secrets or folders, without values.",
    )
    .plan(Since(SINCE_FORMAT), diff)
    .parameters(&[DIFF, SORTED_PAGE])
    .scanning(),
    route(Sys, &[Read], "sys/secrets/references/{path}", "List the references from and to a secret.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            let rights = Rights { caller: request.rights(ctx)?, table: request.mounts };
            Ok(Reply::json(&references::list(ctx, &rights, request.captured, request.fields)?).into())
        })
        .parameters(&[REFERENCES, SORTED_PAGE]),
    route(Sys, &[Write], "sys/secrets/copy/{path}", "Copy a secret or a folder, with versions and metadata.")
        .plan(Since(SINCE_FORMAT), |ctx, request| transfer(ctx, request, false))
        .fields(&[TRANSFER, SELECTION, CURSOR])
        .scanning(),
    route(Sys, &[Write], "sys/secrets/move/{path}", "Move a secret or a folder, with versions and metadata.")
        .plan(Since(SINCE_FORMAT), |ctx, request| transfer(ctx, request, true))
        .fields(&[TRANSFER, SELECTION, CURSOR])
        .scanning(),
    route(Sys, &[Read], "sys/trash", "List the mounts, secrets and objects in the trash.")
        .plan(Since(SINCE_FORMAT), trash::list)
        .parameters(&[FOLDER, SORTED_PAGE])
        .scanning(),
    route(Sys, &[Read], "sys/trash/config", "Read how long the trash keeps what is deleted.")
        .plan(Since(SINCE_FORMAT), |_, request| Ok(read_config(request.mounts).into())),
    route(Sys, &[Write], "sys/trash/config", "Set how long the trash keeps what is deleted.")
        .plan(Since(SINCE_FORMAT), |ctx, request| plan_config(ctx, request.mounts, request.fields))
        .fields(&[RETENTION])
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/trash/restore/{path}",
        "Restore a mount, a secret, an object or a folder from the trash.",
    )
    .plan(Since(SINCE_FORMAT), trash::restore)
    .fields(&[RESTORE, ENTRY, SELECTION, CURSOR])
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/trash/purge/{path}",
        "Delete a mount, a secret, an object or a folder from the trash, for good.",
    )
    .plan(Since(SINCE_FORMAT), trash::purge)
    .fields(&[ENTRY, SELECTION, CURSOR])
    .scanning(),
    route(Sys, &[Read], "sys/protected", "List the paths that are protected from deletion.")
        .plan(Since(SINCE_FORMAT), trash::list_protected),
    route(
        Sys,
        &[Write],
        "sys/protected/{path}",
        "Protect a mount, a secret, an object or a folder from deletion.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| trash::set_protected(ctx, request, true))
    .no_fields(),
    route(Sys, &[Delete], "sys/protected/{path}", "End the protection of a path.")
        .plan(Since(SINCE_FORMAT), |ctx, request| trash::set_protected(ctx, request, false))
        .sudo(),
];

const FOLDER: &[Field] = &[text("path", "Look only at this mount, folder or secret. Default: everywhere.")];
const SEARCH: &[Field] = &[
    text("text", "The text to find, in upper or lower case.").required(),
    boolean("words", "Find the secrets that have each word of the text, anywhere and in any order."),
];
const REPORT: &[Field] = &[
    duration("older_than", "Only secrets that were not written for this long."),
    duration("unread_for", "Only secrets that were not read for this long."),
];
const VALUE: &[Field] = &[secret("value", "The value to find.").required()];
const DIFF: &[Field] = &[
    text("with", "Another secret or folder. Default: two versions of this secret are compared."),
    integer("version", "The first version. Default: the one before the second, or with `with` the newest."),
    integer("with_version", "The second version. Default: the newest."),
    boolean("recursive", "Compare two folders."),
    boolean(
        "all",
        "With `recursive`: also list equal secrets and fields, secrets that may not be read, and the one at the path itself.",
    ),
];
const REFERENCES: &[Field] =
    &[boolean("recursive", "Also list the references to all secrets below the path.")];
const TRANSFER: &[Field] = &[
    text("to", "The new path, with its mount.").required(),
    boolean(
        "overwrite",
        "For a copy: a secret that exists gets the source's current value as a new version.",
    ),
    boolean("folder_only", "With `recursive`: leave out the secret that has the folder's own name."),
];
const SELECTION: &[Field] = &[
    boolean("recursive", "Take all secrets below the path."),
    boolean("dry_run", "Report what would be done, and change nothing."),
];
const ENTRY: &[Field] = &[text("id", "The entry's ID in the trash, if the path was deleted several times.")];
const RESTORE: &[Field] = &[
    text("to", "Where to restore it. Default: at its old path."),
    boolean("force", "Replace another key at the same path, which goes to the trash."),
];
const RETENTION: &[Field] = &[duration("retention", "At most 366 days. 0 turns the trash off.").required()];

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
    Ok(plan)
}

/// Reads are noted in memory first, and a report must not call a secret unread for that.
fn commit_last_reads<'a>(
    service: &'a Arc<Service>,
    cluster: &'a Arc<Cluster>,
    route: &'static Route,
    call: &'a Call,
) -> Answering<'a> {
    Box::pin(async move {
        if service.is_allowed(cluster, call).await {
            cluster.commit_last_reads().await;
        }
        service.read(cluster, route, call).await
    })
}
