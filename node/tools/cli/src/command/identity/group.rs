//! `conclave identity group`: adds people to a group and removes them, by their names.

use clap::{Args, Subcommand};
use conclave_api::identity::{GroupRequest, GroupResponse, PersonEntity, PersonRequest};
use conclave_client::{Answer, Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;

use crate::command::common::lock_out::{self, Guard};
use crate::command::common::pages::counted;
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
    let path = format!("identity/group/name/{}", args.group);
    let group = printable(&args.group);

    // Read the group first, because the write would create a group whose name is mistyped.
    let before = client.send(Request::get(&path)).await.map_err(|error| Failure::at(&path, error))?;
    let members_before = member_ids(&before)?;

    let mut ids = Vec::new();
    let mut warnings = Vec::new();
    for name in &args.names {
        let person = PersonRequest { name: name.clone(), create: Some(adds).into() };
        let found = client.send(Request::post("identity/person", person.to_body())).await?;
        let PersonEntity { id, created, .. } = PersonEntity::from_json(found.data())?;
        if !adds && !members_before.contains(&id) {
            warnings.push(format!("{} was not a direct member of {group}", printable(name)));
        } else if created && name.contains('/') {
            warnings.push(format!("{} has never logged in: check the spelling", printable(name)));
        }
        ids.push(id);
    }

    let change = if adds {
        GroupRequest { add_member_entity_ids: ids, ..Default::default() }
    } else {
        GroupRequest { remove_member_entity_ids: ids, ..Default::default() }
    };
    lock_out::pass_on_warning(&args.guard.send(client, Request::post(&path, change.to_body())).await?);

    let after = client.send(Request::get(&path)).await?;
    let members = counted(member_ids(&after)?.len() as u64, "member");
    let mut report = Report::answer(&after, format!("Success! The group {group} has {members}\n"));
    for warning in warnings {
        report.warn(warning);
    }
    Ok(report)
}

fn member_ids(group: &Answer) -> Result<Vec<String>, Failure> {
    Ok(GroupResponse::from_json(group.data())?.member_entity_ids.unwrap_or_default())
}
