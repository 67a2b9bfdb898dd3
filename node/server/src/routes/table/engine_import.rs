//! The keys, certificates and connections of another server's secrets engines.

use conclave_kernel::Operation::Write;
use conclave_kernel::format::HISTORY;
use conclave_kernel::{Context, Error, Plan};
use conclave_system::import::{BatchRequest, BatchResponse};

use super::super::Label::Sys;
use super::super::row::Format::Since;
use super::super::row::{Route, route};
use crate::service::plan::Permitted;

pub(super) const ROUTES: &[Route] = &[route(
    Sys,
    &[Write],
    "sys/import/engines/{path}",
    "Import a batch of keys, certificates or connections into a mount. Each has `path` and `fields`.",
)
.plan(Since(HISTORY), import)
.fields(&[BatchRequest::FIELDS])
.returns::<BatchResponse>()
.sudo()
.scanning()];

fn import(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let mount = format!("{}/", request.captured);
    // Policies name the mount through this path, so the path must have only one spelling.
    let (undo, "") = request.undo(ctx, &mount)? else {
        return Err(Error::invalid("the path must end with that of a mount"));
    };
    conclave_system::import::batch(ctx, request.fields, &mut |ctx, txn, item| undo.import(ctx, txn, item))
}
