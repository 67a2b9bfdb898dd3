//! `conclave kv search`, `report` and `find-value`: questions about all secrets that the caller may list. No answer has a value.

use std::collections::BTreeMap;

use clap::Args;
use conclave_client::{Client, Method};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::{Value, json};

use crate::command::audit::query;
use crate::command::common::pages::{Pages, cell, items, time_cell};
use crate::input;
use crate::output::{Report, table};
use crate::terminal::printable;

#[derive(Args)]
pub struct Search {
    /// Text to look for, in upper or lower case
    text: String,
    /// Only this mount or folder [default: all mounts]
    path: Option<String>,
}

#[derive(Args)]
pub struct AgeReport {
    /// Only this mount or folder [default: all mounts]
    path: Option<String>,
    /// Only secrets whose newest version is older than this, such as 90d
    #[arg(long, value_name = "DURATION", value_parser = with_unit)]
    older_than: Option<String>,
    /// Only secrets that nobody has read for this long, such as 30d
    #[arg(long, value_name = "DURATION", value_parser = with_unit)]
    unread_for: Option<String>,
}

#[derive(Args)]
pub struct FindValue {
    /// Only this mount or folder [default: all mounts]. The value itself is read from standard input
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// Hidden, so that a value that is given by mistake is not repeated in an error.
    #[arg(hide = true)]
    misplaced: Vec<String>,
}

/// The API takes a number for seconds, but who types 90 here means days.
fn with_unit(duration: &str) -> Result<String, String> {
    match duration.parse::<u64>() {
        Ok(1..) => Err(format!("add a unit, such as {duration}d")),
        _ => Ok(duration.to_owned()),
    }
}

pub async fn search(args: Search, client: &Client) -> Result<Report, Failure> {
    let fields = json!({ "text": args.text, "path": args.path });
    let found = Pages::ask(client, (Method::Get, "sys/secrets/search"), fields, "secrets").await?;
    let cells = |secret: &Value| {
        let mut places = Vec::from_iter((secret["in_name"] == true).then(|| "name".to_owned()));
        places.extend(items(&secret["fields"]).iter().map(|name| format!("field {}", cell(name))));
        let labels = object(&secret["custom_metadata"]).iter();
        places.extend(labels.map(|(name, label)| format!("metadata {}={}", printable(name), cell(label))));
        [path_cell(secret), places.join(", ")]
    };
    let shown = found.table(["Path", "Found In"], cells, "No secret that you may list matches");
    Ok(found.report(shown))
}

fn path_cell(secret: &Value) -> String {
    cell(&secret["path"]) + if secret["deleted"] == true { " (deleted)" } else { "" }
}

pub async fn report(args: AgeReport, client: &Client) -> Result<Report, Failure> {
    let fields = json!({ "path": args.path, "older_than": args.older_than, "unread_for": args.unread_for });
    let mut found = Pages::ask(client, (Method::Get, "sys/secrets/report"), fields, "secrets").await?;
    let time = |field: &Value| field.as_str().and_then(|text| text.parse::<jiff::Timestamp>().ok());
    if let Some(secrets) = found.data["secrets"].as_array_mut() {
        // The oldest first, and last those whose mount keeps no times.
        secrets.sort_by_cached_key(|secret| time(&secret["written_time"]).unwrap_or(jiff::Timestamp::MAX));
    }
    let now = jiff::Timestamp::now();
    let cells = |secret: &Value| {
        let age = time(&secret["written_time"])
            .map(|written| format!("{}d", now.duration_since(written).as_hours() / 24));
        let read = &secret["last_read_hour"];
        [
            path_cell(secret),
            cell(&secret["version"]),
            cell(&json!(age)),
            time_cell(&secret["written_time"]),
            cell(&secret["written_by"]),
            if read.is_null() { "none noted".to_owned() } else { time_cell(read) },
        ]
    };
    let headings = ["Path", "Version", "Age", "Written", "By", "Last Read (Hour)"];
    let shown = found.table(headings, cells, "No secret that you may list matches");
    Ok(found.report(shown))
}

pub async fn find_value(args: FindValue, client: &Client) -> Result<Report, Failure> {
    if !args.misplaced.is_empty() {
        return Err(Failure::usage(
            "the value is read from standard input, so that it stays out of the shell's history: \
             conclave kv find-value < FILE",
        ));
    }
    let fields = json!({ "value": input::hidden_value()?, "path": args.path });
    let mut found = Pages::ask(client, (Method::Post, "sys/secrets/find-value"), fields, "versions").await?;
    let cells = |row: &Value| {
        let [path, version, fields, state] =
            ["path", "version", "fields", "state"].map(|name| cell(&row[name]));
        [
            path,
            version,
            if row["type"].is_null() { fields } else { format!("({})", cell(&row["type"])) },
            state,
        ]
    };
    let mut shown = found.table(
        ["Path", "Version", "Fields", "State"],
        cells,
        "No secret that you may list holds this value",
    );
    found.data["readers"] = json!([]);
    let (credentials, readable): (Vec<Value>, Vec<Value>) =
        found.rows().iter().cloned().partition(|row| row["id"].is_string());
    for credential in credentials {
        let id = crate::terminal::quoted(credential["id"].as_str().unwrap_or_default());
        shown.push_str(&format!(
            "\nIt is a credential. To see whose it is, and to end it: conclave leaked {}\n",
            printable(&id)
        ));
    }
    if readable.is_empty() {
        return Ok(found.report(shown));
    }
    match query::ask(client, &readers_request(&readable)).await {
        Ok(mut reads) => {
            let (coverage, warnings) = query::coverage(&reads);
            found.warnings.extend(warnings);
            found.data["readers"] = reads["summary"].take();
            shown.push_str(&format!(
                "\n{}\n{}\n",
                readers_table(items(&found.data["readers"])),
                coverage.trim()
            ));
            for name in ["nodes", "lacking", "truncated"] {
                found.data[name] = reads[name].take();
            }
        }
        // Where the value is stored is worth knowing by itself.
        Err(failure) => {
            found.data["readers"] = Value::Null;
            found.warnings.push(format!("Who has read these versions is unknown. {failure}"));
        }
    }
    Ok(found.report(shown))
}

/// The audit query for those who have read these versions.
fn readers_request(rows: &[Value]) -> Value {
    let mut versions = BTreeMap::<&str, Vec<u64>>::new();
    for row in rows {
        versions.entry(row["path"].as_str().unwrap_or_default()).or_default().extend(row["version"].as_u64());
    }
    let paths: Vec<&str> = versions.keys().copied().collect();
    // In a mount without versions, every read counts.
    versions.retain(|_, numbers| !numbers.is_empty());
    json!({ "paths": paths, "versions": versions, "reads": true, "summary": true, "limit": query::ROWS_MAX })
}

fn readers_table(readers: &[Value]) -> String {
    let cells = |reader: &Value| {
        let [path, version, reads] = ["path", "version", "count"].map(|name| cell(&reader[name]));
        [query::who(reader), path, version, reads, time_cell(&reader["first"]), time_cell(&reader["last"])]
    };
    match readers {
        [] => "The audit logs that were searched have no read of these versions\n".to_owned(),
        _ => table::columns(
            ["Read By", "Path", "Version", "Reads", "First", "Last"],
            &readers.iter().map(cells).collect::<Vec<_>>(),
        ),
    }
}
