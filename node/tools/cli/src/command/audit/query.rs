//! `conclave audit query`: the requests to a path, from the audit logs of all nodes or from files on this machine.

use clap::Args;
use conclave_api::system::{
    AuditAccess, AuditFileSearch, AuditQueryRequest, AuditQueryResponse, AuditRequestRow, AuditRows,
    AuditSummaryRow, LackingNode, SearchedNode,
};
use conclave_client::{Client, Request};
use conclave_schema::{Encode, OneOf, Response as _};
use conclave_toolkit::failure::{CODE_REFUSED, Failure};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

use crate::input;
use crate::local::Local;
use crate::output::{Report, table};
use crate::session::Session;
use crate::terminal::{Progress, printable};

/// The fields that each request has in the JSON output of a search in files.
const FILE_MEMBERS: [&str; 9] =
    ["time", "who", "entity_id", "operation", "path", "from", "result", "request_id", "accessor_hash"];
const TRUNCATED: &str = "older requests are not shown: raise -limit, or narrow the search with -since";
const INCONCLUSIVE: &str =
    "Unknown whether there are such requests: the search found none, but is incomplete.\n";
/// The warnings about an unknown name. Neither repeats the name, which may be a token.
const UNKNOWN: &str = "the name after -by is unknown: it matches no user, role, entity or credential, in the cluster or in the logs that were searched";
const UNKNOWN_IN_FILES: &str = "the name after -by is unknown in these files. They have tokens and accessors only as hashes: give the hash from sys/audit-hash";

#[derive(Args)]
pub struct Query {
    /// A secret or any path of the API, such as secret/payment/api_key; with a trailing slash or *,
    /// all below it
    #[arg(value_name = "PATH")]
    path: String,
    /// Audit log files of any nodes, plain or gzip; - for standard input. Without files, all nodes search their own
    #[arg(value_name = "FILE")]
    files: Vec<String>,
    /// Only requests by this user, role, entity, accessor or access key, and by the tokens that they made; - reads a
    /// token or secret ID from standard input
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// Only requests with this operation; write means create and update
    #[arg(long, value_name = "OPERATION", value_parser = ["create", "read", "update", "write", "delete", "list", "patch", "scan"])]
    operation: Option<String>,
    /// Only requests since this date (2026-12-24), time (2026-12-24T08:00:00Z) or age (90m, 24h, 7d)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only requests that were refused
    #[arg(long)]
    refused: bool,
    /// Only requests that got or copied a secret that would have to be rotated
    #[arg(long, conflicts_with = "refused")]
    reads: bool,
    /// One row for each secret, version and caller, with the number of requests
    #[arg(long)]
    summary: bool,
    /// Show at most this many requests, the newest
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000)]
    limit: u64,
}

pub async fn run(query: Query, session: &Session, local: &Local) -> Result<Report, Failure> {
    let since = query.since.as_deref().map(|text| parse_since(text, Timestamp::now())).transpose()?;
    let by = if query.by.as_deref() == Some("-") { Some(input::hidden_value()?) } else { query.by.clone() };
    let request = AuditQueryRequest {
        paths: vec![query.path],
        by,
        operation: query.operation.map(OneOf::from_text),
        since: since.map(|time| time.to_string()),
        refused: query.refused,
        reads: query.reads,
        summary: query.summary,
        // The server reads signed numbers.
        limit: Some(query.limit.min(i64::MAX.unsigned_abs())),
        ..AuditQueryRequest::default()
    };
    let request = request.to_body();

    let _progress = Progress::start("Searching the audit logs");
    if query.files.is_empty() {
        return of_cluster(&ask(&session.client()?, &request).await?, since);
    }

    let search = local.require_server()?.audit_search;
    let data = tokio::task::spawn_blocking(move || search(&query.files, &request)).await;
    let data = data.map_err(|error| Failure::local(format!("the search stopped early: {error}")))?;
    of_files(&data.map_err(Failure::local)?, query.by.is_some())
}

/// Whether an argument is a token, and not a name such as `s.miller`.
pub fn is_token(text: &str) -> bool {
    matches!(text.split_once('.'), Some(("s" | "b" | "hvs", rest)) if rest.len() >= 24 && !rest.contains('@'))
}

/// Sends `request` to `sys/audit-query`, and returns the `data` of the response.
pub async fn ask(client: &Client, request: &Value) -> Result<Value, Failure> {
    let request = Request::post("sys/audit-query", request.clone()).unwrapped().long_running();
    Ok(client.send(request).await?.data().clone())
}

/// Returns lines of text that say which logs and paths were searched, and a warning for each gap in the
/// answer.
pub fn answer_coverage(answer: &AuditQueryResponse) -> (String, Vec<String>) {
    let (mut covered, warnings) = node_coverage(&answer.nodes, &answer.lacking, answer.found.truncated);

    let further = |paths: &[String], noun: &str| match paths {
        [] => None,
        [only] => Some(format!("Searched the {noun} too: {}\n", text(only))),
        [first, others @ ..] => {
            Some(format!("Searched {noun}s too: {} and {} more\n", text(first), others.len()))
        }
    };
    if !answer.nodes.is_empty() {
        covered.extend(further(&answer.former_paths, "other path"));
        covered.extend(further(&answer.replica_paths, "replica"));
    }
    (covered, warnings)
}

