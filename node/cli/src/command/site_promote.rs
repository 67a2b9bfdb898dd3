//! `conclave operator site promote`: the second site goes on without the first.

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::pages::items;
use crate::output::Report;
use crate::output::value::plain;

#[derive(Args)]
pub struct Promote {
    /// The zone whose nodes become the voters. The command must be sent to one of them
    zone: String,
    /// Only check whether it is possible, and show what may be lost
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(args: Promote, client: &Client) -> Result<Report, Failure> {
    let body = json!({ "zone": args.zone, "dry_run": args.dry_run });
    let answer = client.send(Request::post("sys/cluster/promote", body).long_running().once()).await?;
    Ok(Report::answer(&answer, render(answer.data())))
}

fn render(data: &Value) -> String {
    let list =
        |field: &str, separator| items(&data[field]).iter().map(plain).collect::<Vec<_>>().join(separator);
    let [zone, node, until] = ["zone", "node", "complete_until"].map(|field| plain(&data[field]));
    let (voters, losses) = (list("voters", ", "), list("may_be_lost", "\n  - "));
    let extent = format!(
        "It has everything up to {until}, from {node}. What the old site did later may be lost:\n  - {losses}\n"
    );
    if data["promoted"] != true {
        return format!(
            "Zone {zone} can be promoted, with the voters {voters}. Nothing was changed.\n{extent}"
        );
    }
    format!(
        "Success! Zone {zone} is promoted, with the voters {voters}.\n{extent}\n\
         The old site's nodes come back by themselves, as non-voters. 'conclave operator site lost' then lists what only they had.\n\
         Revocations and rotations wait for 'conclave operator activate'. Run it after that, or once the old site is surely off.\n"
    )
}
