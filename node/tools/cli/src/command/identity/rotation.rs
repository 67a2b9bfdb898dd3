//! The table of the secrets to rotate after a person has left.

use std::collections::BTreeSet;

use conclave_api::review::{Exposure, OffboardReport};

use crate::command::common::pages::{cell, table_or, time_cell};
use crate::terminal::printable;

const NONE_FOUND: &str =
    "Nothing is left to rotate: no key was found with a secret value that this person knows.";
/// Maximum number of settings that are named.
const SETTINGS_MAX: usize = 50;

/// Lists the secrets with their keys, and names the keys that are left out as settings.
pub fn describe(report: &OffboardReport, exposures: &[Exposure]) -> String {
    let row = |exposure: &Exposure| [printable(&exposure.path), reason_cell(exposure), cell(&exposure.keys)];
    let mut text = table_or(["Secret to rotate", "Why", "Keys"], exposures, row, NONE_FOUND);

    let settings = BTreeSet::from_iter(report.keys.iter().flatten().flat_map(|(_, known)| &known.settings));
    if !settings.is_empty() {
        let named = Vec::from_iter(settings.iter().take(SETTINGS_MAX).map(|key| printable(key)));
        let more = if settings.len() > SETTINGS_MAX { ", and more" } else { "" };
        text += &format!("\nLeft out, because they look like settings: {}{more}\n", named.join(", "));
    }
    text
}

/// Says why a secret should be rotated, such as "has read version 1, 2, last at 2030-01-02T15:04:05Z".
fn reason_cell(exposure: &Exposure) -> String {
    let mut reason = cell(&exposure.reason);
    if let Some(reads) = &exposure.reads {
        if !reads.versions.is_empty() {
            reason.push_str(&format!(" version {}", cell(&reads.versions)));
        }
        reason.push_str(&format!(", last at {}", time_cell(&reads.last)));
        if let Some(paths) = &reads.moved_to {
            reason.push_str(&format!("; moved to {}", cell(paths)));
        }
    }
    if let Some(advice) = &exposure.advice {
        reason.push_str(&format!(": {}", cell(advice)));
    }
    reason
}
