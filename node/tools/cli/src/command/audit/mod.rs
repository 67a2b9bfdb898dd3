//! `conclave audit`: manages audit devices, searches audit logs, and verifies log files on this machine.

mod alerts;
pub mod query;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_api::system::{AuditDeviceRequest, AuditDeviceType, AuditDevices, AuditStream};
use conclave_client::{Client, Request};
use conclave_schema::{OneOf, Response as _};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value};

use self::query::Query;
use super::common::change;
use super::common::one_node::{first_running, name_source};
use super::trimmed;
use crate::input;
use crate::local::{AuditVerify, Local};
use crate::output::{Report, table};
use crate::session::Session;

/// Exit code for an audit log that was changed, or could not be verified.
const CODE_CHANGED: u8 = 2;
const NO_DEVICE_LEFT: &str = "No audit device is left. The nodes record requests in their built-in files, and go on \
    serving if that fails";

#[derive(Subcommand)]
pub enum Audit {
    /// List the audit devices of the addressed node
    List {
        /// Also show descriptions and options
        #[arg(long)]
        detailed: bool,
    },
    /// Enable an audit device on all nodes
    Enable(Enable),
    /// Disable an audit device on all nodes
    Disable {
        /// The device's name
        path: String,
    },
    /// Search the audit logs of all nodes, or the given files, for the requests to a path
    ///
    /// A path also matches a secret's replicas, its paths before a move, and an object's ID, parts and other
    /// spellings. The cluster remembers its last 16 moves of mounts.
    ///
    /// -by finds an orphan token only while the logs have its creation, and no child tokens in a log that is
    /// piped in. If two people have had the name, it finds both: give one of the JSON's entity_ids instead.
    /// It also takes the hash that a row shows in place of an accessor.
    ///
    /// The exit code is 2 if the search is incomplete, or if the name in -by is unknown.
    Query(Query),
    /// List the recent alerts about unusual requests
    Alerts,
    /// Verify that an audit log is unchanged since it was written (exit code 2: it was changed, or could not be verified)
    Verify(Verify),
}

#[derive(Args)]
pub struct Enable {
    /// The device's name [default: the type]
    #[arg(long)]
    path: Option<String>,
    /// Human-readable description of the device
    #[arg(long)]
    description: Option<String>,
    /// Accepted for compatibility; has no effect
    #[arg(long = "local", hide = true)]
    _local: bool,
    /// Type of the device: file, syslog, socket or http
    #[arg(value_name = "TYPE")]
    device: String,
    /// Options, such as file_path=audit.jsonl (a file name in the nodes' audit directory, or stdout), rotate_bytes=100000000,
    /// tag=vault, address=host:port or required=false; KEY=@FILE and KEY=- read the value from a file or standard input,
    /// as in headers=@headers.json
    #[arg(value_name = "KEY=VALUE")]
    options: Vec<String>,
}

#[derive(Args)]
pub struct Verify {
    /// The log files of one device on one node, oldest first; each node has a log of its own
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Number of the first line, if older files are stored elsewhere
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    from: u64,
    /// JSON file with heads of audit logs that were recorded elsewhere: the hash chain alone cannot detect
    /// that the newest lines were truncated or replaced
    #[arg(long, value_name = "FILE")]
    anchors: Option<PathBuf>,
}

pub async fn run(audit: Audit, session: &Session, local: &Local) -> Result<Report, Failure> {
    match audit {
        Audit::List { detailed } => list(&session.client()?, detailed).await,
        Audit::Enable(args) => enable(args, &session.client()?).await,
        Audit::Disable { path } => disable(trimmed(&path), &session.client()?).await,
        Audit::Alerts => alerts::run(&session.client()?).await,
        Audit::Query(query) => query::run(query, session, local).await,
        Audit::Verify(args) => check(args, local.require_server()?.audit_verify).await,
    }
}

