//! `conclave audit query`: searches the audit logs of any number of nodes for the requests to a path.
//!
//! The node that receives a request logs it twice: before it acts, and with the response. Without the
//! second record there was no response: the node stopped, or the client had disconnected.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};

use clap::Args;
use conclave_toolkit::failure::Failure;
use flate2::bufread::MultiGzDecoder;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::output::{Report, table};

/// The path segments between a versioned mount and the path of a secret.
const FOLDERS: [&str; 12] = [
    "data",
    "metadata",
    "delete",
    "undelete",
    "destroy",
    "subkeys",
    "detailed-metadata",
    "import",
    "rotation",
    "rotate",
    "confirm-rotation",
    "consumers",
];
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// Most records to hold in memory beyond those that are shown.
const EXTRA_RECORDS_MAX: usize = 100_000;

#[derive(Args)]
pub struct Query {
    /// A secret or any path of the API, such as secret/payment/api_key; with a trailing slash or *,
    /// all below it
    #[arg(value_name = "PATH")]
    path: String,
    /// Audit log files of any nodes, plain or gzip; - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Only requests by this user, role or entity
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
    /// Show at most this many requests, the newest
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000)]
    limit: usize,
}

pub fn run(query: &Query) -> Result<Report, Failure> {
    let since = query.since.as_deref().map(|text| since(text, Timestamp::now())).transpose()?;
    let mut found = Search::default();
    for name in &query.files {
        let unreadable = |error| Failure::local(format!("cannot read {name}: {error}"));
        if name == "-" {
            found.read(query, since, std::io::stdin().lock()).map_err(unreadable)?;
        } else {
            found
                .read(query, since, BufReader::new(File::open(name).map_err(unreadable)?))
                .map_err(unreadable)?;
        }
    }
    Ok(found.report(query.limit))
}

/// The parts of a record that are shown.
struct Row {
    who: String,
    entity_id: Value,
    operation: String,
    path: String,
    from: String,
    /// `None`: the record was written before the request was answered.
    result: Option<String>,
}

/// When a record was written, the request's id, and whether the record is that of the response.
type RecordKey = (Timestamp, String, bool);

/// The records that match, in order of time.
#[derive(Default)]
struct Search {
    /// Both records of a request are kept until all files are read: they may be in different files.
    rows: BTreeMap<RecordKey, Row>,
    /// Older records were dropped.
    has_older: bool,
    /// Number of lines that are not audit records.
    invalid_lines: u64,
}

impl Search {
    fn read(
        &mut self,
        query: &Query,
        since: Option<Timestamp>,
        mut file: impl BufRead,
    ) -> std::io::Result<()> {
        let is_compressed = file.fill_buf()?.starts_with(&GZIP);
        let file: Box<dyn Read + '_> =
            if is_compressed { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) };
        let mut file = BufReader::new(file);
        let mut line = Vec::new();
        while file.read_until(b'\n', &mut line)? > 0 {
            let record: Option<Value> = serde_json::from_slice(&line).ok();
            line.clear();
            let time = record.as_ref().and_then(|record| record["time"].as_str()?.parse::<Timestamp>().ok());
            let (Some(record), Some(time)) = (record, time) else {
                self.invalid_lines += 1;
                continue;
            };
            // An alert is about no single request.
            let is_request = record["type"] != "alert";
            if !is_request || since.is_some_and(|since| time < since) || !is_match(query, &record) {
                continue;
            }
            let row = Row::of(&record);
            let id = record["request"]["id"].as_str().unwrap_or_default().to_owned();
            self.rows.insert((time, id, row.result.is_some()), row);
            // Two records a request, and some more for those whose response is in another file.
            if self.rows.len() > query.limit.saturating_mul(4).saturating_add(EXTRA_RECORDS_MAX) {
                self.rows.pop_first();
                self.has_older = true;
            }
        }
        Ok(())
    }

    fn report(self, limit: usize) -> Report {
        let answered: HashSet<_> =
            self.rows.iter().filter(|(key, _)| key.2).map(|(key, row)| row.request(&key.1)).collect();
        let rows = self.rows.iter().filter(|(key, row)| key.2 || !answered.contains(&row.request(&key.1)));
        let rows: Vec<_> = rows.collect();
        let older = rows.len().saturating_sub(limit);
        let (mut records, mut shown) = (Vec::new(), Vec::new());
        for ((time, id, _), row) in &rows[older..] {
            let result = row.result.as_deref().unwrap_or("no answer");
            records.push(json!({
                "time": time.to_string(), "who": row.who, "entity_id": row.entity_id, "operation": row.operation,
                "path": row.path, "from": row.from, "result": result, "request_id": id,
            }));
            let time = time.strftime("%Y-%m-%d %H:%M:%S").to_string();
            shown.push([&time, &row.who, &row.operation, &row.path, &row.from, result].map(str::to_owned));
        }
        let text = if shown.is_empty() {
            "These files contain no such requests.\n".to_owned()
        } else {
            table::columns(["Time (UTC)", "Who", "Operation", "Path", "From", "Result"], &shown)
        };
        let mut report = Report::new(text, &json!(records));
        if older > 0 || self.has_older {
            report.warn("older requests are not shown: raise -limit, or narrow the search with -since");
        }
        if self.invalid_lines > 0 {
            report.warn(format!("{} lines are not audit records", self.invalid_lines));
        }
        report
    }
}

