//! `conclave run`: runs a command with fields of secrets as environment variables, also while the cluster is unreachable.

mod credential;
mod fitting;
mod notices;
mod overrides;
mod project_lookup;
mod session;
mod switch;
mod values;

use std::convert::Infallible;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use conclave_client::Client;
use conclave_toolkit::env_file::{self, EnvFile};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::variable_text;
use conclave_toolkit::platform::{self, Child, SHELL_LINE_EXAMPLE};
use serde_json::{Map, Value};

pub use self::credential::Credential;
use self::fitting::Fitting;
pub use self::project_lookup::ProjectLookup;
pub use self::session::{Identity, OWN_ENVIRONMENT, RunSession};
use self::values::Values;
use crate::cache::Purpose;

/// The exit codes of a shell for a command that it cannot execute, and for one that it cannot find.
const CODE_NOT_EXECUTABLE: i32 = 126;
const CODE_NOT_FOUND: i32 = 127;
/// SIGTERM.
const STOP_SIGNAL: i32 = 15;
/// A delay after a change, so that changes that arrive together cause one restart.
const CHANGES_SETTLE: Duration = Duration::from_millis(200);
const TOKEN_VARIABLES: [&str; 3] = ["CONCLAVE_TOKEN", "VAULT_TOKEN", "BAO_TOKEN"];

#[derive(Args)]
pub struct Run {
    /// File that names the variables, such as .env.example: the values in it are defaults
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Replace secret values in the command's output with ***, also in Base64. This prevents accidents, not theft
    #[arg(long)]
    mask: bool,
    /// Maximum age of the cached values that are used while no node responds; 0 disables the cache
    #[arg(long, value_name = "DURATION", default_value = "24h")]
    offline_max: String,
    /// Renew the token and the leases, and restart the command when its variables change
    #[arg(long)]
    watch: bool,
    /// Pass CONCLAVE_TOKEN, VAULT_TOKEN and BAO_TOKEN on to the command
    #[arg(long, overrides_with = "without_token")]
    with_token: bool,
    /// Remove these variables from the command's environment, as happens by default
    #[arg(long)]
    without_token: bool,
    /// The command, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Run {
    /// Opens the session, which begins to log in if `identity` is a service.
    pub fn open(&self, client: &Client, identity: Identity) -> Result<RunSession, Failure> {
        let offline_max = conclave_proto::duration::parse(&self.offline_max)
            .map_err(|_| Failure::usage("--offline-max must be a duration, such as 24h, or 0"))?;
        let purpose = if self.watch { Purpose::Delivery } else { Purpose::Once };
        Ok(RunSession::open(client, identity, offline_max, purpose))
    }
}

/// Runs the command with the secrets at `paths`. Returns only if its variables cannot be had. Otherwise
/// this process exits as the command does, or as a shell does that cannot start it.
///
/// `overrides` take precedence over the secrets, also in values that refer to the overridden keys. `None`
/// means that this run cannot have overrides.
pub async fn run_command(
    args: Run,
    paths: &[String],
    overrides: Option<&Map<String, Value>>,
    mut session: RunSession,
) -> Result<Infallible, Failure> {
    let template = args.env_file.as_deref().map(env_file::read).transpose()?;
    let mut values = Values::open(&session, paths, overrides);
    let fields = values.first().await?;

    let own = overrides.cloned().unwrap_or_default();
    let variables = |fields: &Map<String, Value>| variables(fields, template.as_ref(), &own);
    let mut fitting = Fitting::new(template.as_ref());
    let mut current = fitting.fit(variables(&fields)?, &[])?;
    notices::name_replaced(&current);
    name_defaults(&fields, template.as_ref(), &own);

    let mut command = Command::new(&args.command[0]);
    command.args(&args.command[1..]);
    if session.credential.is_some() {
        for name in credential::VARIABLES {
            command.env_remove(name);
        }
    }
    if !args.with_token {
        for name in TOKEN_VARIABLES {
            command.env_remove(name);
        }
    }

    let start = |variables: &[(String, String)], command: &mut Command| {
        let mask = args.mask.then(|| notices::mask(&secrets(variables, template.as_ref())));
        Child::start(command, variables, mask)
            .unwrap_or_else(|error| exit_not_started(&args.command[0], &error))
    };

    if !args.watch {
        values.warn_of_expiry();
        // Nothing is renewed or read again, even where this process stays to wait for the command.
        drop((values, session));
        if args.mask {
            start(&current, &mut command).exit_alike().await;
        }

        let error = platform::replace_process(&mut command, &current).await;
        exit_not_started(&args.command[0], &error);
    }

    // With `--watch`, restart the command whenever its variables change. A new secret ID or a rename only changes
    // where the values come from.
    loop {
        let mut child = start(&current, &mut command);
        current = loop {
            let paths = values.paths();
            let updates = values.updates();
            tokio::select! {
                code = child.wait() => std::process::exit(code),
                changed = changed_variables(&mut values, &current, &mut fitting, variables) => break changed,
                (next, its_values) = switch::next_session(&session, &paths, overrides) => {
                    values = its_values;
                    std::mem::replace(&mut session, next).forget();
                }
                renamed = switch::renamed(&session, &paths, overrides, updates) => {
                    std::mem::replace(&mut values, renamed).forget();
                }
            }
        };

        eprintln!("The values have changed: restarting the command");
        if let Ok(fields) = values.current() {
            name_defaults(&fields, template.as_ref(), &own);
        }
        if let Some(code) = child.stop(STOP_SIGNAL).await {
            std::process::exit(code);
        }
    }
}