async fn enable(args: Enable, client: &Client) -> Result<Report, Failure> {
    let path = trimmed(args.path.as_deref().unwrap_or(&args.device)).to_owned();
    let options = input::data(&args.options)?;
    let description = args.description.unwrap_or_default();
    let device_type = OneOf::from_text(&args.device);
    let is_file = device_type == AuditDeviceType::File;
    let body = AuditDeviceRequest { r#type: device_type, options: Some(&options), description, local: false }
        .to_body();

    let answer = change::send(client, Request::put(format!("sys/audit/{path}"), body)).await?;
    let mut report =
        change::done(&answer, &format!("Success! Enabled the {} audit device at: {path}/", args.device));

    if is_file && grows_without_limit(&options) {
        report.warn(
            "This device's files grow until their disk is full, and then requests are refused. Unless logrotate or \
             another tool deletes them, set a limit: 'conclave doctor' prints the commands, with a limit that fits the disk",
        );
    }
    if !is_file && enabled_devices(client).await.is_some_and(|all| is_only_required(&all, &path)) {
        report.warn(
            "This is the only required audit device: without its collector, every request is refused. Add a file \
             beside it: 'conclave doctor' prints the command",
        );
    }
    Ok(report)
}

/// Whether a file device writes to a disk, not to a stream, and deletes nothing there.
fn grows_without_limit(options: &Map<String, Value>) -> bool {
    let file = options.get("file_path").or(options.get("path")).and_then(Value::as_str).unwrap_or_default();
    let is_stream = AuditStream::of_file_path(file).is_some();
    let has_limit = options
        .get("rotate_max_files")
        .is_some_and(|count| count.as_str() != Some("0") && count.as_u64() != Some(0));
    !is_stream && !has_limit
}

/// Whether the device at `path` is required, and no other device is.
fn is_only_required(devices: &AuditDevices, path: &str) -> bool {
    let required = devices.iter().filter(|(_, device)| {
        !matches!(device.options.get("required").map(String::as_str), Some("false" | "0"))
    });
    required.map(|(name, _)| name.trim_end_matches('/')).eq([path])
}

/// Lists the audit devices. Returns `None` if that fails, because a change that has succeeded must not fail
/// for the sake of a warning.
async fn enabled_devices(client: &Client) -> Option<AuditDevices> {
    let answer = client.send(Request::get("sys/audit")).await.ok()?;
    AuditDevices::from_json(answer.data()).ok()
}

async fn disable(path: &str, client: &Client) -> Result<Report, Failure> {
    let answer = change::send(client, Request::delete(format!("sys/audit/{path}"))).await?;
    let done = format!("Success! Disabled audit device (if it was enabled) at: {path}/");
    let nothing = format!("Nothing was disabled: there is no audit device at {path}/");
    let mut report = change::report(&answer, &done, &nothing);

    if !change::changed_nothing(&answer)
        && let Some(left) = enabled_devices(client).await
    {
        if left.is_empty() {
            report.warn(NO_DEVICE_LEFT);
        } else if left
            .values()
            .all(|device| device.options.get("filter").is_some_and(|filter| !filter.is_empty()))
        {
            report.warn("Every remaining audit device has a filter. Requests that match no filter are no longer audited");
        }
    }
    Ok(report)
}

async fn list(client: &Client, detailed: bool) -> Result<Report, Failure> {
    let answer = first_running(client).await.send(Request::get("sys/audit")).await?;
    let devices = AuditDevices::from_json(answer.data())?;
    let shown = match detailed {
        _ if devices.is_empty() => {
            "No audit devices are enabled. The nodes record requests in their built-in files.\n".to_owned()
        }
        false => short(&devices),
        true => in_detail(&devices),
    };
    Ok(name_source(Report::new(shown, answer.data()), client, &answer))
}

fn short(devices: &AuditDevices) -> String {
    let rows = devices.iter().map(|(path, device)| {
        // A device is required by default.
        let required = device.options.get("required").map_or("true", String::as_str);
        [path.as_str(), device.r#type.as_str(), required].map(str::to_owned)
    });
    table::columns(["Path", "Type", "Required"], &rows.collect::<Vec<_>>())
}

fn in_detail(devices: &AuditDevices) -> String {
    let rows = devices.iter().map(|(path, device)| {
        let options: Vec<_> = device.options.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let replication = if device.local { "local" } else { "replicated" };
        [
            path.clone(),
            device.r#type.to_string(),
            device.description.clone(),
            replication.to_owned(),
            options.join(" "),
        ]
    });
    let titles = ["Path", "Type", "Description", "Replication", "Options"];
    table::columns(titles, &rows.collect::<Vec<_>>())
}

async fn check(args: Verify, verify: AuditVerify) -> Result<Report, Failure> {
    let Verify { files, from, anchors } = args;
    let has_anchors = anchors.is_some();
    let done = tokio::task::spawn_blocking(move || verify(&files, from, anchors.as_deref())).await;
    let report = done.map_err(|error| Failure::local(format!("the verification stopped early: {error}")))?;
    let report = report.map_err(Failure::local)?;

    // A log in which no change was found still fails if nothing, or none of the given anchors, could be
    // checked.
    let is_intact = report["whole"] == true;
    let unchecked = match (report["lines"] == 0, has_anchors && report["anchors_met"] == 0) {
        (true, _) => Some("Nothing was verified: these files are empty. Name the rotated files too.\n"),
        (_, true) => Some(
            "Not verified: no anchor belongs to these lines, so they may have been rewritten. Use anchors of this node and device.\n",
        ),
        _ => None,
    };
    if is_intact && let Some(message) = unchecked {
        return Ok(Report::new(message, &report).with_code(CODE_CHANGED));
    }

    let code = if is_intact { 0 } else { CODE_CHANGED };
    Ok(Report::new(render(&report), &report).with_code(code))
}

fn render(report: &Value) -> String {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => "none".to_owned(),
        other => other.to_string(),
    };

    let head = &report["head"];
    let rows = [
        ("Node", text(&head["node"])),
        ("Device", text(&head["device"])),
        ("Lines", text(&report["lines"])),
        ("First Number", text(&report["first"])),
        ("Last Number", text(&head["number"])),
        ("Head", text(&head["hash"])),
        ("Anchors Met", text(&report["anchors_met"])),
    ];
    let mut shown = table::columns(["Key", "Value"], &rows.map(|(title, value)| [title.to_owned(), value]));

    if let Some(reason) = report["deleted_for"].as_str() {
        let why =
            if reason == "disk-space" { "early, for lack of disk space" } else { "by rotate_max_files" };
        shown.push_str(&format!(
            "\nThe node has deleted the lines before number {} {why}.\n",
            report["first"]
        ));
    }

    if report["whole"] == true {
        let scope = if report["deleted_for"].is_null() { "" } else { " from there on" };
        shown.push_str(&format!(
            "\nThe audit log is intact{scope}: no line was edited, deleted, inserted or moved.\n"
        ));
        if report["anchors_met"] == 0 {
            shown.push_str("To detect lines cut off at the end, or a wholly rewritten log, add --anchors.\n");
        }
        return shown;
    }

    shown.push_str("\nThe audit log was changed:\n");
    for finding in report["findings"].as_array().into_iter().flatten() {
        let file = finding["file"].as_u64().and_then(|file| usize::try_from(file.saturating_sub(1)).ok());
        let file = file.map_or(&Value::Null, |file| &report["files"][file]);
        shown.push_str(&format!("  {}:{}: {}\n", text(file), finding["line"], text(&finding["sentence"])));
    }
    match report["more"].as_u64() {
        None | Some(0) => {}
        Some(more) => shown.push_str(&format!("  and {more} more\n")),
    }
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn devices_are_listed_with_their_options_on_request() {
        let device = json!({"type": "file", "description": "", "local": false,
            "options": {"file_path": "a.log", "required": "false"}});
        let devices = AuditDevices::from_json(&json!({ "file/": device })).unwrap();
        let last = |text: String| text.lines().last().unwrap_or_default().to_owned();
        assert_eq!(last(short(&devices)).split_whitespace().last(), Some("false"));
        assert!(last(in_detail(&devices)).ends_with("file_path=a.log required=false"));
    }

    #[test]
    fn changes_of_an_audit_log_are_reported_by_file_and_line() {
        let mut report = json!({"whole": true, "lines": 7, "first": 1, "anchors_met": 0, "more": 0,
            "head": {"node": "n1", "device": "file", "number": 7, "hash": "ab"}, "files": ["a.log.1", "a.log"],
            "findings": []});
        let whole = render(&report);
        assert!(whole.contains("The audit log is intact") && whole.contains("--anchors"), "{whole}");
        report["whole"] = false.into();
        report["more"] = 3.into();
        report["findings"] = json!([{"file": 2, "line": 5, "sentence": "this line was changed"}]);
        let changed = render(&report);
        assert!(
            changed.contains("a.log:5: this line was changed") && changed.contains("and 3 more"),
            "{changed}"
        );
    }
}
