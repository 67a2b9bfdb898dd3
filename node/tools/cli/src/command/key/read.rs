//! The commands that read keys: their names, a value, and its history.

use std::collections::BTreeSet;

use clap::Args;
use conclave_api::kv::{SecretDiff, SecretDifference, VersionedSecret};
use conclave_client::Request;
use conclave_proto::key_name;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::variable_text;
use serde_json::{Value, json};

use super::scope::{Scope, ScopeFlags};
use crate::command::common::pages::{cell, time_cell};
use crate::output::{Report, table};
use crate::session::Session;

#[derive(Args)]
pub struct Get {
    /// The key, such as DB_PASSWORD
    key: String,
    /// Show references as they are written
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    scope: ScopeFlags,
}

#[derive(Args)]
pub struct KeyHistory {
    /// The key, also one that was removed
    key: String,
    /// Print its values too
    #[arg(long)]
    show_values: bool,
    #[command(flatten)]
    scope: ScopeFlags,
}

pub async fn keys(flags: ScopeFlags, session: &Session) -> Result<Report, Failure> {
    let list = async |scope: &Scope| {
        let layout = scope.layout().await?;
        if layout.is_empty() {
            return Err(scope.no_secret());
        }
        let keys: BTreeSet<_> = layout.keys().collect();
        let lines: String = keys.iter().map(|key| key_name::visible(key) + "\n").collect();
        Ok(Report::new(lines, &json!(keys)))
    };
    flags.enter(session, list).await
}

pub async fn get(args: Get, session: &Session) -> Result<Report, Failure> {
    let Get { key, raw, scope } = args;
    if key.contains('/') && scope.project.is_none() {
        return Err(Failure::usage(
            "that looks like the path of a secret: try 'conclave kv get'. If it is a key, add -project",
        ));
    }
    let value = scope.enter(session, async |scope| value(scope, &key, raw).await).await?;
    // Only a person gets a newline. A pipe or a file gets exactly the value.
    let end = if session.shows_tables_to_a_person() { "\n" } else { "" };
    Ok(Report::new(variable_text(&value) + end, &json!({ key: value })))
}

/// Reads the value of `key` from the last secret that has the key. That is the value that `run` would use.
async fn value(scope: &Scope, key: &str, is_raw: bool) -> Result<Value, Failure> {
    let layout = scope.layout().await?;
    if layout.is_empty() {
        return Err(scope.no_secret());
    }
    let secret = layout.secrets_with(key).pop().ok_or_else(|| scope.no_such_key(key))?;

    let request = scope.read("data", secret);
    if !is_raw {
        return field(scope, request, key).await?.ok_or_else(|| scope.no_such_key(key));
    }
    field(scope, request.query("raw", "true"), key).await?.ok_or_else(|| {
        Failure::refused(format!("{} inherits {key}: omit -raw, or name its parent with -env", scope.shown()))
    })
}

async fn field(scope: &Scope, request: Request, key: &str) -> Result<Option<Value>, Failure> {
    let answer = scope.client.send(request).await?;
    Ok(VersionedSecret::from_json(answer.data())?.data.and_then(|mut fields| fields.remove(key)))
}

/// Returns the secret that has `key`, and the key's changes in that secret. For a removed key, returns the last
/// secret of the scope that once had it.
pub async fn changes<'a>(scope: &'a Scope, key: &str) -> Result<(&'a str, SecretDiff), Failure> {
    let layout = scope.layout().await?;
    let all = scope.project.secrets.iter().map(String::as_str);
    let present = layout.secrets_with(key).pop();
    for secret in all.rev().filter(|secret| present.is_none_or(|present| present == *secret)) {
        let request = Request::get(format!("sys/secrets/diff/{}/{}", scope.mount(), scope.path(secret)));
        let history = match scope.client.send(request.query("key", key)).await {
            Err(error) if error.is_missing() => continue,
            answer => SecretDiff::from_json(answer?.data())?,
        };
        if history.key.is_none() {
            return Err(Failure::refused("this server keeps no history by key: upgrade the cluster"));
        }
        if present.is_some() || !history.differences.is_empty() {
            return Ok((secret, history));
        }
    }
    Err(scope.no_such_key(key))
}

pub async fn history(args: KeyHistory, session: &Session) -> Result<Report, Failure> {
    let KeyHistory { key, show_values, scope } = args;
    scope.enter(session, async |scope| history_report(scope, &key, show_values).await).await
}

async fn history_report(scope: &Scope, key: &str, show_values: bool) -> Result<Report, Failure> {
    let (secret, history) = changes(scope, key).await?;

    let mut rows = Vec::new();
    let mut items = Vec::new();
    for difference in &history.differences {
        let Some(written) = &difference.to else { continue };
        let version = cell(&written.version);
        let mut change = kind(difference).to_owned();
        let mut item = json!({
            "version": written.version,
            "written_time": written.written_time,
            "written_by": written.written_by,
            "change": change,
        });
        let request = scope.read("data", secret).query("version", &version).query("raw", "true");
        if show_values && let Some(value) = field(scope, request, key).await? {
            change = key_name::visible(&format!("{change}: {value}"));
            item["value"] = value;
        }
        rows.push([version, time_cell(&written.written_time), cell(&written.written_by), change]);
        items.push(item);
    }

    let mut report = Report::new(table::columns(["Version", "Time", "By", "Change"], &rows), &items.into());
    if history.incomplete || history.next.is_some() {
        report.warn("Some versions are deleted or no longer kept, so changes may be missing");
    } else if rows.is_empty() {
        report.warn(format!("{} inherits {key}: name its parent with -env", scope.shown()));
    }
    Ok(report)
}

/// Names what a version did to the key: "added", "removed" or "changed".
pub fn kind(difference: &SecretDifference) -> &'static str {
    match &difference.fields {
        Some(fields) if !fields.added.is_empty() => "added",
        Some(fields) if !fields.removed.is_empty() => "removed",
        _ => "changed",
    }
}