/// Waits until the variables differ from `current`.
async fn changed_variables(
    values: &mut Values,
    current: &[(String, String)],
    fitting: &mut Fitting<'_>,
    variables: impl Fn(&Map<String, Value>) -> Result<Vec<(String, String)>, Failure>,
) -> Vec<(String, String)> {
    let mut last_warning: Option<String> = None;
    loop {
        values.changed().await;
        tokio::time::sleep(CHANGES_SETTLE).await;
        let fields = values.current().map_err(Failure::from);
        match fields.and_then(|fields| fitting.fit(variables(&fields)?, current)) {
            Ok(changed) if values.differ(&changed, current) => return changed,
            Ok(_) => last_warning = None,
            Err(failure) => {
                let message = failure.to_string();
                if last_warning.as_ref() != Some(&message) {
                    eprintln!("{message}\n  The command keeps running with its current values");
                    last_warning = Some(message);
                }
            }
        }
    }
}

/// Says why the command cannot be started, and exits with the code that a shell gives for that.
fn exit_not_started(program: &OsString, error: &std::io::Error) -> ! {
    let name = program.to_string_lossy();
    eprintln!("cannot run {name}: {error}");
    if error.kind() != std::io::ErrorKind::NotFound {
        std::process::exit(CODE_NOT_EXECUTABLE);
    }

    let looks_like_shell_line = name.contains([' ', '|', ';', '&', '$', '=', '<', '>']);
    if looks_like_shell_line {
        eprintln!("  The command is not run by a shell. To use one: conclave run -- {SHELL_LINE_EXAMPLE}");
    }
    std::process::exit(CODE_NOT_FOUND)
}

/// Returns the variables for the command. `template`, if given, lists their names and defaults.
fn variables(
    fields: &Map<String, Value>,
    template: Option<&EnvFile>,
    overrides: &Map<String, Value>,
) -> Result<Vec<(String, String)>, Failure> {
    let mut variables = Vec::new();
    let mut missing = Vec::new();
    match template {
        None => variables.extend(fields.iter().map(|(name, value)| (name.clone(), variable_text(value)))),
        Some(template) => {
            for (name, default) in &template.values {
                let default = variable_text(default);
                match find(fields, name) {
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

    missing.retain(|name| !overrides.contains_key(*name));
    variables.retain(|(name, _)| !overrides.contains_key(name));
    variables.extend(overrides.iter().map(|(name, value)| (name.clone(), variable_text(value))));

    if !missing.is_empty() {
        return Err(Failure::refused(format!(
            "no value for {}: set it with 'conclave set KEY' or 'conclave kv patch PATH KEY=VALUE', or add a default to the file (NAME=\"\" for an empty one)",
            missing.join(", ")
        )));
    }
    Ok(variables)
}

/// Prints a notice about the variables that fall back to a non-empty default from `template`.
fn name_defaults(fields: &Map<String, Value>, template: Option<&EnvFile>, overrides: &Map<String, Value>) {
    let Some(template) = template else { return };
    let is_given = |name: &str| {
        find(fields, name).is_some() || overrides.contains_key(name) || std::env::var_os(name).is_some()
    };
    let used =
        template.values.iter().filter(|(name, default)| default.as_str() != Some("") && !is_given(name));
    notices::name_defaults(template, &used.map(|(name, _)| name.as_str()).collect::<Vec<_>>());
}

/// Returns the values to mask: the caller's tokens, and the variables that differ from the defaults of `template`.
fn secrets(variables: &[(String, String)], template: Option<&EnvFile>) -> Vec<(String, String)> {
    let mut secrets = variables.to_vec();
    if let Some(template) = template {
        secrets.retain(|(name, value)| {
            template.values.get(name).and_then(Value::as_str) != Some(value.as_str())
        });
    }
    for name in TOKEN_VARIABLES {
        if let Ok(token) = std::env::var(name) {
            secrets.push((name.to_owned(), token));
        }
    }
    secrets
}

/// Returns the field with this name, or else the only field whose name differs just in case and dashes, such
/// as `db-password` for `DB_PASSWORD`.
fn find<'f>(fields: &'f Map<String, Value>, name: &str) -> Option<&'f Value> {
    if let Some(value) = fields.get(name) {
        return Some(value);
    }

    let plain = |name: &str| name.replace('-', "_").to_ascii_lowercase();
    let mut alike = fields.iter().filter(|(field, _)| plain(field) == plain(name)).map(|(_, value)| value);
    let first = alike.next()?;
    let is_ambiguous = alike.next().is_some();
    if is_ambiguous { None } else { Some(first) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn variables_are_those_of_the_file_with_the_secrets_values() {
        let fields = json!({"DB_URL": "u", "api-key": "k", "port": 5432, "a": "1", "A": "2", "other": "x"});
        let named = |file: &str| {
            variables(fields.as_object().unwrap(), Some(&env_file::parse(file).unwrap()), &Map::new())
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
