//! `conclave monitor`: prints the log of a node until the user stops the command.

use std::time::{Duration, Instant};

use clap::Args;
use conclave_api::cluster::node::MonitorQuery;
use conclave_client::Error;
use conclave_schema::OneOf;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use tokio::io::AsyncWrite;

use crate::command::common::one_node::{OneNode, Suggestion};
use crate::output::{Report, value};
use crate::session::Session;
use crate::terminal::quoted;

const RIGHTS: &str = "The token's policies must allow \"read\" and \"sudo\" at sys/monitor.";
/// A stream that breaks after at least this long is assumed to have hit a limit for idle or long connections,
/// and is opened again.
const STREAM_LONG: Duration = Duration::from_secs(30);
const REOPEN_PAUSE: Duration = Duration::from_millis(250);

#[derive(Args)]
pub struct Monitor {
    /// The least severe lines to print, whatever the node's own level is: trace, debug, info, warn or error
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,
    /// The format of the lines: standard or json
    #[arg(long, value_name = "FORMAT", default_value = "standard")]
    log_format: String,
}

pub async fn run(args: Monitor, session: &Session) -> Result<Report, Failure> {
    let command = format!("monitor -log-level={}", quoted(&args.log_level));
    let node = OneNode::find(session, None, Suggestion::AtAddress(&command)).await?;
    match follow(&node, &args.log_level, &args.log_format, &mut tokio::io::stdout()).await {
        // The program that reads the output has closed the pipe, as `head` does.
        Error::File(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(Report::silent()),
        error => Err(Failure::with_permission_hint(error, RIGHTS)),
    }
}

/// Writes the node's log to `sink` until an error occurs, and returns the error.
pub async fn follow(
    node: &OneNode,
    level: &str,
    format: &str,
    sink: &mut (impl AsyncWrite + Unpin),
) -> Error {
    let fields =
        MonitorQuery { log_level: OneOf::from_text(level), log_format: OneOf::from_text(format) }.to_body();
    let query: Vec<_> =
        object(&fields).iter().map(|(name, field)| (name.clone(), value::plain(field))).collect();
    loop {
        let began = Instant::now();
        match node.client().download_with_query("sys/monitor", &query, sink).await {
            Err(error) if matches!(error, Error::File(_)) || began.elapsed() < STREAM_LONG => return error,
            // If the node has ended the stream, the next request learns why.
            _ => tokio::time::sleep(REOPEN_PAUSE).await,
        }
    }
}