impl Row {
    fn of(record: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let request = &record["request"];
        let result = match (&record["type"], &record["error"]) {
            (kind, _) if kind == "request" => None,
            (_, Value::String(error)) => Some(error.clone()),
            _ => Some("done".to_owned()),
        };
        Self {
            who: who(&record["auth"]),
            entity_id: record["auth"]["entity_id"].clone(),
            operation: text(&request["operation"]),
            path: text(&request["path"]),
            from: text(&request["remote_address"]),
            result,
        }
    }

    /// Identifies the two records of one request. The id alone does not: clients may choose it, and reuse it.
    fn request(&self, id: &str) -> [String; 3] {
        [id, &self.operation, &self.path].map(str::to_owned)
    }
}

fn who(auth: &Value) -> String {
    let name = auth["display_name"].as_str().filter(|name| !name.is_empty()).unwrap_or("-");
    // The display name of an AppRole login is that of the mount alone.
    match auth["metadata"]["role_name"].as_str() {
        Some(role) if !name.contains('-') => format!("{name}-{role}"),
        _ => name.to_owned(),
    }
}

fn is_match(query: &Query, record: &Value) -> bool {
    let (auth, request) = (&record["auth"], &record["request"]);
    let is_by = |name: &String| {
        let metadata = auth["metadata"].as_object().into_iter().flat_map(serde_json::Map::values);
        let names = [&auth["display_name"], &auth["entity_id"]].into_iter().chain(metadata);
        // A display name begins with the name of the mount.
        let is_selected =
            |known: &str| known == name || known.split_once('-').is_some_and(|(_, own)| own == name);
        names.filter_map(Value::as_str).any(is_selected)
    };
    let mount = request["mount_point"].as_str().unwrap_or_default();
    matches_path(&query.path, request["path"].as_str().unwrap_or_default(), mount)
        && query.by.as_ref().is_none_or(is_by)
        && query.operation.as_deref().is_none_or(|operation| match operation {
            "write" => request["operation"] == "create" || request["operation"] == "update",
            operation => request["operation"] == operation,
        })
        && (!query.refused || record["error"].is_string())
}

/// Whether an API path matches a path as users type it: `secret/a` matches `secret/data/a`.
fn matches_path(pattern: &str, path: &str, mount: &str) -> bool {
    let pattern = pattern.trim_start_matches('/');
    let is_selected =
        |path: &str| match pattern.strip_suffix('*').or_else(|| pattern.ends_with('/').then_some(pattern)) {
            Some(start) => path.starts_with(start) || path == start.trim_end_matches('/'),
            None => path.trim_end_matches('/') == pattern,
        };
    let below = path.strip_prefix(mount).and_then(|rest| rest.split_once('/'));
    let typed =
        below.filter(|(folder, _)| FOLDERS.contains(folder)).map(|(_, rest)| format!("{mount}{rest}"));
    is_selected(path) || typed.is_some_and(|typed| is_selected(&typed))
}

