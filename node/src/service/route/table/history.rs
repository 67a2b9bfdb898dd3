//! The versions of policies, roles, groups, connections and other configuration.

use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, integer, text};
use conclave_kernel::format::HISTORY;

use super::super::Label::Sys;
use super::super::row::Format::Since;
use super::super::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Read],
        "sys/history/versions/{path}",
        "List the versions of an object with their authors, or read one.",
    )
    .reply(|ctx, request| {
        let (undo, path) = request.undo(ctx, request.captured)?;
        undo.versions(ctx, path, request.fields)
    })
    .parameters(&[OBJECT, VERSION])
    .scanning(),
    route(
        Sys,
        &[Delete],
        "sys/history/versions/{path}",
        "Delete the earlier versions of an object, for good.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        let (undo, path) = request.undo(ctx, request.captured)?;
        undo.purge_versions(ctx, path)
    })
    .parameters(&[OBJECT])
    .sudo()
    .scanning(),
    route(Sys, &[Read], "sys/history/diff/{path}", "Compare two versions of an object.")
        .reply(|ctx, request| {
            let (undo, path) = request.undo(ctx, request.captured)?;
            undo.diff(ctx, path, request.fields)
        })
        .parameters(&[OBJECT, DIFF])
        .scanning(),
    route(Sys, &[Write], "sys/history/rollback/{path}", "Write an earlier version of an object again.")
        .plan(Since(HISTORY), |ctx, request| {
            let (undo, path) = request.undo(ctx, request.captured)?;
            let plan = undo.rollback(ctx, path, request.fields)?;
            request.pass_gate(ctx, plan)
        })
        .parameters(&[OBJECT])
        .fields(&[ROLLBACK])
        .scanning(),
];

const OBJECT: &[Field] =
    &[text("path", "The API path of a policy, role, group, connection or other configuration.")];
const VERSION: &[Field] = &[integer("version", "Read this version. Default: list all that are kept.")];
const DIFF: &[Field] = &[
    integer("from", "The first version. Default: the one before the second."),
    integer("to", "The second version. Default: the newest."),
];
const ROLLBACK: &[Field] = &[
    integer("version", "The version to write again.").required(),
    integer("cas", "Write only if this is the newest version."),
    boolean("dry_run", "Report what would change, and change nothing."),
];
