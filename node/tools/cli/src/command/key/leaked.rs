//! `conclave key leaked`: declares a key's value leaked, and replaces or rotates it.
//!
//! ```text
//! dry run  ->  ask for the new value  ->  declare  ->  replace or rotate
//! ```
//!
//! The declaration comes first, because the replacement may wait for an approval, or prune the version that has the value.
//! Until the value is replaced, repeating the command declares the same value.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use conclave_api::kv::{ValueMatch, ValueState};
use conclave_api::teams::{EditRequest, LeakedValue, LeakedValueRequest, ValueReader};
use conclave_client::{Answer, Request};
use conclave_schema::{Encode as _, Response as _};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value};

use super::change::Change;
use super::scope::{Scope, ScopeFlags};
use super::{read, rotate, write};
use crate::command::common::pages::{cell, table_or};
use crate::command::kv::search;
use crate::input;
use crate::output::Report;
use crate::session::Session;
use crate::terminal::{printable, quoted};

const REVOKE: &str = "Revoke the old value at its provider: it works there until you do.";
const NOT_REPLACED: &str =
    "The value is declared leaked, but readers still get it. Repeat the command to replace it";

#[derive(Args)]
pub struct KeyLeaked {
    /// The key whose value has leaked. Unless the key is rotated, a hidden prompt or standard input gives its new value
    key: String,
    /// A version from the key's history, if the leaked value was replaced or removed already
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Let readers get the value until you replace it with 'conclave set'
    #[arg(long)]
    keep_value: bool,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    change: Change,
}

pub async fn run(args: KeyLeaked, session: &Session) -> Result<Report, Failure> {
    let KeyLeaked { key, version, keep_value, scope, change } = args;
    scope.enter(session, async |scope| handle(scope, key, version, keep_value, change).await).await
}

async fn handle(
    scope: &Scope,
    key: String,
    version: Option<u64>,
    keep_value: bool,
    change: Change,
) -> Result<Report, Failure> {
    let layout = scope.layout().await?;
    let secret = match version {
        Some(_) if !layout.has(&key) => read::changes(scope, &key).await?.0,
        _ => layout.require(&key).and_then(|_| layout.secret_for(&key))?,
    };
    let mut request = LeakedValueRequest {
        environment: layout.resolved.environment.clone(),
        secret: secret.to_owned(),
        key: key.clone(),
        version,
        replacement: None,
        dry_run: true,
    };
    let (answer, found) = send(scope, &request).await?;
    if change.dry_run {
        return report(scope, &answer, &found, None).await;
    }

    let replaces = found.current && !keep_value;
    let rotates = replaces && rotate::is_rotated(scope, &key).await?;
    if replaces && !rotates {
        request.replacement = Some(
            input::value_of(&key)
                .map_err(|failure| failure.with_hint("If you have no new value yet, add -keep-value"))?,
        );
    }
    request.version = Some(found.version);
    request.dry_run = false;
    let (answer, mut found) = send(scope, &request).await?;
    if !replaces {
        return Ok(report(scope, &answer, &found, None).await?.with_hint(REVOKE));
    }

    let replaced = replace(scope, &key, request.replacement.take(), change).await;
    let (replacement, is_done) = replaced.map_err(|failure| failure.with_hint(NOT_REPLACED))?;
    if is_done {
        note_replacement(&mut found);
    }
    // A rotation's own report says whether anything is left to revoke.
    let report = report(scope, &answer, &found, Some(replacement)).await?;
    Ok(if rotates { report } else { report.with_hint(REVOKE) })
}

/// Updates the list of copies, which was made before the key got its new value.
fn note_replacement(found: &mut LeakedValue) {
    found.current = false;
    for copy in
        found.copies.iter_mut().filter(|copy| copy.state == ValueState::Current && copy.path == found.path)
    {
        copy.fields.retain(|key| *key != found.key);
    }
    found.copies.retain(|copy| !copy.fields.is_empty());
    found.copies.push(ValueMatch {
        path: found.path.clone(),
        version: Some(found.version),
        fields: vec![found.key.clone()],
        state: ValueState::Older.into(),
        ..ValueMatch::default()
    });
}

async fn send(scope: &Scope, request: &LeakedValueRequest) -> Result<(Answer, LeakedValue), Failure> {
    let path = format!("sys/projects/{}/leaks", scope.layout().await?.resolved.project);
    let answer = scope.client.send(Request::post(path, request.to_body()).long_running()).await?;
    let found = LeakedValue::from_json(answer.data())?;
    Ok((answer, found))
}

