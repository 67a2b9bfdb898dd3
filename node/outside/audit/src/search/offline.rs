//! `conclave audit query PATH FILE...`: searches files on this machine, without a cluster.

use std::fs::{self, File};
use std::io::{self, Read};

use conclave_api::system::{AuditFileSearch, AuditRows};
use conclave_schema::Encode as _;
use serde_json::{Map, Value};

use super::findings::Findings;
use super::hashes::LogSalts;
use super::identities::Identities;
use super::query::Query;
use crate::lines::Lines;

const STANDARD_INPUT: &str = "-";

/// Answers a `request` as `sys/audit-query` does, but with an [`AuditFileSearch`].
///
/// # Errors
/// An error message: the request is invalid, a file cannot be read, or all are empty.
pub fn run(files: &[String], request: &Value) -> Result<Value, String> {
    let mut query =
        Query::of(request.as_object().unwrap_or(&Map::new())).map_err(|error| error.to_string())?;

    // Resolving a name takes a first pass over the files, but a pipe can be read only once.
    let is_pipe =
        |name: &String| name == STANDARD_INPUT || fs::metadata(name).is_ok_and(|status| !status.is_file());
    let can_follow = !files.iter().any(is_pipe);
    let mut is_known = None;
    if can_follow && let Some(name) = query.by.clone() {
        let mut identities = Identities::default();
        each_line(files, identities.learner(&name))?;
        is_known = Some(identities.is_known);
        identities.widen(&mut query);
    }

    let mut findings = Findings::new(&query, LogSalts::default());
    let mut is_empty = true;
    each_line(files, |line| {
        is_empty = false;
        findings.add(0, line);
    })?;
    if is_empty {
        return Err("nothing was searched: these files are empty. Name the rotated files too".to_owned());
    }

    let found = findings.end();
    let invalid_lines = found.invalid_lines;
    let found = AuditRows { by_known: is_known, ..found.into_rows(&query, |_| None) };
    Ok(AuditFileSearch { found, invalid_lines, followed: can_follow }.to_json())
}

/// Calls `visit` with each line of the files. The name `-` stands for standard input.
fn each_line(files: &[String], mut visit: impl FnMut(&[u8])) -> Result<(), String> {
    let mut read = |name: &str| {
        let file: Box<dyn Read> =
            if name == STANDARD_INPUT { Box::new(io::stdin().lock()) } else { Box::new(File::open(name)?) };
        let mut lines = Lines::new(file)?;
        while let Some(line) = lines.read()? {
            visit(line);
        }
        io::Result::Ok(())
    };
    files.iter().try_for_each(|name| read(name).map_err(|error| format!("cannot read {name}: {error}")))
}
