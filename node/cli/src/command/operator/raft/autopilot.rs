//! `conclave operator raft autopilot`: the health of the nodes and autopilot's settings, with Vault's output.

use clap::{Args, Subcommand};
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::{Value, json};

use crate::command::common::pages::items;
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
    SetConfig(SetConfig),
}

#[derive(Args)]
pub struct SetConfig {
    /// Remove dead nodes automatically; needs --min-quorum
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cleanup_dead_servers: Option<bool>,
    /// Silence after which a node is removed, at least 1m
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
    /// Time for which a new node must be healthy before it votes
    #[arg(long, value_name = "DURATION")]
    server_stabilization_time: Option<String>,
    /// Zone that leads while it has a fit voter; empty: any
    #[arg(long, value_name = "ZONE")]
    leader_zone: Option<String>,
    /// Silence after which a spare takes a voter's place
    #[arg(long, value_name = "DURATION")]
    spare_promotion_threshold: Option<String>,
}

pub async fn run(autopilot: Autopilot, client: &Client) -> Result<Report, Failure> {
    match autopilot {
        Autopilot::State => {
            let answer = client.send(Request::get("sys/storage/raft/autopilot/state")).await?;
            Ok(Report::new(state(answer.data()), &with_go_names(answer.data())))
        }
        Autopilot::SetConfig(args) => {
            let fields = [
                ("cleanup_dead_servers", json!(args.cleanup_dead_servers)),
                ("dead_server_last_contact_threshold", json!(args.dead_server_last_contact_threshold)),
                ("min_quorum", json!(args.min_quorum)),
                ("last_contact_threshold", json!(args.last_contact_threshold)),
                ("max_trailing_logs", json!(args.max_trailing_logs)),
                ("server_stabilization_time", json!(args.server_stabilization_time)),
                ("leader_zone", json!(args.leader_zone)),
                ("spare_promotion_threshold", json!(args.spare_promotion_threshold)),
            ];
            let body: Value = fields.into_iter().filter(|(_, given)| !given.is_null()).collect();
            let answer =
                crate::command::common::change::send(client, Request::post(CONFIGURATION, body)).await?;
            Ok(crate::command::common::change::written(&answer, CONFIGURATION))
        }
        Autopilot::GetConfig => {
            let answer = client.send(Request::get(CONFIGURATION)).await?;
            let names = [
                "cleanup_dead_servers",
                "last_contact_threshold",
                "dead_server_last_contact_threshold",
                "server_stabilization_time",
                "min_quorum",
                "max_trailing_logs",
                "leader_zone",
                "spare_promotion_threshold",
            ];
            let rows = names.map(|name| [title(name, " "), plain(&answer.data()[name])]);
            Ok(Report::new(table::columns(["Key", "Value"], &rows), answer.data()))
        }
    }
}

fn state(state: &Value) -> String {
    let line = |name: &str, value: &Value, width: usize| {
        let shown = if value.is_null() { String::new() } else { plain(value) };
        format!("{:width$}{shown}\n", title(name, " ") + ":")
    };
    let mut text =
        ["healthy", "failure_tolerance", "leader"].map(|name| line(name, &state[name], 33)).concat();
    for list in ["voters", "non_voters"].into_iter().filter(|list| !items(&state[list]).is_empty()) {
        text += &format!("{}:\n", title(list, " "));
        text.extend(items(&state[list]).iter().map(|name| format!("   {}\n", plain(name))));
    }
    text += "Servers:\n";
    for (id, server) in object(&state["servers"]) {
        text += &format!("   {id}\n");
        let names =
            "name address status node_status healthy last_contact last_term last_index version node_type";
        text.extend(names.split(' ').map(|name| format!("      {}", line(name, &server[name], 19))));
        text.extend(
            server.get("redundancy_zone").map(|zone| format!("      {}", line("redundancy_zone", zone, 19))),
        );
    }
    text
}

/// Vault's command prints the names of its Go fields, `FailureTolerance` for `failure_tolerance`, and scripts read them.
fn with_go_names(fields: &Value) -> Value {
    let renamed = |(name, value): (&String, &Value)| match name.as_str() {
        "id" => ("ID".to_owned(), value.clone()),
        "servers" | "redundancy_zones" if value.is_object() => {
            let named = object(value).iter().map(|(id, one)| (id.clone(), with_go_names(one)));
            (title(name, ""), named.collect())
        }
        _ => (title(name, ""), value.clone()),
    };
    object(fields).iter().map(renamed).collect()
}

/// The words of a field's name, each with a capital letter.
fn title(name: &str, separator: &str) -> String {
    let capitalized = |word: &str| match word.split_at_checked(1) {
        Some((first, rest)) => first.to_uppercase() + rest,
        None => word.to_owned(),
    };
    name.split('_').map(capitalized).collect::<Vec<_>>().join(separator)
}
