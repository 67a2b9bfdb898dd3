//! The texts of a project's policies.
//!
//! Of all rules that match a path, only the most specific counts, and rules with the same pattern add up. All
//! policies therefore use the same patterns, so that a second role or temporary access never takes a right
//! away.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use conclave_access::policy::shared_key;
use conclave_api::teams::Role;
use conclave_api::token::TokenAccess;
use conclave_kernel::Error;
use conclave_schema::Choice as _;

use super::record::{Environment, Project};

/// Longest path of a mount or a shared secret, in bytes.
const PATH_BYTES_MAX: usize = 200;

/// Returns the texts of all of a project's policies, by name.
pub fn of(project: &Project) -> BTreeMap<String, String> {
    let roles = Role::ALL.iter().map(|&role| (project.role_name(role), of_role(project, role)));
    let readers =
        project.environments.iter().map(|one| (project.reader_policy(&one.name), of_reader(project, one)));
    let has_writer = |one: &&Environment| {
        project.services.iter().any(|service| service.writes && service.environment == one.name)
    };
    let written = project.environments.iter().filter(has_writer);
    let writers = written.map(|one| (project.writer_policy(&one.name), of_writer(project, one)));
    roles.chain(readers).chain(writers).collect()
}

/// Whether a policy's text contains a generated rule. Each generated rule is one line.
pub fn has_rule(text: &str, rule: &str) -> bool {
    text.lines().any(|line| line == rule)
}

/// Refuses a path that a policy would not match literally.
pub fn check_literal(path: &str) -> Result<(), Error> {
    let is_literal = |sign: char| sign.is_alphanumeric() || "/-_.@=:".contains(sign);
    if path.len() <= PATH_BYTES_MAX && path.chars().all(is_literal) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a project can only use paths of up to {PATH_BYTES_MAX} letters, digits and /-_.@=:"
    )))
}

fn of_role(project: &Project, role: Role) -> String {
    let mut rules = Rules::new(project);
    let own = project.path();
    let maintains = role == Role::Maintainer;

    for one in &project.environments {
        rules.allow_names(one);
        if maintains || !one.production {
            rules.allow_values(one);
        }
        if maintains || (role == Role::Developer && !one.production) {
            rules.allow_secrets(one, "data", "create update patch delete");
            rules.allow_secrets(one, "delete undelete", "update");
        }
        if maintains {
            rules.allow_secrets(one, "metadata", "create update patch delete");
            rules.allow_secrets(one, "destroy rotate confirm-rotation", "update");
            rules.allow_folder(&format!("sys/trash/restore/{}", project.mount), one, "update");
        }
    }

    rules.allow(format!("{}metadata/{}/", project.mount, project.name), "list");
    rules.allow("auth/+/second-factor", "read update");
    for (below, capabilities) in [
        ("", "read"),
        ("/changes", "update"),
        ("/requests", "read update"),
        ("/requests/+", "read"),
        ("/requests/+/cancel", "update"),
        ("/requests/+/values", "read"),
    ] {
        rules.allow(format!("{own}{below}"), capabilities);
    }

    if maintains {
        rules.allow(format!("{own}/*"), "read update delete");
        rules.allow(own, "update");
        // These routes filter their responses by the caller's other rights.
        rules.allow("sys/invitations", "read update");
        rules.allow("sys/invitations/*", "delete");
        rules.allow("sys/trash", "read");
    }
    rules.text()
}

/// Returns the policy that reads an environment and its previews. Services and temporary access use it.
fn of_reader(project: &Project, environment: &Environment) -> String {
    let mut rules = Rules::new(project);
    for one in with_previews(project, environment) {
        rules.allow_names(one);
        rules.allow_values(one);
        rules.allow_secrets(one, "consumers", "update");
    }

    if let Some(parent) = project.parent(environment) {
        if environment.preview.as_ref().is_some_and(|preview| preview.is_confined) {
            rules.allow_inheritance(parent);
        } else {
            rules.allow_names(parent);
            rules.allow_values(parent);
        }
        rules.allow_secrets(parent, "consumers", "update");
    }
    rules.text()
}

