//! `conclave project sync`: keeps the keys of an environment at a platform.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use conclave_api::teams::{
    AddedSync, ShareGrounds, SyncList, SyncPlan, SyncPlatform, SyncRequest, SyncRunRequest, SyncState,
    SyncStatus,
};
use conclave_client::{Client, Request};
use conclave_schema::{Deferred, Encode as _, Response as _};
use conclave_toolkit::failure::Failure;
use tokio::time::Instant;

use super::api::{self, API, Environment, report, send};
use crate::command::common::pages::{cell, table_or, time_cell};
use crate::input;
use crate::output::Report;
use crate::session::Session;
use crate::terminal::Progress;

/// How long a command waits for a run, and how often it asks.
const WAIT_LIMIT: Duration = Duration::from_secs(180);
const POLL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Subcommand)]
pub enum Command {
    /// Add a sync, or give one a new token and new options
    ///
    /// Asks for the platform's token, or reads it from standard input. The token is never shown again. Keys that the
    /// sync has not written are never changed or deleted. Guarded keys are left out.
    Add(Box<Add>),
    /// List a project's syncs, with their states
    List {
        /// The project's name [default: that of the project file]
        #[arg(value_parser = api::name)]
        project: Option<String>,
    },
    /// Run a sync now, which also overwrites its keys that were changed at the platform
    Run {
        #[command(flatten)]
        sync: Named,
        /// Keys that the platform already has, and that the sync may overwrite and later delete, with commas
        #[arg(long, value_name = "KEYS", value_delimiter = ',')]
        take_over: Vec<String>,
        /// Delete keys at the platform even though their whole secret is deleted
        #[arg(long)]
        force: bool,
    },
    /// Remove a sync; the platform keeps its keys
    Remove(Named),
}

#[derive(Args)]
#[command(group = ArgGroup::new("platform").required(true))]
pub struct Add {
    /// The environment whose keys are sent, such as orders/prod
    #[arg(value_name = "PROJECT/ENV")]
    environment: Environment,
    /// Send them to the secrets of GitHub Actions
    #[arg(long, group = "platform", value_name = "OWNER/REPO[/ENVIRONMENT]")]
    github: Option<String>,
    /// Send them to production, preview or development of a Vercel project
    #[arg(long, group = "platform", value_name = "TEAM/PROJECT/ENVIRONMENT")]
    vercel: Option<String>,
    /// Send them to the secrets of a Cloudflare Worker
    #[arg(long, group = "platform", value_name = "ACCOUNT_ID/WORKER")]
    cloudflare: Option<String>,
    /// Send them to a service at Render, and deploy its last build again after each change
    #[arg(long, group = "platform", value_name = "SERVICE_ID")]
    render: Option<String>,
    /// Send them to a Heroku app, which restarts at each change
    #[arg(long, group = "platform", value_name = "APP")]
    heroku: Option<String>,
    /// The sync's name [default: the platform's]
    #[arg(long, value_parser = api::name)]
    name: Option<String>,
    /// Another address of the platform's API, such as https://github.example.com/api/v3
    #[arg(long, value_name = "URL")]
    api_url: Option<String>,
    /// Keys that the platform already has, and that the sync may overwrite and later delete, with commas
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    take_over: Vec<String>,
    /// Keys that are not sent, and are left alone at the platform, with commas
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    skip: Vec<String>,
    /// Call this deploy hook of Vercel after each change, because only new deployments get new values
    #[arg(long, value_name = "URL|@FILE")]
    deploy_hook: Option<String>,
    /// Start no deployment at Render
    #[arg(long)]
    no_deploy: bool,
    /// Only show what the sync would change
    #[arg(long)]
    dry_run: bool,
    /// Propose it with this reason, if changes need approval in the environment
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Break-glass: skip the approval. This raises an alert
    #[arg(long, requires = "reason")]
    emergency: bool,
}

#[derive(Args)]
pub struct Named {
    /// The environment whose keys are sent, such as orders/prod
    #[arg(value_name = "PROJECT/ENV")]
    environment: Environment,
    /// The sync's name, such as vercel
    #[arg(value_parser = api::name)]
    name: String,
}

impl Named {
    fn path(&self) -> String {
        format!("{}/{}", self.environment.path("syncs"), self.name)
    }
}

pub async fn run(command: Command, session: &Session, client: &Client) -> Result<Report, Failure> {
    match command {
        Command::Add(args) => add(*args, client).await,
        Command::List { project } => {
            let project = session.project_name(project)?;
            let answer = send(client, Request::get(format!("{API}/{project}/syncs"))).await?;
            let SyncList { syncs } = SyncList::from_json(answer.data())?;
            let headings = ["Environment", "Name", "Destination", "State", "Keys", "Last success"];
            let none = "There are no syncs. To add one: conclave project sync add -help";
            let mut shown = table_or(headings, &syncs, row, none);
            for sync in &syncs {
                for note in notes(sync) {
                    shown += &format!("\n{}/{}: {note}", cell(&sync.environment), cell(&sync.name));
                }
            }
            Ok(report(&answer, format!("{}\n", shown.trim_end())))
        }
        Command::Run { sync, take_over, force } => {
            let body = SyncRunRequest { take_over, force }.to_body();
            send(client, Request::post(format!("{}/run", sync.path()), body)).await?;
            outcome(client, &sync, "").await
        }
        Command::Remove(sync) => {
            send(client, Request::delete(sync.path())).await?;
            let Named { environment, name } = sync;
            Ok(Report::text(format!(
                "Success! Removed the sync {name} of {environment}. The platform keeps its keys\n"
            )))
        }
    }
}

