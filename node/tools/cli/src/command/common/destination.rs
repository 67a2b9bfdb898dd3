//! Chooses the environment for a file, and keeps production's values and the others apart.

use conclave_api::teams::{ProjectEnvironment, ProjectList, ProjectSummary};
use conclave_client::{Client, Request};
use conclave_scan::file_name::{FileName, Selection};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;

use crate::command::project::api::summary_request;
use crate::command::project::setup::has_name;
use crate::terminal::printable;

/// All that tells which environment a file is for.
pub struct Provenance {
    pub shown: String,
    pub name: FileName,
    /// The exporting program's name for the environment that the file was made from.
    pub origin: Option<String>,
    /// This also holds if the folder is the working directory. It only leads to a refusal, and selects no environment.
    is_in_production_folder: bool,
}

impl Provenance {
    /// `-` is standard input.
    pub fn of(path: &str) -> Self {
        let name = FileName::of_path(path);
        if path == "-" {
            return Self {
                shown: "standard input".to_owned(),
                name,
                origin: None,
                is_in_production_folder: false,
            };
        }

        let whole = std::path::absolute(path).unwrap_or_default();
        let is_in_production_folder =
            FileName::of_path(&whole.to_string_lossy()).is_production() == Some(true);
        Self { shown: path.to_owned(), name, origin: None, is_in_production_folder }
    }

    pub fn fault(&self, reason: &str) -> Failure {
        Failure::usage(format!("{}: {reason}", self.shown))
    }
}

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
        Destination::Secret(path) => Environments::around(client, path).await?,
        Destination::Environment { project, name } => {
            (Environments::of_project(client, project).await?, name.to_owned())
        }
    };
    files.iter().try_for_each(|file| environments.check(file, &name))
}

/// The environments of a project. The list is empty if the caller may not see the project, as a service may not. A
/// destination is then judged by its name.
#[derive(Default)]
pub struct Environments(Vec<ProjectEnvironment>);

impl Environments {
    pub async fn of_project(client: &Client, project: &str) -> Result<Self, Failure> {
        let summary = read_if_visible::<ProjectSummary>(client, summary_request(project)).await?;
        Ok(Self(summary.map(|summary| summary.environments).unwrap_or_default()))
    }

    /// Returns the environments of the project that the secret at `path` belongs to, and the name of the secret's own.
    /// For a secret outside the caller's projects, the path stands for that name.
    pub async fn around(client: &Client, path: &str) -> Result<(Self, String), Failure> {
        let list = read_if_visible::<ProjectList>(client, Request::get("sys/projects")).await?;
        for project in list.into_iter().flat_map(|list| list.projects.key_info.into_values()) {
            let Some(below) = path.strip_prefix(&format!("{}/", project.mount.trim_matches('/'))) else {
                continue;
            };
            if let [name, environment, ..] = Vec::from_iter(below.split('/'))[..]
                && has_name(&project.name, &project.former_names, name)
            {
                return Ok((Self(project.environments), environment.to_owned()));
            }
        }
        Ok((Self::default(), path.to_owned()))
    }

    /// Returns the environment that the file is named for, or else `usual`.
    pub fn choose(&self, file: &Provenance, usual: &str) -> Result<String, Failure> {
        let names = Vec::from_iter(self.0.iter().map(|one| one.name.as_str()));
        match file.name.select(&names) {
            Selection::Nothing => Ok(usual.to_owned()),
            Selection::One(name) => Ok(name.to_owned()),
            Selection::Doubtful => Err(file.fault(
                "its name fits several environments, or is that of an old copy. Choose its environment with -env=NAME",
            )),
        }
    }

    /// Refuses a production file for another kind of environment, and any other kind of file for production.
    pub fn check(&self, file: &Provenance, destination: &str) -> Result<(), Failure> {
        let known = self.0.iter().find(|one| has_name(&one.name, &one.former_names, destination));
        let is_production =
            known.map(|one| one.production).or_else(|| FileName::new(destination).is_production());
        let Some(is_production) = is_production else { return Ok(()) };

        let refuse = |problem: String| {
            let fitting = self.0.iter().filter(|one| one.production != is_production);
            let names = Vec::from_iter(fitting.map(|one| one.name.as_str())).join(" or ");
            let advice = if names.is_empty() {
                "Name another place".to_owned()
            } else {
                format!("Choose the environment {names}")
            };
            Err(file.fault(&format!(
                "{problem}, so nothing was changed. {advice}. To write it there anyway, add -force"
            )))
        };
        if is_production && file.name.is_template() {
            return refuse(format!("it is a template with placeholders, and {destination} is production"));
        }

        let contradiction = if is_production {
            format!("it is not for production, but {destination} is production")
        } else {
            format!("it is for production, but {destination} is not production")
        };
        let by_origin =
            file.origin.as_ref().and_then(|origin| self.is_for_production(&FileName::new(origin)));
        if let Some(origin) = &file.origin
            && by_origin == Some(!is_production)
        {
            return refuse(format!("as an export of {} {contradiction}", printable(origin)));
        }

        // Vercel writes the export of any environment to `.env.local`.
        let is_production_export = by_origin == Some(true);
        match self.is_for_production(&file.name) {
            Some(by_name) if by_name != is_production && !is_production_export => {
                refuse(format!("by its name {contradiction}"))
            }
            None if file.is_in_production_folder && !is_production => {
                refuse(format!("by its folder {contradiction}"))
            }
            _ => Ok(()),
        }
    }

    /// Whether a name is that of production. The project's own settings count before the usual meaning of a word.
    fn is_for_production(&self, name: &FileName) -> Option<bool> {
        let mentioned = Vec::from_iter(self.0.iter().filter(|one| name.mentions(&one.name)));
        if mentioned.is_empty() {
            return name.is_production();
        }

        // `.env.production.local` is for production, also if the project only has an environment `local`.
        let has_the_word = |one: &&ProjectEnvironment| FileName::new(&one.name).is_production() == Some(true);
        let has_further_word = name.is_production() == Some(true) && !mentioned.iter().any(has_the_word);
        Some(has_further_word || mentioned.iter().any(|one| one.production))
    }
}

/// Returns `None` if the server does not have the item, or does not show it to the caller.
async fn read_if_visible<T: Response>(client: &Client, request: Request) -> Result<Option<T>, Failure> {
    match client.send(request).await {
        Ok(answer) => Ok(Some(T::from_json(answer.data())?)),
        Err(error) if error.is_denied() || error.is_missing() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
