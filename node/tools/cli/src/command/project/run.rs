//! `conclave run`: selects the secrets that a command gets, from flags, the project file or a service's credential.
//! The crate `conclave-agent` then runs the command.

use std::convert::Infallible;
use std::path::Path;

use clap::Args;
use conclave_agent::{Credential, Identity, run_command};
use conclave_api::teams::ProjectSummary;
use conclave_client::Client;
use conclave_toolkit::env_file;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::project_file;
use serde_json::{Map, Value};

use super::api::{self, ask, summary_request};
use super::setup::has_name;
use crate::command::key::scope::ScopeFlags;
use crate::session::Session;
use crate::terminal::{printable, quoted};
use crate::{git, git_hook};

/// Name pattern of the files of personal overrides. The star stands for the environment's name.
pub const OVERRIDES: &str = ".conclave.*.local";

#[derive(Args)]
#[group(skip)]
pub struct Run {
    /// A secret whose fields become variables, such as secret/shop; can be repeated, and later
    /// secrets override earlier ones [default: those of the project file, or of the service that
    /// CONCLAVE_ROLE_ID and CONCLAVE_SECRET_ID log in as]
    #[arg(long, value_name = "PATH")]
    path: Vec<String>,
    /// The project [default: that of the project file, or of the service or the narrow token that is logged in]
    #[arg(long, value_name = "NAME", value_parser = api::name, conflicts_with = "path")]
    project: Option<String>,
    /// Environment of the project, such as staging [env: CONCLAVE_ENV] [default: that of the project file]
    #[arg(long, value_name = "NAME", conflicts_with = "path")]
    env: Option<String>,
    /// Only this secret of the environment [default: those that the project file names, or all]
    #[arg(long, value_name = "NAME", conflicts_with = "path")]
    secret: Option<String>,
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
    let mut reader = args.process.open(&client, identity)?;
    if !args.path.is_empty() {
        return run_command(args.process, &args.path, None, reader).await;
    }

    let flags = ScopeFlags { project: args.project, env: args.env, secret: args.secret };
    let selection = flags.into_selection(session, is_service)?;
    let nearest = session.project_files()?;
    let mut remark = String::new();
    let mut own = None;
    if selection.file.is_some()
        && let Some((file, project)) = &nearest.project
    {
        let addresses = client.addresses();
        if nearest.cluster.as_ref().is_some_and(|(_, cluster)| !cluster.has_any(&addresses)) {
            remark = format!(" at {}", addresses.join(", "));
        }

        let environment = selection.environment.as_ref().unwrap_or(&project.environment);
        if !is_service {
            let overrides = own.insert(overrides(file, environment)?);
            if overrides.is_empty()
                && let Some(warning) = misnamed_overrides(&client, file, &project.name, environment).await
            {
                eprintln!("Warning: {}", printable(&warning));
            }
            if let Some(warning) = git_hook::displaced() {
                eprintln!("Warning: {warning}");
            }
        } else if selection.environment.is_some() {
            own = Some(overrides(file, environment)?);
        } else if !overridden_environments(file).is_empty() {
            // Only the cluster knows which of these files is for the service's environment.
            let service = reader.service_environment().await?;
            if project_file::serves(&service, &project.name) {
                own = Some(overrides(file, &service.environment)?);
            }
        }
    }
    if let Some(own) = own.as_ref().filter(|own| !own.is_empty()) {
        remark += &format!(", and your own {}", own.keys().cloned().collect::<Vec<_>>().join(", "));
    }

    reader.read_environment(selection.clone(), remark);
    let Err(failure) = run_command(args.process, &[], own.as_ref(), reader).await;
    Err(if is_service { failure } else { api::explain(failure, &client, &selection).await })
}

/// Returns the environments that have a file of overrides beside the project file.
fn overridden_environments(file: &Path) -> Vec<String> {
    let (prefix, suffix) = OVERRIDES.split_once('*').unwrap_or_default();
    let entries = file.parent().and_then(|folder| std::fs::read_dir(folder).ok()).into_iter().flatten();
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter_map(|name| Some(name.strip_circumfix(prefix, suffix)?.to_owned())).collect()
}

/// Returns a warning if a file of overrides is unused because it is named after a former or newer name of the
/// environment. The cluster is asked only if there are other files of overrides.
async fn misnamed_overrides(
    client: &Client,
    file: &Path,
    project: &str,
    environment: &str,
) -> Option<String> {
    let mut others = overridden_environments(file);
    others.retain(|name| name != environment);
    if others.is_empty() {
        return None;
    }

    let summary = ask::<ProjectSummary>(client, summary_request(project)).await?;
    let used = summary.environments.iter().find(|one| has_name(&one.name, &one.former_names, environment))?;
    let other = others.iter().find(|name| has_name(&used.name, &used.former_names, name))?;
    let path = |name: &str| quoted(&file.with_file_name(OVERRIDES.replace('*', name)).to_string_lossy());
    Some(format!(
        "the environment was renamed, so your overrides for {other} are not used. To use them: mv {} {}",
        path(other),
        path(environment)
    ))
}

/// Reads the variables of the user's file of overrides, which is beside the project file.
fn overrides(file: &Path, environment: &str) -> Result<Map<String, Value>, Failure> {
    let name = OVERRIDES.replace('*', environment);
    let path = file.with_file_name(&name);
    let refuse = |reason: String| Failure::usage(format!("{}: {reason}", path.display()));
    if !project_file::is_present(&path).map_err(refuse)? {
        return Ok(Map::new());
    }

    // Refuse a file that git tracks, because a file that came with a clone could set LD_PRELOAD, or send a
    // password to another host.
    let tracked = git::output(file.parent().unwrap_or(file), &["ls-files", "--", &format!(":(icase){name}")]);
    match tracked {
        Ok(names) if !names.is_empty() => {
            return Err(refuse(format!(
                "personal overrides must not be in git. If they are yours: git rm --cached {name}"
            )));
        }
        // In a container, git is often missing, or distrusts the mounted checkout.
        Err(_) if path.ancestors().any(|folder| folder.join(".git").exists()) => eprintln!(
            "Warning: git cannot tell whether {} came with the checkout. Its variables are used: check that they are yours",
            path.display()
        ),
        _ => {}
    }

    Ok(env_file::read(&path)?.values)
}
