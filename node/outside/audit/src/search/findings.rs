//! Selects the requests that a query asks for, and merges what several nodes have found.
//!
//! The node that receives a request logs it twice: before it acts, and with the response. Without the second record there was no
//! response: the node stopped, or the client had disconnected.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use conclave_api::system::{
    AuditAccess, AuditEffect, AuditOperation, AuditRequestRow, AuditRows, AuditSummaryRow,
};
use conclave_schema::OneOf;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::hashes::LogSalts;
use super::paths::Paths;
use super::query::{Issuing, Query, time_text};
use super::record::{Record, Subject, is_created_token, may_have_references, quick_path};
use super::spelling::{marks, named_object};

/// How many records are kept for each row of the result: two for a request, and some to spare.
const RECORDS_PER_ROW: usize = 4;
/// How long after a query's `until` the response to an earlier request is looked for, and how many such responses are noted.
const LATE_ANSWER_NS: i64 = 120 * 1_000_000_000;
const LATE_ANSWERS_MAX: usize = 200_000;

/// A search that is under way.
pub(super) struct Findings<'q> {
    query: &'q Query,
    paths: Paths,
    salts: LogSalts,
    /// The newest records by their time, request ID, and whether they are responses. Both records of a request are kept until the
    /// end, since they may be in different files.
    records: BTreeMap<(i64, String, bool), Row>,
    /// The IDs of the requests that were answered soon after the query's `until`. A request that began before
    /// belongs to the newer page, and must not appear here as one without an answer.
    answered_later: HashSet<String>,
    /// The counts of a summary, by log. Logs are counted separately, because two devices of one node record
    /// the same requests.
    tallies: BTreeMap<usize, BTreeMap<Access, Tally>>,
    truncated: bool,
    invalid_lines: u64,
}

/// The result of a search.
#[derive(Default, Serialize, Deserialize)]
pub struct Found {
    requests: Vec<Row>,
    summary: Vec<(Access, Tally)>,
    truncated: bool,
    /// Lines that are not audit records.
    pub invalid_lines: u64,
    /// The names of the devices whose keyed hashes appear in the rows.
    #[serde(default)]
    pub devices: BTreeSet<String>,
    /// Whether the search was limited by the query's `until` or `after`, which a node of release 0.6.0 ignores.
    #[serde(default)]
    pub has_end: bool,
}

/// One request in a list of requests.
#[derive(Serialize, Deserialize)]
struct Row {
    time_ns: i64,
    id: String,
    node: Option<String>,
    access: Access,
    operation: String,
    from: String,
    accessor_hash: Option<String>,
    /// The error, or `done`. `None` if the record was written before the request was answered.
    result: Option<String>,
}

/// Who accessed which path. A summary has one row for each distinct value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Access {
    path: String,
    version: Option<u64>,
    who: String,
    entity_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
    /// `read`, `created` or `wrote`. It is set only if the query groups requests by their effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    effect: Option<String>,
}

/// The number of requests with the same `Access`, and the times of the first and the last.
#[derive(Clone, Serialize, Deserialize)]
struct Tally {
    count: u64,
    first_ns: i64,
    last_ns: i64,
    /// The keyed hash of the token's accessor, if all these requests were made with one token.
    accessor_hash: Option<String>,
}

impl<'q> Findings<'q> {
    pub fn new(query: &'q Query, salts: LogSalts) -> Self {
        Self {
            query,
            paths: Paths::from_patterns(&query.paths),
            salts,
            records: BTreeMap::new(),
            answered_later: HashSet::new(),
            tallies: BTreeMap::new(),
            truncated: false,
            invalid_lines: 0,
        }
    }

