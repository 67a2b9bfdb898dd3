//! Parses the fields of a role that use Kubernetes' own syntax, in YAML or JSON: RBAC rules and a label
//! selector.
//!
//! Unknown fields are refused: a mistyped `resourceNames` or `matchLabels` would allow everything.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const TEXT_BYTES_MAX: usize = 32 * 1024;
/// Number of YAML bytes that take as long to parse as one record takes to read.
const BYTES_PER_STEP: usize = 8;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rule {
    verbs: Vec<String>,
    api_groups: Option<Vec<String>>,
    resources: Option<Vec<String>>,
    resource_names: Option<Vec<String>>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Option<Vec<String>>,
}

/// The `rules` of a manifest. Other top-level fields are ignored, so a whole manifest is accepted.
#[derive(Deserialize)]
struct Rules {
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Selector {
    #[serde(default)]
    match_labels: BTreeMap<String, String>,
    #[serde(default)]
    match_expressions: Vec<Expression>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expression {
    key: String,
    operator: Operator,
    #[serde(default)]
    values: Vec<String>,
}

#[derive(Deserialize)]
enum Operator {
    In,
    NotIn,
    Exists,
    DoesNotExist,
}

/// Parses the JSON or YAML `text` of a field. The error message shows `example`, and never the text.
fn parse<T: DeserializeOwned>(ctx: &Context<'_>, text: &str, field: &str, example: &str) -> Result<T, Error> {
    let malformed = |why: &str| Error::invalid(format!("failed to parse '{field}': {why}"));
    if text.len() > TEXT_BYTES_MAX {
        return Err(malformed(&format!("it has at most {TEXT_BYTES_MAX} bytes")));
    }
    ctx.view.spend(text.len() / BYTES_PER_STEP)?;

    // Editors put a byte order mark first, and files of manifests often end with a separator.
    let text = text.trim_start_matches('\u{feff}');
    let text = text.trim_end().strip_suffix("\n---").unwrap_or(text);
    if let Ok(parsed) = serde_json::from_str(text) {
        return Ok(parsed);
    }

    // YAML anchors are refused, because they can expand a short text into a huge one.
    if text.split('&').skip(1).any(|rest| !rest.starts_with(char::is_whitespace)) {
        return Err(malformed("anchors of YAML are not supported"));
    }
    yaml_serde::from_str(text).map_err(|error| {
        let line = error.location().map(|at| format!(" (see line {})", at.line())).unwrap_or_default();
        malformed(&format!("it must be YAML or JSON such as {example}, without unknown fields{line}"))
    })
}

pub fn rules(ctx: &Context<'_>, text: &str) -> Result<Vec<Rule>, Error> {
    let example = r#"{"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}"#;
    Ok(parse::<Rules>(ctx, text, "generated_role_rules", example)?.rules)
}

impl Selector {
    pub fn parse(ctx: &Context<'_>, text: &str) -> Result<Self, Error> {
        let field = "allowed_kubernetes_namespace_selector";
        let selector: Self = parse(ctx, text, field, r#"{"matchLabels": {"team": "shop"}}"#)?;
        let is_valid = |expression: &Expression| match expression.operator {
            Operator::In | Operator::NotIn => !expression.values.is_empty(),
            Operator::Exists | Operator::DoesNotExist => expression.values.is_empty(),
        };
        if !selector.match_expressions.iter().all(is_valid) {
            return Err(Error::invalid(format!(
                "{field}: In and NotIn need values, and other operators take none"
            )));
        }
        Ok(selector)
    }

    pub fn matches(&self, labels: &Value) -> bool {
        let holds = |Expression { key, operator, values }: &Expression| {
            let is_among = values.iter().any(|value| labels[key] == *value);
            match operator {
                Operator::In => is_among,
                Operator::NotIn => !is_among,
                Operator::Exists => !labels[key].is_null(),
                Operator::DoesNotExist => labels[key].is_null(),
            }
        };

        self.match_labels.iter().all(|(key, value)| labels[key] == *value)
            && self.match_expressions.iter().all(holds)
    }
}
