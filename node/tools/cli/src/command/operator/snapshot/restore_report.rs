//! Formats the server's report of what a restore has changed, or of what it would change in a dry run.

use std::collections::BTreeMap;

use conclave_api::cluster::backup::RestoreReport;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::command::common::pages::cell;
use crate::output::Report;

pub fn report(headline: &str, data: &Value, next_steps: &str) -> Result<Report, Failure> {
    let restore = RestoreReport::from_json(data)?;
    let mut report = Report::new(format!("{headline}{}{next_steps}\n", sections(&restore)), data);
    restore.merge.warnings.iter().for_each(|warning| report.warn(cell(warning)));
    Ok(report)
}

/// Formats the result of a dry run, to show before asking for confirmation.
pub fn preview(data: &Value) -> Result<String, Failure> {
    let restore = RestoreReport::from_json(data)?;
    let warnings: Vec<_> =
        restore.merge.warnings.iter().map(|warning| format!("Warning: {}\n\n", cell(warning))).collect();
    Ok(format!("{}\n\n{}", sections(&restore).trim_start(), warnings.concat()))
}

fn counts(by_type: &BTreeMap<String, u64>) -> Vec<String> {
    by_type.iter().map(|(name, count)| format!("{name}: {count}")).collect()
}

fn names(list: &[String]) -> Vec<String> {
    list.iter().map(cell).collect()
}

fn sections(restore: &RestoreReport) -> String {
    let merge = &restore.merge;
    let sections = [
        (
            "Revoked, replaced or deleted since, and not brought back (-exact would)",
            counts(&merge.stay_ended),
        ),
        ("Revoked, replaced or deleted since, and brought back by -exact", counts(&merge.revived)),
        ("Brought back, and not known to be still valid", counts(&merge.unverified)),
        ("Newer, and kept", counts(&merge.kept)),
        (
            "Newer mounts, kept for their keys, their protection or an administrator",
            names(&merge.kept_mounts),
        ),
        ("Kept so that an administrator remains", names(&merge.kept_for_administrator)),
        ("Newer, and removed with all newer secrets and settings", counts(&merge.removed)),
        ("Newer mounts, removed", names(&merge.removed_mounts)),
    ];

    let mut shown = String::new();
    for (title, lines) in sections {
        if !lines.is_empty() {
            shown.push_str(&format!("\n\n{title}:\n  {}", lines.join("\n  ")));
        }
    }
    if let Some(until) = restore.undo_until.as_ref().filter(|_| !restore.dry_run) {
        shown.push_str(&format!(
            "\n\nThe replaced state is kept until {until}. To bring it back: conclave operator snapshot undo"
        ));
    }
    shown
}
