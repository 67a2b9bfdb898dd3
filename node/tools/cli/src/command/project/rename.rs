//! `conclave project rename` and `release-name`.

use std::str::FromStr;

use clap::Args;
use conclave_api::teams::{ProjectSummary, ReleaseNameRequest, RenameRequest};
use conclave_client::{Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;

use super::api::{self, API, report, send};
use crate::command::common::pages::cell;
use crate::output::Report;

/// A project or one of its environments, typed as `PROJECT` or `PROJECT/ENV`.
#[derive(Clone)]
struct Place {
    project: String,
    environment: Option<String>,
}

impl FromStr for Place {
    type Err = String;

    fn from_str(typed: &str) -> Result<Self, String> {
        let (project, environment) = typed.split_once('/').unzip();
        Ok(Self {
            project: api::name(project.unwrap_or(typed))?,
            environment: environment.map(api::name).transpose()?,
        })
    }
}

impl Place {
    fn shown(&self) -> String {
        self.environment
            .as_ref()
            .map_or_else(|| self.project.clone(), |name| format!("{}/{name}", self.project))
    }
}

#[derive(Args)]
pub struct Rename {
    /// The project, such as mail, or the environment, such as mail/stage
    #[arg(value_name = "PROJECT[/ENV]")]
    old: Place,
    /// Its new name
    #[arg(value_name = "NAME")]
    new: Place,
    /// Rename even if other policies treat the old and the new path differently
    #[arg(long)]
    force: bool,
    /// Check the rename, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args)]
pub struct Release {
    /// The old name, such as mail or email/stage
    #[arg(value_name = "PROJECT[/ENV]")]
    old: Place,
    /// Release the name even if that breaks references
    #[arg(long)]
    force: bool,
}

pub async fn rename(args: Rename, client: &Client) -> Result<Report, Failure> {
    let Rename { old, new, force, dry_run } = args;
    let to = match new.environment {
        None => new.project,
        Some(name) if old.environment.is_some() && new.project == old.project => name,
        Some(_) => {
            return Err(Failure::usage(
                "a rename stays in its project: give only the new name, without a slash",
            ));
        }
    };

    let request = |dry_run| {
        let body = RenameRequest { to: to.clone(), environment: old.environment.clone(), force, dry_run };
        Request::post(format!("{API}/{}/rename", old.project), body.to_body()).long_running()
    };
    // The response comes from the rename's last step, which can no longer tell whose access changes. A dry run
    // therefore collects the warnings about changed access first.
    let access_changes = if force && !dry_run { Some(send(client, request(true)).await?) } else { None };
    let answer = send(client, request(dry_run)).await?;

    let project = ProjectSummary::from_json(answer.data())?;
    let previous = previous_place(&project, old.environment.is_some().then_some(to.as_str()));
    let new =
        Place { project: cell(&project.name), environment: old.environment.is_some().then_some(to) }.shown();
    let old = old.shown();
    let old = match previous {
        Some(place) if old != new => place.shown(),
        _ => old,
    };

    let shown = if old == new {
        format!("{new} has that name already\n")
    } else if dry_run {
        format!("Nothing was changed. {old} can be renamed to {new}\n")
    } else {
        format!(
            "Success! Renamed {old} to {new}. Its secrets are in {}{new}/\n\
             Do not clean up the old folder: it lists these same secrets, not copies.\n\
             The old name keeps working. When nothing uses it any more: conclave project release-name {old}\n",
            cell(&project.mount)
        )
    };

    let mut report = report(&answer, shown);
    for warning in access_changes.iter().flat_map(|dry_run| dry_run.warnings()) {
        report.warn(warning);
    }
    Ok(report)
}

/// Returns the name from before the last rename. It differs from the typed name if the user has typed a name
/// that an earlier rename had already replaced.
fn previous_place(project: &ProjectSummary, environment: Option<&str>) -> Option<Place> {
    let Some(name) = environment else {
        return Some(Place { project: cell(project.former_names.last()?), environment: None });
    };
    let renamed = project.environments.iter().find(|one| one.name == name)?;
    Some(Place { project: cell(&project.name), environment: Some(cell(renamed.former_names.last()?)) })
}

pub async fn release(Release { old, force }: Release, client: &Client) -> Result<Report, Failure> {
    let name = old.environment.as_ref().unwrap_or(&old.project).clone();
    let request = ReleaseNameRequest { name, environment: old.environment.is_some(), force };
    let answer =
        send(client, Request::post(format!("{API}/{}/release-name", old.project), request.to_body())).await?;
    Ok(report(&answer, format!("Success! The name {} no longer works\n", old.shown())))
}

/// Returns each former name of the project and of its environments with the present name, as cells of a
/// table.
pub fn former_names(project: &ProjectSummary) -> impl Iterator<Item = [String; 2]> {
    let own = project.former_names.iter().map(|former| [former, &project.name].map(cell));
    let folder = |name: &String| cell(&format!("{}/{name}", project.name));
    own.chain(
        project
            .environments
            .iter()
            .flat_map(move |one| one.former_names.iter().map(move |former| [former, &one.name].map(folder))),
    )
}
