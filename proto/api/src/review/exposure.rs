//! Which secrets to rotate after a person has left.
//!
//! The server applies these rules for `to_rotate`. The command line also applies them itself, because it
//! searches the audit logs only after the person is offboarded, and because it also talks to servers without
//! that field.

use std::collections::{BTreeMap, BTreeSet};

use super::offboard::{Exposure, ExposureReads, OffboardReport, PersonSummary};
use crate::system::{AUDIT_ROWS_MAX, AuditQueryRequest, AuditSummaryRow};

impl PersonSummary {
    /// Returns the audit log searches that find what the person has read. Their results may overlap. `name`
    /// is searched for if the person has no entity.
    pub fn read_queries(&self, name: &str) -> Vec<AuditQueryRequest> {
        let own_id = self.entity_id.as_deref().unwrap_or(name);
        let callers = std::iter::once(own_id).chain(self.merged_entity_ids.iter().map(String::as_str));
        let query = |caller: &str| AuditQueryRequest {
            by: Some(caller.to_owned()),
            reads: true,
            summary: true,
            limit: Some(AUDIT_ROWS_MAX),
            ..AuditQueryRequest::default()
        };
        callers.map(query).collect()
    }
}

impl OffboardReport {
    /// Returns the secrets to rotate, the most urgent first: those that the person has read, then those that
    /// they know in another way, then those that they could have read.
    pub fn exposures(&self, rows: &[AuditSummaryRow]) -> Vec<Exposure> {
        let advice = self.advice_by_path(rows);
        let exposure = |path: &str, reason: &str| Exposure {
            path: path.to_owned(),
            reason: reason.to_owned(),
            keys: Vec::new(),
            reads: None,
            advice: advice.get(path).copied().cloned(),
        };

        let mut exposures = Vec::new();
        let mut listed = BTreeSet::new();
        for (path, mut reads) in reads_by_path(self, rows) {
            reads.moved_to = self.moved.as_ref().and_then(|moved| moved.get(path)).cloned();
            let mut read = Exposure { reads: Some(reads), ..exposure(path, "has read") };
            read.advice = read.advice.or_else(|| self.shared_keys_advice(path));
            exposures.push(read);
            listed.insert(path);
        }

        for (path, reason) in self.knows.iter().flatten() {
            if listed.insert(path) {
                exposures.push(exposure(path, reason));
            }
        }

        let outside_kv = self.could_read_other.iter().map(|secret| &secret.path);
        for path in self.could_read.iter().chain(outside_kv) {
            if !listed.contains(path.as_str()) {
                exposures.push(exposure(path, "could read"));
            }
        }
        self.with_keys(exposures)
    }

    /// Names the keys of each exposure, and drops those that have none left. Adds the secrets that only `keys` has.
    fn with_keys(&self, exposures: Vec<Exposure>) -> Vec<Exposure> {
        let Some(by_path) = &self.keys else { return exposures };
        let mut listed = BTreeSet::new();
        let mut kept = Vec::new();
        for mut exposure in exposures {
            // A shared key is listed as `PATH#KEY`.
            let shared = exposure.path.rsplit_once('#').filter(|_| !by_path.contains_key(&exposure.path));
            let own = shared.map_or(exposure.path.as_str(), |(path, _)| path);
            let moved = exposure.reads.iter().flat_map(|reads| reads.moved_to.iter().flatten());
            let paths = std::iter::once(own).chain(moved.map(String::as_str));
            let mut entries = Vec::from_iter(paths.filter_map(|path| by_path.get_key_value(path)));

            // The first list names a deleted secret, whose values may be in use elsewhere. Later lists must be able to end.
            entries.retain(|(_, known)| !known.deleted || self.offboarded_time.is_some());
            let all = entries.iter().flat_map(|(_, known)| &known.keys);
            let keys =
                BTreeSet::from_iter(all.filter(|key| shared.is_none_or(|(_, only)| *key == only)).cloned());
            listed.extend(entries.iter().map(|(path, _)| *path));
            if entries.is_empty() || !keys.is_empty() {
                exposure.keys = keys.into_iter().collect();
                kept.push(exposure);
            }
        }

        for (path, known) in
            by_path.iter().filter(|(path, known)| !known.keys.is_empty() && !listed.contains(path))
        {
            let (reason, keys) = (known.reason.clone(), known.keys.clone());
            kept.push(Exposure { path: path.clone(), reason, keys, reads: None, advice: None });
        }
        kept
    }

    /// Returns a secret's current path after a project or an environment was renamed. `path` is returned
    /// unchanged if another secret was moved away from it, because a read at that path may have been of either
    /// secret.
    fn present_path<'a>(&'a self, path: &'a str) -> &'a str {
        let moved = self.moved.as_ref().and_then(|moved| moved.get(path));
        let Some(present) = self.renamed.as_ref().and_then(|renamed| renamed.get(path)) else { return path };
        let is_ambiguous = moved.into_iter().flatten().any(|other| other != present);
        if is_ambiguous { path } else { present }
    }

    /// Advises to rotate only some keys, if only these were shared with the person. The secret stays in the
    /// list, because the audit logs name no keys, and the person may have had access to all of it earlier.
    fn shared_keys_advice(&self, path: &str) -> Option<String> {
        // A shared key is listed as `PATH#KEY`.
        let keys = Vec::from_iter(
            self.could_read.iter().filter_map(|readable| readable.strip_prefix(path)?.strip_prefix('#')),
        );
        let could_read_all = self.could_read.iter().any(|readable| readable == path);
        if keys.is_empty() || could_read_all {
            return None;
        }
        Some(format!("rotate only {}, unless this person had more access earlier", keys.join(", ")))
    }

    /// Returns the advice on how to rotate each secret outside KV, by its path.
    fn advice_by_path<'a>(&'a self, rows: &'a [AuditSummaryRow]) -> BTreeMap<&'a str, &'a String> {
        let read = rows.iter().map(|row| (&row.access.path, &row.access.advice));
        let readable = self.could_read_other.iter().map(|secret| (&secret.path, &secret.advice));
        read.chain(readable).filter_map(|(path, advice)| Some((path.as_str(), advice.as_ref()?))).collect()
    }
}

/// Merges the audit logs' rows, of which there is one for each version and caller, into one entry for each
/// secret.
fn reads_by_path<'a>(
    report: &'a OffboardReport,
    rows: &'a [AuditSummaryRow],
) -> BTreeMap<&'a str, ExposureReads> {
    let mut by_path = BTreeMap::<&str, ExposureReads>::new();
    for row in rows {
        let reads = by_path.entry(report.present_path(&row.access.path)).or_default();
        if let Some(version) = row.access.version {
            reads.versions.insert(version);
        }
        if row.last > reads.last {
            reads.last.clone_from(&row.last);
        }
    }
    by_path
}
