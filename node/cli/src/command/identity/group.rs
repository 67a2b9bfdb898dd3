//! `conclave identity group`: adds people to a group and removes them, by their names.

use clap::{Args, Subcommand};
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::command::common::lock_out::{self, Guard};
use crate::command::common::pages::{counted, items};
use crate::output::Report;
use crate::terminal::printable;

#[derive(Subcommand)]
pub enum Group {
    /// Add people to a group, also before their first login
    Add(Members),
    /// Remove people from a group
    Remove(Members),
}

#[derive(Args)]
pub struct Members {
    /// The name of an internal group
    group: String,
    /// A login name such as ann or ldap/ann, or the name or ID of an entity
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    guard: Guard,
}

pub async fn run(command: Group, client: &Client) -> Result<Report, Failure> {
    let adds = matches!(command, Group::Add(_));
    let (Group::Add(args) | Group::Remove(args)) = command;
    let (path, group) = (format!("identity/group/name/{}", args.group), printable(&args.group));
    // The write would create a group whose name is mistyped.
    let before = client.send(Request::get(&path)).await.map_err(|error| Failure::at(&path, error))?;
    let (mut ids, mut warnings) = (Vec::new(), Vec::new());
    for name in &args.names {
        let found =
            client.send(Request::post("identity/person", json!({ "name": name, "create": adds }))).await?;
        let id = found.data()["id"].clone();
        if !adds && !items(&before.data()["member_entity_ids"]).contains(&id) {
            warnings.push(format!("{} was no direct member of {group}", printable(name)));
        } else if found.data()["created"] == true && name.contains('/') {
            warnings.push(format!("{} has never logged in: check the spelling", printable(name)));
        }
        ids.push(id);
    }
    let field = if adds { "add_member_entity_ids" } else { "remove_member_entity_ids" };
    lock_out::pass_on_warning(&args.guard.send(client, Request::post(&path, json!({ field: ids }))).await?);
    let after = client.send(Request::get(&path)).await?;
    let members = counted(items(&after.data()["member_entity_ids"]).len() as u64, "member");
    let mut report = Report::answer(&after, format!("Success! The group {group} has {members}\n"));
    for warning in warnings {
        report.warn(warning);
    }
    Ok(report)
}
