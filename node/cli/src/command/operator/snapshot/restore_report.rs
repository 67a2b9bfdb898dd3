//! Shows what the server has counted at a restore, or at its dry run.

use serde_json::Value;

use crate::command::common::pages::cell;
use crate::output::Report;

const SECTIONS: [(&str, &str); 8] = [
    ("stay_ended", "Revoked, replaced or deleted since, and not brought back (-exact would)"),
    ("revived", "Revoked, replaced or deleted since, and brought back by -exact"),
    ("unverified", "Brought back, and not known to be still valid"),
    ("kept", "Newer, and kept"),
    ("kept_mounts", "Newer mounts, kept for their keys, their protection or an administrator"),
    ("kept_for_administrator", "Kept so that an administrator remains"),
    ("removed", "Newer, and removed with all newer secrets and settings"),
    ("removed_mounts", "Newer mounts, removed"),
];

pub fn report(headline: &str, data: &Value, next_steps: &str) -> Report {
    let mut report = Report::new(format!("{headline}{}{next_steps}\n", sections(data)), data);
    texts(&data["warnings"]).for_each(|warning| report.warn(warning));
    report
}

/// To go before a question.
pub fn preview(data: &Value) -> String {
    let warnings: Vec<_> =
        texts(&data["warnings"]).map(|warning| format!("Warning: {warning}\n\n")).collect();
    format!("{}\n\n{}", sections(data).trim_start(), warnings.concat())
}

fn texts(list: &Value) -> impl Iterator<Item = String> {
    list.as_array().into_iter().flatten().map(cell)
}

fn sections(data: &Value) -> String {
    let mut shown = String::new();
    for (field, title) in SECTIONS {
        let counts =
            data[field].as_object().into_iter().flatten().map(|(name, count)| format!("{name}: {count}"));
        let lines: Vec<_> = counts.chain(texts(&data[field])).collect();
        if !lines.is_empty() {
            shown.push_str(&format!("\n\n{title}:\n  {}", lines.join("\n  ")));
        }
    }
    if let Some(until) = data["undo_until"].as_str() {
        shown.push_str(&format!(
            "\n\nThe replaced state is kept until {until}. To bring it back: conclave operator snapshot undo"
        ));
    } else if data["merged"] == true {
        shown.push_str(
            "\n\nThe cluster has no trash, so the replaced state is not kept, and this cannot be undone.",
        );
    }
    shown
}
