//! The agent's configuration, in the format of Vault Agent: HCL or JSON. A key that neither this agent nor Vault Agent
//! knows is refused with an error that names the key.

mod kubernetes;
mod log;
mod proxy;
mod rules;
mod template;
#[cfg(test)]
mod tests;
mod unused;

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_hcl::{Block, ConfigError};
use conclave_proto::text_file;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value};

pub use self::kubernetes::{Kubernetes, KubernetesSecret, ObjectName};
pub use self::log::LogFlags;
pub use self::proxy::{Aws, Cache, Listener, Proxy, Socket, UseAgentToken};
use self::rules::{end, labelled, refuse_namespace, remaining_texts, with_label};
pub use self::template::{AbsentFields, Content, Process, Template};
use crate::cache::Refresh;
use crate::login::{BACKOFF_MAX, BACKOFF_MIN, Method};

const RETRIES: u32 = 12;
/// These blocks accumulate over several files. For all other keys, the last file wins.
const REPEATED: [&str; 4] = ["template", "env_template", "listener", "kubernetes_secret"];

pub struct Config {
    pub pid_file: Option<PathBuf>,
    pub exit_after_auth: bool,
    pub connection: Connection,
    pub method: Option<Method>,
    pub sinks: Vec<Sink>,
    pub templates: Vec<Template>,
    pub refresh: Refresh,
    pub exit_on_failure: bool,
    /// The number of retries before a fatal failure ends the agent.
    pub retries: u32,
    pub process: Option<Process>,
    pub proxy: Proxy,
    pub kubernetes: Kubernetes,
    pub log: crate::log::Settings,
    /// Warnings about the configuration, which are logged once the log is open.
    pub warnings: Vec<String>,
}

/// How to reach the cluster. The environment overrides it.
#[derive(Default)]
pub struct Connection {
    /// Each element may hold several addresses, separated by commas.
    pub addresses: Vec<String>,
    pub ca_cert: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

/// A file to which the token is written.
pub struct Sink {
    pub path: PathBuf,
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub wrap_ttl: Option<String>,
    pub recipient: Option<Recipient>,
}

/// The program for which a sink's token is encrypted.
pub struct Recipient {
    /// The file with the public key.
    pub path: PathBuf,
    /// Whether the encryption key is derived from the shared secret with HKDF. Otherwise the shared secret is the key.
    pub derives_key: bool,
    /// The additional authenticated data of the encryption.
    pub aad: String,
}

impl Config {
    /// Reads a file, or all `.hcl` and `.json` files of a folder, as one configuration.
    pub fn read(paths: &[PathBuf], flags: &LogFlags) -> Result<Self, Failure> {
        let mut all_files = Vec::new();
        for path in paths {
            all_files.extend(files(path)?);
        }

        let mut all = Map::new();
        let mut warnings = Vec::new();
        for path in all_files {
            let fault = |reason: String| Failure::usage(format!("{}: {reason}", path.display()));
            let text = text_file::read_with_line_feeds(&path).map_err(fault)?;
            let fields = conclave_hcl::config::parse(&text).map_err(|error| fault(error.to_string()))?;
            if fields.is_empty() {
                warnings.push(format!("{} is empty", path.display()));
            }
            merge(&mut all, fields);
        }

        if all.is_empty() {
            return Err(Failure::usage(
                "the configuration is empty, so the agent would do nothing: add auto_auth, a template or a listener",
            ));
        }

        let mut config = Self::of(all, flags).map_err(|error| Failure::usage(error.0))?;
        config.warnings.extend(warnings);
        Ok(config)
    }