/// Returns a line for each node whose logs were searched, and a warning for each node that is lacking and for
/// a truncated answer.
pub fn node_coverage(
    nodes: &[SearchedNode],
    lacking: &[LackingNode],
    is_truncated: bool,
) -> (String, Vec<String>) {
    let covered = |node: &SearchedNode| match &node.from {
        None => format!("Searched {}: no records\n", text(&node.name)),
        Some(from) => format!("Searched {}: {} to {} UTC\n", text(&node.name), time(from), time(&node.to)),
    };
    let lacks = |node: &LackingNode| {
        format!("the answer is incomplete for {}: {}", text(&node.name), text(&node.reason))
    };
    let truncated = is_truncated.then(|| "the audit logs have more rows than are shown".to_owned());
    (nodes.iter().map(covered).collect(), lacking.iter().map(lacks).chain(truncated).collect())
}

/// Reports the result of a search that the cluster's nodes have made.
fn of_cluster(data: &Value, since: Option<Timestamp>) -> Result<Report, Failure> {
    let answer = AuditQueryResponse::from_json(data)?;
    let found = &answer.found;
    let (covered, mut warnings) = answer_coverage(&answer);

    // If no log was searched, fail: an empty table would read as "nobody".
    if covered.is_empty() && found.requests().is_empty() && found.summary().is_empty() {
        return Err(Failure::refused(format!("no audit log could be searched:\n{}", warnings.join("\n"))));
    }

    let row = |row: &AuditRequestRow| {
        [
            time(&row.time),
            text(&row.node),
            caller(&row.access),
            text(&row.operation),
            text(&row.access.path),
            text(&row.access.version),
            text(&row.from),
            text(&row.result),
            accessor(&row.access),
        ]
    };
    let rows: Vec<_> = found.requests().iter().map(row).collect();

    let is_unknown = found.by_known == Some(false);
    let is_incomplete = is_unknown || !answer.lacking.is_empty();
    let shown = match summary(found) {
        Some(summary) => summary,
        None if rows.is_empty() && is_unknown => "That name is unknown.\n".to_owned(),
        None if rows.is_empty() && is_incomplete => INCONCLUSIVE.to_owned(),
        None if rows.is_empty() => "No such requests were found.\n".to_owned(),
        None => table::columns(
            ["Time (UTC)", "Node", "Who", "Operation", "Path", "Version", "From", "Result", "Accessor"],
            &rows,
        ),
    };
    let mut report = Report::new(format!("{shown}\n{covered}"), data);

    if found.truncated {
        // Replace the general warning of truncation, which comes last, by one with a remedy.
        warnings.pop();
        warnings.push(TRUNCATED.to_owned());
    }
    if is_unknown {
        warnings.push(UNKNOWN.to_owned());
    }

    let begin = answer.nodes.iter().filter_map(|node| node.from.as_ref()?.parse::<Timestamp>().ok()).min();
    if let Some(begin) = begin
        && since.is_some_and(|since| since < begin)
    {
        warnings.push(format!(
            "the logs begin at {begin:.0}, which is after -since: earlier requests are unknown"
        ));
    }

    warnings.into_iter().for_each(|warning| report.warn(warning));
    Ok(report.with_code(exit_code(is_incomplete)))
}

/// Returns a failing exit code for an incomplete search, because a script would take its result for all requests.
fn exit_code(is_incomplete: bool) -> u8 {
    if is_incomplete { CODE_REFUSED } else { 0 }
}

/// Reports the result of a search in files on this machine. `has_name` says whether `-by` was given.
fn of_files(data: &Value, has_name: bool) -> Result<Report, Failure> {
    let AuditFileSearch { found, invalid_lines, followed } = AuditFileSearch::from_json(data)?;
    let requests = found.requests();
    let row = |row: &AuditRequestRow| {
        [
            time(&row.time),
            text(&row.access.who),
            text(&row.operation),
            text(&row.access.path),
            text(&row.from),
            text(&row.result),
        ]
    };
    let members = |row: Value| Map::from_iter(FILE_MEMBERS.map(|name| (name.to_owned(), row[name].clone())));

    let is_incomplete = invalid_lines > 0 || found.by_known == Some(false) || (has_name && !followed);
    let mut report = match summary(&found) {
        Some(summary) => Report::new(summary, &found.summary.to_json()),
        None if requests.is_empty() && is_incomplete => Report::new(INCONCLUSIVE, &json!([])),
        None if requests.is_empty() => Report::new("These files contain no such requests.\n", &json!([])),
        None => {
            let rows: Vec<_> = requests.iter().map(row).collect();
            let shown = table::columns(["Time (UTC)", "Who", "Operation", "Path", "From", "Result"], &rows);
            Report::new(shown, &requests.iter().map(Encode::to_json).map(members).collect())
        }
    };

    if found.truncated {
        report.warn(TRUNCATED);
    }
    if invalid_lines > 0 {
        report.warn(format!("{invalid_lines} lines are not audit records"));
    }
    if found.by_known == Some(false) {
        report.warn(UNKNOWN_IN_FILES);
    }
    if has_name && !followed {
        report
            .warn("requests of child tokens are left out, since a pipe cannot be read twice: name the files");
    }
    Ok(report.with_code(exit_code(is_incomplete)))
}

