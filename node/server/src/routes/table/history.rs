//! The versions of policies, roles, groups, connections and other configuration.

use conclave_api::kv::{
    HistoryDiff, HistoryDiffRequest, HistoryPurge, HistoryRequest, HistoryRollback, HistoryRollbackRequest,
    ObjectHistory, ObjectVersion,
};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::schema::{Field, text};
use conclave_kernel::format::HISTORY;
use conclave_schema::Either;

use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::Since;
use crate::pipeline::route::row::{Route, route};
use crate::routes::objects::find_undo;

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Read],
        "sys/history/versions/{path}",
        "List the versions of an object with their authors, or read one.",
    )
    .reply(|ctx, request| {
        let (undo, path) = find_undo(ctx, request, request.captured)?;
        undo.versions(ctx, path, request.fields)
    })
    .parameters(&[OBJECT, HistoryRequest::FIELDS])
    .returns::<Either<ObjectHistory, ObjectVersion>>()
    .scanning(),
    route(
        Sys,
        &[Delete],
        "sys/history/versions/{path}",
        "Delete the earlier versions of an object, for good.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        let (undo, path) = find_undo(ctx, request, request.captured)?;
        undo.purge_versions(ctx, path)
    })
    .parameters(&[OBJECT])
    .returns::<HistoryPurge>()
    .sudo()
    .scanning(),
    route(Sys, &[Read], "sys/history/diff/{path}", "Compare two versions of an object.")
        .reply(|ctx, request| {
            let (undo, path) = find_undo(ctx, request, request.captured)?;
            undo.diff(ctx, path, request.fields)
        })
        .parameters(&[OBJECT, HistoryDiffRequest::FIELDS])
        .returns::<HistoryDiff>()
        .scanning(),
    route(Sys, &[Write], "sys/history/rollback/{path}", "Write an earlier version of an object again.")
        .plan(Since(HISTORY), |ctx, request| {
            let (undo, path) = find_undo(ctx, request, request.captured)?;
            let plan = undo.rollback(ctx, path, request.fields)?;
            request.pass_gate(ctx, plan)
        })
        .parameters(&[OBJECT])
        .fields(&[HistoryRollbackRequest::FIELDS])
        .returns::<HistoryRollback>()
        .scanning(),
];

const OBJECT: &[Field] =
    &[text("path", "The API path of a policy, role, group, connection or other configuration.")];