/// Returns the policy of an environment's narrow tokens. It exists only once such a token was made, so [`of`] lacks it.
pub fn of_token(project: &Project, environment: &Environment, access: TokenAccess) -> String {
    let mut rules = Rules::new(project);
    rules.allow("auth/token/lookup-self", "read");
    rules.allow("auth/token/revoke-self", "update");
    rules.allow_names(environment);
    if access == TokenAccess::Read {
        rules.allow_values(environment);
        if let Some(parent) = project.parent(environment) {
            rules.allow_inheritance(parent);
        }
    }
    rules.text()
}

fn of_writer(project: &Project, environment: &Environment) -> String {
    let mut rules = Rules::new(project);
    for one in with_previews(project, environment) {
        rules.allow_secrets(one, "data", "create update patch");
    }
    rules.allow(format!("{}/changes", project.path()), "update");
    rules.text()
}

/// Returns an environment and its previews. The environment's services serve the previews too, so that a
/// preview needs no credential of its own.
pub(crate) fn with_previews<'a>(
    project: &'a Project,
    environment: &'a Environment,
) -> impl Iterator<Item = &'a Environment> {
    let previews = project.environments.iter().filter(move |one| project.parent(one) == Some(environment));
    previews.chain([environment])
}

/// Collects the rules of one policy. Its methods take endpoints and capabilities as space-separated lists.
struct Rules<'a> {
    project: &'a Project,
    by_pattern: BTreeMap<String, BTreeSet<&'static str>>,
}

impl<'a> Rules<'a> {
    fn new(project: &'a Project) -> Self {
        let mut rules = Self { project, by_pattern: BTreeMap::new() };
        // These routes filter their responses by the caller's other rights. The `default` policy of an
        // earlier release does not allow them.
        for path in [
            "events/subscribe/*",
            "secrets/diff/*",
            "secrets/references/*",
            "secrets/report",
            "secrets/search",
        ] {
            rules.allow(format!("sys/{path}"), "read");
        }
        rules
    }

    fn allow(&mut self, pattern: impl Into<String>, capabilities: &'static str) {
        self.by_pattern.entry(pattern.into()).or_default().extend(capabilities.split(' '));
    }

    fn allow_folder(&mut self, prefix: &str, environment: &Environment, capabilities: &'static str) {
        let folder = [prefix, &self.project.folder(&environment.name)].concat();
        self.allow(format!("{folder}/*"), capabilities);
        self.allow(folder, capabilities);
    }

    fn allow_secrets(&mut self, environment: &Environment, endpoints: &str, capabilities: &'static str) {
        for endpoint in endpoints.split(' ') {
            self.allow_folder(&format!("{}{endpoint}/", self.project.mount), environment, capabilities);
        }
    }

    /// Allows listing an environment's secrets, and reading their metadata and key names, but not their values.
    fn allow_names(&mut self, environment: &Environment) {
        self.allow_secrets(environment, "metadata subkeys", "read");
        self.allow_secrets(environment, "metadata detailed-metadata", "list scan");
    }

    fn allow_values(&mut self, environment: &Environment) {
        self.allow_secrets(environment, "data", "read");
        self.allow_shares(environment);
    }

    /// Allows the keys that a preview inherits from `parent`, and nothing else of it.
    fn allow_inheritance(&mut self, parent: &Environment) {
        let secrets = shared_key::inheritance_rule_path(&format!("{}data/", self.project.mount));
        self.allow_folder(&secrets, parent, "read");
        self.allow_shares(parent);
    }

    fn allow_shares(&mut self, environment: &Environment) {
        for shared in &environment.shared {
            self.allow(shared.pattern(), "read");
        }
    }

    fn text(self) -> String {
        let name = &self.project.name;
        let mut text = format!("# Generated for the project {name}. To grant more, attach another policy.\n");
        for (pattern, capabilities) in self.by_pattern {
            let capabilities = Vec::from_iter(capabilities).join("\", \"");
            writeln!(text, "path \"{pattern}\" {{ capabilities = [\"{capabilities}\"] }}")
                .expect("writing to a String cannot fail");
        }
        text
    }
}
