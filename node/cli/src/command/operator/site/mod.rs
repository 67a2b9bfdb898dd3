//! `conclave operator site`: moves a cluster between its zones.

mod lost;
mod promote;

use clap::{Args, Subcommand};
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::command::common::pages::items;
use crate::local::Local;
use crate::output::Report;
use crate::output::value::plain;
use crate::session::Session;

#[derive(Subcommand)]
pub enum SiteCommand {
    /// Move all votes and the leadership to one zone, while the cluster works; nothing is lost
    Switch(Switch),
    /// Go on with one zone when the voters are gone; their newest writes may be lost
    Promote(promote::Promote),
    /// List what the old site had beyond the promoted one, save it as a backup, or delete it (needs sudo)
    Lost(lost::Lost),
}

#[derive(Args)]
pub struct Switch {
    /// The zone whose nodes become the voters
    zone: String,
    /// Go ahead even if fewer than three voters remain
    #[arg(long)]
    force: bool,
}

pub async fn run(command: SiteCommand, session: &Session, local: &Local) -> Result<Report, Failure> {
    match command {
        SiteCommand::Promote(args) => promote::run(args, session, local).await,
        SiteCommand::Lost(args) => lost::run(args, session).await,
        SiteCommand::Switch(args) => switch(args, &session.client()?).await,
    }
}

async fn switch(args: Switch, client: &Client) -> Result<Report, Failure> {
    let body = json!({ "zone": args.zone, "force": args.force });
    let answer = client.send(Request::post("sys/cluster/switch", body).long_running()).await?;
    let data = answer.data();
    let voters = items(&data["voters"]).iter().map(plain).collect::<Vec<_>>().join(", ");
    let (zone, leader) = (plain(&data["zone"]), plain(&data["leader"]));
    Ok(Report::answer(&answer, format!("Success! The voters are in zone {zone}: {voters}. {leader} leads\n")))
}
