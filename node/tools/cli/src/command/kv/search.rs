//! `conclave kv search`, `report` and `find-value`: queries over all secrets that the caller may list.
//! No result contains a secret's value.

use clap::Args;
use conclave_api::kv::{
    FindValueRequest, FolderRequest, SecretMatch, SecretMatches, SecretReport, SecretReportRequest,
    SecretSearchRequest, SecretUsage, ValueMatch, ValueMatches,
};
use conclave_api::system::{AUDIT_ROWS_MAX, AuditQueryRequest, AuditQueryResponse, AuditSummaryRow};
use conclave_api::teams::{ApprovalKind, ApprovalList};
use conclave_client::{Client, Method, Request};
use conclave_schema::{Deferred, Response};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::command::audit::query;
use crate::command::common::folders::check_searched_folder;
use crate::command::common::pages::{Pages, cell, table_or, time_cell};
use crate::input;
use crate::output::Report;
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

/// Refuses a duration without a unit. The API takes a bare number for seconds, but a person who types 90 here
/// means days.
fn with_unit(duration: &str) -> Result<String, String> {
    match duration.parse::<u64>() {
        Ok(1..) => Err(format!("add a unit, such as {duration}d")),
        _ => Ok(duration.to_owned()),
    }
}

pub async fn search(args: Search, client: &Client) -> Result<Report, Failure> {
    let request =
        SecretSearchRequest { text: args.text, words: false, folder: FolderRequest { path: args.path } };
    let mut found =
        Pages::ask(client, (Method::Get, "sys/secrets/search"), request.to_body(), "secrets").await?;
    if found.rows().is_empty() {
        found.warnings.extend(check_searched_folder(client, request.folder.path.as_deref()).await?);
    }

    let cells = |secret: &SecretMatch| {
        let mut places = Vec::new();
        if secret.in_name {
            places.push("name".to_owned());
        }
        places.extend(secret.fields.iter().map(|name| format!("field {}", cell(name))));
        let labels = secret.custom_metadata.iter();
        places.extend(labels.map(|(name, label)| format!("metadata {}={}", printable(name), cell(label))));
        [path_cell(&secret.path, secret.deleted), places.join(", ")]
    };
    let secrets = SecretMatches::from_json(&found.data)?.secrets;
    let shown = table_or(["Path", "Found In"], &secrets, cells, "No secret that you may list matches");
    Ok(found.report(shown))
}

fn path_cell(path: &String, is_deleted: bool) -> String {
    cell(path) + if is_deleted { " (deleted)" } else { "" }
}

pub async fn report(args: AgeReport, client: &Client) -> Result<Report, Failure> {
    let request = SecretReportRequest {
        older_than: Deferred::from_flag(args.older_than),
        unread_for: Deferred::from_flag(args.unread_for),
        folder: FolderRequest { path: args.path },
    };
    let mut found =
        Pages::ask(client, (Method::Get, "sys/secrets/report"), request.to_body(), "secrets").await?;
    if found.rows().is_empty() {
        found.warnings.extend(check_searched_folder(client, request.folder.path.as_deref()).await?);
    }

    let written = |secret: &SecretUsage| secret.written_time.as_ref()?.parse::<jiff::Timestamp>().ok();
    if let Some(secrets) = found.data["secrets"].as_array_mut() {
        // Sort the oldest first. Secrets whose mount keeps no times come last.
        secrets.sort_by_cached_key(|row| {
            SecretUsage::from_json(row).ok().as_ref().and_then(written).unwrap_or(jiff::Timestamp::MAX)
        });
    }

    let now = jiff::Timestamp::now();
    let cells = |secret: &SecretUsage| {
        let age = written(secret).map(|written| format!("{}d", now.duration_since(written).as_hours() / 24));
        let read = &secret.last_read_hour;
        [
            path_cell(&secret.path, secret.deleted),
            cell(&secret.version),
            cell(&age),
            time_cell(&secret.written_time),
            cell(&secret.written_by),
            if read.is_none() { "none noted".to_owned() } else { time_cell(read) },
        ]
    };
    let headings = ["Path", "Version", "Age", "Written", "By", "Last Read (Hour)"];
    let secrets = SecretReport::from_json(&found.data)?.secrets;
    let shown = table_or(headings, &secrets, cells, "No secret that you may list matches");
    Ok(found.report(shown))
}

