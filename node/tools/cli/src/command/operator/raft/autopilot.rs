//! `conclave operator raft autopilot`: the health of the nodes and autopilot's settings, with Vault's output.

use clap::{Args, Subcommand};
use conclave_api::cluster::autopilot::{AutopilotConfig, AutopilotConfigRequest, AutopilotState};
use conclave_client::{Client, Request};
use conclave_schema::{Deferred, Encode, Response as _};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::Value;

use crate::command::common::change;
use crate::output::value::plain;
use crate::output::{Report, table};

const CONFIGURATION: &str = "sys/storage/raft/autopilot/configuration";

#[derive(Subcommand)]
pub enum Autopilot {
    /// Show the health of each node, and how many of them may fail
    State,
    /// Show when a new node becomes a voter, and when a dead one is removed
    GetConfig,
    /// Set when a new node becomes a voter, and when a dead one is removed; other settings stay
    ///
    /// A value of 0 changes nothing, except for --server-stabilization-time. A restore changes none of these settings.
    SetConfig(SetConfig),
}

#[derive(Args)]
pub struct SetConfig {
    /// Remove dead nodes automatically; needs --min-quorum
    ///
    /// Non-voters stay, as do spares whose zone has no living voter, because their site may only be cut off.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cleanup_dead_servers: Option<bool>,
    /// Time without contact after which a node is removed, at least 1m (24h in a new cluster)
    ///
    /// Keep it above your longest maintenance, and above the time in which a new node receives the data.
    #[arg(long, value_name = "DURATION")]
    dead_server_last_contact_threshold: Option<String>,
    /// Number of voters that the cleanup always leaves, at least 3
    #[arg(long, value_name = "NUMBER")]
    min_quorum: Option<u64>,
    /// Time without contact to the leader after which a node is unhealthy
    #[arg(long, value_name = "DURATION")]
    last_contact_threshold: Option<String>,
    /// Number of log entries that a healthy node may be behind
    #[arg(long, value_name = "NUMBER")]
    max_trailing_logs: Option<u64>,
    /// Time for which a new node must be healthy before it votes (none in a new cluster, unlike in Vault)
    #[arg(long, value_name = "DURATION")]
    server_stabilization_time: Option<String>,
    /// Preferred zone of the leader, while that zone has a healthy voter; empty: any
    #[arg(long, value_name = "ZONE")]
    leader_zone: Option<String>,
    /// Time without contact after which a spare replaces a voter
    ///
    /// That needs a majority and an unsealed leader. A spare of the same zone is preferred. Another zone's is used only
    /// if that zone then has less than half of the votes, and never if it has non-voters but no voter.
    #[arg(long, value_name = "DURATION")]
    spare_promotion_threshold: Option<String>,
}

pub async fn run(autopilot: Autopilot, client: &Client) -> Result<Report, Failure> {
    match autopilot {
        Autopilot::State => {
            let answer = client.send(Request::get("sys/storage/raft/autopilot/state")).await?;
            let shown = state(&AutopilotState::from_json(answer.data())?);
            Ok(Report::new(shown, &with_go_names(answer.data())))
        }
        Autopilot::SetConfig(args) => {
            let request = AutopilotConfigRequest {
                cleanup_dead_servers: args.cleanup_dead_servers,
                last_contact_threshold: Deferred::from_flag(args.last_contact_threshold),
                dead_server_last_contact_threshold: Deferred::from_flag(
                    args.dead_server_last_contact_threshold,
                ),
                server_stabilization_time: Deferred::from_flag(args.server_stabilization_time),
                min_quorum: args.min_quorum,
                max_trailing_logs: args.max_trailing_logs,
                leader_zone: args.leader_zone,
                spare_promotion_threshold: Deferred::from_flag(args.spare_promotion_threshold),
            };
            let body = request.to_body();
            let answer = change::send(client, Request::post(CONFIGURATION, body)).await?;
            Ok(change::written(&answer, CONFIGURATION))
        }
        Autopilot::GetConfig => {
            let answer = client.send(Request::get(CONFIGURATION)).await?;
            let config = AutopilotConfig::from_json(answer.data())?;
            let row = |title: &str, value: &dyn Encode| [title.to_owned(), plain(&value.to_json())];
            let rows = [
                row("Cleanup Dead Servers", &config.cleanup_dead_servers),
                row("Last Contact Threshold", &config.last_contact_threshold),
                row("Dead Server Last Contact Threshold", &config.dead_server_last_contact_threshold),
                row("Server Stabilization Time", &config.server_stabilization_time),
                row("Min Quorum", &config.min_quorum),
                row("Max Trailing Logs", &config.max_trailing_logs),
                row("Leader Zone", &config.leader_zone),
                row("Spare Promotion Threshold", &config.spare_promotion_threshold),
            ];
            Ok(Report::new(table::columns(["Key", "Value"], &rows), answer.data()))
        }
    }
}

fn state(state: &AutopilotState) -> String {
    let line = |title: &str, value: &dyn Encode, width: usize| {
        let value = value.to_json();
        let shown = if value.is_null() { String::new() } else { plain(&value) };
        format!("{title:width$}{shown}\n")
    };

    let mut text = line("Healthy:", &state.healthy, 33);
    text += &line("Failure Tolerance:", &state.failure_tolerance, 33);
    text += &line("Leader:", &state.leader, 33);
    for (title, names) in [("Voters:\n", &state.voters), ("Non Voters:\n", &state.non_voters)] {
        if !names.is_empty() {
            text += title;
            text.extend(names.iter().map(|name| format!("   {name}\n")));
        }
    }

    text += "Servers:\n";
    for (id, server) in &state.servers {
        text += &format!("   {id}\n");
        let mut add = |title: &str, value: &dyn Encode| text += &format!("      {}", line(title, value, 19));
        add("Name:", &server.name);
        add("Address:", &server.address);
        add("Status:", &server.status);
        add("Node Status:", &server.node_status);
        add("Healthy:", &server.healthy);
        add("Last Contact:", &server.last_contact);
        add("Last Term:", &server.last_term);
        add("Last Index:", &server.last_index);
        add("Version:", &server.version);
        add("Node Type:", &server.node_type);
        if let Some(zone) = &server.redundancy_zone {
            add("Redundancy Zone:", zone);
        }
    }
    text
}

/// Renames fields as Vault's command prints them, because scripts read those names. Vault uses the names
/// of its Go fields, such as `FailureTolerance` for `failure_tolerance`.
fn with_go_names(fields: &Value) -> Value {
    let renamed = |(name, value): (&String, &Value)| match name.as_str() {
        "id" => ("ID".to_owned(), value.clone()),
        "servers" | "redundancy_zones" if value.is_object() => {
            let named = object(value).iter().map(|(id, one)| (id.clone(), with_go_names(one)));
            (go_name(name), named.collect())
        }
        _ => (go_name(name), value.clone()),
    };
    object(fields).iter().map(renamed).collect()
}

/// Joins the words of a field's name, each with a capital letter.
fn go_name(name: &str) -> String {
    let capitalized = |word: &str| match word.split_at_checked(1) {
        Some((first, rest)) => first.to_uppercase() + rest,
        None => word.to_owned(),
    };
    name.split('_').map(capitalized).collect()
}
