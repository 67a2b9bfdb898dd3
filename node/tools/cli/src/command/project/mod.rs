//! `conclave project`: projects, their members, and what is shared with them.

mod activity;
pub mod api;
mod credential;
mod hook;
pub mod invitation;
mod preview;
pub mod proposal;
mod rename;
mod restarts;
pub mod run;
mod service;
pub mod setup;
mod sync;
pub mod team;

use clap::{Args, Subcommand};
use conclave_api::teams::{
    ChangeOutcome, GroupRole, ListedMember, OutgoingShare, ProjectDetails, ProjectGroup, ProjectList,
    ProjectMember, ProjectMemberRequest, ProjectMode, ProjectRequest, ProjectSummary, ProposedShare,
    RoleOptions, ShareGrounds, ShareRequest, SharedPaths, UnshareRequest,
};
use conclave_client::{Answer, Client, ErrorKind, Request};
use conclave_schema::{Deferred, OneOf, Response};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use self::api::{API, Environment, report, send};
use crate::command::common::change;
use crate::command::common::deletion::Deletion;
use crate::command::common::pages::{cell, time_cell};
use crate::output::{Report, table};
use crate::question;
use crate::session::Session;
use crate::terminal::printable;

const ROLES: [&str; 3] = ["viewer", "developer", "maintainer"];

#[derive(Subcommand)]
pub enum Project {
    /// Create a project, with the environments dev, staging and prod
    Create(Settings),
    /// Make a project of a folder that has secrets; its subfolders become environments
    Adopt(Settings),
    /// List your projects
    List,
    /// Show a project's environments, members and services
    Show {
        /// The project's name [default: that of the project file]
        #[arg(value_parser = api::name)]
        project: Option<String>,
    },
    /// List who has changed which keys, members, services, shares and settings, the newest first
    ///
    /// The list reaches as far as the versions of secrets, the trash, and the last 20 versions of the
    /// project, its roles and its teams.
    ///
    /// It leaves out members who come through an identity provider, new credentials, -approve-changes, notes,
    /// destroyed versions, undeletions, and the secrets of removed previews.
    Activity(activity::Activity),
    /// Change a project's environments or settings
    ///
    /// A test name has the word local, dev, development, ci, test, testing, qa, preview, stg, stage or
    /// staging, and none of prod, production, prd or live. To confirm that an environment without one is not
    /// production, repeat the present -production.
    Update {
        #[command(flatten)]
        settings: Settings,
        /// Generate its policies and groups again, also those that were edited
        #[arg(long)]
        repair: bool,
        /// Confirm that environments lose a setting if its new list leaves them out
        #[arg(long, short)]
        yes: bool,
    },
    /// Rename a project or an environment; its secrets move, and the old name keeps working
    ///
    /// Deleting, purging, moving, importing and protecting need the new name. Policies, groups and login
    /// roles keep a project's first name, so no other project can take it. Restoring an older backup brings
    /// the old names back.
    ///
    /// A rename moves at most 1,000 secrets and 16 MiB, and none that is rotated, replicated or encrypted by
    /// its client.
    Rename(rename::Rename),
    /// Stop accepting the old name of a renamed project or environment
    ReleaseName(rename::Release),
    /// Create and remove environments that inherit from another, and expire
    #[command(subcommand)]
    Preview(preview::Preview),
    /// Delete a project, which revokes its members' access; its secrets stay
    Delete {
        #[command(flatten)]
        named: Named,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Invite people by links that work once
    Invite(invitation::Invite),
    /// Add, confirm and remove members who have a login
    #[command(subcommand)]
    Member(Member),
    /// Give a role to a group of OIDC, LDAP or GitHub
    #[command(subcommand)]
    Group(Group),
    /// Add and remove the programs that read an environment
    #[command(subcommand)]
    Service(service::Service),
    /// Start a deployment whenever the values of an environment have changed
    #[command(subcommand)]
    Hook(hook::Hook),
    /// Keep an environment's keys at GitHub Actions, Vercel, Cloudflare Workers, Render or Heroku
    #[command(subcommand)]
    Sync(sync::Command),
    /// Let all who read an environment use a key or a secret from elsewhere, so that they can refer to it
    Share(Share),
    /// Copy the keys that an environment lacks from another one, after a diff
    Promote(proposal::Promote),
    /// Propose a change, for somebody else to approve
    Propose(proposal::Propose),
}

#[derive(Args)]
pub struct Named {
    /// The project's name
    #[arg(value_parser = api::name)]
    project: String,
}

#[derive(Args)]
pub struct Settings {
    /// The project's name; to adopt one, also its folder, such as secret/orders
    project: String,
    /// The key-value mount that has its folder [default: secret]
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
    /// All its environments, with commas, in the order of promotion
    #[arg(long, value_name = "NAMES")]
    environments: Option<String>,
    /// Further environments; those that are not production go before production
    #[arg(long, value_name = "NAMES")]
    add_environments: Option<String>,
    /// All environments whose values only maintainers read [default: all but those with a test name, such as dev,
    /// qa or staging]
    #[arg(long, value_name = "NAMES")]
    production: Option<String>,
    /// All environments in which changes need approval; empty for none
    #[arg(long, value_name = "NAMES")]
    approve_changes: Option<String>,
    /// Who may skip an approval, which raises an alert; with developers-read, developers may skip it only to read [default: maintainers]
    #[arg(long, value_name = "WHO", value_parser = ["maintainers", "developers-read", "developers", "nobody"])]
    emergency: Option<String>,
    /// What the project is for
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Show the result, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args)]
pub struct Role {
    /// A viewer reads and a developer also writes, both except in production; a maintainer does everything
    /// [default: developer, unless the present role is higher]
    #[arg(long, value_parser = ROLES, ignore_case = true)]
    role: Option<String>,
}

