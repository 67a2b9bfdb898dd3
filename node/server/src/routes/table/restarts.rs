//! The turns in which the replicas of a service restart.

use conclave_api::restart::{RESTARTS_PATH, RestartTurn};
use conclave_kernel::Operation::Write;

use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};
use crate::routes::restarts::{answer, identify};

pub(super) const ROUTES: &[Route] = &[route(
    Sys,
    &[Write],
    RESTARTS_PATH,
    "Ask for a replica's turn to restart with new values, or report on it.",
)
.personal_with_payload(&|_, actor, payload| identify(actor, payload))
.middleware(|service, cluster, route, call| Box::pin(answer(service, cluster, route, call)))
.middleware_returns::<RestartTurn>()];