    fn of(fields: Map<String, Value>, flags: &LogFlags) -> Result<Self, ConfigError> {
        let mut root = Block::from_merged(fields);
        let mut warnings = Vec::new();
        let pid_file = root.path("pid_file")?;
        let exit_after_auth = root.flag("exit_after_auth")?.unwrap_or(false);
        let log = log::read(&mut root, flags, &mut warnings)?;

        // These keys of Vault Agent are accepted, and have no effect.
        for unused in ["disable_idle_connections", "disable_keep_alives"] {
            root.list(unused)?;
        }
        if let Some(mut telemetry) = root.block("telemetry")? {
            // These keys have no effect: Prometheus metrics are always on.
            telemetry.duration("prometheus_retention_time")?;
            telemetry.flag("disable_hostname")?;
            end(&telemetry, &mut warnings)?;
        }

        let vault = root.block("vault")?.map(|block| connection(block, &mut warnings));
        let (connection, retries) = vault.transpose()?.unwrap_or_default();
        let login = root.block("auto_auth")?.map(|block| auto_auth(block, &mut warnings));
        let (method, sinks) = login.transpose()?.unwrap_or_default();

        let mut exit_on_failure = false;
        let mut refresh = if root.has("kubernetes_secret") { Refresh::early() } else { Refresh::default() };
        if let Some(mut block) = root.block("template_config")? {
            exit_on_failure = block.flag("exit_on_retry_failure")?.unwrap_or(false);
            let interval = block.duration("static_secret_render_interval")?;
            refresh.interval = interval.filter(|interval| !interval.is_zero()).unwrap_or(refresh.interval);
            refresh.threshold = block.fraction("lease_renewal_threshold")?.unwrap_or(refresh.threshold);
            block.signed_number::<i64>("max_connections_per_host")?;
            end(&block, &mut warnings)?;
        }

        let (templates, process) = template::read(&mut root, &mut warnings)?;
        let proxy = proxy::read(&mut root, &mut warnings)?;
        let kubernetes = kubernetes::read(&mut root)?;
        end(&root, &mut warnings)?;

        // Refuse combinations of blocks that cannot work together.
        if process.is_some() && !(templates.is_empty() && kubernetes.secrets.is_empty()) {
            return Err(ConfigError::new(
                "exec takes env_template blocks: it cannot be combined with template or kubernetes_secret",
            ));
        }
        if method.as_ref().is_some_and(|method| method.wrap_ttl.is_some())
            && (process.is_some() || !templates.is_empty())
        {
            return Err(ConfigError::new(
                "auto_auth.method.wrap_ttl leaves the agent without a token: it cannot be combined with templates",
            ));
        }
        if method.is_none() && !sinks.is_empty() {
            return Err(ConfigError::new("auto_auth has a sink and no method"));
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
            retries: retries.unwrap_or(RETRIES),
            process,
            proxy,
            kubernetes,
            log,
            warnings,
        })
    }
}

/// Returns `path` itself, or the configuration files in it in the order of their names if it is a folder.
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

/// Adds the keys of one more file to the configuration. A key replaces the earlier value, unless it is in [`REPEATED`].
fn merge(into: &mut Map<String, Value>, from: Map<String, Value>) {
    for (name, value) in from {
        if !REPEATED.contains(&name.as_str()) {
            into.remove(&name);
        }
        conclave_hcl::config::append(into, name, value);
    }
}

/// Reads the `vault` block. Also returns the number of retries, if it is set.
fn connection(
    mut block: Block,
    warnings: &mut Vec<String>,
) -> Result<(Connection, Option<u32>), ConfigError> {
    refuse_namespace(&mut block)?;
    let connection = Connection {
        addresses: block.list("address")?.unwrap_or_default(),
        ca_cert: block.path("ca_cert")?,
        ca_path: block.path("ca_path")?,
        client_cert: block.path("client_cert")?,
        client_key: block.path("client_key")?,
        server_name: block.text("tls_server_name")?,
        skip_verify: block.flag("tls_skip_verify")?.unwrap_or(false),
    };

    let mut retries = None;
    if let Some(mut retry) = block.block("retry")? {
        // As in Vault Agent, 0 means the default and -1 means no retries.
        let value = retry.signed_number::<i32>("num_retries")?.filter(|count| *count != 0);
        retries = value.map(|count| u32::try_from(count).unwrap_or(0));
        end(&retry, warnings)?;
    }

    end(&block, warnings)?;
    Ok((connection, retries))
}

fn auto_auth(
    mut block: Block,
    warnings: &mut Vec<String>,
) -> Result<(Option<Method>, Vec<Sink>), ConfigError> {
    let reauthenticates = block.flag("enable_reauth_on_new_credentials")?.unwrap_or(false);
    let mut methods = labelled(&mut block, "method")?;
    let mut sinks = labelled(&mut block, "sink")?;
    for mut group in block.blocks("sinks")? {
        if group.has("sink") {
            sinks.extend(labelled(&mut group, "sink")?);
            end(&group, warnings)?;
        } else {
            for sink in group.by_label("type")? {
                sinks.push(with_label(sink)?);
            }
        }
    }
    refuse_namespace(&mut block)?;
    end(&block, warnings)?;

    if methods.len() > 1 {
        return Err(ConfigError::new("there can be only one auto_auth.method"));
    }
    let method =
        methods.pop().map(|(kind, block)| method(kind.to_lowercase(), block, reauthenticates, warnings));
    let sinks = sinks.into_iter().map(|(kind, block)| sink(&kind, block, warnings));
    Ok((method.transpose()?, sinks.collect::<Result<_, _>>()?))
}

