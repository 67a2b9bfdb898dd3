//! The result of each comparison, and the report. No finding contains a secret.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::progress::Progress;
use crate::report::{Report, line};

/// Maximum number of lines for each kind of item in each list. The rest are only counted.
const LINES_MAX: u64 = 100;
const SAME: &str = "same";
const DIFFERENT: &str = "different";
const UNKNOWN: &str = "unknown";
const NOTES: &str = "notes";
const NOT_COMPARED: &str = "data that neither server reveals (passwords of users and connections, the values \
    of tokens and secret IDs, MFA seeds, cubbyholes, deleted versions); audit devices, quotas and other \
    namespaces";

/// The result of one comparison. `Ok` means that both servers have responded alike.
pub type Verdict = Result<(), Finding>;

#[derive(Debug)]
pub enum Finding {
    Different(String),
    /// Only the target has the item.
    OnlyHere,
    /// A server has refused the request.
    Unknown(String),
    /// The item could not be shown to be the same, and no further import would change that. It does not count
    /// as a difference.
    Note(String),
    /// Neither server has the item. It may have ended since it was listed.
    Absent,
    /// A server does not respond.
    Fatal(Failure),
}

impl Finding {
    pub fn changed_since() -> Self {
        Self::Note("it has changed since the snapshot, and comes with the next one".to_owned())
    }

    /// Turns `OnlyHere` into a note, for an item that a cluster may have of its own.
    pub fn or_own(self) -> Self {
        match self {
            Self::OnlyHere => Self::Note("only this cluster has it".to_owned()),
            other => other,
        }
    }

    /// Turns "not found" into `Unknown`, for a request about something that is known to exist.
    pub fn required(self) -> Self {
        match self {
            Self::Absent | Self::OnlyHere => Self::Unknown("the other server does not return it".to_owned()),
            other => other,
        }
    }
}

/// Returns a difference with the reason `otherwise`, unless the condition holds.
pub fn expect(holds: bool, otherwise: &str) -> Verdict {
    if holds { Ok(()) } else { Err(Finding::Different(otherwise.to_owned())) }
}

pub struct Findings {
    /// The number of items, by result and kind of item.
    counts: BTreeMap<&'static str, BTreeMap<&'static str, u64>>,
    lines: BTreeMap<&'static str, Vec<String>>,
    /// In a rehearsal, the settings that the real cluster needs in its configuration files.
    settings_to_make: Vec<String>,
    progress: Progress,
}

impl Findings {
    pub fn new() -> Self {
        let counts = [SAME, DIFFERENT, UNKNOWN, NOTES].map(|result| (result, BTreeMap::new())).into();
        Self { counts, lines: BTreeMap::new(), settings_to_make: Vec::new(), progress: Progress::new() }
    }

    pub fn add(&mut self, kind: &'static str, path: &str, verdict: Verdict) -> Result<(), Failure> {
        let (result, reason) = match verdict {
            Ok(()) => (SAME, String::new()),
            Err(Finding::Different(reason)) => (DIFFERENT, reason),
            Err(Finding::OnlyHere) => (DIFFERENT, "it exists here, and not on the other server".to_owned()),
            Err(Finding::Unknown(reason)) => (UNKNOWN, reason),
            Err(Finding::Note(reason)) => (NOTES, reason),
            Err(Finding::Absent) => return Ok(()),
            Err(Finding::Fatal(failure)) => {
                return Err(failure.with_hint("The comparison is incomplete. Run the command again."));
            }
        };

        let count = self.counts.entry(result).or_default().entry(kind).or_default();
        *count += 1;
        if result != SAME && *count <= LINES_MAX {
            self.lines.entry(result).or_default().push(line(path, &reason));
        }
        self.progress
            .show(|| format!("compared: {}", self.counts.values().flat_map(BTreeMap::values).sum::<u64>()));
        Ok(())
    }

    pub fn add_setting_to_make(&mut self, name: &str, reason: &str) {
        self.settings_to_make.push(line(name, reason));
    }

    pub fn is_success(&self) -> bool {
        self.counts[DIFFERENT].is_empty() && self.counts[UNKNOWN].is_empty()
    }

    pub fn report(mut self) -> Report {
        let same: Vec<_> = self.counts[SAME].iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        let same = if same.is_empty() { "nothing".to_owned() } else { same.join(", ") };
        let mut text = format!("The same on both servers: {same}\n");
        let mut data = json!({ "counts": self.counts, "not_compared": NOT_COMPARED });

        for (result, heading) in [(NOTES, "Notes"), (UNKNOWN, "Unknown"), (DIFFERENT, "Different")] {
            let lines = self.lines.remove(result).unwrap_or_default();
            let count: u64 = self.counts[result].values().sum();
            if count > 0 {
                let _written = writeln!(text, "\n{heading} ({count}):\n  {}", lines.join("\n  "));
            }
            if count > lines.len() as u64 {
                let _written =
                    writeln!(text, "  and {} more: -only selects a part", count - lines.len() as u64);
            }
            data[result] = lines.into();
        }
        if !self.settings_to_make.is_empty() {
            data["settings_to_make"] = json!(self.settings_to_make);
        }
        let _written = writeln!(text, "\nNot compared: {NOT_COMPARED}.");
        Report { has_failed: !self.is_success(), ..Report::new(text, data) }
    }
}
