//! `conclave team`: manages teams, whose members get their roles together. Also lists a person's projects.

use clap::{Args, Subcommand};
use conclave_api::teams::{
    Membership, Memberships, TeamDetails, TeamList, TeamMember, TeamMode, TeamRequest,
};
use conclave_client::{Client, Error, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::json;

use super::Role;
use super::api::{self, API, report, send};
use super::invitation::{self, InviteToTeam};
use crate::command::common::change;
use crate::command::common::deletion::Deletion;
use crate::command::common::pages::{cell, table_or};
use crate::output::Report;
use crate::terminal::printable;

const TEAMS: &str = "sys/teams";

#[derive(Subcommand)]
pub enum Team {
    /// Create a team
    Create {
        #[command(flatten)]
        named: Named,
        /// Its first members, such as ann or ldap/bo
        #[arg(value_name = "PERSON")]
        people: Vec<String>,
    },
    /// List the teams, with their members and roles
    List,
    /// Add people to a team, which gives them its roles at once
    Add(People),
    /// Invite new people into a team, by links that work once
    Invite(InviteToTeam),
    /// Remove people from a team
    Remove(People),
    /// Give a team a role in projects, or change it
    Grant {
        #[command(flatten)]
        projects: Projects,
        #[command(flatten)]
        role: Role,
    },
    /// Revoke a team's role in projects
    Revoke(Projects),
    /// Delete a team; its members lose its roles
    Delete {
        #[command(flatten)]
        named: Named,
        #[command(flatten)]
        deletion: Deletion,
    },
}

#[derive(Args)]
pub struct Named {
    /// The team's name
    #[arg(value_parser = api::name)]
    team: String,
}

#[derive(Args)]
pub struct People {
    #[command(flatten)]
    named: Named,
    /// Login names, such as ann, or with their login method, such as ldap/bo
    #[arg(value_name = "PERSON", required = true)]
    people: Vec<String>,
}

#[derive(Args)]
pub struct Projects {
    #[command(flatten)]
    named: Named,
    /// The projects' names
    #[arg(value_name = "PROJECT", required = true, value_delimiter = ',', value_parser = api::name)]
    projects: Vec<String>,
}

#[derive(Args)]
pub struct Person {
    /// Their login name, such as ann, or with its login method, such as ldap/ann
    person: String,
}

pub async fn run(command: Team, client: &Client) -> Result<Report, Failure> {
    let update = TeamRequest { mode: TeamMode::Update.into(), add: Vec::new(), remove: Vec::new() };
    match command {
        Team::Create { named, people } => {
            let request = TeamRequest { mode: TeamMode::Create.into(), add: people, ..update };
            write(&named.team, &request, "Created", client).await
        }
        Team::List => list(client).await,
        Team::Add(People { named, people }) => {
            write(&named.team, &TeamRequest { add: people, ..update }, "Updated", client).await
        }
        Team::Invite(args) => invitation::invite_to_team(args, client).await,
        Team::Remove(People { named, people }) => {
            write(&named.team, &TeamRequest { remove: people, ..update }, "Updated", client).await
        }
        Team::Grant { projects, role } => set_role(projects, Some(&role), client).await,
        Team::Revoke(projects) => set_role(projects, None, client).await,
        Team::Delete { named: Named { team }, deletion } => {
            deletion
                .confirm(&format!("Delete the team {team}, and take its roles from its members"), client)
                .await?;
            let answer =
                change::send(client, deletion.request(format!("{TEAMS}/{team}"))).await.map_err(with_hint)?;
            Ok(change::done(&answer, &format!("Success! Deleted the team {team}")))
        }
    }
}

fn with_hint(error: Error) -> Failure {
    Failure::with_permission_hint(error, "Ask an administrator. 'conclave team list' shows your teams")
}

async fn write(team: &str, request: &TeamRequest, done: &str, client: &Client) -> Result<Report, Failure> {
    let request = Request::post(format!("{TEAMS}/{team}"), request.to_body()).long_running();
    let answer = client.send(request).await.map_err(with_hint)?;
    let shown = table(&[TeamDetails::from_json(answer.data())?], "");
    Ok(report(&answer, format!("Success! {done} the team {team}\n\n{shown}")))
}

async fn list(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get(TEAMS).long_running()).await?;
    let TeamList { teams, can_manage } = TeamList::from_json(answer.data())?;
    let if_empty = match can_manage {
        true => "There are no teams. To create one: conclave team create NAME",
        false => "You are in no team. Administrators create teams",
    };
    Ok(report(&answer, table(&Vec::from_iter(teams.key_info.into_values()), if_empty)))
}

fn table(teams: &[TeamDetails], if_empty: &str) -> String {
    let name = |member: &TeamMember| member.name.clone() + if member.disabled { " (disabled)" } else { "" };
    let row = |team: &TeamDetails| {
        let members = Vec::from_iter(team.members.iter().map(name));
        let roles = Vec::from_iter(team.projects.iter().map(|one| format!("{} ({})", one.project, one.role)));
        [cell(&team.name), cell(&members), cell(&roles)]
    };
    table_or(["Team", "Members", "Projects"], teams, row, if_empty)
}

/// Gives a team `role` in each project, or revokes its role if `role` is `None`. Stops at the first failure.
async fn set_role(args: Projects, role: Option<&Role>, client: &Client) -> Result<Report, Failure> {
    let Projects { named: Named { team }, projects } = args;
    let state = role.map_or_else(|| "no role".to_owned(), Role::describe);
    let outcome = |done: &[String]| format!("The team {team} now has {state} in {}", done.join(", "));

    for (index, project) in projects.iter().enumerate() {
        let path = format!("{API}/{project}/teams/{team}");
        let request = match role {
            Some(role) => Request::post(path, role.request().to_body()),
            None => Request::delete(path),
        };
        let sent = send(client, request.long_running()).await;
        if sent.is_err() && index > 0 {
            eprintln!("{}. The command stopped at {project}", outcome(&projects[..index]));
        }
        // Warnings are printed at once, so that a later failure does not hide them.
        for warning in sent?.warnings() {
            eprintln!("Warning: in {project}: {}", printable(warning));
        }
    }

    let shown = format!("Success! {}\n", outcome(&projects));
    Ok(Report::new(shown, &json!({ "name": team, "role": role.map(Role::name), "projects": projects })))
}

pub async fn memberships(args: &Person, client: &Client) -> Result<Report, Failure> {
    let answer =
        client.send(Request::get(format!("sys/memberships/{}", args.person))).await.map_err(|error| {
            Failure::with_permission_hint(
                error,
                "Ask an administrator. 'conclave project list' shows your own roles",
            )
        })?;

    let Memberships { name, teams, projects, .. } = Memberships::from_json(answer.data())?;
    let row = |one: &Membership| {
        let way = match (&one.team, &one.group) {
            (Some(team), _) => format!("through the team {team}"),
            (None, Some(group)) => format!("through the group {group}"),
            (None, None) => "by name".to_owned(),
        };
        [cell(&one.project), cell(&one.role), cell(&way)]
    };
    let roles =
        table_or(["Project", "Role", "Member"], &projects, row, &format!("{} is in no project", cell(&name)));
    let teams = if teams.is_empty() { String::new() } else { format!("\nTeams: {}\n", cell(&teams)) };
    Ok(report(&answer, roles + &teams))
}
