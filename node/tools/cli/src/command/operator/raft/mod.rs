//! `conclave operator raft`: lists, promotes, demotes and removes nodes, with Vault's command names and output.

mod autopilot;
mod join;

use clap::{Args, Subcommand};
use conclave_api::cluster::members::{
    DemotePeerRequest, PromotePeerRequest, RaftConfiguration, RaftPeer, RemovePeerRequest,
};
use conclave_client::Request;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use self::autopilot::Autopilot;
use super::snapshot::{self, Snapshot};
use crate::command::common::change;
use crate::local::Local;
use crate::output::{Report, table};
use crate::session::Session;

#[derive(Subcommand)]
pub enum Raft {
    /// Join the addressed node, which must be new, to a cluster, by the seal or by key shares
    ///
    /// With retry_join and key shares, "operator unseal" alone is enough. If none of the cluster's seals opens a backup
    /// that it has restored, the node needs the backup's key shares, or its seal after "operator seals add".
    Join(join::Join),
    /// Block nodes from being admitted under this name, even with a join token; a current member stays until it is removed
    Bar(join::Name),
    /// Admit nodes under a barred name again
    Unbar(join::Name),
    /// List the barred names
    ListBarred,
    /// List the nodes that replicate the log
    ListPeers,
    /// Permanently remove a node from the cluster
    RemovePeer(Server),
    /// Make a non-voter or a spare a voter
    Promote(Server),
    /// Make a node a non-voter: it serves everything, and no write waits for it
    Demote {
        #[command(flatten)]
        server: Server,
        /// Make the node a spare, which replaces a failed voter
        #[arg(long)]
        spare: bool,
    },
    /// Show the health of the nodes, and set when they are promoted or removed
    #[command(subcommand)]
    Autopilot(Autopilot),
    /// Save, verify and restore backups
    #[command(subcommand)]
    Snapshot(Snapshot),
}

#[derive(Args)]
pub struct Server {
    /// The node's name
    server_id: String,
}

pub async fn run(raft: Raft, session: &Session, local: &Local) -> Result<Report, Failure> {
    match raft {
        Raft::Join(args) => join::join(args, session).await,
        Raft::Bar(args) => join::bar(&args, &session.client()?).await,
        Raft::Unbar(args) => join::unbar(&args, &session.client()?).await,
        Raft::ListBarred => join::list_barred(&session.client()?).await,
        Raft::ListPeers => {
            let answer = session.client()?.send(Request::get("sys/storage/raft/configuration")).await?;
            let shown = peers(&RaftConfiguration::from_json(answer.data())?.config.servers);
            Ok(Report::answer(&answer, shown))
        }
        Raft::RemovePeer(args) => {
            let body = RemovePeerRequest { server_id: args.server_id }.to_body();
            let request = Request::post("sys/storage/raft/remove-peer", body).long_running();
            let answer = change::send(&session.client()?, request).await?;
            let nothing = "Nothing was removed: no member has this name";
            Ok(change::report(&answer, "Peer removed successfully!", nothing))
        }
        Raft::Promote(server) => {
            let body = PromotePeerRequest { server_id: server.server_id }.to_body();
            set_suffrage(session, "promote", body).await
        }
        Raft::Demote { server, spare } => {
            let body = DemotePeerRequest { server_id: server.server_id, spare }.to_body();
            set_suffrage(session, "demote", body).await
        }
        Raft::Autopilot(command) => autopilot::run(command, &session.client()?).await,
        Raft::Snapshot(snapshot) => snapshot::run(snapshot, session, local).await,
    }
}

/// Promotes or demotes a node. `verb` is both the last segment of the route and the verb of the messages.
async fn set_suffrage(session: &Session, verb: &str, body: Value) -> Result<Report, Failure> {
    let request = Request::post(format!("sys/storage/raft/{verb}"), body).long_running();
    let answer = change::send(&session.client()?, request).await?;
    let nothing = format!("Nothing was changed: this node is {verb}d already");
    Ok(change::report(&answer, &format!("Server {verb}d successfully!"), &nothing))
}

fn peers(servers: &[RaftPeer]) -> String {
    let row = |server: &RaftPeer| {
        let state = if server.leader { "leader" } else { "follower" };
        [server.node_id.clone(), server.address.clone(), state.to_owned(), server.voter.to_string()]
    };
    let rows: Vec<_> = servers.iter().map(row).collect();
    table::columns(["Node", "Address", "State", "Voter"], &rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn peers_are_listed_with_their_state() {
        let servers = json!([
            {"node_id": "n1", "address": "127.0.0.1:8201", "leader": true, "voter": true},
            {"node_id": "n2", "address": "127.0.0.1:8211", "leader": false, "voter": false},
        ]);
        let expect = "\
Node    Address           State       Voter
----    -------           -----       -----
n1      127.0.0.1:8201    leader      true
n2      127.0.0.1:8211    follower    false
";
        assert_eq!(peers(&Vec::from_json(&servers).unwrap()), expect);
    }
}
