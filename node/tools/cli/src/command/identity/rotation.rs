//! The table of the secrets to rotate after a person has left.

use conclave_api::review::Exposure;

use crate::command::common::pages::{cell, table_or, time_cell};
use crate::terminal::printable;

const NONE_FOUND: &str = "No secret was found that this person has read or could read.";

pub fn secrets_table(exposures: &[Exposure]) -> String {
    let row = |exposure: &Exposure| [printable(&exposure.path), reason_cell(exposure)];
    table_or(["Secret to rotate", "Why"], exposures, row, NONE_FOUND)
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
