//! The conditions of a search in the audit log.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::system::{AuditOperation, AuditQueryRequest};
use conclave_kernel::Error;
use conclave_schema::{Choice as _, OneOf};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::findings::Access;

/// The default for the maximum number of rows in a result.
const LIMIT: u64 = 1_000;
const PATHS_MAX: usize = 10_000;

/// The fields of a request to `sys/audit-query`, and what the node that was asked adds to them.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    pub paths: Vec<String>,
    pub versions: BTreeMap<String, BTreeSet<u64>>,
    pub by: Option<String>,
    pub operation: Option<OneOf<AuditOperation>>,
    pub since_ns: Option<i64>,
    pub until_ns: Option<i64>,
    /// Of the requests at exactly `until_ns`, those with a smaller ID than this are selected too.
    pub until_id: String,
    /// The last row of the summary's previous page.
    pub after: Option<Access>,
    pub refused: bool,
    pub reads: bool,
    pub summary: bool,
    pub limit: usize,
    /// The entities that `by` stands for.
    pub entity_ids: BTreeSet<String>,
    /// The tokens that descend from `by` and have none of the `entity_ids`. Each is given by its hash, or by
    /// the hash of its accessor.
    pub tokens: BTreeSet<String>,
    /// The accessors of key/value mounts without versions, in which `data/` is a folder like any other.
    pub unversioned: BTreeSet<String>,
    /// The marks (see `spelling::mark`) of all names and IDs of the objects that `paths` name.
    pub objects: BTreeSet<String>,
    pub issuing: Vec<Issuing>,
    /// Whether a summary is limited to the requests that read, created or wrote something. Each row then says
    /// which of the three its requests did.
    pub by_effect: bool,
}

/// Describes the requests that issue credentials of one type.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Issuing {
    /// The type of mount below which `pattern` applies. If it is empty, `pattern` matches the whole path.
    pub mount_type: String,
    pub is_read: bool,
    pub pattern: String,
    /// Whether these credentials have no record of their own, so that the lack of a record does not show that
    /// they have ended.
    pub is_dependent: bool,
    /// What to do about a leaked credential of this type, if the cluster cannot revoke it.
    pub advice: Option<String>,
}

impl Query {
    /// Parses and validates the body of a request to `sys/audit-query`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: a field has a value that it cannot have.
    pub fn of(body: &Map<String, Value>) -> Result<Self, Error> {
        // Here `null` means no filter, and not an empty name or a limit of 0.
        let body = body.clone().into_iter().filter(|(_, value)| !value.is_null()).collect();
        let AuditQueryRequest {
            mut paths,
            versions,
            by,
            operation,
            since,
            until,
            after,
            refused,
            reads,
            summary,
            limit,
        } = AuditQueryRequest::parse(&body)?;

        if paths.len() > PATHS_MAX {
            return Err(Error::invalid(format!("a query has at most {PATHS_MAX} paths: name their folder")));
        }
        // A space at either end is mostly pasted by mistake, but a secret's path can have one.
        let trimmed = Vec::from_iter(
            paths.iter().filter(|path| path.trim() != *path).map(|path| path.trim().to_owned()),
        );
        paths.extend(trimmed);
        let by = by.map(|name| name.trim().to_owned());

        // Refuse an empty name. It may come from an unset variable in a script, and an empty result would
        // suggest that the person did nothing.
        if by.as_ref().is_some_and(String::is_empty) {
            return Err(Error::invalid("by is empty: name a user, a role, an entity or a credential"));
        }
        if operation.as_ref().is_some_and(|operation| operation.known().is_none()) {
            let operations = AuditOperation::NAMES.replace(' ', ", ");
            return Err(Error::invalid(format!("operation must be one of {operations}")));
        }

        let mut query = Self {
            paths,
            versions,
            by,
            operation,
            since_ns: parse_time("since", since)?,
            until_ns: parse_time("until", until)?,
            refused,
            reads,
            summary,
            limit: usize::try_from(limit.unwrap_or(LIMIT)).unwrap_or(usize::MAX),
            ..Self::default()
        };
        if let Some(cursor) = after.filter(|cursor| !cursor.is_empty()) {
            query.continue_after(&cursor)?;
        }
        Ok(query)
    }

    /// Limits the query to the rows behind `cursor`, which is the JSON of the last page's end.
    fn continue_after(&mut self, cursor: &str) -> Result<(), Error> {
        let invalid = |_| Error::invalid("after must be the value of next in the answer to the same query");
        if self.summary {
            self.after = Some(serde_json::from_str(cursor).map_err(invalid)?);
            return Ok(());
        }

        let (time_ns, id): (i64, String) = serde_json::from_str(cursor).map_err(invalid)?;
        if self.until_ns.is_none_or(|until_ns| time_ns < until_ns) {
            self.until_ns = Some(time_ns);
            self.until_id = id;
        }
        Ok(())
    }

    /// Whether the query has `until` or `after`.
    pub fn has_end(&self) -> bool {
        self.until_ns.is_some() || self.after.is_some()
    }
}

fn parse_time(field: &str, given: Option<String>) -> Result<Option<i64>, Error> {
    let time = given.map(|text| text.parse::<Timestamp>()).transpose();
    let time =
        time.map_err(|_| Error::invalid(format!("{field} must be a time such as 2026-12-24T08:00:00Z")))?;
    Ok(time.map(nanoseconds))
}

/// Converts a time to Unix nanoseconds, the form in which nodes exchange times.
pub(super) fn nanoseconds(time: Timestamp) -> i64 {
    time.as_nanosecond().clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// Formats Unix nanoseconds as RFC 3339.
pub(super) fn time_text(unix_ns: i64) -> String {
    Timestamp::from_nanosecond(unix_ns.into()).unwrap_or_default().to_string()
}
