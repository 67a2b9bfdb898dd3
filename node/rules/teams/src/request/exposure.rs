//! Says what a request does with the values that it decrypts, for the record of reads with temporary access.

use conclave_api::teams::ChangeRequest;
use conclave_kernel::{Context, Error, MountTable};
use serde_json::{Map, Value};

use crate::project::Project;
use crate::project::audience::Destination;
use crate::wanted_part::WantedPart;

/// Returns whether a request decrypts values only for the names of their keys, which all members may see, or to
/// find the targets of their references. `pattern` is the pattern of the request's route.
pub fn shows_no_values(table: &MountTable, pattern: &str, path: &str) -> bool {
    ["sys/secrets/search", "sys/policies/explain", "sys/access/who/{path}"].contains(&pattern)
        || table
            .resolve(path)
            .is_some_and(|(mount, rest)| mount.is_versioned() && rest.starts_with("subkeys/"))
}

/// A request that may copy secrets.
#[derive(Clone, Copy)]
pub enum Copying<'a> {
    CopyOrMove,
    Change { project: &'a str },
}

impl<'a> Copying<'a> {
    pub fn at(path: &'a str) -> Option<Self> {
        match path.split('/').collect::<Vec<_>>()[..] {
            ["sys", "secrets", "copy" | "move", ..] => Some(Self::CopyOrMove),
            ["sys", "projects", project, "changes", ..] => Some(Self::Change { project }),
            _ => None,
        }
    }

    /// Returns the path to which the request copies secrets, if it does. The path is taken from the request,
    /// since the response may be wrapped.
    pub fn target(self, ctx: &Context<'_>, body: &Map<String, Value>) -> Result<Option<String>, Error> {
        match self {
            Self::CopyOrMove => Ok(Some(Destination::parse(body)?.to).filter(|target| !target.is_empty())),
            Self::Change { project } => {
                let Some(project) = Project::find(ctx, project)?.map(|found| found.value) else {
                    return Ok(None);
                };
                let mut folders = Vec::new();
                for part in WantedPart::all(&ChangeRequest::parse(body)?)? {
                    if !part.from.is_empty() {
                        folders.push(format!("{}{}/", project.mount, project.folder(&part.environment)));
                    }
                }
                Ok(Some(folders.join(" and ")).filter(|target| !target.is_empty()))
            }
        }
    }
}