fn method(
    kind: String,
    mut block: Block,
    reauthenticates: bool,
    warnings: &mut Vec<String>,
) -> Result<Method, ConfigError> {
    refuse_namespace(&mut block)?;
    let mount = block.text("mount_path")?.unwrap_or_else(|| format!("auth/{kind}"));
    let options = block.block("config")?.map(remaining_texts).transpose()?.unwrap_or_default();
    let pause = |value: Option<Duration>| value.filter(|pause| !pause.is_zero());
    let method = Method {
        mount: mount.trim_matches('/').to_owned(),
        wrap_ttl: wrap_ttl(&mut block)?,
        backoff: (
            pause(block.duration("min_backoff")?).unwrap_or(BACKOFF_MIN),
            pause(block.duration("max_backoff")?).unwrap_or(BACKOFF_MAX),
        ),
        exit_on_error: block.flag("exit_on_err")?.unwrap_or(false),
        renewal_threshold: block.fraction("lease_renewal_threshold")?,
        reauthenticates,
        kind,
        options,
    };

    end(&block, warnings)?;
    Ok(method)
}

/// Reads `wrap_ttl`. A TTL of zero turns wrapping off.
fn wrap_ttl(block: &mut Block) -> Result<Option<String>, ConfigError> {
    let is_zero = |ttl: &str| conclave_proto::duration::parse(ttl).is_ok_and(|ttl| ttl.is_zero());
    Ok(block.text("wrap_ttl")?.filter(|ttl| !is_zero(ttl)))
}

fn sink(kind: &str, mut block: Block, warnings: &mut Vec<String>) -> Result<Sink, ConfigError> {
    if !kind.eq_ignore_ascii_case("file") {
        return Err(ConfigError(format!("auto_auth.sink {kind:?} is not known: use \"file\"")));
    }

    let mut config =
        block.block("config")?.ok_or_else(|| ConfigError::new("auto_auth.sink has no config"))?;
    let user = config.text("owner")?.or(config.text("uid")?);
    let group = config.text("group")?.or(config.text("gid")?);
    let (uid, gid) = crate::file::owner(user.as_deref(), group.as_deref())
        .map_err(|error| ConfigError(format!("the owner or group of auto_auth.sink: {error}")))?;

    let sink = Sink {
        path: config.required("path")?.into(),
        mode: mode(&mut config, "mode")?,
        uid,
        gid,
        wrap_ttl: wrap_ttl(&mut block)?,
        recipient: recipient(&mut block)?,
    };
    end(&config, warnings)?;
    end(&block, warnings)?;
    Ok(sink)
}

/// Reads the encryption settings of a sink. Returns `None` if the sink is not encrypted.
fn recipient(block: &mut Block) -> Result<Option<Recipient>, ConfigError> {
    let kind = block.text("dh_type")?;
    let path = block.path("dh_path")?;
    let derives_key = block.flag("derive_key")?.unwrap_or(false);
    let variable = block.text("aad_env_var")?;
    let aad = block.text("aad")?.or_else(|| std::env::var(variable?).ok());

    match (kind.as_deref(), path) {
        (None, None) if !derives_key && aad.is_none() => Ok(None),
        (Some("curve25519"), Some(path)) => {
            Ok(Some(Recipient { path, derives_key, aad: aad.unwrap_or_default() }))
        }
        _ => Err(ConfigError::new("an encrypted auto_auth.sink needs dh_type = \"curve25519\" and dh_path")),
    }
}

/// Reads a file mode, which is an octal string such as `"0640"` or a number. HCL parses an unquoted `0640` as
/// the number 416.
fn mode(block: &mut Block, field: &str) -> Result<Option<u32>, ConfigError> {
    let octal = |text: &str| u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777);
    let is_number = block.peek(field).is_some_and(Value::is_number);
    let Some(text) = block.text(field)? else { return Ok(None) };
    let mode = match text.parse() {
        Ok(mode) if is_number && mode <= 0o777 => Some(mode),
        // A string, or a number above 0o777, is read as octal digits, as in `chmod 640`.
        _ => octal(text.trim_prefix("0o")),
    };
    mode.map(Some).ok_or_else(|| ConfigError(format!("{field} must be a mode, such as \"0640\"")))
}