fn since(text: &str, now: Timestamp) -> Result<Timestamp, Failure> {
    let ago = || {
        let (number, unit) = text.split_at(text.len().checked_sub(1)?);
        let unit_s = match unit {
            "s" => 1,
            "m" => 60,
            "h" => 3_600,
            "d" => 86_400,
            _ => return None,
        };
        let seconds = number.parse::<u32>().ok()?;
        now.checked_sub(SignedDuration::from_secs(i64::from(seconds) * unit_s)).ok()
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
    use std::io::Write as _;

    use super::*;

    fn query(path: &str) -> Query {
        Query {
            path: path.to_owned(),
            files: Vec::new(),
            by: None,
            operation: None,
            since: None,
            refused: false,
            limit: 1_000,
        }
    }

    fn line(kind: &str, second: u32, id: &str, who: &str, path: &str, error: Option<&str>) -> String {
        let mut record = json!({
            "time": format!("2026-12-24T08:00:{second:02}Z"), "type": kind, "auth": { "display_name": who, "metadata": { "username": "ann" } },
            "request": { "id": id, "operation": "read", "path": path, "mount_point": "secret/", "remote_address": "10.0.0.1" },
        });
        if let Some(error) = error {
            record["error"] = error.into();
        }
        format!("{record}\n")
    }

    fn found(query: &Query, files: &[&[u8]]) -> Vec<String> {
        let mut found = Search::default();
        for file in files {
            found.read(query, None, *file).unwrap();
        }
        let json = found.report(query.limit).render(crate::output::Format::Json, None).unwrap();
        let records: Value = serde_json::from_str(&json).unwrap();
        let rows = records.as_array().unwrap().iter();
        rows.map(|row| format!("{} {}", row["request_id"].as_str().unwrap(), row["result"].as_str().unwrap()))
            .collect()
    }

    #[test]
    fn a_request_is_listed_once_with_its_result_in_order_of_time() {
        // The answer to "e" is in a newer file, after a rotation.
        let newer = line("response", 9, "e", "root", "secret/data/x", None);
        let one = [
            line("request", 8, "e", "root", "secret/data/x", None),
            line("request", 1, "a", "userpass-ann", "secret/data/x", None),
            line("response", 2, "a", "userpass-ann", "secret/data/x", None),
            line("request", 7, "c", "root", "secret/data/x", None),
            "torn {\n".to_owned(),
        ]
        .concat();
        let other = [
            line("request", 3, "b", "approle", "secret/metadata/x", None),
            line("response", 4, "b", "approle", "secret/metadata/x", Some("permission denied")),
            line("response", 5, "d", "root", "secret/data/y", None),
        ]
        .concat();
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(other.as_bytes()).unwrap();
        let files = [newer.as_bytes(), &packed.finish().unwrap()[..], one.as_bytes()];
        assert_eq!(
            found(&query("secret/x"), &files),
            ["a done", "b permission denied", "c no answer", "e done"]
        );
        assert_eq!(found(&query("secret/data/x"), &files), ["a done", "c no answer", "e done"]);
        assert_eq!(found(&query("secret/*"), &files).len(), 5);
        assert_eq!(found(&Query { refused: true, ..query("secret/") }, &files), ["b permission denied"]);
        assert_eq!(found(&Query { limit: 1, ..query("secret/") }, &files), ["e done"]);
        let by = |name: &str| found(&Query { by: Some(name.to_owned()), ..query("secret/") }, &files).len();
        assert_eq!((by("root"), by("ann"), by("nobody")), (3, 5, 0));
    }

    #[test]
    fn a_secret_is_meant_as_people_type_it() {
        for (pattern, path, is_match) in [
            ("secret/a", "secret/data/a", true),
            ("/secret/a", "secret/metadata/a", true),
            ("secret/a", "secret/data/ab", false),
            ("secret/a", "secret/data/a/b", false),
            ("secret/a/", "secret/data/a/b", true),
            ("secret/a*", "secret/data/ab", true),
            ("secret/data/a", "secret/data/a", true),
            ("secret/", "secret/metadata/", true),
            ("auth/userpass/login/ann", "auth/userpass/login/ann", true),
        ] {
            assert_eq!(matches_path(pattern, path, "secret/"), is_match, "{pattern} {path}");
        }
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
            assert_eq!(now.as_second() - since(text, now).unwrap().as_second(), expected, "{text}");
        }
        for bad in ["", "24", "h", "yesterday", "5é"] {
            assert!(since(bad, now).is_err(), "{bad}");
        }
    }
}
