//! The agent's configuration: that of Vault Agent, in HCL or JSON. What this agent does not know is refused by name.

mod hcl;
mod kubernetes;
mod proxy;
mod section;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Map, Value};

pub use self::kubernetes::{Kubernetes, KubernetesSecret};
pub use self::proxy::{Aws, Cache, Listener, OwnToken, Proxy, Socket};
use self::section::Section;
use super::lifetime::Refresh;
use crate::failure::Failure;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);
const TOKEN_MODE: u32 = 0o640;

pub struct Config {
    pub pid_file: Option<PathBuf>,
    pub exit_after_auth: bool,
    pub connection: Connection,
    pub method: Option<Method>,
    pub sinks: Vec<Sink>,
    pub templates: Vec<Template>,
    pub refresh: Refresh,
    pub exit_on_failure: bool,
    pub process: Option<Process>,
    pub proxy: Proxy,
    pub kubernetes: Kubernetes,
}

/// How to reach the cluster, where the environment does not say.
#[derive(Default)]
pub struct Connection {
    /// Each may be several, separated by commas.
    pub addresses: Vec<String>,
    pub ca_cert: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

/// How to log in.
pub struct Method {
    pub kind: String,
    pub mount: String,
    pub wrap_ttl: Option<String>,
    pub backoff: (Duration, Duration),
    pub exit_on_error: bool,
    pub options: Map<String, Value>,
}

/// A file that gets the token.
pub struct Sink {
    pub path: PathBuf,
    pub mode: u32,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub wrap_ttl: Option<String>,
    pub recipient: Option<Recipient>,
}

/// For whom a token is encrypted.
pub struct Recipient {
    /// The file with the public key.
    pub path: PathBuf,
    pub derives_key: bool,
    pub aad: String,
}

pub struct Template {
    pub content: Content,
    pub destination: Destination,
    pub command: Option<(Vec<String>, Duration)>,
}

/// A file, and how it is written.
pub struct Destination {
    pub path: PathBuf,
    pub makes_folders: bool,
    /// `None`: that of the present file, or the usual one.
    pub mode: Option<u32>,
    pub user: Option<String>,
    pub group: Option<String>,
    pub keeps_backup: bool,
}

/// What is rendered.
pub struct Content {
    /// For error messages.
    pub name: String,
    pub text: String,
    pub delimiters: (String, String),
    pub needs_all_keys: bool,
    /// The file that gets the output, if one does.
    pub file: Option<PathBuf>,
    /// The only folder whose files it may read.
    pub sandbox: Option<PathBuf>,
    /// Functions that it must not call. A name may end in `*`.
    pub denied: Vec<String>,
}

impl Content {
    /// A template with the usual settings.
    pub fn new(name: String, text: String) -> Self {
        let delimiters = ("{{".to_owned(), "}}".to_owned());
        Self { name, text, delimiters, needs_all_keys: true, file: None, sandbox: None, denied: Vec::new() }
    }
}

/// A process that gets secrets as environment variables.
pub struct Process {
    pub command: Vec<String>,
    pub restarts: bool,
    pub stop_signal: i32,
    /// By the variable's name.
    pub variables: Vec<(String, Content)>,
}

impl Config {
    /// Reads a file, or all `.hcl` and `.json` files of a folder, as one configuration.
    pub fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        let mut all = Map::new();
        for path in paths.iter().map(|path| files(path)).collect::<Result<Vec<_>, _>>()?.concat() {
            let fault = |why: String| Failure::usage(format!("{}: {why}", path.display()));
            let text = std::fs::read_to_string(&path).map_err(|error| fault(error.to_string()))?;
            merge(&mut all, parse(&text).map_err(fault)?);
        }
        Self::of(Value::Object(all))
    }

