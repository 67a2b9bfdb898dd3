//! The counts and warnings of a merge.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::cluster::backup::MergeReport;
use conclave_kernel::Harm;
use conclave_kernel::restore::{Difference, Outcome};

const WARNINGS_MAX: usize = 200;

#[derive(Default)]
pub struct Report {
    counts: BTreeMap<(Outcome, &'static str), u64>,
    /// The numbers of things that had ended and that an exact restore brings back.
    revived: BTreeMap<&'static str, u64>,
    /// The paths of mounts that are newer than the backup.
    pub kept_mounts: Vec<String>,
    pub removed_mounts: Vec<String>,
    /// Descriptions of what is kept so that an administrator remains.
    pub for_administrator: BTreeSet<String>,
    pub warnings: Vec<String>,
    pub harms: Vec<Harm>,
}

impl Report {
    pub fn count(&self, outcome: Outcome, name: &'static str) -> u64 {
        self.counts.get(&(outcome, name)).copied().unwrap_or(0)
    }

    pub fn warn(&mut self, warning: String) {
        if self.warnings.len() > WARNINGS_MAX || self.warnings.contains(&warning) {
            return;
        }

        if self.warnings.len() == WARNINGS_MAX {
            self.warnings.push("There are more warnings than these".to_owned());
        } else {
            self.warnings.push(warning);
        }
    }

    pub(super) fn add(&mut self, outcome: Outcome, name: &'static str, count: u64) {
        *self.counts.entry((outcome, name)).or_default() += count;
    }

    pub(super) fn retract(&mut self, outcome: Outcome, name: &'static str) {
        self.counts.entry((outcome, name)).and_modify(|count| *count = count.saturating_sub(1));
    }

    /// Adds what a merge rule has counted. An exact restore runs the rules too, but does not apply them, so
    /// its effect is the opposite of what they count.
    pub(super) fn add_rule(&mut self, difference: &mut Difference<'_>, is_applied: bool) {
        for (outcome, name, count) in difference.counts.drain(..).filter(|(.., count)| *count > 0) {
            match outcome {
                Outcome::StaysEnded if !is_applied => *self.revived.entry(name).or_default() += count,
                Outcome::Kept if !is_applied => self.add(Outcome::Removed, name, count),
                _ => self.add(outcome, name, count),
            }
        }
        if is_applied {
            difference.warnings.drain(..).for_each(|warning| self.warn(warning));
        }
    }

    pub fn described(&self) -> MergeReport {
        let counts = |wanted: Outcome| {
            let counts = self.counts.iter().filter(|((outcome, _), count)| *outcome == wanted && **count > 0);
            counts.map(|((_, name), count)| ((*name).to_owned(), *count)).collect()
        };
        MergeReport {
            stay_ended: counts(Outcome::StaysEnded),
            kept: counts(Outcome::Kept),
            removed: counts(Outcome::Removed),
            unverified: counts(Outcome::Unverified),
            revived: self.revived.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
            kept_mounts: self.kept_mounts.clone(),
            removed_mounts: self.removed_mounts.clone(),
            kept_for_administrator: self.for_administrator.iter().cloned().collect(),
            warnings: self.warnings.clone(),
        }
    }
}