    /// Adds one line to the findings if the query selects it. `log` is the caller's number for the line's
    /// log.
    pub fn add(&mut self, log: usize, line: &[u8]) {
        self.salts.learn(log, line);

        // Skip a line without parsing it if its path shows that it cannot be selected.
        if let Some(path) = quick_path(line)
            && !self.may_select(path)
            && !may_have_references(line)
        {
            return;
        }

        let Some(record) = Record::parse(line) else {
            self.invalid_lines += 1;
            return;
        };
        let query = self.query;
        if !self.is_wanted(&record) {
            return;
        }
        if let Some(until_ns) = query.until_ns
            && (record.time_ns, &*record.request.id) >= (until_ns, query.until_id.as_str())
        {
            let is_soon_after = record.time_ns.saturating_sub(until_ns) < LATE_ANSWER_NS;
            if record.is_response() && is_soon_after && self.answered_later.len() < LATE_ANSWERS_MAX {
                self.answered_later.insert(record.request.id.to_string());
            }
            return;
        }

        let subject = record.subject(query.unversioned.contains(&*record.request.mount_accessor));
        let paths = self.selected_paths(log, &record, &subject);
        if self.add_targets(log, &record, !paths.is_empty()) && record.reads_environment() {
            return;
        }
        if paths.is_empty() || !self.has_operation(&record.request.operation, subject.reads) {
            return;
        }

        // Getting a credential that the cluster cannot revoke counts as a read.
        let has_succeeded = record.has_succeeded();
        let advice = if has_succeeded { record.advice(&query.issuing) } else { None };
        let reads = subject.reads || advice.is_some();
        let effect = if query.by_effect { self.effect(&record, reads) } else { None };
        if (query.reads && !reads) || (query.by_effect && effect.is_none()) {
            return;
        }

        let version = if subject.has_versions && has_succeeded { record.version() } else { None };
        if !self.has_version(&subject.path, version) {
            return;
        }

        let access = |path| Access {
            path,
            version,
            who: record.auth.who(),
            entity_id: record.auth.entity_id.clone(),
            advice: None,
            effect: effect.map(|effect| effect.to_string()),
        };
        if query.summary {
            for path in paths {
                self.count(log, Access { advice: advice.map(str::to_owned), ..access(path) }, &record);
            }
        } else {
            self.keep(&record, access(record.request.path.to_string()));
        }
    }

    /// Whether the query might select a request to this API path. This is a quick check before a record is parsed.
    fn may_select(&self, path: &str) -> bool {
        self.paths.may_select(path) || (!self.query.objects.is_empty() && named_object(path).is_some())
    }

    /// Whether the query selects this version of the secret at `path`. An unknown version is always selected.
    fn has_version(&self, path: &str, version: Option<u64>) -> bool {
        match (version, self.query.versions.get(path)) {
            (Some(version), Some(wanted)) => wanted.contains(&version),
            _ => true,
        }
    }

    /// Adds the other secrets that a request touched. A read through a reference counts as a read of the
    /// target, and a change of a project counts as a change of each of its secrets. A list of requests gets
    /// only one row for the request, with the path that the client asked for. `is_own_path_selected` says
    /// that the query selects the request by that path too. Returns whether any secret was added.
    fn add_targets(&mut self, log: usize, record: &Record<'_>, is_own_path_selected: bool) -> bool {
        let query = self.query;
        // A refused request for an environment names a secret too, and has no effect on it.
        if query.by_effect && !record.has_succeeded() {
            return false;
        }

        let mut has_added = false;
        for target in &record.references {
            // A request that names a renamed secret by a former path must count once, and not under both paths.
            if target.is_requested && is_own_path_selected {
                continue;
            }

            let target_version = if target.is_requested {
                record.version()
            } else if record.has_succeeded() {
                target.version
            } else {
                None
            };
            let reads = target.operation.is_none();
            let operation = target.operation.as_deref().unwrap_or("read");
            if (query.reads && !reads) || !self.has_operation(operation, reads) {
                continue;
            }
            let is_selected = self.paths.selects(&target.path) || self.paths.selects(&target.data_path);
            if !is_selected || !self.has_version(&target.path, target_version) {
                continue;
            }

            let effect = if reads { AuditEffect::Read } else { AuditEffect::Wrote };
            let access = Access {
                path: target.path.clone(),
                version: target_version,
                who: record.auth.who(),
                entity_id: record.auth.entity_id.clone(),
                advice: None,
                effect: query.by_effect.then(|| effect.to_string()),
            };
            has_added = true;
            if query.summary {
                self.count(log, access, record);
            } else if record.reads_environment() {
                // The request's own path would not say what was read.
                self.keep(record, Access { path: target.data_path.clone(), ..access });
                break;
            } else {
                let version = if reads { record.version() } else { target_version };
                self.keep(record, Access { path: record.request.path.to_string(), version, ..access });
            }
        }
        has_added
    }

    /// Whether a record passes the query's conditions on the record type, time, result and caller.
    fn is_wanted(&self, record: &Record<'_>) -> bool {
        let query = self.query;
        record.is_about_a_request()
            && (record.is_response() || !query.summary)
            && query.since_ns.is_none_or(|since_ns| record.time_ns >= since_ns)
            && (!query.refused || record.error.is_some())
            && (!query.reads || record.has_succeeded())
            && self.is_by(record)
    }

    /// Classifies a successful request as `created`, `read` or `wrote`. Returns `None` for a failed request,
    /// and for a read or listing that returns no secret values.
    fn effect(&self, record: &Record<'_>, reads: bool) -> Option<AuditEffect> {
        let creates = |issuing: &Issuing| issuing.advice.is_none() && record.issues(issuing);
        match &*record.request.operation {
            _ if !record.has_succeeded() => None,
            _ if record.is_login() || self.query.issuing.iter().any(creates) => Some(AuditEffect::Created),
            _ if reads => Some(AuditEffect::Read),
            "read" | "list" | "scan" => None,
            _ => Some(AuditEffect::Wrote),
        }
    }

