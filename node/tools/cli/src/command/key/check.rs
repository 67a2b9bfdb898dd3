//! `conclave check`: tells whether an environment has the keys that an application needs, without reading a value.

use std::path::PathBuf;

use clap::Args;
use conclave_proto::key_name;
use conclave_toolkit::environment::find_key;
use conclave_toolkit::failure::{CODE_REFUSED, Failure};
use conclave_toolkit::{counted, env_file};
use serde_json::{Map, Value, json};

use super::scope::{Layout, Scope, ScopeFlags};
use crate::output::Report;
use crate::session::Session;

#[derive(Args)]
pub struct Check {
    /// File that names the keys, such as .env.example. The values in it are ignored
    #[arg(long, value_name = "FILE")]
    env_file: PathBuf,
    #[command(flatten)]
    scope: ScopeFlags,
}

pub async fn run(Check { env_file, scope }: Check, session: &Session) -> Result<Report, Failure> {
    let names = Vec::from_iter(env_file::read(&env_file)?.values.into_iter().map(|(name, _)| name));
    if names.is_empty() {
        return Err(Failure::usage(format!("{} names no key: write each as NAME=", env_file.display())));
    }
    scope.enter(session, async |scope: &Scope| compare(scope.layout().await?, &names)).await
}

fn compare(layout: &Layout, names: &[String]) -> Result<Report, Failure> {
    let resolved = &layout.resolved;
    if !layout.is_by_server {
        return Err(Failure::refused("this server cannot tell which keys are empty: upgrade the cluster"));
    }

    // Of named secrets, the later ones take precedence.
    let mut is_empty = Map::new();
    for secret in &resolved.secrets {
        is_empty.extend(secret.keys.iter().map(|key| (key.clone(), Value::Bool(false))));
        is_empty.extend(secret.origins.empty.iter().map(|key| (key.clone(), Value::Bool(true))));
    }
    let having = |state: Option<bool>| {
        Vec::from_iter(
            names.iter().filter(|name| find_key(&is_empty, name).and_then(Value::as_bool) == state),
        )
    };
    let missing = having(None);
    let empty = having(Some(true));

    let mut problems = layout.obstacles();
    problems.extend(resolved.deleted.keys().map(|secret| format!("{} is deleted", resolved.path(secret))));
    let mut lines = problems.clone();
    for (state, keys) in [("lacks", &missing), ("has no value for", &empty)] {
        if !keys.is_empty() {
            lines.push(format!("{} {state} {}", layout.shown(), key_name::list(keys)));
        }
    }

    let json = json!({ "missing": missing, "empty": empty, "problems": problems });
    let mut report = if lines.is_empty() {
        Report::new(
            format!(
                "{} has all that the file names: {}\n",
                layout.shown(),
                counted(names.len() as u64, "key")
            ),
            &json,
        )
    } else {
        Report::new(lines.join("\n") + "\n", &json).with_code(CODE_REFUSED)
    };
    layout.gaps().into_iter().for_each(|gap| report.warn(gap));
    if missing.is_empty() && empty.is_empty() {
        return Ok(report);
    }
    Ok(report.with_hint(format!(
        "To set a key: conclave set -project={} -env={} KEY",
        resolved.project, resolved.environment
    )))
}
