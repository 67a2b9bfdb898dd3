//! One problem that `sys/doctor` reports, with its remedy.

use serde::{Deserialize, Serialize};

use crate::time::time_text;

#[derive(Clone, Serialize, Deserialize)]
pub struct Finding {
    /// A stable identifier, by which scripts can filter out this kind of finding.
    pub code: String,
    pub problem: String,
    /// The affected nodes. Empty if the finding is about the whole cluster.
    pub nodes: Vec<String>,
    pub remedy: String,
    /// The remedy as shell commands. A word in capitals is a placeholder for the operator to fill in.
    pub commands: Vec<String>,
    /// API paths of the objects that the finding names. Only a caller who may list all of them gets the
    /// finding.
    #[serde(skip)]
    pub objects: Vec<String>,
    /// When the problem takes effect, if that is known. Messages to receivers list the findings in this order.
    #[serde(skip)]
    pub due_ms: Option<u64>,
}

impl Finding {
    pub fn new(code: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            code: code.to_owned(),
            problem: problem.into(),
            nodes: Vec::new(),
            remedy: remedy.into(),
            commands: Vec::new(),
            objects: Vec::new(),
            due_ms: None,
        }
    }

    #[must_use]
    pub fn about(mut self, path: impl Into<String>) -> Self {
        self.objects.push(path.into());
        self
    }

    #[must_use]
    pub fn with_command(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }
}

/// Formats a time without its fraction of a second.
pub fn shown(time_ms: u64) -> String {
    time_text(time_ms / 1_000 * 1_000)
}