    /// Whether the request came from the caller that the query names, or from one of that caller's entities
    /// or tokens. Always true if the query names no caller.
    fn is_by(&self, Record { auth, request, .. }: &Record<'_>) -> bool {
        let Query { by, entity_ids, tokens, .. } = self.query;
        by.as_ref().is_none_or(|name| auth.is_named(name))
            || auth.entity_id.as_ref().is_some_and(|id| entity_ids.contains(id))
            || tokens.contains(&*auth.client_token)
            || tokens.contains(&*auth.accessor)
            // An attempt with an expired or revoked token has the token's hash only in `request`.
            || (auth.client_token.is_empty() && tokens.contains(&*request.client_token))
    }

    /// Returns the paths under which a summary lists a request. The result is empty if the query's paths do
    /// not select the request.
    fn selected_paths(&self, log: usize, record: &Record<'_>, subject: &Subject<'_>) -> Vec<String> {
        if subject.is_recursive {
            let within = self.paths.within(&subject.path);
            if !within.is_empty() {
                return within;
            }
        }

        let is_object =
            || !record.is_of_kv() && (self.paths.selects_object(&subject.path) || self.has_mark(log, record));
        if self.paths.selects(&subject.path) || self.paths.selects(&record.request.path) || is_object() {
            return vec![subject.path.to_string()];
        }
        Vec::new()
    }

    /// Whether the record names one of the query's objects, by any of the object's names or IDs.
    fn has_mark(&self, log: usize, record: &Record<'_>) -> bool {
        let objects = &self.query.objects;
        if objects.is_empty() {
            return false;
        }
        let Some(salt) = self.salts.get(log) else { return false };
        let (marks, _) = marks(&salt, record);
        marks.iter().any(|mark| objects.contains(mark))
    }

    /// Whether a request's `operation` matches the query's. `reads` says whether the request returned
    /// secret values, which counts as `read` for any operation.
    fn has_operation(&self, operation: &str, reads: bool) -> bool {
        let Some(wanted) = &self.query.operation else { return true };
        match wanted.known() {
            Some(AuditOperation::Write) => operation == "create" || operation == "update",
            Some(AuditOperation::Read) => operation == "read" || reads,
            _ => operation == wanted.as_str(),
        }
    }

    /// Adds a row to the list of requests, and drops the oldest row if there are too many.
    fn keep(&mut self, record: &Record<'_>, access: Access) {
        let request = &record.request;
        let row = Row {
            time_ns: record.time_ns,
            id: request.id.to_string(),
            node: None,
            access,
            operation: request.operation.to_string(),
            from: request.remote_address.to_string(),
            accessor_hash: accessor_hash(record),
            result: record.is_response().then(|| record.error.clone().unwrap_or_else(|| "done".to_owned())),
        };

        self.records.insert((row.time_ns, row.id.clone(), row.result.is_some()), row);
        if self.records.len() > self.query.limit.saturating_mul(RECORDS_PER_ROW) {
            self.records.pop_first();
            self.truncated = true;
        }
    }

    /// Counts a request in the summary of its log. Every log keeps the first rows in the order of `Access`, so the counts
    /// of the rows that remain in the end are complete.
    fn count(&mut self, log: usize, access: Access, record: &Record<'_>) {
        if self.query.after.as_ref().is_some_and(|after| access <= *after) {
            return;
        }

        let tallies = self.tallies.entry(log).or_default();
        let single = Tally {
            count: 1,
            first_ns: record.time_ns,
            last_ns: record.time_ns,
            accessor_hash: accessor_hash(record),
        };
        tallies.entry(access).and_modify(|tally| *tally = tally.plus(&single)).or_insert(single);
        if tallies.len() > self.query.limit {
            tallies.pop_last();
            self.truncated = true;
        }
    }

    /// Finishes the search: keeps one row for each request, and combines the summaries of the logs.
    pub fn end(self) -> Found {
        // The ID alone does not identify a request: clients may choose it, and reuse it.
        let request = |row: &Row| [&row.id, &row.operation, &row.access.path].map(String::clone);
        let answered: HashSet<_> =
            self.records.values().filter(|row| row.result.is_some()).map(request).collect();
        let rows = self.records.into_values();
        let has_answer =
            |row: &Row| answered.contains(&request(row)) || self.answered_later.contains(&row.id);
        let requests = rows.filter(|row| row.result.is_some() || !has_answer(row)).collect();

        let summary = combine_tallies(self.tallies.into_values().flatten(), Tally::with_other_device);
        let devices = self.salts.into_devices().collect();
        let has_end = self.query.has_end();
        Found {
            requests,
            summary,
            devices,
            has_end,
            truncated: self.truncated,
            invalid_lines: self.invalid_lines,
        }
        .truncate(self.query.limit)
    }
}

