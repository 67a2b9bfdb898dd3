//! Turns the fields of secrets into the variables of a command.

use conclave_proto::key_name;
use conclave_toolkit::env_file::EnvFile;
use conclave_toolkit::environment::{find_key, is_alike};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::variable_text;
use serde_json::{Map, Value};

use super::files::FileKey;
use super::fitting::Fitting;
use super::notices;
use super::selection::Selection;

/// Names and values. A variable that gets the path of a file has the file's content here.
pub type Variables = Vec<(String, String)>;

/// What the user has asked for.
pub struct Wishes<'a> {
    /// The file of `-env-file`, which lists the names and defaults of the variables.
    pub template: Option<&'a EnvFile>,
    pub overrides: &'a Map<String, Value>,
    pub selection: &'a Selection,
    pub files: &'a [FileKey],
}

impl Wishes<'_> {
    /// Returns the variables for the command. `running` has those of the command that runs now, if any.
    pub fn variables(
        &self,
        fields: &Map<String, Value>,
        fitting: &mut Fitting<'_>,
        running: &[(String, String)],
    ) -> Result<Variables, Failure> {
        let is_named = |name: &str| {
            self.overrides.contains_key(name)
                || self.is_file(name)
                || self.template.is_some_and(|template| template.values.contains_key(name))
        };
        let mut variables = self.candidates(fields)?;
        let mut warnings = self.selection.narrow(&mut variables, is_named)?;
        warnings.extend(self.selection.remove_loader_variables(&mut variables, is_named));

        // A file can hold what a variable cannot, so the files are added after that check.
        let mut variables = fitting.fit(variables, running, warnings)?;
        for FileKey { variable, key } in self.files {
            let value = self.overrides.get(key).or_else(|| find_key(fields, key)).ok_or_else(|| {
                Failure::refused(format!(
                    "there is no key {}, which -file names. To see the keys: conclave keys",
                    key_name::shown(key)
                ))
            })?;
            variables.push((variable.clone(), variable_text(value)));
        }
        Ok(variables)
    }

    /// Returns the fields, or those that the template names, together with the overrides. Files are left out.
    fn candidates(&self, fields: &Map<String, Value>) -> Result<Variables, Failure> {
        let mut variables = Vec::new();
        let mut missing = Vec::new();
        match self.template {
            None => variables.extend(fields.iter().map(|(name, value)| (name.clone(), variable_text(value)))),
            Some(template) => {
                for (name, default) in &template.values {
                    let default = variable_text(default);
                    match find_key(fields, name) {
                        Some(value) => variables.push((name.clone(), variable_text(value))),
                        // A variable that is set already is not replaced by a default.
                        None if std::env::var_os(name).is_some() => {}
                        None if default.is_empty() && !template.optional.contains(name) => {
                            missing.push(name.as_str())
                        }
                        None => variables.push((name.clone(), default)),
                    }
                }
            }
        }

        missing.retain(|name| self.is_expected(name));
        if !missing.is_empty() {
            return Err(Failure::refused(format!(
                "no value for {}: set it with 'conclave set KEY' or 'conclave kv patch PATH KEY=VALUE', or add a default to the file (NAME=\"\" for an empty one)",
                missing.join(", ")
            )));
        }

        variables.retain(|(name, _)| !self.overrides.contains_key(name));
        variables.extend(self.overrides.iter().map(|(name, value)| (name.clone(), variable_text(value))));
        variables.retain(|(name, _)| !self.is_file(name));
        Ok(variables)
    }

    /// Whether `-file` has this name as its variable or its key.
    fn is_file(&self, name: &str) -> bool {
        self.files.iter().any(|file| file.variable == name || is_alike(&file.key, name))
    }

    /// Whether a variable that the template names should come from a secret.
    fn is_expected(&self, name: &str) -> bool {
        self.selection.includes(name) && !self.overrides.contains_key(name) && !self.is_file(name)
    }

    /// Prints a notice about the variables that fall back to a non-empty default from the template.
    pub fn name_defaults(&self, fields: &Map<String, Value>) {
        let Some(template) = self.template else { return };
        let is_missing = |name: &str| {
            self.is_expected(name) && find_key(fields, name).is_none() && std::env::var_os(name).is_none()
        };
        let used =
            template.values.iter().filter(|(name, default)| default.as_str() != Some("") && is_missing(name));
        notices::name_defaults(template, &used.map(|(name, _)| name.as_str()).collect::<Vec<_>>());
    }
}

#[cfg(test)]
mod tests {
    use conclave_toolkit::env_file;
    use serde_json::json;

    use super::*;

    #[test]
    fn variables_are_those_of_the_file_with_the_secrets_values() {
        let fields = json!({"DB_URL": "u", "api-key": "k", "port": 5432, "a": "1", "A": "2", "other": "x"});
        let named = |file: &str| {
            let template = env_file::parse(file).unwrap();
            let wishes = Wishes {
                template: Some(&template),
                overrides: &Map::new(),
                selection: &Selection::default(),
                files: &[],
            };
            wishes.candidates(fields.as_object().unwrap())
        };
        let expected = [("DB_URL", "u"), ("API_KEY", "k"), ("PORT", "5432"), ("LEVEL", "info"), ("a", "1")];
        let expected: Vec<_> = expected.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mut found = named("DB_URL=\nAPI_KEY=\nPORT=1\nLEVEL=info\na=\n").unwrap();
        found.sort_by_key(|(name, _)| expected.iter().position(|(known, _)| known == name));
        assert_eq!(found, expected);
        assert_eq!(named("NOT_THERE=\"\"\n").unwrap(), [("NOT_THERE".to_owned(), String::new())]);
        let failure = named("DB_URL=\nNOT_THERE_A=\nNOT_THERE_B=\n").unwrap_err().to_string();
        assert!(failure.starts_with("no value for NOT_THERE_A, NOT_THERE_B:"), "{failure}");
    }
}
