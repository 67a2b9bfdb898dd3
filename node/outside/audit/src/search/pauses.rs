//! Finds *pauses*: periods in which no file device recorded requests. They are found by the records of the
//! requests that disabled a device.
//!
//! Only the node that answered such a request has its record, so that one node reports the pause for all
//! nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::query::time_text;
use super::record::{Record, quick_path};
use crate::settings::BUILT_IN;

/// Collects pauses. It must be given the files of the unfiltered devices, newest first.
#[derive(Default)]
pub(super) struct Pauses {
    /// The pauses, by the ID of the request that disabled the device.
    found: BTreeMap<String, Pause>,
    /// The IDs of the disabling requests that another device recorded too. That device kept recording, so
    /// there was no pause.
    covered: BTreeSet<String>,
    /// The ID of the pause whose end may follow in the current file.
    open: Option<String>,
    /// The time of each file's first record.
    beginnings_ns: BTreeSet<i64>,
    /// The time of the built-in device's oldest record. From then on, it has stood in for each disabled device.
    built_in_ns: Option<i64>,
}

struct Pause {
    from_ns: i64,
    to_ns: Option<i64>,
}

impl Pauses {
    /// Begins the next file, whose first record `device` has written at `first_ns`.
    pub(super) fn begin_file(&mut self, device: &str, first_ns: i64) {
        if device == BUILT_IN {
            self.built_in_ns = Some(first_ns);
        }
        self.open = None;
        self.beginnings_ns.insert(first_ns);
    }

    /// Examines the next line of the current file, which `device` has written.
    pub(super) fn add(&mut self, device: &str, line: &[u8]) {
        // The next request's record ends the pause. A response does not, because responses to earlier
        // requests may still follow the disabling.
        if self.open.is_some()
            && let Some(record) = Record::parse(line).filter(|record| !record.is_response())
            && let Some(pause) = self.open.take().and_then(|id| self.found.get_mut(&id))
        {
            pause.to_ns = Some(record.time_ns);
        }

        let Some(disabled) = quick_path(line).and_then(|path| path.strip_prefix("sys/audit/")) else {
            return;
        };
        let record = Record::parse(line)
            .filter(|record| record.request.operation == "delete" && record.has_succeeded());
        let Some(record) = record else { return };

        let id = record.request.id.into_owned();
        if disabled.trim_end_matches('/') == device {
            self.found.insert(id.clone(), Pause { from_ns: record.time_ns, to_ns: None });
            self.open = Some(id);
        } else {
            self.covered.insert(id);
        }
    }

    /// Returns a message for each pause that lasts beyond `since_ns`, oldest first.
    pub(super) fn messages(&self, since_ns: Option<i64>) -> BTreeSet<String> {
        let pauses = self.found.iter().filter(|(id, pause)| {
            !self.covered.contains(*id) && self.built_in_ns.is_none_or(|from_ns| pause.from_ns < from_ns)
        });
        let message = |Pause { from_ns, to_ns }: &Pause| {
            // A pause ends with the next request in its file, or when a later file begins.
            let next_file_ns = self.beginnings_ns.range(from_ns.saturating_add(1)..).next().copied();
            let to_ns = next_file_ns.into_iter().chain(*to_ns).min();
            if to_ns.is_some() && to_ns <= since_ns {
                return None;
            }

            let to = to_ns.map_or_else(|| "now".to_owned(), time_text);
            Some(format!("the file device was disabled from {} to {to}", time_text(*from_ns)))
        };
        pauses.filter_map(|(_, pause)| message(pause)).collect()
    }
}
