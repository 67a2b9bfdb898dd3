//! The hold on due work.

use conclave_api::system::{Activation, HoldResponse};
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::hold::SINCE_FORMAT;
use conclave_kernel::{Context, Error, Plan};
use conclave_system::hold::api::{self, HoldRequest};

use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::Since;
use crate::pipeline::route::row::{Route, route};
use crate::registry::ENGINES;

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/hold", "Read whether scheduled jobs are held, and how many of them wait.")
        .plan(Since(SINCE_FORMAT), |ctx, request| hold(ctx, request, HoldRequest::Read))
        .returns::<HoldResponse>(),
    route(
        Sys,
        &[Write],
        "sys/hold",
        "Hold the scheduled rotations of mounts that another server still rotates.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| hold(ctx, request, HoldRequest::Write))
    .fields(&[api::HoldMountsRequest::FIELDS])
    .sudo(),
    route(
        Sys,
        &[Write],
        "sys/activate",
        "End the hold: from now on this cluster revokes, rotates and backs up when that is due.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| hold(ctx, request, HoldRequest::Activate))
    .no_fields()
    .returns::<Activation>()
    .sudo(),
];

fn hold(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: HoldRequest) -> Result<Plan, Error> {
    api::handle(ctx, ENGINES, kind, request.mounts, request.fields)
}