/// Formats the summary as a table. Returns `None` if it has no rows.
fn summary(found: &AuditRows) -> Option<String> {
    let row = |row: &AuditSummaryRow| {
        [
            text(&row.access.path),
            text(&row.access.version),
            caller(&row.access),
            text(&row.count),
            time(&row.first),
            time(&row.last),
            accessor(&row.access),
        ]
    };
    let rows: Vec<_> = found.summary().iter().map(row).collect();
    (!rows.is_empty()).then(|| {
        table::columns(["Path", "Version", "Who", "Requests", "First (UTC)", "Last (UTC)", "Accessor"], &rows)
    })
}

/// Formats the caller of a request. For a child token, the token's owner follows in parentheses.
pub fn caller(access: &AuditAccess) -> String {
    match &access.owner {
        None => text(&access.who),
        Some(owner) => format!("{} ({})", text(&access.who), text(owner)),
    }
}

/// Returns the accessor if it is known, or else its hash. The logs have only the hash, which `-by` and
/// `conclave leaked` accept as well.
fn accessor(access: &AuditAccess) -> String {
    match &access.accessor {
        Some(Some(accessor)) => text(accessor),
        _ => text(&access.accessor_hash),
    }
}

/// Formats a field as a table cell, without control characters. A missing value becomes `-`.
fn text(member: &impl Encode) -> String {
    match member.to_json() {
        Value::String(text) => printable(&text),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    }
}

fn time(text: &str) -> String {
    let time = text.parse::<Timestamp>();
    time.map_or_else(|_| printable(text), |time| time.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

/// Parses the value of `-since`: a time, a date, or an age that is counted back from `now`.
pub fn parse_since(text: &str, now: Timestamp) -> Result<Timestamp, Failure> {
    let ago = || {
        let (number, unit) = text.split_at(text.len().checked_sub(1)?);
        let unit_s = match unit {
            "s" => 1,
            "m" => 60,
            "h" => 3_600,
            "d" => 86_400,
            _ => return None,
        };
        let count = number.parse::<u32>().ok()?;
        now.checked_sub(SignedDuration::from_secs(i64::from(count) * unit_s)).ok()
    };
    let day = || text.parse::<jiff::civil::Date>().ok()?.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok();

    let found = text.parse().ok().or_else(|| day().map(|day| day.timestamp()));
    let found = found.or_else(|| if text.is_ascii() { ago() } else { None });
    found.ok_or_else(|| {
        Failure::usage("--since takes a time such as 2026-12-24T08:00:00Z, or an age such as 24h")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    #[test]
    fn an_answer_says_what_it_covers_and_lacks_and_controls_no_terminal() {
        let mut data = json!({
            "requests": [{ "time": "2026-12-24T08:00:01.5Z", "node": "n1", "who": "token-ci", "owner": "b\x1b[2Job",
                "operation": "read", "path": "secret/data/a", "version": 3, "from": "10.0.0.1", "result": "done", "accessor": "a1" }],
            "nodes": [{ "name": "n1", "from": "2026-12-01T00:00:00Z", "to": "2026-12-24T09:00:00Z" }],
            "lacking": [{ "name": "n2", "reason": "the node does not respond" }], "truncated": true,
        });
        let report = of_cluster(&data, None).unwrap();
        let shown = report.render(Format::Table, None).unwrap();
        let row = shown.lines().nth(2).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(
            row,
            r"2026-12-24 08:00:01 n1 token-ci (b\u{1b}[2Job) read secret/data/a 3 10.0.0.1 done a1"
        );
        assert!(shown.ends_with("Searched n1: 2026-12-01 00:00:00 to 2026-12-24 09:00:00 UTC\n"), "{shown}");
        assert_eq!(
            report.warnings(),
            ["the answer is incomplete for n2: the node does not respond", TRUNCATED]
        );
        (data["nodes"], data["requests"]) = (json!([]), json!([]));
        assert!(of_cluster(&data, None).is_err_and(|failure| failure.to_string().contains("n2")));
    }

    #[test]
    fn a_time_is_a_moment_or_an_age() {
        let now: Timestamp = "2026-12-24T08:00:00Z".parse().unwrap();
        for (text, expected) in [
            ("2026-12-24T07:00:00Z", 3_600),
            ("2026-12-24", 28_800),
            ("90m", 5_400),
            ("24h", 86_400),
            ("7d", 604_800),
        ] {
            assert_eq!(now.as_second() - parse_since(text, now).unwrap().as_second(), expected, "{text}");
        }
        for bad in ["", "24", "h", "yesterday", "5é"] {
            assert!(parse_since(bad, now).is_err(), "{bad}");
        }
    }
}
