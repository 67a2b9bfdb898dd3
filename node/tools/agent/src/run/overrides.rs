//! Substitutes personal overrides into the values that refer to them. The client does this, so that no
//! override reaches the server.

use std::collections::BTreeMap;

use conclave_proto::user_info::{self, Part};
use conclave_toolkit::json::variable_text;
use serde_json::{Map, Value};

/// How values refer to other keys of their secret. Each key maps to a list in which literal text alternates
/// with the name of another key.
pub type Templates = BTreeMap<String, Vec<String>>;

/// The depth to which the server follows references.
const DEPTH_MAX: usize = 8;

struct Expansion<'a> {
    fields: &'a Map<String, Value>,
    templates: &'a Templates,
    overrides: &'a Map<String, Value>,
}

/// Returns the fields of a secret, with references to overridden keys resolved to the values in `overrides`.
pub fn apply(
    mut fields: Map<String, Value>,
    templates: Option<&Templates>,
    overrides: &Map<String, Value>,
) -> Map<String, Value> {
    if !overrides.is_empty()
        && let Some(templates) = templates
    {
        let expansion = Expansion { fields: &fields, templates, overrides };
        let expanded: Vec<_> =
            templates.keys().map(|key| (key.clone(), expansion.text(key, 0).into())).collect();
        fields.extend(expanded);
    }
    fields
}

impl Expansion<'_> {
    /// Returns the value of `key`: its override, or else its template with the references resolved.
    fn text(&self, key: &str, depth: usize) -> String {
        if let Some(own) = self.overrides.get(key) {
            return variable_text(own);
        }
        let template = match self.templates.get(key) {
            Some(template) if depth <= DEPTH_MAX => template,
            _ => return self.fields.get(key).map(variable_text).unwrap_or_default(),
        };

        // A template alternates between literal text and the names of other keys.
        let mut parts = Vec::new();
        for pair in template.chunks(2) {
            parts.push(Part::literal(&pair[0]));
            if let Some(other_key) = pair.get(1) {
                parts.push(Part::value(&self.text(other_key, depth + 1)));
            }
        }
        user_info::encode(&mut parts);
        parts.iter().map(|part| part.text.as_str()).collect()
    }
}
