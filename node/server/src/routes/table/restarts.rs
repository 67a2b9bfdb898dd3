//! The turns in which the replicas of a service restart.

use conclave_api::restart::{HaltedRestarts, HaltedRestartsQuery, RESTARTS_PATH, RestartTurn};
use conclave_kernel::Operation::{Read, Write};

use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};
use crate::routes::restarts::{answer, answer_halted, identify, list_services};

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Read],
        RESTARTS_PATH,
        "List the services of a project whose restart with new values is halted.",
    )
    .personal(&|ctx, actor, query| list_services(ctx, actor, query))
    .parameters(&[HaltedRestartsQuery::FIELDS])
    .middleware(|service, cluster, route, call| Box::pin(answer_halted(service, cluster, route, call)))
    .middleware_returns::<HaltedRestarts>(),
    route(
        Sys,
        &[Write],
        RESTARTS_PATH,
        "Ask for a replica's turn to restart with new values, or report on it.",
    )
    .personal_with_payload(&|_, actor, payload| identify(actor, payload))
    .middleware(|service, cluster, route, call| Box::pin(answer(service, cluster, route, call)))
    .middleware_returns::<RestartTurn>(),
];
