//! The rows for the log and the metrics.

use conclave_api::cluster::node::MonitorQuery;
use conclave_kernel::Operation::{Delete, Read, Write};

use super::{loggers, metrics, monitor};
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, Special, ready, route};

pub(crate) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/monitor", "Stream the node's log.")
        .diagnostic(&monitor::stream)
        .parameters(&[MonitorQuery::FIELDS])
        .raw_answer()
        .sudo(),
    route(Sys, &[Read, Write, Delete], "sys/loggers", "Read, set or reset the levels of the node's log.")
        .local_with_payload(&|_, _, call, _, payload| ready(loggers::answer(call, "", payload)))
        .allow_unknown_fields(),
    route(
        Sys,
        &[Read, Write, Delete],
        "sys/loggers/{name}",
        "Read, set or reset the level of one part of the node's log.",
    )
    .local_with_payload(&|_, _, call, name, payload| ready(loggers::answer(call, name, payload)))
    .allow_unknown_fields(),
    route(Sys, &[Read], "sys/metrics", "Report the node's metrics.")
        .diagnostic(&metrics::all)
        .special(Special::Metrics)
        .parameters(&[metrics::MetricsQuery::FIELDS])
        .raw_answer(),
];