pub async fn find_value(args: FindValue, client: &Client) -> Result<Report, Failure> {
    if !args.misplaced.is_empty() {
        return Err(Failure::usage(
            "the value is read from standard input, so that it stays out of the shell's history: \
             conclave kv find-value < FILE",
        ));
    }

    let request =
        FindValueRequest { value: input::hidden_value()?.into(), folder: FolderRequest { path: args.path } };
    let mut found =
        Pages::ask(client, (Method::Post, "sys/secrets/find-value"), request.to_body(), "versions").await?;
    if found.rows().is_empty() {
        found.warnings.extend(check_searched_folder(client, request.folder.path.as_deref()).await?);
    }

    let cells = |row: &ValueMatch| {
        let fields = row.kind.as_ref().map_or_else(|| cell(&row.fields), |kind| format!("({})", cell(kind)));
        [cell(&row.path), cell(&row.version), fields, cell(&row.state)]
    };
    let matches = ValueMatches::from_json(&found.data)?.versions;
    let mut shown = table_or(
        ["Path", "Version", "Fields", "State"],
        &matches,
        cells,
        "No secret that you may list holds this value",
    );

    found.warnings.extend(proposals_warning(client).await);
    found.data["readers"] = json!([]);
    for id in matches.iter().filter_map(|row| row.id.as_deref()) {
        let id = crate::terminal::quoted(id);
        shown.push_str(&format!(
            "\nThe value is a credential. To see its owner, and to revoke it: conclave leaked {}\n",
            printable(&id)
        ));
    }

    // For the matches that are not credentials, ask the audit logs who has read them.
    let readable: Vec<_> = matches.into_iter().filter(|row| row.id.is_none()).collect();
    if readable.is_empty() {
        return Ok(found.report(shown));
    }
    if let Some(readers) =
        past_readers(client, &readable, (&mut found.data, "readers"), &mut found.warnings).await?
    {
        shown.push_str(&format!("\n{readers}"));
    }
    Ok(found.report(shown))
}

/// Asks the audit logs who has read these versions, and returns that as a table. Also puts it into `output`, as `member`.
///
/// A failed query is only a warning, because the locations of a value are useful without its readers.
pub async fn past_readers(
    client: &Client,
    versions: &[ValueMatch],
    (output, member): (&mut Value, &str),
    warnings: &mut Vec<String>,
) -> Result<Option<String>, Failure> {
    let mut reads = match query::ask(client, &readers_request(versions).to_body()).await {
        Ok(reads) => reads,
        Err(failure) => {
            output[member] = Value::Null;
            warnings.push(format!("Who has read these versions is unknown. {failure}"));
            return Ok(None);
        }
    };

    let answer = AuditQueryResponse::from_json(&reads)?;
    let (coverage, gaps) = query::answer_coverage(&answer);
    warnings.extend(gaps);
    output[member] = reads["summary"].take();
    for name in ["nodes", "lacking", "truncated"] {
        output[name] = reads[name].take();
    }
    Ok(Some(format!("{}\n{}\n", readers_table(&answer.found.summary.unwrap_or_default()), coverage.trim())))
}

/// Returns a warning if the caller can see pending proposals of changes, whose values the search does not
/// reach.
async fn proposals_warning(client: &Client) -> Option<String> {
    let answer = client.send(Request::get("sys/requests").query("state", "pending")).await.ok()?;
    let pending = ApprovalList::from_json(answer.data()).ok()?.requests;
    pending.iter().any(|row| row.request.kind == ApprovalKind::Change).then(|| {
        "Changes that wait for approval were not searched, and 'kv destroy' does not reach them. Check them with \
         'conclave access requests' and 'conclave access show -show-values ID'"
            .to_owned()
    })
}

/// Builds the audit query that finds who has read these versions.
fn readers_request(rows: &[ValueMatch]) -> AuditQueryRequest {
    let mut request = AuditQueryRequest {
        reads: true,
        summary: true,
        limit: Some(AUDIT_ROWS_MAX),
        ..AuditQueryRequest::default()
    };
    for row in rows {
        request.versions.entry(row.path.clone()).or_default().extend(row.version);
    }
    request.paths = request.versions.keys().cloned().collect();

    // In a mount without versions, every read counts.
    request.versions.retain(|_, numbers| !numbers.is_empty());
    request
}

fn readers_table(readers: &[AuditSummaryRow]) -> String {
    let cells = |AuditSummaryRow { access, count, first, last }: &AuditSummaryRow| {
        [
            query::caller(access),
            cell(&access.path),
            cell(&access.version),
            cell(count),
            time_cell(first),
            time_cell(last),
        ]
    };
    let headings = ["Read By", "Path", "Version", "Reads", "First", "Last"];
    table_or(headings, readers, cells, "The audit logs that were searched have no read of these versions")
}
