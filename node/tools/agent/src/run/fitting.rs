//! Leaves out the keys that cannot be environment variables, so that such a key does not prevent a command's start.

use std::collections::BTreeSet;

use conclave_proto::variable;
use conclave_toolkit::env_file::EnvFile;
use conclave_toolkit::failure::Failure;

use crate::environment;

/// Decides which variables a command gets, and warns once of each key that does not fit.
pub struct Fitting<'a> {
    template: Option<&'a EnvFile>,
    /// The warnings about the previous values, which are not printed again.
    warnings: BTreeSet<String>,
}

impl<'a> Fitting<'a> {
    pub fn new(template: Option<&'a EnvFile>) -> Self {
        Self { template, warnings: BTreeSet::new() }
    }

    /// Returns the variables that fit into an environment. `running` has the variables of the command that runs
    /// now, if any. If a key no longer fits, the command keeps its earlier value, so that it still gets the other changes.
    /// `notes` are further warnings about the variables.
    pub fn fit(
        &mut self,
        mut variables: Vec<(String, String)>,
        running: &[(String, String)],
        notes: Vec<String>,
    ) -> Result<Vec<(String, String)>, Failure> {
        let mut warnings = BTreeSet::from_iter(notes);
        // A marker is not refused outright, because a rotation leaves one in the key for the previous value.
        for (name, value) in std::mem::take(&mut variables) {
            match variable::describe_erased(&name, &value) {
                None => variables.push((name, value)),
                Some(problem) if self.is_required(&name) => {
                    return Err(Failure::refused(format!("{problem}. The file of -env-file requires it")));
                }
                Some(problem) => _ = warnings.insert(format!("{problem}. It is left out")),
            }
        }
        for (name, problem) in environment::unfit(&variables, |name| self.is_required(name)) {
            let Some(at) = variables.iter().position(|(own, _)| *own == name) else { continue };
            let outcome = match running.iter().find(|(own, _)| *own == name) {
                Some(earlier) => {
                    variables[at].clone_from(earlier);
                    "The command keeps its earlier value"
                }
                None if self.is_required(&name) => {
                    return Err(Failure::refused(format!(
                        "{problem}, and -env-file requires it. To give it as a file, use -file"
                    )));
                }
                None => {
                    variables.remove(at);
                    "It is left out. To give it as a file, use -file"
                }
            };
            warnings.insert(format!("{problem}. {outcome}"));
        }
        environment::check(&variables)?;

        for warning in warnings.difference(&self.warnings) {
            eprintln!("Warning: {warning}");
        }
        self.warnings = warnings;
        Ok(variables)
    }

    /// Whether the file of `-env-file` names the variable, and gives it no default.
    fn is_required(&self, name: &str) -> bool {
        self.template.is_some_and(|template| {
            let has_no_default = template.values.get(name).is_some_and(|default| default == "");
            has_no_default && !template.optional.contains(name)
        })
    }
}

#[cfg(test)]
mod tests {
    use conclave_toolkit::env_file;

    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn what_cannot_be_a_variable_is_left_out_and_named_without_its_value() {
        let long = "canary".repeat(400_000);
        for unfit in [("a", long.as_str()), ("a", "canary\0"), ("a=b", "canary"), ("", "canary")] {
            let mut fitting = Fitting::new(None);
            assert_eq!(
                fitting.fit(pairs(&[unfit, ("b", "1")]), &[], Vec::new()).unwrap(),
                pairs(&[("b", "1")])
            );
            assert!(!fitting.warnings.first().unwrap().contains("canary"));
        }
    }

    #[test]
    fn a_required_key_stops_the_start_and_a_running_command_keeps_its_value() {
        let template = env_file::parse("a=\nb=\n").unwrap();
        let mut fitting = Fitting::new(Some(&template));
        let new = pairs(&[("a", "\0"), ("b", "2")]);
        assert!(fitting.fit(new.clone(), &[], Vec::new()).is_err());
        assert_eq!(
            fitting.fit(new, &pairs(&[("a", "1"), ("b", "1")]), Vec::new()).unwrap(),
            pairs(&[("a", "1"), ("b", "2")])
        );
    }
}
