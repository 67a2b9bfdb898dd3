//! Counts what an export has written, and lists what it has not.

use std::collections::BTreeMap;

use conclave_toolkit::failure::{CODE_LOCAL, CODE_REFUSED, Failure};
use serde_json::json;

use crate::output::Report;
use crate::terminal::{Progress, printable};

pub enum Outcome {
    /// The item was written. Each note names something that is different at the target.
    Written(Vec<String>),
    /// The target has the same item already.
    Same,
    /// The target's item is used as it is, and the note says so.
    Kept(String),
    /// There is nothing to export, because the item is deleted or built in.
    Nothing,
}

#[derive(Default)]
pub struct Summary {
    is_dry_run: bool,
    /// The number of items of each kind.
    counts: BTreeMap<String, u64>,
    /// The paths that a dry run would write.
    planned: Vec<String>,
    notes: Vec<String>,
    /// The items that were not exported, each with the reason.
    left: Vec<String>,
    progress: Option<Progress>,
}

impl Summary {
    pub fn new(is_dry_run: bool) -> Self {
        Self { is_dry_run, progress: Some(Progress::start("Exporting")), ..Self::default() }
    }

    /// Returns the number of items so far, whether they were exported or not.
    pub fn found(&self) -> u64 {
        self.counts.values().sum::<u64>() + self.left.len() as u64
    }

    pub fn note(&mut self, message: String) {
        self.notes.push(message);
    }

    /// Lists `path` as not exported, with the reason on one line.
    pub fn skip(&mut self, path: &str, why: &str) {
        let words: Vec<&str> = why.trim_start_matches("Error: ").split_whitespace().collect();
        self.left.push(format!("{path}: {}", words.join(" ")));
    }

    /// Lists `path` as not exported if `result` is a refusal, and returns `None`, so that the export goes on.
    /// A fault of a server or of this machine is returned as an error, and ends the export.
    pub fn skip_if_refused<T>(
        &mut self,
        path: &str,
        result: Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        match result {
            Ok(found) => Ok(Some(found)),
            Err(failure) if failure.is_outage() || failure.code() == CODE_LOCAL => Err(failure),
            Err(failure) => {
                self.skip(path, &failure.to_string());
                Ok(None)
            }
        }
    }

    /// Counts the outcome for one item, and returns whether the target has the item.
    pub fn record(
        &mut self,
        kind: &str,
        path: &str,
        result: Result<Outcome, Failure>,
    ) -> Result<bool, Failure> {
        let kind = match self.skip_if_refused(path, result)? {
            None | Some(Outcome::Nothing) => return Ok(false),
            Some(Outcome::Same) => format!("{kind} as they were"),
            Some(Outcome::Kept(note)) => {
                self.note(format!("{path}: {note}"));
                format!("{kind} as they were")
            }
            Some(Outcome::Written(notes)) => {
                self.notes.extend(notes.iter().map(|note| format!("{path}: {note}")));
                if self.is_dry_run {
                    self.planned.push(path.to_owned());
                }
                kind.to_owned()
            }
        };

        *self.counts.entry(kind).or_default() += 1;
        if let Some(progress) = &self.progress {
            progress.set(format!("Exporting: {} done", self.found()));
        }
        Ok(true)
    }

    pub fn report(self, target: &str) -> Report {
        let counts: Vec<String> =
            self.counts.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        let counts = if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") };
        let verb = if self.is_dry_run { "Dry run, nothing was changed. Would export" } else { "Exported" };
        let mut text = format!("{verb} to {target}: {counts}\n");
        for (heading, lines) in
            [("Would write", &self.planned), ("Notes", &self.notes), ("Not exported", &self.left)]
        {
            if !lines.is_empty() {
                text += &format!("\n{heading} ({}):\n", lines.len());
                text.extend(lines.iter().map(|line| format!("  {}\n", printable(line))));
            }
        }

        let mut data = json!({ "exported": self.counts, "notes": self.notes, "left": self.left });
        if self.is_dry_run {
            data["would_write"] = self.planned.into();
        }
        Report::new(text, &data).with_code(if self.left.is_empty() { 0 } else { CODE_REFUSED })
    }
}
