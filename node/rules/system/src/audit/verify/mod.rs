//! Finds changes made to an audit log after it was written: edited, deleted, inserted, reordered or
//! cut lines.
//!
//! The lines alone cannot show that an audit log was rewritten from some line on, or cut between two lines at its
//! end: for that the verifier takes *heads*, which are hashes of the chain that were noted elsewhere while the log
//! grew.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::chain::{self, HASH_BYTES, Hasher, Hashes, Head, Link};
use super::retention::{DISK_SPACE, RETENTION, Retention};

/// Maximum number of findings that are reported. Further ones are only counted.
const FINDINGS_MAX: usize = 100;

/// A line's place: the number of its file, and the number of the line in that file. Both count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct LinePosition {
    pub file: usize,
    pub line: u64,
}

/// Something that was changed, and where.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    #[serde(flatten)]
    pub place: LinePosition,
    #[serde(rename = "sentence")]
    pub message: String,
}

/// The result of verifying an audit log.
#[derive(Debug, Serialize)]
pub struct Verdict {
    pub lines: u64,
    /// Number of the first line.
    pub first: Option<u64>,
    /// Why the node has deleted the lines before the first one, if it has: `retention` or `disk-space`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_for: Option<&'static str>,
    pub head: Option<Head>,
    /// The number of noted heads that were compared with a line.
    pub anchors_met: usize,
    pub findings: Vec<Finding>,
    /// The number of further findings.
    pub more: u64,
}

impl Verdict {
    pub fn is_whole(&self) -> bool {
        self.findings.is_empty()
    }
}

/// Takes the lines of one audit log, in order, from the oldest file to the newest.
pub struct Verifier {
    /// Number that the first line must have.
    from: u64,
    /// Heads that were noted elsewhere, of any audit log.
    anchors: Vec<Head>,
    log: Option<Log>,
    last: Option<LastHashedLine>,
    unhashed: UnhashedLines,
    end: LinePosition,
    /// The deletion of old files that reaches furthest, according to the log's own records.
    retention: Option<Retention>,
    /// If a finding says that lines are missing before the first one, its index among the verdict's findings.
    missing_begin: Option<usize>,
    verdict: Verdict,
}

/// The audit log that is being verified, as identified by its first intact lines.
struct Log {
    node: String,
    device: String,
    /// Heads of this log that were recorded elsewhere: hashes by line number.
    noted: BTreeMap<u64, [u8; HASH_BYTES]>,
}

/// The newest line that states a hash and was not out of order. If that line was changed, two versions of its
/// number and hash are kept: the stated ones and the computed ones. The next line may follow either version.
struct LastHashedLine {
    numbers: [u64; 2],
    hashes: [[u8; HASH_BYTES]; 2],
}

/// Lines since the last hash.
struct UnhashedLines {
    hasher: Hasher,
    lines: u64,
    first: Option<LinePosition>,
    /// The number of lines among them that are not audit records. Each was reported.
    unreadable: u64,
}

impl UnhashedLines {
    fn new() -> Self {
        Self { hasher: Hasher::new(), lines: 0, first: None, unreadable: 0 }
    }
}

impl Verifier {
    /// `from`: the number of the first line, 1 unless older files are kept elsewhere.
    pub fn new(from: u64, anchors: Vec<Head>) -> Self {
        Self {
            from,
            anchors,
            log: None,
            last: None,
            unhashed: UnhashedLines::new(),
            end: LinePosition { file: 1, line: 0 },
            retention: None,
            missing_begin: None,
            verdict: Verdict {
                lines: 0,
                first: None,
                deleted_for: None,
                head: None,
                anchors_met: 0,
                findings: Vec::new(),
                more: 0,
            },
        }
    }

