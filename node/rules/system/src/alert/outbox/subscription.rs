//! The projects whose changes a receiver gets, with the topic `changes`.

use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

/// Maximum number of projects and environments that one receiver names.
const SELECTIONS_MAX: usize = 64;

/// Which changes of projects a receiver gets. It is stored only since storage format 10.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// An empty list selects all projects.
    pub selections: Vec<Selection>,
    /// When the selections were made. The receiver gets no earlier change.
    pub since_ms: u64,
}

/// A project, or one of its environments. Both have their fixed names, which no rename changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Selection {
    pub project: String,
    pub environment: Option<String>,
}

/// What receivers need from projects. The caller supplies this, because this crate does not know projects.
#[derive(Clone, Copy)]
pub struct Projects {
    /// Parses `PROJECT[/ENV]`.
    pub parse: fn(&Context<'_>, &str) -> Result<Selection, Error>,
    pub show: fn(&Context<'_>, &Selection) -> Result<String, Error>,
    /// Notes the present values of the environments that the receiver with this name has newly selected.
    pub note_values: fn(&mut Context<'_>, &mut Txn, &str, &Subscription) -> Result<(), Error>,
}

impl Subscription {
    /// Returns the subscription to the projects and environments that `typed` names. If `typed` is `None`, returns
    /// `before`, or else a subscription to all projects.
    pub(super) fn configured(
        ctx: &Context<'_>,
        projects: Projects,
        before: Option<Self>,
        typed: Option<Vec<String>>,
    ) -> Result<Self, Error> {
        let Some(typed) = typed else {
            return Ok(before.unwrap_or(Self { selections: Vec::new(), since_ms: ctx.now_ms }));
        };
        if typed.len() > SELECTIONS_MAX {
            return Err(Error::invalid(format!(
                "projects has at most {SELECTIONS_MAX} names: leave it empty to select all"
            )));
        }

        let mut selections =
            typed.iter().map(|name| (projects.parse)(ctx, name)).collect::<Result<Vec<_>, _>>()?;
        selections.sort();
        selections.dedup();
        let unchanged = before.filter(|before| before.selections == selections);
        Ok(unchanged.unwrap_or(Self { selections, since_ms: ctx.now_ms }))
    }

    /// Whether an environment is selected, or with `None`, the project as a whole.
    pub fn selects(&self, project: &str, environment: Option<&str>) -> bool {
        let covers = |selection: &Selection| {
            selection.project == project
                && (selection.environment.is_none() || selection.environment.as_deref() == environment)
        };
        self.selections.is_empty() || self.selections.iter().any(covers)
    }

    /// Whether only single environments are selected, and no whole project.
    pub(super) fn names_only_environments(&self) -> bool {
        !self.selections.is_empty() && self.selections.iter().all(|selection| selection.environment.is_some())
    }

    /// Whether any part of a project is selected.
    pub fn concerns(&self, project: &str) -> bool {
        self.selections.is_empty() || self.selections.iter().any(|selection| selection.project == project)
    }
}