    fn of(value: Value) -> Result<Self, Failure> {
        let mut root = Section::new("", value)?;
        let pid_file = root.path("pid_file")?;
        let exit_after_auth = root.truth("exit_after_auth")?.unwrap_or(false);
        // They are about how it logs and measures itself, which is the same for every configuration here.
        for ignored in
            ["log_level", "log_format", "log_file", "disable_idle_connections", "disable_keep_alives"]
        {
            root.texts(ignored)?;
        }
        if let Some(mut telemetry) = root.section("telemetry")? {
            // Metrics are always there for Prometheus. Keys that name another receiver are refused.
            telemetry.duration("prometheus_retention_time")?;
            telemetry.truth("disable_hostname")?;
            telemetry.end()?;
        }
        let connection = root.section("vault")?.map(connection).transpose()?.unwrap_or_default();
        let (method, sinks) = root.section("auto_auth")?.map(auto_auth).transpose()?.unwrap_or_default();
        let (mut exit_on_failure, mut refresh) = (false, Refresh::default());
        if let Some(mut section) = root.section("template_config")? {
            exit_on_failure = section.truth("exit_on_retry_failure")?.unwrap_or(false);
            refresh.interval = section.duration("static_secret_render_interval")?.unwrap_or(refresh.interval);
            refresh.threshold = section.fraction("lease_renewal_threshold")?.unwrap_or(refresh.threshold);
            section.number::<i64>("max_connections_per_host")?;
            section.end()?;
        }
        let templates =
            root.sections("template")?.into_iter().map(template).collect::<Result<Vec<_>, _>>()?;
        let variables = root.labelled("env_template")?.into_iter().map(|(name, mut section)| {
            let content = content(&mut section, &name)?;
            section.end()?;
            Ok::<_, Failure>((name, content))
        });
        let variables = variables.collect::<Result<Vec<_>, _>>()?;
        let process = root.section("exec")?.map(|section| process(section, variables)).transpose()?;
        let proxy = proxy::read(&mut root)?;
        let kubernetes = kubernetes::read(&mut root)?;
        root.end()?;
        if process.is_some() && !(templates.is_empty() && kubernetes.secrets.is_empty()) {
            return Err(Failure::usage(
                "exec takes env_template blocks: it cannot be combined with template or kubernetes_secret",
            ));
        }
        if method.as_ref().is_some_and(|method| method.wrap_ttl.is_some())
            && (process.is_some() || !templates.is_empty())
        {
            return Err(Failure::usage(
                "auto_auth.method.wrap_ttl leaves the agent without a token: it cannot be combined with templates",
            ));
        }
        if method.is_none() && !sinks.is_empty() {
            return Err(Failure::usage("auto_auth has a sink and no method"));
        }
        Ok(Self {
            pid_file,
            exit_after_auth,
            connection,
            method,
            sinks,
            templates,
            refresh,
            exit_on_failure,
            process,
            proxy,
            kubernetes,
        })
    }
}

fn files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let fault = |error: std::io::Error| Failure::usage(format!("{}: {error}", path.display()));
    let entries = std::fs::read_dir(path).map_err(fault)?;
    let mut files =
        entries.map(|entry| entry.map(|entry| entry.path())).collect::<Result<Vec<_>, _>>().map_err(fault)?;
    files.retain(|file| file.extension().is_some_and(|ending| ending == "hcl" || ending == "json"));
    files.sort();
    Ok(files)
}

fn parse(text: &str) -> Result<Map<String, Value>, String> {
    let parsed = match text.trim_start().starts_with('{') {
        true => serde_json::from_str(text).map_err(|error| error.to_string()),
        false => return hcl::parse(text),
    };
    match parsed? {
        Value::Object(fields) => Ok(fields),
        _ => Err("this is no configuration".to_owned()),
    }
}

/// Blocks of several files add up.
fn merge(into: &mut Map<String, Value>, from: Map<String, Value>) {
    from.into_iter().for_each(|(name, value)| hcl::add(into, name, value));
}

fn connection(mut section: Section) -> Result<Connection, Failure> {
    let connection = Connection {
        addresses: section.texts("address")?.unwrap_or_default(),
        ca_cert: section.path("ca_cert")?,
        ca_path: section.path("ca_path")?,
        client_cert: section.path("client_cert")?,
        client_key: section.path("client_key")?,
        server_name: section.text("tls_server_name")?,
        skip_verify: section.truth("tls_skip_verify")?.unwrap_or(false),
    };
    if let Some(mut retry) = section.section("retry")? {
        // This agent tries for ever.
        retry.number::<i64>("num_retries")?;
        retry.end()?;
    }
    section.end()?;
    Ok(connection)
}

