//! `sys/monitor`: streams this node's log.
//!
//! The stream ends within a second when the token loses its rights. Without a leader, a node streams for as long as it
//! serves stale reads.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_api::cluster::node::{LogLevel, MonitorFormat, MonitorQuery};
use conclave_kernel::Operation;
use conclave_schema::OneOf;
use tokio::sync::mpsc;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::answer::Body;
use crate::pipeline::read::age;
use crate::pipeline::{Answer, Call, Service, plan};
use crate::routes::TABLE;
use crate::telemetry::logging::monitor::{MONITORS_MAX, Monitor};
use crate::telemetry::logging::{LogFormat, level_of};

/// How often it is checked that the caller may still read the log.
const RIGHTS_CHECKED_EVERY: Duration = Duration::from_secs(1);

/// Streams the log lines from now on, for as long as the caller reads them and is allowed to.
pub fn stream(service: &Service, call: &Call) -> Result<Answer, Failure> {
    let query = MonitorQuery::parse(&call.query.first_fields())?;
    let level = if query.log_level.is_empty() { OneOf::from(LogLevel::Info) } else { query.log_level };
    let level = level_of(level.as_str())
        .ok_or_else(|| Failure::invalid("log_level must be trace, debug, info, warn or error"))?;
    let format = match query.log_format.known_ignoring_case() {
        Some(MonitorFormat::Standard) => LogFormat::Text,
        Some(MonitorFormat::Json) => LogFormat::Json,
        None if query.log_format.is_empty() => LogFormat::Text,
        None => return Err(Failure::invalid("log_format must be standard or json")),
    };

    // Keep a copy of the request, to check the caller's rights again while the stream runs.
    let mut request_copy =
        Call::new(Operation::Read, call.path.clone(), call.query.clone(), call.request_id.clone())?;
    request_copy.headers.token = call.headers.token.clone();
    request_copy.client = call.client;
    let cluster = service.cluster()?;
    let stale_max = service.node().config.stale_max_of_status();

    let monitor = Monitor::open(level, format).ok_or_else(|| {
        Failure::Overloaded(format!("this node has {MONITORS_MAX} monitors already: end one of them"))
    })?;
    tracing::info!(request_id = %call.request_id, %level, "a client monitors the log");

    let (sender, lines) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = forward(monitor, &sender) => {}
            () = sender.closed() => {}
            () = rights_end(cluster, request_copy, stale_max) => {}
        }
    });

    let content_type = "text/plain; charset=utf-8".into();
    Ok(Answer { body: Body::Stream(lines), content_type, ..Answer::new(200, Bytes::new()) })
}

async fn forward(mut monitor: Monitor, sender: &mpsc::Sender<io::Result<Bytes>>) {
    while let Some(line) = monitor.next().await {
        if sender.send(Ok(line)).await.is_err() {
            return;
        }
    }
}

/// Returns once the caller has lost the right to read the log, or this node can no longer tell.
async fn rights_end(cluster: Arc<Cluster>, call: Call, stale_max: Duration) {
    loop {
        tokio::time::sleep(RIGHTS_CHECKED_EVERY).await;
        let is_state_fresh =
            !cluster.fence.is_fenced() && (!cluster.is_cut_off() || age(&cluster, stale_max).is_ok());
        if !is_state_fresh || !matches!(plan::authorize(&TABLE, &cluster, &call), Ok((_, Ok(())))) {
            return;
        }
    }
}
