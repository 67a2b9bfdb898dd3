//! Mounts of secrets engines and login methods, and the two routes that stand for all paths below them.

use conclave_access::policy::Caller;
use conclave_api::system::{MountInfo, Mounts, VisibleMounts};
use conclave_kernel::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_kernel::mount::AUTH_PREFIX;
use conclave_kernel::trash::{DELETION, Deletion};
use conclave_kernel::{Context, Error, MountTable, Plan, Reply};
use conclave_schema::Either;
use conclave_system::mount;
use conclave_system::mount::public::{PublicMount, VisibleQuery};

use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::{Auth, Secret, Sys};
use crate::pipeline::route::row::{Planner, Route, Special, route};
use crate::registry::ENGINES;
use crate::routes::mounts;

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/mounts", "List all mounts.").on(&list).shape(Shape::Doubled),
    route(Sys, &[Read], "sys/mounts/{path}/tune", "Read a mount's settings.")
        .on(&|_, request| mount::read_tune(request.mounts, request.captured))
        .shape(Shape::Doubled),
    route(Sys, &[Write], "sys/mounts/{path}/tune", "Change a mount's settings.").with_payload(&mounts::tune),
    route(Sys, &[Read], "sys/mounts/{path}", "Read a mount.")
        .on(&|_, request| mount::read(request.mounts, request.captured))
        .shape(Shape::Doubled),
    route(Sys, &[Write], "sys/mounts/{path}", "Enable a secrets engine at a path.").with_payload(
        &|ctx, request, payload| {
            mount::enable(ctx, ENGINES, request.permit, request.mounts, request.captured, payload)
        },
    ),
    route(
        Sys,
        &[Write],
        "sys/import/mounts/{path}",
        "Enable a secrets engine or a login method with a given accessor.",
    )
    .with_payload(&|ctx, request, payload| {
        mount::import(ctx, ENGINES, request.permit, request.mounts, request.captured, payload)
    })
    .allow_unknown_fields()
    .sudo(),
    route(Sys, &[Write], "sys/import/role-id/{path}", "Set the ID of a role of an aws mount.")
        .with_payload(&|ctx, request, payload| {
            conclave_logins::import_role_id(ctx, request.mounts, request.captured, payload)
        })
        .allow_unknown_fields()
        .sudo(),
    route(
        Sys,
        &[Delete],
        "sys/mounts/{path}",
        "Disable a mount. Its secrets go to the trash, if that is on.",
    )
    .on(&disable)
    .parameters(&[DELETION]),
    route(Sys, &[Read], "sys/remount/status/{id}", "Read the status of a remount.")
        .on(&|_, request| mount::remount_status(request.mounts, request.captured)),
    route(Sys, &[Write], "sys/remount", "Move a mount to another path.")
        .with_payload(&|ctx, request, payload| mount::remount(ctx, request.permit, request.mounts, payload))
        .allow_unknown_fields()
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Read], "sys/internal/ui/mounts/{path}", "Look up the mount that serves a path.")
        .any_token(&mounts::serving),
    route(Sys, &[Read], "sys/internal/ui/mounts", "List the mounts that are visible to the caller.")
        .any_token(&list_visible)
        .parameters(&[VisibleQuery::FIELDS])
        .special(Special::ListsVisibleMounts)
        .token_optional(),
    route(Sys, &[Read], "sys/auth", "List all auth mounts.").on(&list_auth).shape(Shape::Doubled),
    route(Sys, &[Read], "sys/auth/{path}/tune", "Read an auth mount's settings.")
        .on(&|_, request| mount::read_tune(request.mounts, &auth_path(request)))
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Write], "sys/auth/{path}/tune", "Change an auth mount's settings.")
        .with_payload(&|ctx, request, payload| {
            mount::tune(ctx, request.permit, request.mounts, &auth_path(request), payload)
        })
        .sudo(),
    route(Sys, &[Read], "sys/auth/{path}", "Read an auth mount.")
        .on(&|_, request| mount::read_auth(request.mounts, request.captured))
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Write], "sys/auth/{path}", "Enable a login method at a path.")
        .with_payload(&|ctx, request, payload| {
            mount::enable_auth(ctx, request.permit, request.mounts, request.captured, payload)
        })
        .sudo(),
    route(
        Sys,
        &[Delete],
        "sys/auth/{path}",
        "Disable an auth mount and revoke all tokens that its logins issued.",
    )
    .on(&|ctx, request| {
        mount::disable_auth(ctx, request.permit, request.mounts, request.captured, &deletion(request)?)
    })
    .parameters(&[DELETION])
    .sudo(),
];

pub static ENGINE: Route =
    route(Secret, &[Read, Write, Patch, Delete, List, Scan], "{path}", "Below a mount.")
        .below_mount(Planner::Engine);

pub static LOGIN_METHOD: Route =
    route(Auth, &[Read, Write, Delete, List, Scan], "{path}", "Below an auth mount.")
        .below_mount(Planner::LoginMethod);

fn list(_: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<Mounts>, Error> {
    Ok(mount::list(request.mounts))
}

fn list_auth(_: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<Mounts>, Error> {
    Ok(Reply::of(&mount::list_auth(request.mounts, |_| true)))
}

/// The response's type also covers what the pipeline answers to a caller without a token.
fn list_visible(
    table: &MountTable,
    caller: &Caller,
    _: &str,
) -> Result<Reply<VisibleMounts<Either<MountInfo, PublicMount>>>, Failure> {
    let VisibleMounts { auth, secret } = mounts::visible(table, caller);
    let in_full =
        |mounts: Mounts| mounts.into_iter().map(|(path, mount)| (path, Either::Left(mount))).collect();
    Ok(Reply::of(&VisibleMounts { auth: in_full(auth), secret: in_full(secret) }))
}

fn disable(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let mut plan =
        mount::disable(ctx, request.permit, request.mounts, request.captured, &deletion(request)?)?;
    // A mount of a type that this release does not know can still be disabled.
    if let Some(disabled) = request.mounts.find(request.captured)
        && let Ok(engine) = ENGINES.of(disabled)
    {
        plan.reply.harms.extend(engine.harm_of_disabling(ctx, &mut plan.txn, disabled)?);
    }
    Ok(plan)
}

fn deletion(request: &Permitted<'_>) -> Result<Deletion, Error> {
    Deletion::of(&request.call.query, request.author())
}

/// Returns the mount's path in the mount table, where auth mounts are below `auth/`.
fn auth_path(request: &Permitted<'_>) -> String {
    format!("{AUTH_PREFIX}{}", request.captured)
}
