//! Chooses the environment for a file, and keeps production's values and the others apart.

use conclave_api::teams::ProjectEnvironment;
use conclave_proto::key_name;
use conclave_scan::file_name::{FileName, Selection};

use crate::failure::Failure;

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
    /// Describes a file of which only the name is known.
    pub fn named(name: &str) -> Self {
        Self {
            shown: name.to_owned(),
            name: FileName::of_path(name),
            origin: None,
            is_in_production_folder: false,
        }
    }

    /// Describes a file on this machine. `-` is standard input.
    pub fn of(path: &str) -> Self {
        if path == "-" {
            return Self { shown: "standard input".to_owned(), ..Self::named(path) };
        }

        let whole = std::path::absolute(path).unwrap_or_default();
        let is_in_production_folder =
            FileName::of_path(&whole.to_string_lossy()).is_production() == Some(true);
        Self { is_in_production_folder, ..Self::named(path) }
    }

    pub fn fault(&self, reason: &str) -> Failure {
        Failure::usage(format!("{}: {reason}", self.shown))
    }
}

/// The environments of a project. The list is empty if the caller may not see the project, as a service may not. A
/// destination is then judged by its name.
#[derive(Default)]
pub struct Environments(pub Vec<ProjectEnvironment>);

impl Environments {
    /// Returns the environment that the file is named for, or else `usual`. Returns `None` if the name fits several
    /// environments, or is that of an old copy.
    pub fn choose(&self, file: &Provenance, usual: &str) -> Option<String> {
        let names = Vec::from_iter(self.0.iter().map(|one| one.name.as_str()));
        match file.name.select(&names) {
            Selection::Nothing => Some(usual.to_owned()),
            Selection::One(name) => Some(name.to_owned()),
            Selection::Doubtful => None,
        }
    }

    /// Refuses a production file for another kind of environment, and any other kind of file for production. The error
    /// is meant to follow the file's name.
    pub fn check(&self, file: &Provenance, destination: &str) -> Result<(), String> {
        let known = self
            .0
            .iter()
            .find(|one| one.name == destination || one.former_names.iter().any(|name| name == destination));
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
            Err(format!("{problem}, so nothing was changed. {advice}"))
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
            return refuse(format!("as an export of {} {contradiction}", key_name::visible(origin)));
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
