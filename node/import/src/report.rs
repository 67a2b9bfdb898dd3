//! The result of an import or a comparison.

use serde_json::Value;

pub struct Report {
    pub text: String,
    /// The same report as JSON, for programs.
    pub data: Value,
    /// Whether a check has failed.
    pub has_failed: bool,
}

impl Report {
    pub(crate) fn new(text: String, data: Value) -> Self {
        Self { text, data, has_failed: false }
    }
}