async fn add(args: Add, client: &Client) -> Result<Report, Failure> {
    let targets = [
        (SyncPlatform::GitHub, args.github),
        (SyncPlatform::Vercel, args.vercel),
        (SyncPlatform::Cloudflare, args.cloudflare),
        (SyncPlatform::Render, args.render),
        (SyncPlatform::Heroku, args.heroku),
    ];
    let (platform, target) = targets
        .into_iter()
        .find_map(|(platform, target)| Some((platform, target?)))
        .ok_or_else(|| Failure::usage("name a platform, as in -vercel=acme/shop/production"))?;
    let sync =
        Named { environment: args.environment, name: args.name.unwrap_or_else(|| platform.to_string()) };
    let deploy_hook = match args.deploy_hook.as_deref().and_then(|given| given.strip_prefix('@')) {
        Some(file) => input::read_file(file)?.trim().to_owned(),
        None => args.deploy_hook.unwrap_or_default(),
    };

    let body = SyncRequest {
        platform: platform.into(),
        target,
        token: input::hidden(&format!("token for {platform}"))?,
        api_url: args.api_url.unwrap_or_default(),
        deploy_hook,
        no_deploy: args.no_deploy,
        skip: args.skip,
        take_over: args.take_over,
        grounds: ShareGrounds {
            reason: Deferred::from_flag(args.reason),
            emergency: args.emergency.into(),
            force: None,
        },
    }
    .to_body();
    let planned =
        send(client, Request::post(format!("{}/plan", sync.path()), body.clone()).long_running()).await?;
    let plan = describe(&SyncPlan::from_json(planned.data())?);
    if args.dry_run {
        return Ok(report(&planned, plan));
    }

    let answer = send(client, Request::post(sync.path(), body)).await?;
    if let Some(id) = AddedSync::from_json(answer.data())?.request_id {
        return Ok(report(&answer, plan + &api::proposed(&id, &sync.environment)));
    }
    let mut done = outcome(client, &sync, &plan).await?;
    answer.warnings().into_iter().for_each(|warning| done.warn(warning));
    Ok(done)
}

fn describe(plan: &SyncPlan) -> String {
    let mut shown = format!("The plan for {}:\n", cell(&plan.destination));
    let lists = [
        ("create", &plan.create),
        ("update", &plan.update),
        ("delete", &plan.delete),
        ("leave out, as guarded", &plan.guarded),
    ];
    for (action, keys) in lists.into_iter().filter(|(_, keys)| !keys.is_empty()) {
        shown += &format!("  {action}: {}\n", cell(keys));
    }
    format!(
        "{shown}  unchanged keys: {}; other keys, which stay: {}\n",
        plan.unchanged_count, plan.foreign_count
    )
}

/// Waits until the sync has run, and reports its state after the text `before`.
async fn outcome(client: &Client, sync: &Named, before: &str) -> Result<Report, Failure> {
    let Named { environment, name } = sync;
    let project = &environment.project;
    let deadline = Instant::now() + WAIT_LIMIT;
    let _progress = Progress::start("Syncing");
    let status = loop {
        let request = Request::get(format!("{API}/{project}/syncs"));
        let SyncList { syncs } = SyncList::from_json(send(client, request).await?.data())?;
        let is_typed = |one: &SyncStatus| {
            [&one.environment].into_iter().chain(&one.former_names).any(|own| *own == environment.name)
        };
        let status = syncs.into_iter().find(|one| one.name == *name && is_typed(one));
        let status = status
            .ok_or_else(|| Failure::refused(format!("Error: the sync {name} was removed meanwhile")))?;
        if status.state != SyncState::Pending || Instant::now() >= deadline {
            break status;
        }
        tokio::time::sleep(POLL_PAUSE).await;
    };

    let notes = String::from_iter(notes(&status).into_iter().map(|note| note + "\n"));
    let problem = match status.state.known() {
        Some(SyncState::Failing) => "has failed, and is tried again",
        Some(SyncState::Pending) => "is not done yet, and goes on",
        Some(SyncState::Held) => "waits, because this cluster may be a copy",
        _ => {
            let destination = cell(&status.destination);
            let shown = format!(
                "{before}Success! {destination} has the keys of {environment}, and gets each change\n{notes}"
            );
            return Ok(Report::new(shown, &status.to_json()));
        }
    };
    let failure =
        Failure::refused(format!("Error: the sync {name} of {environment} {problem}\n{notes}").trim_end());
    Err(failure.with_hint(&format!("To see its state: conclave project sync list {project}")))
}

/// Returns what people should know about a sync besides its row.
fn notes(sync: &SyncStatus) -> Vec<String> {
    let mut notes = Vec::from_iter(sync.failure.as_ref().map(cell));
    for (text, keys) in [
        ("Changed at the platform, until a run overwrites them", &sync.drifted),
        ("Left out, because they are guarded", &sync.guarded),
        ("Left out by -skip", &sync.skipped),
    ] {
        if !keys.is_empty() {
            notes.push(format!("{text}: {}", cell(keys)));
        }
    }
    if sync.state == SyncState::Undeployed {
        let cause = if sync.starts_deployments { "One was started" } else { "This sync starts none" };
        notes.push(format!("Only new deployments get the values, and none is live yet. {cause}"));
    }
    notes
}

fn row(sync: &SyncStatus) -> [String; 6] {
    [
        cell(&sync.environment),
        cell(&sync.name),
        cell(&sync.destination),
        cell(&sync.state),
        cell(&sync.key_count),
        time_cell(&sync.last_success_time),
    ]
}
