//! `conclave operator site`: moves a cluster between its zones.

mod promote;

use clap::{Args, Subcommand};
use conclave_api::cluster::site::{ZoneSwitch, ZoneSwitchRequest};
use conclave_client::{Client, Request};
use conclave_schema::{Encode as _, Response as _};
use conclave_toolkit::failure::Failure;

use super::lost;
use crate::local::Local;
use crate::output::Report;
use crate::output::value::plain;
use crate::session::Session;

#[derive(Subcommand)]
pub enum SiteCommand {
    /// Planned failover: move all votes and the leadership to one zone, while the cluster works;
    /// nothing is lost
    ///
    /// It is refused while a node of the zone is down, far behind or out of disk space, or while all of them are
    /// sealed. An interrupted switch completes by itself. If a site has several zones, use "operator raft promote" and
    /// "demote".
    Switch(Switch),
    /// Disaster recovery: fail over to one zone when the voters are gone; their newest writes may
    /// be lost
    Promote(promote::Promote),
    /// The same as "operator lost"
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
    let body = ZoneSwitchRequest { zone: args.zone, force: args.force }.to_body();
    let answer = client.send(Request::post("sys/cluster/switch", body).long_running()).await?;
    let ZoneSwitch { zone, leader, voters, .. } = ZoneSwitch::from_json(answer.data())?;
    let voters = voters.join(", ");
    let leader = plain(&leader.to_json());
    Ok(Report::answer(&answer, format!("Success! The voters are in zone {zone}: {voters}. {leader} leads\n")))
}
