//! `conclave operator activate`: ends the hold of a cluster that has restored another's backup, or imported another's databases.

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use crate::output::Report;

const SCHEDULES: &str = "sys/storage/raft/snapshot-auto/config";

/// What a held cluster leaves undone, by the scope of its hold.
pub fn waiting_work(hold: &Value) -> &'static str {
    match hold["scope"].as_str() {
        _ if hold["promoted"] == true => "the expiry of the old site's leases, and scheduled rotations",
        Some("mounts") => "the scheduled rotations of some mounts",
        _ => "revocations of restored leases, scheduled rotations and scheduled backups",
    }
}

#[derive(Args)]
pub struct Activate {
    /// Only show what is held, and how much of it is due
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(args: Activate, client: &Client) -> Result<Report, Failure> {
    let request = match args.dry_run {
        true => Request::get("sys/hold"),
        false => Request::post("sys/activate", json!({})),
    };
    let answer = client.send(request).await?;
    let hold = if args.dry_run { answer.data() } else { &answer.data()["ended"] };
    if hold["held"] != true {
        return Ok(Report::answer(&answer, "The cluster is not held: there is nothing to activate.\n"));
    }
    let mut report = Report::answer(&answer, render(hold, args.dry_run));
    if hold["scope"] == "cluster" {
        for warning in missing_safeguards(client).await {
            report.warn(warning);
        }
    }
    Ok(report)
}

fn render(hold: &Value, is_dry_run: bool) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let work = match hold["mounts"].as_array() {
        Some(mounts) => {
            format!("the scheduled rotations of {}", mounts.iter().map(text).collect::<Vec<_>>().join(", "))
        }
        None => waiting_work(hold).to_owned(),
    };
    let waiting = &hold["waiting"];
    let more = if waiting["more"] == true { ", and more" } else { "" };
    let due = format!(
        "Due by now: {} revocations, {} rotations{more}.",
        waiting["revocations"], waiting["rotations"]
    );
    match is_dry_run {
        true => format!(
            "Held since {}: {}.\nWaiting: {work}.\n{due}\n",
            text(&hold["since"]),
            text(&hold["reason"])
        ),
        false => format!("Success! The cluster is active, and takes over {work}.\n{due}\n"),
    }
}

/// Warnings about the safeguards for production that a backup does not contain. A token that may not read them gets none.
async fn missing_safeguards(client: &Client) -> Vec<&'static str> {
    let mut missing = Vec::new();
    let devices = client.send(Request::get("sys/audit")).await;
    if devices.is_ok_and(|devices| devices.data().as_object().is_some_and(Map::is_empty)) {
        missing.push("This cluster has no audit device: enable one with 'conclave audit enable'.");
    }
    let schedules = client.send(Request::list(SCHEDULES).any_status()).await;
    if schedules.is_ok_and(|schedules| matches!(schedules.status(), 200 | 404) && schedules.keys().is_empty())
    {
        missing.push(
            "This cluster has no backup schedule: write one to sys/storage/raft/snapshot-auto/config/NAME.",
        );
    }
    missing
}