impl Role {
    fn name(&self) -> String {
        self.role.as_deref().unwrap_or("developer").to_lowercase()
    }

    fn describe(&self) -> String {
        let bound = if self.role.is_none() { "at least " } else { "" };
        format!("{bound}the role {}", self.name())
    }

    /// Only a role that the line names can lower the present one.
    fn options(&self) -> RoleOptions {
        RoleOptions { add_only: self.role.is_none(), dry_run: false }
    }

    fn request(&self) -> ProjectMemberRequest {
        ProjectMemberRequest { role: OneOf::from_text(self.name()), options: self.options() }
    }
}

#[derive(Subcommand)]
pub enum Member {
    /// Add a member, or change their role
    Add {
        #[command(flatten)]
        person: Person,
        #[command(flatten)]
        role: Role,
    },
    /// List the members, with their roles
    List(Named),
    /// Show a person's projects, roles and teams
    Show(team::Person),
    /// Confirm that a member is not a second account of the people who added them, so that they can
    /// approve each other's requests
    Confirm(Person),
    /// Remove a member, at all nodes at once
    Remove(Person),
}

#[derive(Args)]
pub struct Person {
    #[command(flatten)]
    named: Named,
    /// Their login name, such as ann, or with its login method, such as ldap/ann
    name: String,
}

#[derive(Subcommand)]
pub enum Group {
    /// Give a role to all members of a group, from their next login on
    Add {
        #[command(flatten)]
        group: ExternalGroup,
        #[command(flatten)]
        role: Role,
    },
    /// Revoke a group's role immediately
    Remove(ExternalGroup),
}

#[derive(Args)]
pub struct ExternalGroup {
    #[command(flatten)]
    named: Named,
    /// The path of the login method, such as oidc or ldap
    login: String,
    /// The group's name at the identity provider
    name: String,
}

#[derive(Args)]
pub struct Share {
    /// The environment whose readers get the secret, such as orders/prod
    #[arg(value_name = "PROJECT/ENV")]
    environment: Environment,
    /// One key of a secret, the whole secret, or a folder with a slash at its end
    #[arg(value_name = "PATH[#KEY]")]
    path: String,
    /// Stop sharing it
    #[arg(long)]
    remove: bool,
    /// Go ahead even if that does harm, such as locking out a service
    #[arg(long)]
    force: bool,
    /// Act as a maintainer of this project, which owns the secret
    #[arg(long, value_name = "PROJECT", requires = "remove", value_parser = api::name)]
    owner: Option<String>,
    /// Propose it with this reason, if changes need approval in the environment
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Break-glass: skip the approval. This raises an alert
    #[arg(long, requires = "reason")]
    emergency: bool,
}

