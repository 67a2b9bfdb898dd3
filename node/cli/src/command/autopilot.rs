//! `conclave operator raft autopilot`: the health of the nodes, with Vault's output.

use clap::Subcommand;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::kv::object;
use super::pages::items;
use crate::output::value::plain;
use crate::output::{Report, table};

#[derive(Subcommand)]
pub enum Autopilot {
    /// Show the health of each node, and how many of them may fail
    State,
    /// Show when a new node becomes a voter
    GetConfig,
}

pub async fn run(autopilot: Autopilot, client: &Client) -> Result<Report, Failure> {
    match autopilot {
        Autopilot::State => {
            let answer = client.send(Request::get("sys/storage/raft/autopilot/state")).await?;
            Ok(Report::new(state(answer.data()), &with_go_names(answer.data())))
        }
        Autopilot::GetConfig => {
            let answer = client.send(Request::get("sys/storage/raft/autopilot/configuration")).await?;
            let names = [
                "cleanup_dead_servers",
                "last_contact_threshold",
                "dead_server_last_contact_threshold",
                "server_stabilization_time",
                "min_quorum",
                "max_trailing_logs",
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
    }
    text
}

/// Vault's command prints the names of its Go fields, `FailureTolerance` for `failure_tolerance`, and scripts read them.
fn with_go_names(fields: &Value) -> Value {
    let renamed = |(name, value): (&String, &Value)| match name.as_str() {
        "id" => ("ID".to_owned(), value.clone()),
        "servers" => {
            let servers = object(value).iter().map(|(id, server)| (id.clone(), with_go_names(server)));
            ("Servers".to_owned(), servers.collect())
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
