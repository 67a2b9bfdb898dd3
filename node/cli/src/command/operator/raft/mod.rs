//! `conclave operator raft`: lists, promotes, demotes and removes nodes, with Vault's command names and output.

mod autopilot;
mod join;

use clap::{Args, Subcommand};
use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use self::autopilot::Autopilot;
use super::snapshot::{self, Snapshot};
use crate::local::Local;
use crate::output::{Report, table};
use crate::session::Session;

#[derive(Subcommand)]
pub enum Raft {
    /// Join the addressed node, which must be new, to a cluster, by the seal or by key shares
    Join(join::Join),
    /// Refuse every node that asks to be admitted under this name; a member stays one until it is removed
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
        /// Let it take the place of a voter that dies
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
        Raft::Join(args) => join::join(args, &session.client_of_new_node()?).await,
        Raft::Bar(args) => join::bar(&args, &session.client()?).await,
        Raft::Unbar(args) => join::unbar(&args, &session.client()?).await,
        Raft::ListBarred => join::list_barred(&session.client()?).await,
        Raft::ListPeers => {
            let answer = session.client()?.send(Request::get("sys/storage/raft/configuration")).await?;
            let shown = peers(&answer.data()["config"]["servers"]);
            Ok(Report::answer(&answer, shown))
        }
        Raft::RemovePeer(args) => {
            let body = json!({ "server_id": args.server_id });
            let answer = crate::command::common::change::send(
                &session.client()?,
                Request::post("sys/storage/raft/remove-peer", body).long_running(),
            )
            .await?;
            Ok(crate::command::common::change::report(
                &answer,
                "Peer removed successfully!",
                "Nothing was removed: no member has this name",
            ))
        }
        Raft::Promote(server) => {
            set_suffrage(session, "promote", json!({ "server_id": server.server_id })).await
        }
        Raft::Demote { server, spare } => {
            set_suffrage(session, "demote", json!({ "server_id": server.server_id, "spare": spare })).await
        }
        Raft::Autopilot(command) => autopilot::run(command, &session.client()?).await,
        Raft::Snapshot(snapshot) => snapshot::run(snapshot, session, local).await,
    }
}

async fn set_suffrage(session: &Session, verb: &str, body: Value) -> Result<Report, Failure> {
    let request = Request::post(format!("sys/storage/raft/{verb}"), body).long_running();
    let answer = crate::command::common::change::send(&session.client()?, request).await?;
    let nothing = format!("Nothing was changed: this node is {verb}d already");
    Ok(crate::command::common::change::report(&answer, &format!("Server {verb}d successfully!"), &nothing))
}

fn peers(servers: &Value) -> String {
    let text = |server: &Value, name: &str| server[name].as_str().unwrap_or("n/a").to_owned();
    let rows: Vec<_> = servers
        .as_array()
        .into_iter()
        .flatten()
        .map(|server| {
            let state = if server["leader"] == true { "leader" } else { "follower" };
            let voter = (server["voter"] == true).to_string();
            [text(server, "node_id"), text(server, "address"), state.to_owned(), voter]
        })
        .collect();
    table::columns(["Node", "Address", "State", "Voter"], &rows)
}

#[cfg(test)]
mod tests {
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
        assert_eq!(peers(&servers), expect);
    }
}
