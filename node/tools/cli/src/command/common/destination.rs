//! Finds the environments around the place that a file is written to, for the rule that keeps production's values apart.

use conclave_api::teams::{ProjectList, ProjectSummary};
use conclave_client::{Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::key_file::destination::{Environments, Provenance};

use crate::command::project::api::summary_request;
use crate::command::project::setup::has_name;

/// Where a command writes its data.
#[derive(Clone, Copy)]
pub enum Destination<'a> {
    Secret(&'a str),
    Environment { project: &'a str, name: &'a str },
}

/// Applies the rule of imports to each `@FILE` among the data arguments of another command.
pub async fn check_data_files(
    arguments: &[String],
    destination: Destination<'_>,
    client: &Client,
) -> Result<(), Failure> {
    let paths = arguments.iter().filter_map(|argument| argument.strip_prefix('@'));
    let files = Vec::from_iter(paths.map(Provenance::of));
    if files.is_empty() || client.is_forced() {
        return Ok(());
    }

    let (environments, name) = match destination {
        Destination::Secret(path) => environments_around(client, path).await?,
        Destination::Environment { project, name } => {
            (environments_of(client, project).await?, name.to_owned())
        }
    };
    files.iter().try_for_each(|file| check(&environments, file, &name))
}

pub async fn environments_of(client: &Client, project: &str) -> Result<Environments, Failure> {
    let summary = read_if_visible::<ProjectSummary>(client, summary_request(project)).await?;
    Ok(Environments(summary.map(|summary| summary.environments).unwrap_or_default()))
}

/// Returns the environments of the project that the secret at `path` belongs to, and the name of the secret's own.
/// For a secret outside the caller's projects, the path stands for that name.
pub async fn environments_around(client: &Client, path: &str) -> Result<(Environments, String), Failure> {
    let list = read_if_visible::<ProjectList>(client, Request::get("sys/projects")).await?;
    for project in list.into_iter().flat_map(|list| list.projects.key_info.into_values()) {
        let Some(below) = path.strip_prefix(&format!("{}/", project.mount.trim_matches('/'))) else {
            continue;
        };
        if let [name, environment, ..] = Vec::from_iter(below.split('/'))[..]
            && has_name(&project.name, &project.former_names, name)
        {
            return Ok((Environments(project.environments), environment.to_owned()));
        }
    }
    Ok((Environments::default(), path.to_owned()))
}

/// Refuses a file that does not belong into `destination`, and names the flag that overrides that.
pub fn check(environments: &Environments, file: &Provenance, destination: &str) -> Result<(), Failure> {
    let refuse = |misfit| file.fault(&format!("{misfit}. To write it there anyway, add -force"));
    environments.check(file, destination).map_err(refuse)
}

/// Returns `None` if the server does not have the item, or does not show it to the caller.
async fn read_if_visible<T: Response>(client: &Client, request: Request) -> Result<Option<T>, Failure> {
    match client.send(request).await {
        Ok(answer) => Ok(Some(T::from_json(answer.data())?)),
        Err(error) if error.is_denied() || error.is_missing() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
