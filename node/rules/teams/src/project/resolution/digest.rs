//! The keyed digest of an environment's keys and values.

use conclave_kernel::Barrier;
use conclave_proto::variable;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::project::{Environment, Project};

/// Builds a digest that depends neither on the order of the keys nor on the secrets that have them.
pub(super) struct Digest<'a> {
    barrier: &'a Barrier,
    /// Sets the environment apart from all others. Otherwise a writer of one could test guesses at the values of another.
    scope: String,
    entries: Vec<String>,
}

impl<'a> Digest<'a> {
    pub fn of_environment(barrier: &'a Barrier, project: &Project, environment: &Environment) -> Self {
        let scope = format!("environment {} {}", project.id, environment.fixed_name());
        Self { barrier, scope, entries: Vec::new() }
    }

    pub fn of_folder(barrier: &'a Barrier, path: &str) -> Self {
        Self { barrier, scope: format!("folder {path}"), entries: Vec::new() }
    }

    pub fn add(&mut self, fields: &Value) {
        for (key, value) in fields.as_object().into_iter().flatten() {
            let text = Zeroizing::new(variable::text(value));
            self.entries.push(self.barrier.content_digest([key.as_str(), text.as_str()]));
        }
    }

    pub fn finish(mut self) -> String {
        self.entries.sort_unstable();
        self.barrier.content_digest(std::iter::once(&self.scope).chain(&self.entries).map(String::as_str))
    }
}
