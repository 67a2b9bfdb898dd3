//! The commands that read keys: their names, a value, and its history.

use clap::Args;
use conclave_api::kv::{RenamedField, SecretDiff, SecretDifference, VersionedSecret};
use conclave_client::Request;
use conclave_proto::key_name;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::variable_text;
use serde_json::{Value, json};

use super::scope::{Layout, Scope, ScopeFlags, no_such_key};
use crate::command::common::pages::{cell, time_cell};
use crate::output::{Report, table};
use crate::session::Session;

/// Maximum number of secrets whose histories are searched for a key that was removed.
const SEARCHED_MAX: usize = 32;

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
        if layout.resolved.secrets.is_empty() {
            return Err(Failure::refused(layout.resolved.describe_missing(&layout.resolved.default_secret)));
        }
        let lines: String = layout.keys().map(|key| key_name::visible(key) + "\n").collect();
        let mut report = Report::new(lines, &layout.keys().collect());
        layout.obstacles().into_iter().chain(layout.gaps()).for_each(|warning| report.warn(warning));
        Ok(report)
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

/// Reads the value that `run` would give `key`.
async fn value(scope: &Scope, key: &str, is_raw: bool) -> Result<Value, Failure> {
    if is_raw {
        let layout = scope.layout().await?;
        let secret = layout.require(key)?.pop().unwrap_or_default();
        return field(scope, layout.read_raw(secret), key).await?.ok_or_else(|| {
            Failure::refused(format!(
                "{} inherits {key}: omit -raw, or name its parent with -env",
                layout.shown()
            ))
        });
    }

    // Text after an equals sign may be a value, which does not belong into a URL.
    let resolved = scope.values(Some(key).filter(|key| !key.contains('='))).await?;
    let lacking = no_such_key(&resolved.environment, key);
    resolved.into_fields().remove(key).ok_or(lacking)
}

async fn field(scope: &Scope, request: Request, key: &str) -> Result<Option<Value>, Failure> {
    let answer = scope.client.send(request).await?;
    Ok(VersionedSecret::from_json(answer.data())?.data.and_then(|mut fields| fields.remove(key)))
}

/// Returns the secrets that may once have had a key which none has now, the likeliest first.
pub fn former_holders(Layout { resolved, .. }: &Layout) -> Vec<&str> {
    let all = resolved.secrets.iter().rev().map(|secret| &secret.name).chain(resolved.deleted.keys());
    let mut secrets = Vec::from_iter(all.map(String::as_str));
    if !resolved.narrowed {
        secrets.sort_by_key(|secret| *secret != resolved.default_secret);
    }
    secrets
}

/// Returns the secret that has `key`, and the key's changes in that secret. For a removed key, returns a secret that
/// once had it.
pub async fn changes<'a>(scope: &'a Scope, key: &str) -> Result<(&'a str, SecretDiff), Failure> {
    let layout = scope.layout().await?;
    let present = layout.secrets_with(key)?.pop();
    let secrets = present.map_or_else(|| former_holders(layout), |secret| vec![secret]);
    for &secret in secrets.iter().take(SEARCHED_MAX) {
        let request = Request::get(format!("sys/secrets/diff/{}", layout.resolved.path(secret)));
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

    let failure = no_such_key(&layout.resolved, key);
    if secrets.len() > SEARCHED_MAX {
        return Err(failure.with_hint("For a key that was removed, name its secret with -secret"));
    }
    Err(failure)
}

pub async fn history(args: KeyHistory, session: &Session) -> Result<Report, Failure> {
    let KeyHistory { key, show_values, scope } = args;
    scope.enter(session, async |scope| history_report(scope, &key, show_values).await).await
}

async fn history_report(scope: &Scope, key: &str, show_values: bool) -> Result<Report, Failure> {
    let (secret, history) = changes(scope, key).await?;
    let layout = scope.layout().await?;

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
        if let Some(RenamedField { from, to }) = &difference.renamed {
            change = format!("renamed from {} to {}", key_name::shown(from), key_name::shown(to));
            item["renamed"] = json!({ "from": from, "to": to });
        }

        // Before a rename, the key has its former name.
        let names = difference.fields.iter().flat_map(|fields| fields.added.iter().chain(&fields.changed));
        let name = names.map(String::as_str).next().unwrap_or(key);
        let request = layout.read_raw(secret).query("version", &version);
        if show_values && let Some(value) = field(scope, request, name).await? {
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
        report.warn(format!("{} inherits {key}: name its parent with -env", layout.shown()));
    }
    Ok(report)
}

/// Names what a version did to the key: "added", "removed", "renamed" or "changed".
pub fn kind(difference: &SecretDifference) -> &'static str {
    match &difference.fields {
        _ if difference.renamed.is_some() => "renamed",
        Some(fields) if !fields.added.is_empty() => "added",
        Some(fields) if !fields.removed.is_empty() => "removed",
        _ => "changed",
    }
}