pub async fn run(command: Project, session: &Session) -> Result<Report, Failure> {
    let client = &session.client()?;
    match command {
        Project::Create(settings) => write(&settings, ProjectMode::Create, false, false, client).await,
        Project::Adopt(settings) => write(&settings, ProjectMode::Adopt, false, false, client).await,
        Project::Update { settings, repair, yes } => {
            write(&settings, ProjectMode::Update, repair, !yes, client).await
        }
        Project::List => list(client).await,
        Project::Show { project } => {
            let answer = Named { project: session.project_name(project)? }.read(client).await?;
            let mut report = overview(&answer)?;
            for warning in restarts::warnings(&ProjectDetails::from_json(answer.data())?, client).await {
                report.warn(warning);
            }
            Ok(report)
        }
        Project::Activity(args) => activity::run(args, session, client).await,
        Project::Rename(args) => rename::rename(args, client).await,
        Project::ReleaseName(args) => rename::release(args, client).await,
        Project::Preview(command) => preview::run(command, client).await,
        Project::Delete { named: Named { project }, deletion } => {
            deletion
                .confirm(&format!("Delete the project {project}, and revoke its members' access"), client)
                .await?;
            let answer = change::send(client, deletion.request(format!("{API}/{project}")))
                .await
                .map_err(api::with_roles)?;
            Ok(change::done(&answer, &format!("Success! Deleted the project {project}. Its secrets stay")))
        }
        Project::Invite(args) => invitation::invite(args, client).await,
        Project::Member(command) => member(command, client).await,
        Project::Group(Group::Add { group, role }) => group.set(Some(&role), client).await,
        Project::Group(Group::Remove(group)) => group.set(None, client).await,
        Project::Service(command) => service::run(command, client).await,
        Project::Hook(command) => hook::run(command, session, client).await,
        Project::Sync(command) => sync::run(command, session, client).await,
        Project::Share(args) => share(args, client).await,
        Project::Promote(args) => proposal::promote(args, client).await,
        Project::Propose(args) => proposal::propose(args, client).await,
    }
}

/// Creates, adopts or updates a project. If `confirms` is set, an update that drops a setting needs confirmation.
async fn write(
    args: &Settings,
    mode: ProjectMode,
    repair: bool,
    confirms: bool,
    client: &Client,
) -> Result<Report, Failure> {
    let typed = args.project.trim_matches('/');
    // Only `adopt` takes a mount before the name: a mistaken "orders/prod" must not enable a mount, or move a
    // project.
    let may_have_mount = mode == ProjectMode::Adopt && args.mount.is_none();
    let (mount, name) = if may_have_mount { typed.rsplit_once('/').unzip() } else { (None, None) };
    let name = api::name(name.unwrap_or(typed)).map_err(Failure::usage)?;

    let request = ProjectRequest {
        mode: mode.into(),
        description: args.description.clone(),
        mount: args.mount.as_deref().or(mount).unwrap_or_default().to_owned(),
        environments: Deferred::from_flag(args.environments.clone()),
        add_environments: Deferred::from_flag(args.add_environments.clone()),
        production: Deferred::from_flag(args.production.clone()),
        approve_changes: Deferred::from_flag(args.approve_changes.clone()),
        emergency: args.emergency.as_deref().map(OneOf::from_text),
        repair: repair.into(),
        dry_run: args.dry_run,
    };
    let path = format!("{API}/{name}");
    if confirms && !args.dry_run {
        confirm_losses(&path, &request, client).await?;
    }

    let mut report = overview(&send(client, Request::post(path, request.to_body())).await?)?;
    let done = match mode {
        ProjectMode::Create => "Created",
        ProjectMode::Adopt => "Adopted",
        ProjectMode::Update => "Updated",
    };
    report.lead(&match args.dry_run {
        true => format!("Nothing was changed. The project {name} would have:\n\n"),
        false => format!("Success! {done} the project {name}\n\n"),
    });
    Ok(report)
}

/// Asks for confirmation if an update would drop an environment or one of its settings. A list in a flag replaces
/// the stored list, but is easily mistaken for an addition to it, so a script must confirm too, with `-yes`.
async fn confirm_losses(path: &str, request: &ProjectRequest, client: &Client) -> Result<(), Failure> {
    let body = ProjectRequest { dry_run: true, ..request.clone() }.to_body();
    let after = ProjectSummary::from_json(send(client, Request::post(path, body)).await?.data())?;
    let before = ProjectSummary::from_json(send(client, Request::get(path)).await?.data())?;

    let mut losses = Vec::new();
    for old in &before.environments {
        let new = after.environments.iter().find(|new| new.name == old.name);
        let loses_production = old.production && new.is_some_and(|new| !new.production);
        let loses_approval = old.approve_changes && new.is_some_and(|new| !new.approve_changes);
        for (is_lost, flag, effect) in [
            (new.is_none(), "environments", "members would lose their access to it"),
            (loses_production, "production", "all members could read its values"),
            (loses_approval, "approve-changes", "its changes would need no approval"),
        ] {
            if is_lost {
                losses.push(format!("-{flag} leaves out {}: {effect}.\n", cell(&old.name)));
            }
        }
    }

    if losses.is_empty() {
        return Ok(());
    }
    let effects = format!("{}Each of these flags takes the whole list.", losses.concat());
    question::require_consent(&effects, "Update the project?", false)
}