    /// Checks the next line, given without its newline. `ended` says whether it had a newline.
    pub fn line(&mut self, place: LinePosition, line: &[u8], ended: bool) {
        self.end = place;
        self.verdict.lines += 1;

        if !ended {
            self.report(place, "this line is cut off: it has no newline");
        }
        let Some(link) = chain::read(line) else {
            if ended {
                self.report(place, "this line is not an audit record: it was changed or inserted");
            }
            self.unhashed.unreadable += 1;
            return;
        };
        if let Some(deletion) = Retention::parse(line)
            && self.retention.is_none_or(|known| known.first_kept <= deletion.first_kept)
        {
            self.retention = Some(deletion);
        }

        // A line without hashes is covered by those of a later line.
        let mut unhashed = std::mem::replace(&mut self.unhashed, UnhashedLines::new());
        let first = *unhashed.first.get_or_insert(place);
        unhashed.lines += 1;
        let Some(hashes) = &link.hashes else {
            unhashed.hasher = unhashed.hasher.with(line).with(b"\n");
            self.unhashed = unhashed;
            return;
        };

        let computed = unhashed.hasher.with(&line[..hashes.covered]).finish(&hashes.previous);
        let UnhashedLines { lines, unreadable, .. } = unhashed;
        if hashes.own != computed || !hashes.ends_as_written {
            // The changed lines are taken for the next ones in the chain, whatever numbers they state.
            let number = self.next_number().saturating_add(lines + unreadable - 1);
            if unreadable == 0 {
                self.report(first, changed_message(lines, link.number == number));
            }
            self.last =
                Some(LastHashedLine { numbers: [number, link.number], hashes: [hashes.own, computed] });
        } else if self.is_of_this_log(first, &link) {
            let first_number = link.number.saturating_sub(lines - 1);
            self.verdict.first.get_or_insert(first_number);
            if self.is_in_its_place(first, first_number, unreadable, hashes) {
                self.last = Some(LastHashedLine { numbers: [link.number; 2], hashes: [computed; 2] });
                self.compare(place, first_number..=link.number, computed);
            }
        }
    }

    fn is_of_this_log(&mut self, place: LinePosition, link: &Link) -> bool {
        let Self { log, anchors, .. } = self;
        let Log { node, device, .. } = log.get_or_insert_with(|| Log {
            node: link.node.clone(),
            device: link.device.clone(),
            noted: noted_hashes(anchors, &link.node, &link.device),
        });
        if (node.as_str(), device.as_str()) == (link.node.as_str(), link.device.as_str()) {
            return true;
        }

        let message = format!(
            "this line belongs to another audit log, that of the device {} of node {}: it was inserted",
            link.device, link.node
        );
        self.report(place, message);
        false
    }

    /// Returns the number that the next line should have. After a changed line, another number is accepted too: see
    /// `LastHashedLine`.
    fn next_number(&self) -> u64 {
        self.last.as_ref().map_or(self.from, |last| last.numbers[0].saturating_add(1))
    }

    /// Checks the position of unchanged lines, the first of which has this `number`. Returns whether the chain
    /// continues from these lines. It does so after a gap, but not if they were moved or inserted.
    fn is_in_its_place(
        &mut self,
        place: LinePosition,
        number: u64,
        unreadable: u64,
        hashes: &Hashes,
    ) -> bool {
        let expected = self.next_number();
        let follows = self.last.as_ref().is_some_and(|last| last.numbers.contains(&number.saturating_sub(1)));
        if number < expected && !follows {
            let before = expected - 1;
            let message =
                format!("line number {number} comes after number {before}: it was moved or inserted");
            self.report(place, message);
            return false;
        }

        let missing = number.saturating_sub(expected).saturating_sub(unreadable);
        if missing > 0 && !follows {
            if self.last.is_none() {
                self.missing_begin = Some(self.verdict.findings.len());
            }
            self.report(place, missing_message(missing, self.last.is_none()));
        } else if let Some(last) = &self.last {
            if follows && !last.hashes.contains(&hashes.previous) {
                self.report(
                    place,
                    "this line does not follow from the one before it: one of the two was replaced",
                );
            }
        } else if number == 1 && hashes.previous != [0; HASH_BYTES] {
            self.report(place, "this line has number 1, but states the hash of a line before it");
        }
        true
    }

