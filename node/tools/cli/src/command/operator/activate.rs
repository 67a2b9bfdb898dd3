//! `conclave operator activate`: ends the hold of a cluster that has restored another cluster's backup, or
//! imported another server's databases.

use clap::Args;
use conclave_api::system::{Activation, HoldBacklog, HoldDetails, HoldResponse, HoldScope, HoldStatus};
use conclave_client::{Client, ErrorCode, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::output::Report;

const SCHEDULES: &str = "sys/storage/raft/snapshot-auto/config";
const RECEIVERS: &str = "sys/alerts/receivers";
const TWO_ACTIVE: &str = "Make sure that the original cluster has stopped: once active, this one revokes the database \
    users that the original has issued, and rotates its passwords.";

/// Names the work that a held cluster leaves undone, by the scope of its hold.
pub fn held_work(hold: &HoldStatus) -> &'static str {
    match hold.scope.known() {
        _ if hold.promoted => "the expiry of the old site's leases, and scheduled rotations",
        Some(HoldScope::Mounts) => "the scheduled rotations of some mounts",
        _ => "revocations of restored leases, scheduled rotations and scheduled backups",
    }
}

#[derive(Args)]
pub struct Activate {
    /// Only show the work that is on hold, and how much of it is due
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(args: Activate, client: &Client) -> Result<Report, Failure> {
    let request = match args.dry_run {
        true => Request::get("sys/hold"),
        false => Request::post("sys/activate", json!({})),
    };
    let answer = client.send(request).await?;
    let response = match args.dry_run {
        true => Some(HoldResponse::from_json(answer.data())?),
        false => Activation::from_json(answer.data())?.ended,
    };
    let Some(HoldResponse { held: true, hold: Some(hold) }) = response else {
        return Ok(Report::answer(&answer, "The cluster is not held: there is nothing to activate.\n"));
    };

    let mut report = Report::answer(&answer, render(&hold, args.dry_run));
    if hold.waiting.revocations > 0 || hold.waiting.rotations > 0 {
        report.warn(TWO_ACTIVE);
    }
    if hold.status.scope == HoldScope::Cluster {
        for warning in missing_safeguards(client).await {
            report.warn(warning);
        }
    }
    Ok(report)
}

fn render(hold: &HoldDetails, is_dry_run: bool) -> String {
    let work = match &hold.mounts {
        Some(mounts) => format!("the scheduled rotations of {}", mounts.join(", ")),
        None => held_work(&hold.status).to_owned(),
    };
    let HoldBacklog { revocations, rotations, more } = hold.waiting;
    let more = if more { ", and more" } else { "" };
    let due = format!("Due by now: {revocations} revocations, {rotations} rotations{more}.");
    match is_dry_run {
        true => format!("Held since {}: {}.\nWaiting: {work}.\n{due}\n", hold.status.since, hold.reason),
        false => format!("Success! The cluster is active, and takes over {work}.\n{due}\n"),
    }
}

/// Warns if the cluster has no backup schedule or notification receiver, since a backup contains
/// neither. A setting that the token may not read gets no warning.
async fn missing_safeguards(client: &Client) -> Vec<&'static str> {
    let mut missing = Vec::new();
    if is_known_empty(SCHEDULES, client).await {
        missing.push(
            "This cluster has no backup schedule: write one to sys/storage/raft/snapshot-auto/config/NAME.",
        );
    }
    if is_known_empty(RECEIVERS, client).await {
        missing.push("This cluster has no receiver of notifications: add one with 'conclave receiver add'.");
    }
    missing
}

/// Whether the list at `path` is known to be empty.
async fn is_known_empty(path: &str, client: &Client) -> bool {
    match client.send(Request::list(path)).await {
        Ok(listed) => listed.keys().is_empty(),
        Err(error) => error.code() == Some(ErrorCode::NotFound),
    }
}