/// Writes the new value, or rotates the key if there is none. Also returns whether that is done, and not only proposed.
async fn replace(
    scope: &Scope,
    key: &str,
    value: Option<String>,
    change: Change,
) -> Result<(Report, bool), Failure> {
    let Some(value) = value else {
        let rotated = rotate::at_once(scope, key, change).await?;
        let rotated = rotated.ok_or_else(|| Failure::refused("the key's rotation was stopped meanwhile"))?;
        return Ok((rotated.report, rotated.is_done));
    };

    let values = Map::from_iter([(key.to_owned(), Value::from(value))]);
    let options = EditRequest { references: Some(false), ..EditRequest::default() };
    let report = write::set_values(scope, values, options, change).await?;
    let is_written = report.fields().get("outcome").is_some_and(|outcome| outcome == "written");
    Ok((report, is_written))
}

async fn report(
    scope: &Scope,
    answer: &Answer,
    found: &LeakedValue,
    replacement: Option<Report>,
) -> Result<Report, Failure> {
    let mut json = found.to_json();
    let mut warnings = Vec::from_iter(answer.warnings().into_iter().map(str::to_owned));
    let mut sections = vec![headline(found), copies_table(found), readers_table(&found.readers)];

    // Only an administrator may search the audit logs, and a refusal there would raise an alert.
    if found.everywhere && !found.copies.is_empty() {
        sections.extend(
            search::past_readers(&scope.client, &found.copies, (&mut json, "has_read"), &mut warnings)
                .await?,
        );
    }

    let mut hints = Vec::new();
    if let Some(replacement) = &replacement {
        sections.push(replacement.table().to_owned());
        json["replacement"] = replacement.fields().clone().into();
        warnings.extend_from_slice(replacement.warnings());
        hints.extend_from_slice(replacement.hints());
    }
    if !found.dry_run {
        warnings.extend(still_current(found));
    }

    let mut report = Report::new(sections.join("\n"), &json);
    warnings.into_iter().for_each(|warning| report.warn(warning));
    let report = report.with_code(replacement.as_ref().map_or(0, Report::code));
    Ok(hints.into_iter().fold(report, Report::with_hint))
}

fn headline(found: &LeakedValue) -> String {
    let LeakedValue { id, path, key, version, .. } = found;
    let value = format!("the value of {} in version {version} of {path}", quoted(key));
    let reach = if found.common {
        "this key of this environment. It is too short or ordinary to be told from other keys' values"
            .to_owned()
    } else if found.everywhere {
        "all mounts with versions".to_owned()
    } else {
        format!("{}. Projects that you do not maintain are not searched", found.projects.join(", "))
    };

    let text = if found.dry_run {
        format!(
            "Nothing was changed: this is a dry run. Declaring {value} leaked would keep it out of {reach}."
        )
    } else {
        format!(
            "Success! Declared {value} leaked, with the ID {id}. It is erased from older versions, and kept out of {reach}."
        )
    };
    printable(&text) + "\n"
}

/// Lists the copies, with one row for the versions of a secret that have the same keys and state.
fn copies_table(found: &LeakedValue) -> String {
    let mut rows = BTreeMap::<_, BTreeSet<u64>>::new();
    for copy in &found.copies {
        rows.entry((cell(&copy.path), cell(&copy.fields), cell(&copy.state)))
            .or_default()
            .extend(copy.version);
    }
    let rows = Vec::from_iter(
        rows.into_iter().map(|((path, keys, state), versions)| [path, keys, cell(&versions), state]),
    );
    table_or(
        ["Found in", "Keys", "Versions", "State"],
        &rows,
        Clone::clone,
        "No secret that you may read has the value.",
    )
}

fn readers_table(readers: &[ValueReader]) -> String {
    let row = |reader: &ValueReader| [cell(&reader.name), cell(&reader.kind), cell(&reader.path)];
    let table = table_or(
        ["Reader", "Kind", "Of"],
        readers,
        row,
        "No member or service of your projects can read it.",
    );
    table
        + "Administrators and holders of other policies are not listed: 'conclave access who PATH' shows them.\n"
}

/// Names the keys from which readers still get the value. They are not given the new one, because other environments have
/// other readers.
fn still_current(found: &LeakedValue) -> Option<String> {
    let mut places = Vec::new();
    for copy in found.copies.iter().filter(|copy| copy.state == ValueState::Current) {
        places.extend(copy.fields.iter().map(|key| format!("{} of {}", quoted(key), copy.path)));
    }
    (!places.is_empty()).then(|| {
        printable(&format!(
            "Readers still get the leaked value from {}. Replace each with 'conclave set'",
            places.join(", ")
        ))
    })
}
