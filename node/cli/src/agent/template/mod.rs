//! Renders templates in Go's syntax with the functions of Vault Agent.
//!
//! A template names the secrets that it needs by using them. So it is rendered again and again, each time with the secrets that it
//! missed before, until it misses none.

mod functions;
mod nested;
mod plain;
mod scratch;
mod sockaddr;
mod sprig;
mod timestamp;
mod value;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use gotmpl::{MissingKey, TemplateError, Value};
use parking_lot::Mutex;

use self::nested::Nested;
use super::config::{Content, Destination};

pub use self::functions::secret;
pub use self::value::Found;

/// Largest output of a template, in bytes.
const OUTPUT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Turns of loops in one template.
const TURNS_MAX: u64 = 1_000_000;

/// What a template asks the cluster for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// The path may have a query, such as `?version=2`.
    Read {
        path: String,
    },
    List {
        path: String,
    },
    /// A request that makes something, such as a token.
    Write {
        path: String,
        fields: BTreeMap<String, String>,
    },
    /// `file` may have the certificate from before.
    Certificate {
        path: String,
        fields: BTreeMap<String, String>,
        file: Option<PathBuf>,
    },
}

impl Question {
    pub fn only_reads(&self) -> bool {
        matches!(self, Self::Read { .. } | Self::List { .. })
    }
}

/// The secrets that are known; `None`: there is no such secret.
pub type Known = BTreeMap<Question, Option<Found>>;

/// What a template has for a file besides its own, by `writeToFile`.
pub struct Written {
    pub destination: Destination,
    /// To what is written to this file before it.
    pub is_added: bool,
    pub content: String,
}

pub struct Product {
    pub content: String,
    pub written: Vec<Written>,
}

pub enum Rendered {
    Done(Product),
    /// A file that it reads cannot be read, and may come later.
    Unreadable(String),
    /// These must be read first.
    Missing(BTreeSet<Question>),
    /// The error message names no value.
    Failed(String),
}

/// Stops at the first byte beyond the limit.
struct Output(Vec<u8>);

impl std::io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(std::io::Error::other(format!("it prints more than {OUTPUT_BYTES_MAX} bytes")));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// # Errors
/// The template is malformed, or uses a function that there is not.
pub fn check(content: &Content) -> Result<(), String> {
    match render(content, &Arc::default()) {
        Rendered::Failed(why) => Err(why),
        Rendered::Done(_) | Rendered::Unreadable(_) | Rendered::Missing(_) => Ok(()),
    }
}

pub fn render(content: &Content, known: &Arc<Known>) -> Rendered {
    let missing = Arc::new(Mutex::new(BTreeSet::new()));
    let written = Arc::new(Mutex::new(Vec::new()));
    let nested = Arc::new(Nested::default());
    let (left, right) = &content.delimiters;
    let template = gotmpl::Template::new(&content.name)
        .delims(left, right)
        .max_range_iters(TURNS_MAX)
        .missing_key(if content.needs_all_keys { MissingKey::Error } else { MissingKey::ZeroValue })
        .funcs(functions::all(content, known, &missing, &written, &nested));
    let mut output = Output(Vec::new());
    let done = template.parse(&content.text).and_then(|template| {
        let template = Arc::new(scratch::rename_calls(template));
        nested.within(&template);
        // One of only white space is not kept under its name.
        match template.lookup(&content.name) {
            Some(_) => template.execute_template(&mut output, &content.name, &Value::Nil),
            None => template.execute(&mut output, &Value::Nil),
        }
    });
    let missing = std::mem::take(&mut *missing.lock());
    match done {
        // What fails for want of a secret may not fail once it is there.
        _ if !missing.is_empty() => Rendered::Missing(missing),
        Ok(()) => match String::from_utf8(output.0) {
            Ok(content) => Rendered::Done(Product { content, written: std::mem::take(&mut *written.lock()) }),
            Err(_) => Rendered::Failed("it prints something that is no text".to_owned()),
        },
        Err(error) => Rendered::Failed(told(&error)),
    }
}

/// Begins the messages of the agent's own functions.
const OWN_MESSAGE: &str = "agent: ";

