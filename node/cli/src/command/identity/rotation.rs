//! The secrets to rotate after a person has left, each with the reason.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::review::OffboardReport;
use conclave_api::system::AuditSummaryRow;

use crate::command::common::pages::{cell, table_or, time_cell};
use crate::terminal::printable;

const NONE_FOUND: &str = "No secret was found that this person has read or could read.";

struct Exposure<'a> {
    path: &'a str,
    reason: String,
}

/// All reads of one secret.
#[derive(Default)]
struct SecretReads {
    versions: BTreeSet<u64>,
    last_time: String,
}

pub fn secrets_table(report: &OffboardReport, reads: &[AuditSummaryRow]) -> String {
    let advice = advice_by_path(report, reads);
    let row = |Exposure { path, reason }: &Exposure<'_>| match advice.get(path) {
        Some(advice) => [printable(path), format!("{reason}: {}", cell(advice))],
        None => [printable(path), reason.clone()],
    };
    table_or(["Secret to rotate", "Why"], &exposures(report, reads), row, NONE_FOUND)
}

/// The most urgent first: what the person has read, what they know otherwise, and what they could have read.
fn exposures<'a>(report: &'a OffboardReport, reads: &'a [AuditSummaryRow]) -> Vec<Exposure<'a>> {
    let mut exposures = Vec::new();
    let mut listed = BTreeSet::new();
    for (path, reads) in reads_by_path(reads) {
        let moved_to = report.moved.as_ref().and_then(|moved| moved.get(path));
        exposures.push(Exposure { path, reason: read_reason(&reads, moved_to) });
        listed.insert(path);
    }
    for (path, reason) in report.knows.iter().flatten() {
        if listed.insert(path) {
            exposures.push(Exposure { path, reason: cell(reason) });
        }
    }
    let outside_kv = report.could_read_other.iter().map(|secret| &secret.path);
    for path in report.could_read.iter().chain(outside_kv) {
        if !listed.contains(path.as_str()) {
            exposures.push(Exposure { path, reason: "could read".to_owned() });
        }
    }
    exposures
}

/// The audit logs have a row for each version and caller.
fn reads_by_path(rows: &[AuditSummaryRow]) -> BTreeMap<&str, SecretReads> {
    let mut by_path = BTreeMap::<&str, SecretReads>::new();
    for row in rows {
        let reads = by_path.entry(&row.access.path).or_default();
        reads.versions.extend(row.access.version);
        if row.last > reads.last_time {
            reads.last_time.clone_from(&row.last);
        }
    }
    by_path
}

/// Such as "has read version 1, 2, last at 2030-01-02T15:04:05Z".
fn read_reason(reads: &SecretReads, moved_to: Option<&Vec<String>>) -> String {
    let mut reason = "has read".to_owned();
    if !reads.versions.is_empty() {
        reason.push_str(&format!(" version {}", cell(&reads.versions)));
    }
    reason.push_str(&format!(", last at {}", time_cell(&reads.last_time)));
    if let Some(paths) = moved_to {
        reason.push_str(&format!("; moved to {}", cell(paths)));
    }
    reason
}

/// How to rotate the secrets outside KV.
fn advice_by_path<'a>(
    report: &'a OffboardReport,
    reads: &'a [AuditSummaryRow],
) -> BTreeMap<&'a str, &'a String> {
    let read = reads.iter().map(|row| (&row.access.path, &row.access.advice));
    let readable = report.could_read_other.iter().map(|secret| (&secret.path, &secret.advice));
    read.chain(readable).filter_map(|(path, advice)| Some((path.as_str(), advice.as_ref()?))).collect()
}