async fn list(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get(API)).await?;
    let ProjectList { projects, can_create } = ProjectList::from_json(answer.data())?;
    let row = |project: &ProjectSummary| {
        let environments = Vec::from_iter(project.environments.iter().map(|one| &one.name));
        [
            cell(&project.name),
            cell(&project.role),
            cell(&environments),
            cell(&project.member_count),
            cell(&project.service_count),
            cell(&project.description),
        ]
    };
    let headings = ["Project", "Your role", "Environments", "Members", "Services", "Description"];
    let shown = match (projects.keys.is_empty(), can_create) {
        (true, true) => "There are no projects. To create one: conclave project create NAME\n".to_owned(),
        (true, false) => "You are in no project. Ask a maintainer to add you\n".to_owned(),
        (false, _) => table::columns(headings, &Vec::from_iter(projects.key_info.values().map(row))),
    };

    let as_sent: Value = projects.keys.iter().map(|name| answer.data()["key_info"][name].clone()).collect();
    Ok(Report::new(shown, &as_sent))
}

impl Named {
    async fn read(&self, client: &Client) -> Result<Answer, Failure> {
        let name = &self.project;
        client.send(Request::get(format!("{API}/{name}"))).await.map_err(|error| match error.kind() {
            Some(ErrorKind::Missing) => {
                Failure::refused(format!("there is no project {name}: 'conclave project list' shows yours"))
            }
            _ => api::with_roles(error),
        })
    }
}

/// Reports a project as a series of tables: its environments, members, services, shares and former names.
fn overview(answer: &Answer) -> Result<Report, Failure> {
    let project = ProjectDetails::from_json(answer.data())?;
    let ProjectSummary { name, mount, environments, .. } = &project.summary;
    let flag = |is_set: bool| if is_set { "yes" } else { "no" }.to_owned();

    let headings = ["Environment", "Folder", "Production", "Approve changes", "Also reads"];
    let lasting = section(headings, environments.iter().filter(|one| one.preview.is_none()), |one| {
        let folder = format!("{}{}/{}/", cell(mount), cell(name), cell(&one.name));
        [cell(&one.name), folder, flag(one.production), flag(one.approve_changes), cell(&one.shared)]
    });
    let previews = environments.iter().filter_map(|one| Some((one, one.preview.as_ref()?)));
    let headings = ["Preview", "Inherits from", "Expires", "Created by", "Also reads"];
    let previews = section(headings, previews, |(one, preview)| {
        [
            cell(&one.name),
            cell(&preview.parent),
            time_cell(&preview.expire_time),
            cell(&preview.created_by),
            cell(&one.shared),
        ]
    });
    let former_names =
        section(["Former name", "Leads to"], rename::former_names(&project.summary), |row| row);

    let teams = section(["Team", "Role"], &project.teams, |one| [cell(&one.name), cell(&one.role)]);
    let groups = section(["Group", "Login", "Role"], &project.groups, |one| {
        [cell(&one.name), cell(&one.mount), cell(&one.role)]
    });
    let headings = ["Service", "Environment", "Method", "Added by", "Runs in"];
    let services = section(headings, &project.services, |one| {
        let bound = Vec::from_iter(one.bound.values());
        let environment = cell(&one.environment) + if one.write { " (writes)" } else { "" };
        [cell(&one.name), environment, cell(&one.method), cell(&one.created_by), cell(&bound)]
    });
    let shared = section(["Shared secret", "Read by"], &project.shared_with, |one| {
        [&one.path, &one.environment].map(cell)
    });

    let sections = Vec::from_iter(
        [lasting, previews, members(&project), teams, groups, services, shared, former_names]
            .into_iter()
            .flatten(),
    );
    let mut report = report(answer, sections.join("\n"));
    for problem in &project.drift {
        report.warn(format!("{}: 'conclave doctor' names the remedy", cell(problem)));
    }
    Ok(report)
}

