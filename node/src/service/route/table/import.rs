//! The journal of imports, and batches of secrets from another server.

use conclave_core::import::{self, Journal};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, integer, object, objects, text, texts};
use conclave_kernel::format::HISTORY;
use conclave_kernel::{Context, Error, Plan};

use super::super::Label::Sys;
use super::super::row::Format::Since;
use super::super::row::{Route, route};
use super::CURSOR;
use crate::service::plan::Permitted;

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[List], "sys/import/journal", "List the sources from whose storage something was imported.")
        .plan(Since(HISTORY), |ctx, _| import::sources(ctx))
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/import/journal/{name}/entries",
        "Write or delete entries of an import's journal.",
    )
    .plan(Since(HISTORY), |ctx, request| Journal::of(request.captured)?.write(ctx, request.fields))
    .fields(&[RUN, ENTRIES])
    .sudo()
    .scanning(),
    route(Sys, &[Write], "sys/import/journal/{name}/lookup", "Read entries of an import's journal.")
        .plan(Since(HISTORY), |ctx, request| Journal::of(request.captured)?.lookup(ctx, request.fields))
        .fields(&[LOOKUP, CURSOR])
        .sudo()
        .scanning(),
    route(Sys, &[Read], "sys/import/journal/{name}", "Read the state of the imports from one source.")
        .plan(Since(HISTORY), |ctx, request| Journal::of(request.captured)?.read(ctx))
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/import/journal/{name}",
        "Begin a run of an import, which stops the run before it.",
    )
    .plan(Since(HISTORY), |ctx, request| Journal::of(request.captured)?.advance(ctx, request.fields))
    .fields(&[RUN, STATE])
    .sudo(),
    route(
        Sys,
        &[Delete],
        "sys/import/journal/{name}",
        "Delete an import's journal; repeat it until `done` is true.",
    )
    .plan(Since(HISTORY), |ctx, request| Journal::of(request.captured)?.delete(ctx))
    .sudo()
    .scanning(),
    route(Sys, &[Write], "sys/import/secrets", "Import a batch of secrets with their versions.")
        .plan(Since(HISTORY), secrets)
        .fields(&[BATCH])
        .sudo()
        .scanning(),
];

/// Of all routes that use [`import::batch`].
pub(super) const BATCH: &[Field] = &[
    objects(
        "items",
        "Up to 1024, each with its `data`; for the journal also `id`, `fingerprint` and `note`.",
    )
    .required(),
    text("source", "The journal in which the items are looked up and noted. Default: none."),
    integer("run", "With `source`: the number of the newest run."),
    boolean("overwrite", "Replace items that were changed here."),
    boolean("revive", "With `overwrite`: also bring items again that were deleted here."),
];
const RUN: &[Field] = &[integer("run", "The number of the newest run; 0 before the first.").required()];
const STATE: &[Field] =
    &[object("state", "What the client wants to remember of the source, such as its age.")];
const ENTRIES: &[Field] = &[objects(
    "items",
    "Up to 1024, each with `id`, `fingerprint` and `note`. Without a note it is deleted.",
)
.required()];
const LOOKUP: &[Field] = &[
    texts("ids", "Up to 1024 IDs, each of the form GROUP/NAME."),
    text("group", "Without `ids`: all entries of this group, in pages."),
];

fn secrets(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let caller = (request.rights(ctx)?, request.author());
    let mut warnings = Vec::new();
    let mut plan = import::batch(ctx, request.fields, &mut |ctx, txn, item| {
        conclave_kv::import::secret(ctx, txn, caller, request.mounts, item, &mut warnings)
    })?;
    plan.reply.warnings = warnings;
    Ok(plan)
}
