//! The result of a command: as a table, as JSON or YAML, and by field.

use conclave_client::Answer;
use conclave_proto::wire::WARNING_STALE;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::{env_file, yaml};
use serde_json::{Map, Value, json};

use super::envelope::{envelope, pretty};
use super::{Format, table, value};

/// A command's result. The type has no `Debug`, because many reports hold secrets.
pub struct Report {
    table: String,
    json: String,
    /// Whether `json` holds a text that is the same in every format, even if it looks like JSON.
    is_text: bool,
    fields: Map<String, Value>,
    /// The fields of a secret that was read, for the format `env`.
    secret: Option<Map<String, Value>>,
    warnings: Vec<String>,
    hints: Vec<String>,
    code: u8,
}

impl Report {
    pub fn new(table: impl Into<String>, json: &Value) -> Self {
        Self {
            table: table.into(),
            json: pretty(json),
            is_text: false,
            fields: json.as_object().cloned().unwrap_or_default(),
            secret: None,
            warnings: Vec::new(),
            hints: Vec::new(),
            code: 0,
        }
    }

    /// Reports the success message of a command that has no other output.
    pub fn done(message: impl Into<String>) -> Self {
        Self::new(message.into() + "\n", &json!({}))
    }

    /// Reports a text that is printed the same in every format.
    pub fn text(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { json: text.trim_end_matches('\n').to_owned(), is_text: true, ..Self::new(text, &Value::Null) }
    }

    /// Returns a report that prints nothing.
    pub fn silent() -> Self {
        Self { json: String::new(), ..Self::new("", &Value::Null) }
    }

    /// Reports a response. The formats JSON and YAML print its whole envelope, and the table format prints `table`.
    pub fn answer(answer: &Answer, table: impl Into<String>) -> Self {
        Self {
            table: table.into(),
            json: envelope(answer.body()),
            is_text: false,
            fields: answer.data().as_object().cloned().unwrap_or_default(),
            secret: None,
            warnings: answer.warnings().into_iter().map(str::to_owned).collect(),
            hints: Vec::new(),
            code: 0,
        }
    }

    /// Reports the names in the response to a list request. All warnings are dropped, except the one about a stale read.
    pub fn names(answer: &Answer) -> Self {
        let names = answer.keys();
        let stale = answer.warnings().into_iter().filter(|warning| warning.starts_with(WARNING_STALE));
        let warnings = stale.map(str::to_owned).collect();
        Self { fields: Map::new(), warnings, ..Self::new(table::names(names.iter().copied()), &json!(names)) }
    }

    /// Sets the fields that `--field` chooses from. By default they are the fields of the data.
    #[must_use]
    pub fn with_fields(mut self, fields: Map<String, Value>) -> Self {
        self.fields = fields;
        self
    }

    /// Sets the fields for the format `env`.
    #[must_use]
    pub fn with_secret(mut self, secret: &Map<String, Value>) -> Self {
        self.secret = Some(secret.clone());
        self
    }

    /// Prepends `text` to the table.
    pub fn lead(&mut self, text: &str) {
        self.table.insert_str(0, text);
    }

    /// Adds a warning, which is printed to standard error.
    pub fn warn(&mut self, message: impl Into<String>) {
        self.warnings.push(message.into());
    }

    /// Adds a line that says what can be done next. It is printed to standard error, since scripts parse the output.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    pub fn table(&self) -> &str {
        &self.table
    }

    pub fn fields(&self) -> &Map<String, Value> {
        &self.fields
    }

    pub fn hints(&self) -> &[String] {
        &self.hints
    }

    #[must_use]
    pub fn with_code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    pub fn code(&self) -> u8 {
        self.code
    }

    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns a warning if the format `env` prints a value that programs do not all read the same way.
    pub fn format_warning(&self, format: Format, field: Option<&str>) -> Option<String> {
        match (field, format) {
            (None, Format::Env) => env_file::portability_warning(self.secret.as_ref()?),
            _ => None,
        }
    }

    /// Returns the text for standard output. A field has no trailing newline, so that it can be piped unchanged.
    pub fn render(&self, format: Format, field: Option<&str>) -> Result<String, Failure> {
        match (field, format) {
            (None, Format::Table) => Ok(self.table.clone()),
            (None, Format::Env) => match &self.secret {
                Some(fields) => env_file::print(fields),
                None => Err(Failure::refused(
                    "no fields to print: the version is deleted, or the response is wrapped",
                )),
            },
            (None, Format::Json | Format::Yaml) if self.json.is_empty() => Ok(String::new()),
            (None, Format::Yaml) if !self.is_text => match serde_json::from_str(&self.json) {
                Ok(result) => Ok(yaml::write(&result) + "\n"),
                Err(_) => Err(Failure::local("the result is nested too deeply for YAML: use -format=json")),
            },
            (None, Format::Json | Format::Yaml) => Ok(format!("{}\n", self.json)),
            (Some(name), _) => {
                let found = self.fields.get(name).filter(|found| !found.is_null());
                let found = found
                    .ok_or_else(|| Failure::local(format!("Field \"{name}\" not present in the answer")))?;
                Ok(match format {
                    Format::Json => pretty(found),
                    // YAML ends with a newline, as in Vault. Otherwise a value of several lines would lose its own
                    // last newline when it is parsed.
                    Format::Yaml => yaml::write(found) + "\n",
                    Format::Table | Format::Env => value::plain(found),
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        Report::new("table\n", &json!({"text": "a\nb", "map": {"k": 1}, "nothing": null}))
    }

    #[test]
    fn a_field_is_printed_as_it_is() {
        assert_eq!(report().render(Format::Table, Some("text")).unwrap(), "a\nb");
        assert_eq!(report().render(Format::Table, Some("map")).unwrap(), "map[k:1]");
        assert_eq!(report().render(Format::Json, Some("text")).unwrap(), "\"a\\nb\"");
        assert_eq!(report().render(Format::Json, Some("map")).unwrap(), "{\n  \"k\": 1\n}");
    }

    #[test]
    fn yaml_has_the_data_of_json_and_leaves_texts_alone() {
        let yaml = |report: Report, field| report.render(Format::Yaml, field).unwrap();
        assert_eq!(yaml(report(), None), "map:\n  k: 1\nnothing: null\ntext: |-\n  a\n  b\n");
        assert_eq!(yaml(report(), Some("map")), "k: 1\n");
        assert_eq!(yaml(Report::text("{\"path\": {}}"), None), "{\"path\": {}}\n");
        assert_eq!(yaml(Report::silent(), None), "");
    }

    #[test]
    fn a_missing_field_is_an_error() {
        for name in ["nothing", "other"] {
            let failure = report().render(Format::Table, Some(name)).unwrap_err();
            assert_eq!(failure.code(), 1);
            assert!(failure.to_string().contains(name));
        }
    }

    #[test]
    fn without_data_json_is_still_json() {
        assert_eq!(Report::done("Success!").render(Format::Json, None).unwrap(), "{}\n");
        assert_eq!(Report::done("Success!").render(Format::Table, None).unwrap(), "Success!\n");
    }
}
