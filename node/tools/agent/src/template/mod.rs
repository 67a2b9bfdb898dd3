//! Renders templates in Go's syntax with the functions of Vault Agent.
//!
//! The secrets that a template needs are only known by running it. So it is rendered in rounds, each with the secrets
//! that the previous one has missed, until none is missing.
//!
//! The agent keeps each secret that a template has read current until it is deleted or denied, so its work grows with
//! what it has ever read.

mod absent;
mod builtins;
mod bytes;
mod functions;
mod included;
mod nested;
mod plain;
mod scratch;
mod sockaddr;
mod sprig;
mod timestamp;
mod tree;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use gotmpl::{MissingKey, TemplateError, Value};
use parking_lot::Mutex;

pub use self::functions::secret;
pub use self::included::Included;
use self::nested::Nested;
pub use self::value::TemplateData;
use crate::config::{AbsentFields, Content};
use crate::file::Destination;

/// Largest output of a template, in bytes.
const OUTPUT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The most loop iterations in one template.
const ITERATIONS_MAX: u64 = 1_000_000;

/// What a template asks the cluster for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    /// A read. The path may have a query string, such as `?version=2`.
    Read {
        path: String,
    },
    List {
        path: String,
    },
    /// A request that creates something, such as a token.
    Write {
        path: String,
        /// A JSON object.
        body: String,
    },
    /// A call of `pkiCert`. `file` may hold a certificate from before the restart.
    Certificate {
        path: String,
        fields: BTreeMap<String, String>,
        file: Option<PathBuf>,
    },
}

impl Query {
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Read { .. } | Self::List { .. })
    }
}

/// The secrets that are known. A value of `None` means that there is no such secret.
pub type SecretMap = BTreeMap<Query, Option<TemplateData>>;

/// The output of a call to `writeToFile`.
pub struct ExtraFile {
    pub destination: Destination,
    /// Whether to append to this rendering's earlier output for the same file.
    pub appends: bool,
    pub content: Vec<u8>,
}

/// The output of a template, and what the template has used and written.
pub struct Rendering {
    pub content: Vec<u8>,
    pub written: Vec<ExtraFile>,
    /// The secrets that the template has used.
    pub queries: BTreeSet<Query>,
    pub included: Vec<Included>,
}

/// What the template functions record during one rendering.
#[derive(Default)]
pub struct SideEffects {
    queries: BTreeSet<Query>,
    written: Vec<ExtraFile>,
    included: Vec<Included>,
    /// Why an included file could not be read.
    unreadable: Option<String>,
}

pub enum RenderResult {
    Done(Rendering),
    /// An included file cannot be read, and may appear later.
    Unreadable(String),
    /// These secrets must be read first.
    Missing(BTreeSet<Query>),
    /// The template is faulty. The error message quotes no value.
    Failed(String),
}

/// The output of a template. A write beyond `OUTPUT_BYTES_MAX` fails.
struct Output(Vec<u8>);