/// Formats `list` as a table. Returns `None` if the list is empty.
fn section<T, const N: usize>(
    headings: [&str; N],
    list: impl IntoIterator<Item = T>,
    row: impl Fn(T) -> [String; N],
) -> Option<String> {
    let rows = Vec::from_iter(list.into_iter().map(row));
    (!rows.is_empty()).then(|| table::columns(headings, &rows))
}

fn members(project: &ProjectDetails) -> Option<String> {
    let headings = ["Member", "Role", "By group", "Let in by", "Not independent of"];
    section(headings, &project.members, |ListedMember { member, granted_by }| {
        let name = cell(&member.name) + if member.disabled { " (disabled)" } else { "" };
        [name, cell(&member.role), cell(&member.via), cell(granted_by), cell(&member.sponsors)]
    })
}

async fn member(command: Member, client: &Client) -> Result<Report, Failure> {
    let path =
        |person: &Person, folder: &str| format!("{API}/{}/{folder}/{}", person.named.project, person.name);
    let (person, request, state) = match &command {
        Member::List(named) => {
            let answer = named.read(client).await?;
            let project = ProjectDetails::from_json(answer.data())?;
            let shown = members(&project).unwrap_or_else(|| format!("{} has no members\n", named.project));
            let mut report = Report::new(shown, &answer.data()["members"]);
            answer.warnings().into_iter().for_each(|warning| report.warn(warning));
            return Ok(report);
        }
        Member::Show(person) => return team::memberships(person, client).await,
        Member::Add { person, role } => {
            let body = role.request().to_body();
            (person, Request::post(path(person, "members"), body), "is")
        }
        Member::Confirm(person) => {
            (person, Request::post(path(person, "confirm"), json!({})), "is confirmed as")
        }
        Member::Remove(person) => (person, Request::delete(path(person, "members")), "was removed from"),
    };

    let answer = send(client, request).await?;
    let role = match ProjectMember::from_json(answer.data())?.role.as_str() {
        "" => String::new(),
        role => format!(" a {role} of"),
    };
    Ok(report(
        &answer,
        format!("Success! {} {state}{role} {}\n", printable(&person.name), person.named.project),
    ))
}

impl ExternalGroup {
    async fn set(&self, wanted: Option<&Role>, client: &Client) -> Result<Report, Failure> {
        let project = &self.named.project;
        let name = printable(&self.name);
        let role = wanted.map_or_else(|| GroupRole::None.into(), |role| OneOf::from_text(role.name()));
        let mut body = ProjectGroup { mount: self.login.clone(), name: self.name.clone(), role }.to_body();
        if wanted.is_some_and(|role| role.options().add_only) {
            body["add_only"] = true.into();
        }
        let answer = send(client, Request::post(format!("{API}/{project}/groups"), body)).await?;
        let shown = match ProjectGroup::from_json(answer.data())?.role.as_str() {
            "" => format!("Success! {name} has no role in {project} any more\n"),
            role => format!("Success! All in {name} are {role}s of {project}, by their next login\n"),
        };
        Ok(report(&answer, shown))
    }
}

async fn share(args: Share, client: &Client) -> Result<Report, Failure> {
    let Share { environment, path, remove, force, owner, reason, emergency } = args;
    let force = remove.then_some(force);
    let grounds = ShareGrounds { reason: Deferred::from_flag(reason), emergency: emergency.into(), force };
    let request = if let Some(owner) = &owner {
        let share = OutgoingShare { path: path.clone(), environment: environment.to_string() };
        Request::post(format!("{API}/{owner}/unshare"), UnshareRequest { share, grounds }.to_body())
    } else {
        let body = ShareRequest { path: path.clone(), remove, grounds }.to_body();
        Request::post(environment.path("shared"), body)
    };
    let answer = send(client, request).await?;

    // The response is either a proposal or the shared paths. It is parsed as both, and the absent one is empty.
    let ProposedShare { outcome, id } = ProposedShare::from_json(answer.data())?;
    let SharedPaths { shared } = SharedPaths::from_json(answer.data())?;
    let shown = match cell(&shared).as_str() {
        _ if outcome == ChangeOutcome::Proposed => api::proposed(&id, &environment),
        _ if owner.is_some() => format!("Success! {environment} no longer reads {}\n", printable(&path)),
        "" => format!("Success! Nothing is shared with {environment} any more\n"),
        shared => format!("Success! All who read {environment} also read: {shared}\n"),
    };
    Ok(report(&answer, shown))
}