/// Errors of Go's functions may repeat their arguments, and so a secret.
fn told(error: &TemplateError) -> String {
    match error {
        TemplateError::Exec(text) => {
            let own = text.split_once(OWN_MESSAGE).map(|(_, own)| own);
            own.unwrap_or("a function was given something that it cannot take").to_owned()
        }
        TemplateError::UndefinedFunction(name) => functions::why_missing(name),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn content(text: &str) -> Content {
        Content::new("t".to_owned(), text.to_owned())
    }

    fn read(path: &str) -> Question {
        Question::Read { path: path.to_owned() }
    }

    fn text_of(text: &str, known: &Arc<Known>) -> String {
        match render(&content(text), known) {
            Rendered::Done(product) => product.content,
            Rendered::Missing(missing) => format!("missing: {missing:?}"),
            Rendered::Failed(why) | Rendered::Unreadable(why) => format!("failed: {why}"),
        }
    }

    fn known() -> Arc<Known> {
        let body = json!({
            "lease_duration": 60, "lease_id": "", "renewable": false,
            "data": {"data": {"password": "it's", "port": 5432, "on": true, "list": ["b", "a"]}, "metadata": {"version": 2}},
        });
        Arc::new(Known::from([(read("secret/data/a"), Some(functions::secret(&body)))]))
    }

    #[test]
    fn a_template_tells_which_secrets_it_needs() {
        let text = r#"{{ with secret "secret/data/a" }}{{ .Data.data.password }}{{ end }}{{ range secrets "secret/metadata/" }}{{ . }}{{ end }}"#;
        let Rendered::Missing(missing) = render(&content(text), &Arc::default()) else {
            panic!("it needs secrets")
        };
        assert_eq!(
            missing,
            BTreeSet::from([read("secret/data/a"), Question::List { path: "secret/metadata/".to_owned() }])
        );
    }

    /// As `bao agent` renders them.
    #[test]
    fn templates_are_rendered_as_by_vault_agent() {
        let known = known();
        let of_secret = |inner: &str| format!("{{{{ with secret \"secret/data/a\" }}}}{inner}{{{{ end }}}}");
        for (text, expected) in [
            ("{{ .Data.data.password }}:{{ .Data.data.port }}", "it's:5432"),
            ("{{ .Data.data.password | toJSON }}", "\"it's\""),
            ("{{ .Data.data | toJSON }}", r#"{"list":["b","a"],"on":true,"password":"it's","port":5432}"#),
            ("{{ .LeaseDuration }} {{ .Data.metadata.version }}", "60 2"),
            ("{{ range .Data.data.list }}[{{ . }}]{{ end }}", "[b][a]"),
            ("{{ range $k, $v := .Data.data }}{{ $k }};{{ end }}", "list;on;password;port;"),
            ("{{ .Data.data.list | join \",\" }}", "b,a"),
            ("{{ if .Data.data.on }}yes{{ else }}no{{ end }}", "yes"),
        ] {
            assert_eq!(text_of(&of_secret(text), &known), expected, "{text}");
        }
        for (text, expected) in [
            ("{{ \"YQ==\" | base64Decode }}{{ base64Encode \"a\" }}", "aYQ=="),
            ("{{ \"a,b\" | split \",\" | join \"-\" }}", "a-b"),
            ("{{ \"Ab\" | toUpper }}{{ \"Ab\" | toLower }}{{ \"ab cd\" | toTitle }}", "ABabAb Cd"),
            ("{{ \"a b a\" | replaceAll \"a\" \"x\" }}", "x b x"),
            (
                "{{ \" a \" | trimSpace }}|{{ \"xax\" | trim \"x\" }}|{{ \"ab\" | trimPrefix \"a\" }}|{{ \"ab\" | trimSuffix \"b\" }}",
                "a|a|b|a",
            ),
            (
                "{{ add 1 2 }} {{ subtract 1 3 }} {{ multiply 2 3 }} {{ divide 2 6 }} {{ modulo 4 7 }}",
                "3 2 6 3 3",
            ),
            ("{{ 1.5 | add 1 }} {{ parseJSON \"[1]\" | toJSON }}", "2.5 [1]"),
            ("{{ \"a/b\" | splitToMap \"x\" \"/\" | toYAML }}", "a: b"),
            ("{{ parseYAML \"a/b: 1\" | explodeMap | toJSON }}", "{\"a\":{\"b\":1}}"),
            ("{{ \"<&>\" | toJSON }}{{ \"<&>\" | toUnescapedJSON }}", r#""\u003c\u0026\u003e""<&>""#),
            ("{{ parseJSON \"{\\\"a\\\":{\\\"b\\\":[1]}}\" | toTOML }}", "[a]\nb = [1]"),
            ("{{ \"x\" | sha256Hex }}", "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"),
            ("{{ \"a\\nb\" | indent 2 }}", "  a\n  b"),
            ("{{ with parseJSON \"{\\\"a\\\":[1,2]}\" }}{{ len .a }}{{ end }}", "2"),
            (
                "{{ if contains \"b\" (split \",\" \"a,b\") }}in{{ end }}{{ if \"ab\" | regexMatch \"^a\" }}match{{ end }}",
                "inmatch",
            ),
            ("{{ \"a1b22\" | regexReplaceAll \"[0-9]+\" \"-\" }}", "a-b-"),
            ("{{ parseInt \"5\" | add 1 }}{{ parseBool \"true\" }}", "6true"),
            ("{{ envOrDefault \"NOT_THERE_AT_ALL\" \"d\" }}", "d"),
        ] {
            assert_eq!(text_of(text, &known), expected, "{text}");
        }
    }

    #[test]
    fn a_template_stays_in_its_sandbox_and_calls_nothing_that_is_denied() {
        let folder = tempfile::tempdir().unwrap();
        let sandbox = folder.path().join("in");
        std::fs::create_dir(&sandbox).unwrap();
        for name in ["in/a", "inner"] {
            std::fs::write(folder.path().join(name), "a").unwrap();
        }
        std::os::unix::fs::symlink("../inner", sandbox.join("link")).unwrap();
        for (name, is_read) in [("in/a", true), ("inner", false), ("in/../inner", false), ("in/link", false)]
        {
            let text = format!("{{{{ file \"{}\" }}}}", folder.path().join(name).display());
            assert!(check(&content(&text)).is_ok());
            assert_eq!(
                check(&Content { sandbox: Some(sandbox.clone()), ..content(&text) }).is_ok(),
                is_read,
                "{name}"
            );
        }
        for (function, is_called) in
            [("env", false), ("sprig_upper", false), ("scratch.Key", false), ("toUpper", true)]
        {
            let denied = ["env", "sprig_*", "scratch"].map(str::to_owned).into();
            let template = Content { denied, ..content(&format!("{{{{ {function} \"a\" }}}}")) };
            assert_eq!(check(&template).is_ok(), is_called, "{function}");
        }
    }

    #[test]
    fn what_is_missing_or_wrong_is_said_without_a_value() {
        let known = known();
        let said = text_of(r#"{{ with secret "secret/data/a" }}{{ .Data.data.pasword }}{{ end }}"#, &known);
        assert!(said.starts_with("failed:") && said.contains("pasword"), "{said}");
        let said = text_of(
            r#"{{ with secret "secret/data/a" }}{{ parseJSON .Data.data.password }}{{ end }}"#,
            &known,
        );
        assert!(said.starts_with("failed:") && !said.contains("it's"), "{said}");
        assert!(text_of("{{ service \"web\" }}", &known).contains("Consul"));
        assert!(text_of("{{ plugin \"x\" }}", &known).contains("run no programs"));
        assert!(text_of("{{ sprig_camelcase \"x\" }}", &known).contains("not all of Sprig's"));
        let endless = r#"{{ define "a" }}{{ executeTemplate "a" }}{{ end }}{{ executeTemplate "a" }}"#;
        assert!(text_of(endless, &known).contains("nested too deeply"));
        assert!(text_of("{{ range loop 100000000 }}x{{ end }}", &known).starts_with("failed:"));
    }
}