impl std::io::Write for Output {
    /// Converts the text to bytes and appends it. The library writes whole strings, so each call has valid
    /// UTF-8.
    fn write(&mut self, text: &[u8]) -> std::io::Result<usize> {
        let bytes = bytes::from_text(std::str::from_utf8(text).map_err(std::io::Error::other)?);
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(std::io::Error::other(format!("it prints more than {OUTPUT_BYTES_MAX} bytes")));
        }
        self.0.extend(bytes);
        Ok(text.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Finds syntax errors and unknown functions, without reading any secret.
pub fn check(content: &Content) -> Result<(), String> {
    match render(content, &Arc::default()) {
        RenderResult::Failed(reason) => Err(reason),
        RenderResult::Done(_) | RenderResult::Unreadable(_) | RenderResult::Missing(_) => Ok(()),
    }
}

/// Renders a template with the secrets that are known, and reports those that are still missing.
pub fn render(content: &Content, known: &Arc<SecretMap>) -> RenderResult {
    let effects = Arc::new(Mutex::new(SideEffects::default()));
    let nested = Arc::new(Nested::default());
    let (left, right) = &content.delimiters;
    let is_strict = content.absent_fields == AbsentFields::Refused;
    let template = gotmpl::Template::new(&content.name)
        .delims(left, right)
        .max_range_iters(ITERATIONS_MAX)
        .missing_key(if is_strict { MissingKey::Error } else { MissingKey::ZeroValue })
        .funcs(functions::all(content, known, &effects, &nested));

    let mut output = Output(Vec::new());
    let done = template.parse(&bytes::to_text(&content.text)).and_then(|template| {
        let mut template = tree::change(template, scratch::rename_calls);
        if content.absent_fields == AbsentFields::Unprinted {
            template = tree::change(template, absent::add_calls);
        }

        let template = Arc::new(template);
        nested.set_template(&template);
        // The library does not register a template that consists only of white space.
        match template.lookup(&content.name) {
            Some(_) => template.execute_template(&mut output, &content.name, &Value::Nil),
            None => template.execute(&mut output, &Value::Nil),
        }
    });

    let SideEffects { queries, written, included, unreadable } = std::mem::take(&mut *effects.lock());
    let missing: BTreeSet<_> = queries.iter().filter(|query| !known.contains_key(query)).cloned().collect();
    match done {
        // An error may be due to a missing secret, so it does not count until all secrets are known.
        _ if !missing.is_empty() => RenderResult::Missing(missing),
        Ok(()) => RenderResult::Done(Rendering { content: output.0, written, queries, included }),
        Err(error) => {
            unreadable.map_or_else(|| RenderResult::Failed(describe(&error)), RenderResult::Unreadable)
        }
    }
}

/// Marks the error messages of the agent's own functions, which are safe to log.
const ERROR_PREFIX: &str = "agent: ";

/// Returns an error message that is safe to log. The library's functions may quote their arguments, which may
/// be secrets.
fn describe(error: &TemplateError) -> String {
    match error {
        TemplateError::Exec(text) => {
            let own = text.split_once(ERROR_PREFIX).map(|(_, own)| own);
            own.unwrap_or("a function was called with an invalid argument").to_owned()
        }
        TemplateError::UndefinedFunction(name) => functions::unknown_function(name),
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

    fn read(path: &str) -> Query {
        Query::Read { path: path.to_owned() }
    }

    fn text_of(text: &str, known: &Arc<SecretMap>) -> String {
        match render(&content(text), known) {
            RenderResult::Done(rendering) => String::from_utf8(rendering.content).unwrap(),
            RenderResult::Missing(missing) => format!("missing: {missing:?}"),
            RenderResult::Failed(reason) | RenderResult::Unreadable(reason) => format!("failed: {reason}"),
        }
    }

    fn known() -> Arc<SecretMap> {
        let body = json!({
            "lease_duration": 60, "lease_id": "", "renewable": false,
            "data": {"data": {"password": "it's", "port": 5432, "on": true, "list": ["b", "a"]}, "metadata": {"version": 2}},
        });
        Arc::new(SecretMap::from([(read("secret/data/a"), Some(functions::secret(&body)))]))
    }

    #[test]
    fn a_template_reports_which_secrets_it_needs() {
        let text = r#"{{ with secret "secret/data/a" }}{{ .Data.data.password }}{{ end }}{{ range secrets "secret/metadata/" }}{{ . }}{{ end }}"#;
        let RenderResult::Missing(missing) = render(&content(text), &Arc::default()) else {
            panic!("it needs secrets")
        };
        assert_eq!(
            missing,
            BTreeSet::from([read("secret/data/a"), Query::List { path: "secret/metadata/".to_owned() }])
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

    fn of_fields(inner: &str) -> String {
        format!(
            "{{{{ with secret \"secret/data/a\" }}}}{{{{ with .Data.data }}}}{inner}{{{{ end }}}}{{{{ end }}}}"
        )
    }

    #[test]
    fn an_absent_field_can_be_tested_for() {
        for (text, expected) in [
            ("{{ if .opt }}a{{ else if .opt.inner }}b{{ else }}c{{ end }}", "c"),
            ("{{ with .opt }}{{ . }}{{ else }}none{{ end }}{{ range .opt }}x{{ end }}", "none"),
            ("{{ or .opt .other .port }} {{ or .opt \"d\" | toUpper }} {{ not .opt }}", "5432 D true"),
            (
                "{{ if and .opt (parseBool .opt) }}a{{ end }}{{ eq .opt \"x\" }}{{ .opt | ne \"x\" }}",
                "falsetrue",
            ),
            ("{{ $o := .opt }}{{ if $o }}{{ $o }}{{ end }}{{ $d := . }}{{ or $d.opt $d.port }}", "5432"),
            ("{{ .opt | sprig_default 1 }}{{ sprig_coalesce .opt 2 }}{{ sprig_empty .opt }}", "12true"),
            ("{{ if (secret \"secret/data/a\").Data.data.opt }}a{{ end }}{{ eq .opt nil }}", "true"),
            ("{{ scratch.Set \"o\" .opt }}{{ if scratch.Get \"o\" }}a{{ end }}{{ sprig_dict }}", "map[]"),
        ] {
            assert_eq!(text_of(&of_fields(text), &known()), expected, "{text}");
        }
    }

    #[test]
    fn an_absent_field_is_not_printed_in_any_way() {
        for text in [
            "{{ .opt }}",
            "{{ .opt.inner }}",
            "{{ or .other .opt }}",
            "{{ $o := .opt }}{{ $o }}",
            "{{ .opt | toJSON }}",
            "{{ printf \"%s\" .opt }}",
            "{{ sprig_dict \"a\" .opt | toJSON }}",
            "{{ .opt | writeToFile \"/x\" \"\" \"\" \"0600\" }}",
            "{{ with $p := print .opt }}{{ $p }}{{ end }}",
            "{{ with secret (print \"secret/\" .opt) }}{{ end }}",
        ] {
            assert_eq!(
                text_of(&of_fields(text), &known()),
                "failed: map has no entry for key: opt",
                "{text}"
            );
        }
        let with =
            |absent_fields, text| render(&Content { absent_fields, ..content(&of_fields(text)) }, &known());
        assert!(matches!(with(AbsentFields::Refused, "{{ if .opt }}{{ end }}"), RenderResult::Failed(_)));
        let printed = with(AbsentFields::Printed, "{{ .opt }}");
        assert!(matches!(printed, RenderResult::Done(rendering) if rendering.content == b"<no value>"));
    }

    #[test]
    fn bytes_that_are_no_text_pass_through() {
        for (text, expected) in [
            (r#"{{ "/u3+7Q==" | base64Decode }}"#, &b"\xfe\xed\xfe\xed"[..]),
            (r#"{{ "YWJj\r\nZGVm\n" | base64Decode }}{{ "_w==" | base64URLDecode }}"#, b"abcdef\xff"),
            (
                r#"{{ $k := sprig_b64dec "/wA=" }}{{ len $k }} {{ printf "%s!" $k | base64Encode }}"#,
                b"2 /wAh",
            ),
            (
                r#"{{ base64Decode "/wA=" | printf "%d%% %x" 5 }} {{ base64Decode "/yA=" | urlquery }}"#,
                b"5% ff00 %FF+",
            ),
            (r#"{{ $k := base64Decode "/v8A" }}{{ slice $k 1 2 }}{{ sprig_trunc 1 $k }}"#, b"\xff\xfe"),
            (r#"{{ "/w==" | base64Decode | md5sum }}"#, b"00594fd4f42ba43fc1ca0427a0576295"),
            (r#"{{ define "k" }}{{ base64Decode "/w==" }}{{ end }}{{ executeTemplate "k" }}"#, b"\xff"),
            ("\u{10ffff}", "\u{10ffff}".as_bytes()),
        ] {
            let rendered = render(&content(text), &known());
            assert!(
                matches!(rendered, RenderResult::Done(rendering) if rendering.content == expected),
                "{text}"
            );
        }
    }

    #[test]
    fn an_included_file_may_come_later_and_change() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("part");
        let template = content(&format!("{{{{ file \"{}\" }}}}", path.display()));
        assert!(
            matches!(render(&template, &known()), RenderResult::Unreadable(_)) && check(&template).is_ok()
        );
        std::fs::write(&path, b"\xff").unwrap();
        let RenderResult::Done(rendering) = render(&template, &known()) else { panic!("it is there") };
        assert!(rendering.content == b"\xff" && !rendering.included[0].has_changed());
        std::fs::write(&path, "other").unwrap();
        assert!(rendering.included[0].has_changed());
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
        for (function, is_called) in [
            ("env", false),
            ("sprig_upper", false),
            ("scratch.Key", false),
            ("toLower", false),
            ("toUpper", true),
        ] {
            let denied = ["env", "sprig_*", "scratch", "*Lo*r"].map(str::to_owned).into();
            let template = Content { denied, ..content(&format!("{{{{ {function} \"a\" }}}}")) };
            assert_eq!(check(&template).is_ok(), is_called, "{function}");
        }
    }

    #[test]
    fn what_is_missing_or_wrong_is_said_without_a_value() {
        let known = known();
        let message =
            text_of(r#"{{ with secret "secret/data/a" }}{{ .Data.data.pasword }}{{ end }}"#, &known);
        assert!(message.starts_with("failed:") && message.contains("pasword"), "{message}");
        let message = text_of(
            r#"{{ with secret "secret/data/a" }}{{ parseJSON .Data.data.password }}{{ end }}"#,
            &known,
        );
        assert!(message.starts_with("failed:") && !message.contains("it's"), "{message}");
        assert!(text_of("{{ service \"web\" }}", &known).contains("Consul"));
        assert!(text_of("{{ plugin \"x\" }}", &known).contains("run no programs"));
        assert!(text_of("{{ sprig_camelcase \"x\" }}", &known).contains("not all of Sprig's"));
        let endless = r#"{{ define "a" }}{{ executeTemplate "a" }}{{ end }}{{ executeTemplate "a" }}"#;
        assert!(text_of(endless, &known).contains("nested too deeply"));
        assert!(text_of("{{ range loop 100000000 }}x{{ end }}", &known).starts_with("failed:"));
    }
}