    /// Compares unchanged lines that share this hash with the heads that were noted elsewhere.
    fn compare(&mut self, place: LinePosition, numbers: RangeInclusive<u64>, hash: [u8; HASH_BYTES]) {
        let Some(log) = &self.log else { return };
        let newest = *numbers.end();
        let noted: Vec<_> = log.noted.range(numbers).map(|(number, noted)| (*number, *noted)).collect();
        for (number, noted) in noted {
            self.verdict.anchors_met += 1;
            // A noted head must be the last line of its group, which states the hash. Otherwise an attacker could
            // escape the comparison by moving that line into the middle of a group.
            if (number, noted) != (newest, hash) {
                let message = format!(
                    "line number {number} does not match the hash that was recorded elsewhere: the audit log \
                     was rewritten up to here"
                );
                self.report(place, message);
            }
        }
    }

    pub fn end(mut self) -> Verdict {
        // Missing lines at the beginning are no finding if retention has deleted them.
        if let Some(retention) = self.retention
            && self.verdict.first.is_some_and(|first| first <= retention.first_kept)
            && let Some(position) = self.missing_begin.filter(|at| *at < self.verdict.findings.len())
        {
            self.verdict.findings.remove(position);
            self.verdict.deleted_for = Some(if retention.lacks_space { DISK_SPACE } else { RETENTION });
        }

        if let Some(first) = self.unhashed.first {
            self.report(
                first,
                "the audit log ends before the hash that covers this line: its end is missing",
            );
        }

        let newest = self.last.as_ref().map_or(0, |last| last.numbers[0].max(last.numbers[1]));
        let noted = match &self.log {
            Some(log) => log.noted.keys().next_back().copied(),
            None => self.anchors.iter().map(|anchor| anchor.number).max(),
        };
        if let Some(number) = noted.filter(|number| *number > newest) {
            let message = format!(
                "the audit log ends with line number {newest}, but was recorded elsewhere up to number \
                 {number}: its end is missing"
            );
            self.report(self.end, message);
        }

        if let (Some(Log { node, device, .. }), Some(last)) = (self.log, self.last) {
            self.verdict.head = Some(Head { node, device, number: last.numbers[0], hash: last.hashes[0] });
        }
        self.verdict
    }

    fn report(&mut self, place: LinePosition, message: impl Into<String>) {
        if self.verdict.findings.len() < FINDINGS_MAX {
            self.verdict.findings.push(Finding { place, message: message.into() });
        } else {
            self.verdict.more += 1;
        }
    }
}

fn noted_hashes(anchors: &[Head], node: &str, device: &str) -> BTreeMap<u64, [u8; HASH_BYTES]> {
    let mut noted = BTreeMap::new();
    for anchor in anchors.iter().filter(|anchor| anchor.node == node && anchor.device == device) {
        // If several heads were noted for one line, use the first. The line may have been rewritten before the
        // later ones.
        noted.entry(anchor.number).or_insert(anchor.hash);
    }
    noted
}

/// Describes a group of `lines` that does not match its hash. `is_count_right` says that their numbers show
/// no deleted or inserted line.
fn changed_message(lines: u64, is_count_right: bool) -> String {
    let which = match lines {
        1 => "this line was changed: it does not match the hash that it states".to_owned(),
        _ => format!(
            "one of the {lines} lines from here on was changed: they do not match the hash that the last \
             one states"
        ),
    };
    if is_count_right { which } else { format!("{which}; or lines next to it were deleted or inserted") }
}

fn missing_message(missing: u64, at_begin: bool) -> String {
    let lines =
        if missing == 1 { "1 line is missing".to_owned() } else { format!("{missing} lines are missing") };
    if at_begin {
        format!(
            "{lines} before this one, the first of the input: give the older files first, or the number of \
             this line with --from"
        )
    } else {
        format!("{lines} before this one")
    }
}

#[cfg(test)]
mod tests;
