//! `conclave run`: finds out which secrets the command gets, by flags, the project file or a service's credential. `conclave-agent` runs it.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use conclave_agent::{Credential, Identity, run_command};
use conclave_api::teams::{ApprovalList, ProjectSummary};
use conclave_client::{Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::{env_file, project_file};
use serde_json::{Map, Value};

use super::api::API;
use crate::git;
use crate::session::Session;
use crate::terminal::{printable, quoted};

/// Files of personal overrides, with the environment in place of the star.
pub const OVERRIDES: &str = ".conclave.*.local";
/// For a question that only improves an error message.
const HINT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Args)]
#[group(skip)]
pub struct Run {
    /// A secret whose fields become variables, such as secret/shop; can be repeated: the last one counts
    /// [default: those of the project file, or of the service that CONCLAVE_ROLE_ID and CONCLAVE_SECRET_ID log in as]
    #[arg(long, value_name = "PATH")]
    path: Vec<String>,
    /// Environment of the project, such as staging [env: CONCLAVE_ENV] [default: that of the project file]
    #[arg(long, value_name = "NAME", conflicts_with = "path")]
    env: Option<String>,
    #[command(flatten)]
    process: conclave_agent::Run,
}

pub async fn run(args: Run, session: &Session) -> Result<Infallible, Failure> {
    let credential = Credential::of_process()?;
    let is_service = credential.is_some();
    let (client, identity) = match credential {
        Some(credential) => (session.client_with(None)?, Identity::Service(Box::new(credential))),
        None => (session.client()?, Identity::Token(session.token()?)),
    };
    let reader = args.process.open(&client, identity)?;
    if !args.path.is_empty() {
        return run_command(args.process, &args.path, &Map::new(), reader).await;
    }
    let nearest = session.project_files()?;
    let mut environment =
        args.env.or_else(|| std::env::var("CONCLAVE_ENV").ok().filter(|name| !name.is_empty()));
    if is_service && (environment.is_none() || nearest.project.is_none()) {
        let own = reader.service_environment().await?;
        if let Some(asked) =
            environment.replace(own.environment.clone()).filter(|asked| *asked != own.environment)
        {
            return Err(Failure::usage(printable(&format!(
                "this service reads {}/{}, not {asked}",
                own.project, own.environment
            ))));
        }
        if nearest.project.as_ref().is_none_or(|(_, project)| project.name != own.project) {
            eprintln!("Using {}", printable(&own.path));
            return run_command(args.process, &[own.path], &Map::new(), reader).await;
        }
    }
    let (file, project) = nearest.project.as_ref().ok_or_else(|| {
        Failure::usage("name a secret with -path, or write a project file: conclave setup PROJECT")
    })?;
    let environment = environment.as_ref().unwrap_or(&project.environment);
    let paths = project.paths(environment).map_err(Failure::usage)?;
    let overrides = overrides(file, environment)?;

    // A pull can change what the file selects, so that is never silent.
    let mut notice = format!("Using {}", paths.join(", "));
    let addresses = client.addresses();
    if nearest.cluster.as_ref().is_some_and(|(_, cluster)| !cluster.has_any(&addresses)) {
        notice += &format!(" at {}", addresses.join(", "));
    }
    if !overrides.is_empty() {
        notice += &format!(", and your own {}", overrides.keys().cloned().collect::<Vec<_>>().join(", "));
    }
    eprintln!("{}", printable(&notice));

    let Err(failure) = run_command(args.process, &paths, &overrides, reader).await;
    if is_service {
        return Err(failure);
    }
    Err(explain(failure, &client, &project.name, environment, &paths[0]).await)
}

/// Adds what the server's answer leaves open. `path`: that of the first secret.
async fn explain(failure: Failure, client: &Client, name: &str, environment: &str, path: &str) -> Failure {
    let message = failure.to_string();
    if message.contains("invalid token") || message.contains("has no token") {
        return failure.with_hint("Log in: conclave login");
    }
    if message.starts_with("No value found") {
        let project = ask::<ProjectSummary>(client, &format!("{API}/{name}")).await;
        let environments = project.map(|project| project.environments).unwrap_or_default();
        let all: Vec<_> = environments.iter().map(|one| one.name.as_str()).collect();
        return failure.with_hint(&if all.is_empty() || all.contains(&environment) {
            format!("To fill it: conclave import .env {}", quoted(path))
        } else {
            printable(&format!(
                "{name} has no environment {environment}. Choose one with -env: {}",
                all.join(", ")
            ))
        });
    }
    if message.contains("conclave access request") {
        let list = ask::<ApprovalList>(client, &format!("{API}/{name}/requests")).await;
        let mut own =
            list.iter().flat_map(|list| &list.requests).filter(|row| row.is_mine).map(|row| &row.request);
        let pending =
            own.find(|one| one.kind == "access" && one.environment == environment && one.state == "pending");
        if let Some(id) = pending.map(|one| &one.id) {
            return Failure::refused(format!(
                "Error: permission denied: your request for {name}/{environment} still waits for approval"
            ))
            .with_hint(&format!("To see who can give it: conclave access show {}", printable(id)));
        }
    }
    failure
}

async fn ask<T: Response>(client: &Client, path: &str) -> Option<T> {
    let answer = tokio::time::timeout(HINT_TIMEOUT, client.send(Request::get(path))).await;
    T::from_json(answer.ok()?.ok()?.data()).ok()
}

/// The variables of the user's own file beside the project file.
fn overrides(file: &Path, environment: &str) -> Result<Map<String, Value>, Failure> {
    let name = OVERRIDES.replace('*', environment);
    let path = file.with_file_name(&name);
    let refuse = |reason: String| Failure::usage(format!("{}: {reason}", path.display()));
    if !project_file::is_present(&path).map_err(refuse)? {
        return Ok(Map::new());
    }
    // One that came with a clone could set LD_PRELOAD, or send a password to another host.
    let tracked = git::output(file.parent().unwrap_or(file), &["ls-files", "--", &format!(":(icase){name}")]);
    if tracked.is_ok_and(|names| !names.is_empty()) {
        return Err(refuse(format!(
            "personal overrides must not be in git. If they are yours: git rm --cached {name}"
        )));
    }
    Ok(env_file::read(&path)?.values)
}