fn auto_auth(mut section: Section) -> Result<(Option<Method>, Vec<Sink>), Failure> {
    section.truth("enable_reauth_on_new_credentials")?;
    let mut methods = section.labelled("method")?;
    let sinks = section.labelled("sink")?;
    section.end()?;
    if methods.len() > 1 {
        return Err(Failure::usage("there can be one auto_auth.method"));
    }
    let method = methods.pop().map(|(kind, mut section)| {
        let mount = section.text("mount_path")?.unwrap_or_else(|| format!("auth/{kind}"));
        let options = section.section("config")?.map(Section::rest).transpose()?.unwrap_or_default();
        let method = Method {
            mount: mount.trim_matches('/').to_owned(),
            wrap_ttl: section.text("wrap_ttl")?,
            backoff: (
                section.duration("min_backoff")?.unwrap_or(BACKOFF_MIN),
                section.duration("max_backoff")?.unwrap_or(BACKOFF_MAX),
            ),
            exit_on_error: section.truth("exit_on_err")?.unwrap_or(false),
            kind,
            options,
        };
        section.end()?;
        Ok::<_, Failure>(method)
    });
    let sinks = sinks.into_iter().map(|(kind, mut section)| {
        if kind != "file" {
            return Err(Failure::usage(format!("auto_auth.sink {kind:?} is not known: use \"file\"")));
        }
        let wrap_ttl = section.text("wrap_ttl")?;
        let recipient = recipient(&mut section)?;
        let mut config =
            section.section("config")?.ok_or_else(|| Failure::usage("auto_auth.sink has no config"))?;
        let sink = Sink {
            path: config.needed("path")?.into(),
            mode: mode(&mut config, "mode")?.unwrap_or(TOKEN_MODE),
            uid: config.number("uid")?,
            gid: config.number("gid")?,
            wrap_ttl,
            recipient,
        };
        config.end()?;
        section.end()?;
        Ok(sink)
    });
    Ok((method.transpose()?, sinks.collect::<Result<_, _>>()?))
}

fn recipient(section: &mut Section) -> Result<Option<Recipient>, Failure> {
    let (kind, path) = (section.text("dh_type")?, section.path("dh_path")?);
    let derives_key = section.truth("derive_key")?.unwrap_or(false);
    let variable = section.text("aad_env_var")?;
    let aad = section.text("aad")?.or_else(|| std::env::var(variable?).ok());
    match (kind.as_deref(), path) {
        (None, None) if !derives_key && aad.is_none() => Ok(None),
        (Some("curve25519"), Some(path)) => {
            Ok(Some(Recipient { path, derives_key, aad: aad.unwrap_or_default() }))
        }
        _ => Err(Failure::usage("an encrypted auto_auth.sink needs dh_type = \"curve25519\" and dh_path")),
    }
}

/// `"0640"`; or a number, which is 416 for this, also where HCL has `0640`.
fn mode(section: &mut Section, field: &str) -> Result<Option<u32>, Failure> {
    let octal = |text: &str| u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777);
    let Some((text, is_number)) = section.word(field)? else { return Ok(None) };
    let mode = match text.parse() {
        Ok(mode) if is_number && mode <= 0o777 => Some(mode),
        // No mode is so large: it is meant as it is in `chmod 640`.
        _ => octal(text.strip_prefix("0o").unwrap_or(&text)),
    };
    mode.map(Some).ok_or_else(|| Failure::usage(format!("{field} must be a mode, such as \"0640\"")))
}

fn content(section: &mut Section, name: &str) -> Result<Content, Failure> {
    let (source, contents) = (section.path("source")?, section.text("contents")?);
    let text = match (&source, contents) {
        (Some(path), None) => std::fs::read_to_string(path)
            .map_err(|error| Failure::local(format!("cannot read {}: {error}", path.display())))?,
        (None, Some(text)) => text,
        _ => return Err(Failure::usage(format!("the template for {name} needs either source or contents"))),
    };
    let delimiter = |given: Option<String>, usual: &str| given.unwrap_or_else(|| usual.to_owned());
    Ok(Content {
        name: source.map_or_else(|| name.to_owned(), |path| path.display().to_string()),
        text,
        delimiters: (
            delimiter(section.text("left_delimiter")?, "{{"),
            delimiter(section.text("right_delimiter")?, "}}"),
        ),
        needs_all_keys: section.truth("error_on_missing_key")?.unwrap_or(true),
        file: None,
        sandbox: section.path("sandbox_path")?,
        denied: section.texts("function_denylist")?.unwrap_or_default(),
    })
}

