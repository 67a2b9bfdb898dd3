//! `conclave run`: runs a command with fields of secrets as environment variables, also while the cluster is unreachable.

pub mod child;
mod last_values;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use conclave_client::{Client, Event};
use serde_json::{Map, Value};

use self::child::Child;
use self::last_values::LastValues;
use super::kv;
use crate::env_file;
use crate::failure::Failure;
use crate::output::Report;
use crate::session::Session;

const STOP_SIGNAL: i32 = 15;
/// Changes that come together cause one restart.
const CHANGES_SETTLE: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct Run {
    /// A secret whose fields become variables, such as secret/shop; can be repeated: the last one counts
    #[arg(long, required = true, value_name = "PATH")]
    path: Vec<String>,
    /// File that names the variables, such as .env.example: the values in it are defaults
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// How old the last values may be that are used while no node responds; 0: they are not kept
    #[arg(long, value_name = "DURATION", default_value = "24h")]
    offline_max: String,
    /// Restart the command when its variables change
    #[arg(long)]
    watch: bool,
    /// The command, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub async fn run(args: Run, session: &Session) -> Result<Report, Failure> {
    let offline_max = conclave_proto::duration::parse(&args.offline_max)
        .map_err(|_| Failure::usage("--offline-max must be a duration, such as 24h, or 0"))?;
    let wanted = args.env_file.as_deref().map(env_file::read).transpose()?.map(|file| file.values);
    let client = session.client()?;
    let token = Session::token()?;
    let last_values = LastValues::new(&client.addresses(), &args.path, token.as_ref(), offline_max);
    let read = async || {
        let fields = match fields(&args.path, &client).await {
            Ok(fields) => {
                last_values.keep(&fields);
                fields
            }
            Err(failure) if failure.is_outage() => last_values.find(failure)?,
            Err(failure) => {
                // It was refused or is gone: what was allowed once does not count.
                last_values.forget();
                return Err(failure);
            }
        };
        variables(&fields, wanted.as_ref())
    };
    let mut command = Command::new(&args.command[0]);
    command.args(&args.command[1..]);
    if !args.watch {
        let variables = read().await?;
        // In the place of this process: signals and the exit code are the command's own.
        let error = command.envs(variables).exec();
        return Err(not_started(&args.command[0], &error));
    }
    let mut watches: Vec<_> = args.path.iter().map(|path| client.watch(path.trim_matches('/'))).collect();
    for watch in &mut watches {
        // Before the values are read. What prevents it is told when the first change is waited for.
        let _failed = watch.begin().await;
    }
    let mut variables = read().await?;
    loop {
        let started = Child::start(&mut command, &variables);
        let mut child = started.map_err(|error| not_started(&args.command[0], &error))?;
        loop {
            tokio::select! {
                code = child.wait() => std::process::exit(code),
                () = any_change(&mut watches) => {}
            }
            tokio::time::sleep(CHANGES_SETTLE).await;
            match read().await {
                Ok(changed) if changed == variables => {}
                Ok(changed) => {
                    eprintln!("The values have changed: restarting the command");
                    variables = changed;
                    break;
                }
                Err(failure) => eprintln!("{failure}\n  The command goes on with the values that it has"),
            }
        }
        if let Some(code) = child.stop(STOP_SIGNAL).await {
            std::process::exit(code);
        }
    }
}

fn not_started(program: &OsString, error: &std::io::Error) -> Failure {
    Failure::local(format!("cannot run {}: {error}", program.display()))
}

/// Resolves when one of the secrets may have changed.
async fn any_change(watches: &mut [conclave_client::Watch]) {
    let one = async |watch: &mut conclave_client::Watch| loop {
        match watch.next().await {
            Ok(Event::Changed(_) | Event::ListAgain) => return,
            Ok(_) => {}
            // It has waited for long already where no node responds.
            Err(error) if error.status().is_none() => {}
            Err(error) => {
                eprintln!("{}\n  Changes of the values will not be noticed", Failure::from(error));
                return std::future::pending().await;
            }
        }
    };
    futures::future::select_all(watches.iter_mut().map(|watch| Box::pin(one(watch)))).await;
}

async fn fields(paths: &[String], client: &Client) -> Result<Map<String, Value>, Failure> {
    let mut fields = Map::new();
    for path in paths {
        fields.extend(kv::fields_at(path, client).await?);
    }
    Ok(fields)
}

/// The variables for the command. `wanted`: their names, and their defaults.
fn variables(
    fields: &Map<String, Value>,
    wanted: Option<&Map<String, Value>>,
) -> Result<Vec<(String, String)>, Failure> {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let mut variables = Vec::new();
    let mut missing = Vec::new();
    match wanted {
        None => variables.extend(fields.iter().map(|(name, value)| (name.clone(), text(value)))),
        Some(wanted) => {
            for (name, default) in wanted {
                let default = text(default);
                match find(fields, name) {
                    Some(value) => variables.push((name.clone(), text(value))),
                    None if default.is_empty() && std::env::var_os(name).is_none() => {
                        missing.push(name.as_str())
                    }
                    // A variable that is set already is not replaced by a default.
                    None if std::env::var_os(name).is_some() => {}
                    None => variables.push((name.clone(), default)),
                }
            }
        }
    }
    if !missing.is_empty() {
        return Err(Failure::refused(format!(
            "no value for {}: add it to the secret (conclave kv patch), or a default to the file",
            missing.join(", ")
        )));
    }
    child::check(&variables)?;
    Ok(variables)
}

/// The field with this name, or else the one that differs in case and dashes only: `db-password` for `DB_PASSWORD`.
fn find<'f>(fields: &'f Map<String, Value>, name: &str) -> Option<&'f Value> {
    let plain = |name: &str| name.replace('-', "_").to_ascii_lowercase();
    let mut alike = fields.iter().filter(|(field, _)| plain(field) == plain(name)).map(|(_, value)| value);
    fields.get(name).or_else(|| alike.next().filter(|_| alike.next().is_none()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn variables_are_those_of_the_file_with_the_secrets_values() {
        let fields = json!({"DB_URL": "u", "api-key": "k", "port": 5432, "a": "1", "A": "2", "other": "x"});
        let named =
            |file: &str| variables(fields.as_object().unwrap(), Some(&env_file::parse(file).unwrap().values));
        let expected = [("DB_URL", "u"), ("API_KEY", "k"), ("PORT", "5432"), ("LEVEL", "info"), ("a", "1")];
        let expected: Vec<_> = expected.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mut found = named("DB_URL=\nAPI_KEY=\nPORT=1\nLEVEL=info\na=\n").unwrap();
        found.sort_by_key(|(name, _)| expected.iter().position(|(known, _)| known == name));
        assert_eq!(found, expected);
        let failure = named("DB_URL=\nNOT_THERE_A=\nNOT_THERE_B=\n").unwrap_err().to_string();
        assert!(failure.starts_with("no value for NOT_THERE_A, NOT_THERE_B:"), "{failure}");
    }

    #[test]
    fn what_cannot_be_a_variable_is_refused_without_its_value() {
        for fields in [json!({"a": "canary\u{0}"}), json!({"a=b": "canary"}), json!({"": "canary"})] {
            let failure = variables(fields.as_object().unwrap(), None).unwrap_err().to_string();
            assert!(!failure.contains("canary"), "{failure}");
        }
    }
}