fn accessor_hash(record: &Record<'_>) -> Option<String> {
    Some(record.auth.accessor.to_string()).filter(|hash| !hash.is_empty())
}

impl Tally {
    fn plus(&self, other: &Self) -> Self {
        let is_same_token = self.accessor_hash == other.accessor_hash;
        Self {
            count: self.count + other.count,
            first_ns: self.first_ns.min(other.first_ns),
            last_ns: self.last_ns.max(other.last_ns),
            accessor_hash: if is_same_token { self.accessor_hash.clone() } else { None },
        }
    }

    /// Combines the tallies of two devices of one node. If their periods overlap, both devices have counted
    /// the same requests, so the larger count is used instead of the sum.
    fn with_other_device(&self, other: &Self) -> Self {
        let overlaps = self.first_ns <= other.last_ns && other.first_ns <= self.last_ns;
        let both = self.plus(other);
        let fuller = if self.count < other.count { other } else { self };
        if overlaps {
            Self { count: fuller.count, accessor_hash: fuller.accessor_hash.clone(), ..both }
        } else {
            both
        }
    }
}

/// Combines all tallies that have the same `Access` into one.
fn combine_tallies(
    all: impl Iterator<Item = (Access, Tally)>,
    combine: fn(&Tally, &Tally) -> Tally,
) -> Vec<(Access, Tally)> {
    let mut tallies = BTreeMap::<Access, Tally>::new();
    for (access, tally) in all {
        tallies.entry(access).and_modify(|known| *known = combine(known, &tally)).or_insert(tally);
    }
    tallies.into_iter().collect()
}

impl Found {
    /// Adds what `node` has found.
    pub fn merge(mut self, node: &str, other: Self, limit: usize) -> Self {
        self.requests
            .extend(other.requests.into_iter().map(|row| Row { node: Some(node.to_owned()), ..row }));
        self.requests.sort_by(|one, other| (one.time_ns, &one.id).cmp(&(other.time_ns, &other.id)));
        self.summary = combine_tallies(self.summary.into_iter().chain(other.summary), Tally::plus);
        self.truncated |= other.truncated;
        self.devices.extend(other.devices);
        self.truncate(limit)
    }

    /// Keeps the newest `limit` requests, or the first `limit` rows of the summary.
    fn truncate(mut self, limit: usize) -> Self {
        self.truncated |= self.requests.len().max(self.summary.len()) > limit;
        self.requests.drain(..self.requests.len().saturating_sub(limit));
        self.summary.truncate(limit);
        self
    }

    /// Converts the result into the rows of the API's response. `owner` returns the name of the entity with a
    /// given ID. It is needed because the display name of a child token does not say whose token it is.
    pub fn into_rows(self, query: &Query, mut owner: impl FnMut(&str) -> Option<String>) -> AuditRows {
        let mut describe = |access: Access, accessor_hash| AuditAccess {
            owner: match &access.entity_id {
                Some(entity_id) if is_created_token(&access.who) => owner(entity_id),
                _ => None,
            },
            path: access.path,
            version: access.version,
            who: access.who,
            entity_id: access.entity_id,
            accessor_hash,
            accessor: None,
            advice: access.advice,
            effect: access.effect.map(OneOf::from_text),
        };

        let mut rows = AuditRows {
            truncated: self.truncated,
            entity_ids: query.entity_ids.clone(),
            ..AuditRows::default()
        };
        if self.truncated {
            let last_access = self.summary.last().map(|(access, _)| json!(access));
            let oldest_request = self.requests.first().map(|oldest| json!([oldest.time_ns, oldest.id]));
            rows.next = last_access.or(oldest_request).map(|end| end.to_string());
        }

        if query.summary {
            let summary = self.summary.into_iter().map(|(access, tally)| AuditSummaryRow {
                access: describe(access, tally.accessor_hash),
                count: tally.count,
                first: time_text(tally.first_ns),
                last: time_text(tally.last_ns),
            });
            rows.summary = Some(summary.collect());
        } else {
            let requests = self.requests.into_iter().map(|row| AuditRequestRow {
                access: describe(row.access, row.accessor_hash),
                time: time_text(row.time_ns),
                node: row.node,
                request_id: row.id,
                operation: row.operation,
                from: row.from,
                result: row.result.unwrap_or_else(|| "no answer".to_owned()),
            });
            rows.requests = Some(requests.collect());
        }
        rows
    }
}