fn template(mut section: Section) -> Result<Template, Failure> {
    let path: PathBuf = section.needed("destination")?.into();
    let content = Content { file: Some(path.clone()), ..content(&mut section, &path.display().to_string())? };
    let mut command = section.texts("command")?.map(|command| (command, COMMAND_TIMEOUT));
    let timeout = section.duration("command_timeout")?;
    if let Some(mut exec) = section.section("exec")? {
        let given = exec.texts("command")?.ok_or_else(|| Failure::usage("template.exec has no command"))?;
        command = Some((given, exec.duration("timeout")?.unwrap_or(COMMAND_TIMEOUT)));
        exec.end()?;
    }
    if let (Some((_, limit)), Some(timeout)) = (&mut command, timeout) {
        *limit = timeout;
    }
    if let Some(mut wait) = section.section("wait")? {
        // Changes that come together are written together anyway.
        wait.duration("min")?;
        wait.duration("max")?;
        wait.end()?;
    }
    let destination = Destination {
        path,
        makes_folders: section.truth("create_dest_dirs")?.unwrap_or(true),
        mode: mode(&mut section, "perms")?,
        user: section.text("user")?,
        group: section.text("group")?,
        keeps_backup: section.truth("backup")?.unwrap_or(false),
    };
    section.end()?;
    Ok(Template { content, destination, command })
}

fn process(mut section: Section, variables: Vec<(String, Content)>) -> Result<Process, Failure> {
    let command = section.texts("command")?.ok_or_else(|| Failure::usage("exec.command is missing"))?;
    let restarts = match section.text("restart_on_secret_changes")?.as_deref() {
        None | Some("always") => true,
        Some("never") => false,
        Some(_) => return Err(Failure::usage("exec.restart_on_secret_changes must be always or never")),
    };
    let signal = section.text("restart_stop_signal")?.unwrap_or_else(|| "SIGTERM".to_owned());
    let known = [("HUP", 1), ("INT", 2), ("QUIT", 3), ("KILL", 9), ("USR1", 10), ("USR2", 12), ("TERM", 15)];
    let name = signal.strip_prefix("SIG").unwrap_or(&signal);
    let found = known.iter().find(|(known, _)| *known == name).map(|(_, number)| *number);
    let stop_signal =
        found.ok_or_else(|| Failure::usage("exec.restart_stop_signal must be a signal, such as SIGTERM"))?;
    section.end()?;
    Ok(Process { command, restarts, stop_signal, variables })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Config, String> {
        let fields = parse(text)?;
        Config::of(Value::Object(fields)).map_err(|failure| failure.to_string())
    }

    const WHOLE: &str = r#"
        pid_file = "/run/agent.pid"
        telemetry { disable_hostname = true }
        template_config { lease_renewal_threshold = 0.5 }
        vault {
          address = "https://n1:8200"
          retry { num_retries = 5 }
        }
        auto_auth {
          method "approle" {
            mount_path = "auth/teams"
            config = {
              role_id_file_path   = "/r"
              secret_id_file_path = "/s"
            }
          }
          sink "file" {
            config = {
              path = "/t"
              mode = 0600
            }
          }
          sink {
            type = "file"
            config { path = "/u" }
          }
        }
        template {
          contents    = "a"
          destination = "/x/a"
          perms       = "0600"
          command     = "reload"
        }
        template {
          contents = <<EOT
{{ with secret "secret/data/a" }}{{ .Data.data.b }}{{ end }}
EOT
          destination = "/x/b"
          exec {
            command = ["a", "b"]
            timeout = "5s"
          }
        }
    "#;

    #[test]
    fn a_configuration_of_vault_agent_is_read_as_it_is() {
        let config = read(WHOLE).unwrap();
        let method = config.method.unwrap();
        assert_eq!((&*method.kind, &*method.mount, method.options.len()), ("approle", "auth/teams", 2));
        let sinks: Vec<_> =
            config.sinks.iter().map(|sink| (sink.path.to_str().unwrap(), sink.mode)).collect();
        assert_eq!(sinks, [("/t", 0o600), ("/u", 0o640)]);
        assert_eq!(config.templates.len(), 2);
        assert!(config.templates[1].content.text.contains("secret \"secret/data/a\""));
        assert_eq!(config.templates[1].command.as_ref().unwrap().1, Duration::from_secs(5));
    }

    #[test]
    fn what_is_not_known_is_refused_by_name() {
        for (text, name) in [
            ("listner \"tcp\" {}", "listner"),
            ("vault { adress = \"x\" }", "vault.adress"),
            ("auto_auth { method \"approle\" { conf = {} } }", "auto_auth.method.conf"),
            ("template { contents = \"a\" }", "template.destination"),
            ("template_config { lease_renewal_threshold = 90 }", "lease_renewal_threshold"),
            ("telemetry { statsd_address = \"x\" }", "telemetry.statsd_address"),
            ("exit_after_auth = \"maybe\"", "exit_after_auth"),
        ] {
            let said = read(text).err().unwrap();
            assert!(said.contains(name), "{text}: {said}");
        }
    }
}
