//! Parses policies from HCL or JSON: each rule has a path and the capabilities there.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_kernel::event::TypePattern;
use conclave_kernel::fields;
use conclave_proto::duration;
use serde_json::Value;

use super::capability::{Capabilities, Capability};
use super::constraint::{Constraints, Values, WrapBounds};
use super::document::{self, DocumentError, Entry, Node};
use super::iam::{Attachment, Document, Effect};
use super::pattern::{PathTemplate, Pattern};
use super::template::Subject;

/// Maximum number of rules in one policy.
pub const RULES_MAX: usize = 2_000;
/// Longest comment of a rule, in bytes.
const COMMENT_BYTES_MAX: usize = 1024;
/// Longest unknown key that an error message repeats, in bytes.
const REPEATED_KEY_BYTES_MAX: usize = 32;

const RULE_KEYS: &str = "capabilities, policy, allowed_parameters, denied_parameters, required_parameters, \
    min_wrapping_ttl, max_wrapping_ttl, pagination_limit, subscribe_event_types, expiration, comment";

/// OpenBao's keys that are not supported. Ignoring them would grant more than the author intended.
const NOT_SUPPORTED: [&str; 3] = ["control_group", "mfa_methods", "list_scan_response_keys_filter_path"];

/// A policy as its author wrote it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Policy {
    pub rules: Vec<Rule>,
    /// If set, the policy's rules grant nothing beyond these paths, and no `sudo`. Narrowing the rules' own
    /// patterns instead would change their priority.
    pub only_paths: Option<Arc<[Pattern]>>,
    /// Set if the policy is in IAM's language, and so has statements in place of rules.
    pub document: Option<Arc<Document>>,
}

/// The rights that are granted at one path.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    pub path: PathTemplate,
    pub capabilities: Capabilities,
    pub constraints: Constraints,
    /// When the rule expires, in Unix milliseconds of the cluster's time.
    pub expires_ms: Option<u64>,
    pub comment: Option<String>,
    /// The rule's line, counted from 1; 0 in JSON.
    pub line: u32,
}

impl Policy {
    pub fn denying_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.capabilities.denies())
    }

    /// Returns the policy without all that it allows, or `None` if it denies nothing.
    pub fn only_denials(&self) -> Option<Self> {
        let rules = Vec::from_iter(self.denying_rules().cloned());
        let document = self.document.as_deref().and_then(Document::only_denials).map(Arc::new);
        (!rules.is_empty() || document.is_some()).then_some(Self { rules, only_paths: None, document })
    }

    /// Reads a policy.
    ///
    /// # Errors
    /// An error message for the author, with the line where it is known.
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        let mut rules = Vec::new();
        let mut only_paths = None;
        for entry in document::parse(text)? {
            match entry.name.as_str() {
                "path" => parse_paths(entry, &mut rules)?,
                "only_paths" if only_paths.is_none() => only_paths = Some(parse_only_paths(entry)?),
                // Vault takes a name here and does not look at it.
                "name" => {}
                "Version" | "Statement" | "Id" => {
                    let document = Document::parse(text, Attachment::Caller).map_err(DocumentError::whole)?;
                    return Ok(Self { document: Some(Arc::new(document)), ..Self::default() });
                }
                "PolicyVersion" | "PolicyDocument" => {
                    return Err(DocumentError::whole(
                        "this is a response from AWS IAM, not a policy: give only the object that has Version \
                         and Statement, as with --query PolicyVersion.Document",
                    ));
                }
                _ => return Err(unknown_key(&entry, "path, name")),
            }
            if rules.len() > RULES_MAX {
                return Err(DocumentError::whole(format!("a policy has at most {RULES_MAX} rules")));
            }
        }
        Ok(Self { rules, only_paths, document: None })
    }

    /// The number of its rules or statements.
    pub fn size(&self) -> usize {
        self.document.as_ref().map_or(self.rules.len(), |document| document.statements.len())
    }

    pub fn has_denials(&self) -> bool {
        let mut statements = self.document.iter().flat_map(|document| &document.statements);
        self.rules.iter().any(|rule| rule.capabilities.denies())
            || statements.any(|statement| statement.effect == Effect::Deny)
    }

    /// Whether the rights that the policy grants depend on the caller.
    pub fn is_templated(&self) -> bool {
        self.document.is_some() || self.rules.iter().any(|rule| rule.path.is_templated())
    }
}

/// Parses the rules of a `path` entry: `path "x" {...}`, or in JSON an object of paths, or a list of such
/// objects.
fn parse_paths(entry: Entry, rules: &mut Vec<Rule>) -> Result<(), DocumentError> {
    let refuse = |line| {
        DocumentError::at(line, "a rule must be written as path \"a/b\" { capabilities = [\"read\"] }")
    };
    match entry.node {
        Node::Map(paths) => {
            for path in paths {
                rules.push(parse_rule(path)?);
            }
        }
        Node::List(items) => {
            for node in items {
                let Node::Map(_) = node else { return Err(refuse(entry.line)) };
                parse_paths(Entry { name: String::new(), line: entry.line, node }, rules)?;
            }
        }
        Node::Scalar(_) => return Err(refuse(entry.line)),
    }
    Ok(())
}

/// Parses the patterns of `only_paths`.
fn parse_only_paths(entry: Entry) -> Result<Arc<[Pattern]>, DocumentError> {
    let line = entry.line;
    let pattern = |text: &String| PathTemplate::parse(text).ok()?.resolve(&Subject::default(), false).ok();
    let all: Option<Arc<[Pattern]>> = texts(entry)?.iter().map(pattern).collect();
    all.filter(|all| all.len() <= RULES_MAX).ok_or_else(|| {
        DocumentError::at(line, format!("only_paths must be up to {RULES_MAX} paths without templates"))
    })
}

fn parse_rule(entry: Entry) -> Result<Rule, DocumentError> {
    let line = entry.line;
    let refuse = |message: &str| DocumentError::at(line, message);
    let Node::Map(settings) = entry.node else {
        return Err(refuse("a rule must be written as path \"a/b\" { capabilities = [\"read\"] }"));
    };
    let path = PathTemplate::parse(&entry.name).map_err(refuse)?;

    let mut rule = Rule {
        path,
        capabilities: Capabilities::NONE,
        constraints: Constraints::default(),
        expires_ms: None,
        comment: None,
        line,
    };

    let mut wrap = WrapBounds::default();
    let mut seen = Vec::with_capacity(settings.len());
    for setting in settings {
        if seen.contains(&setting.name) {
            return Err(DocumentError::at(setting.line, "a rule has a duplicate key"));
        }
        seen.push(setting.name.clone());
        apply_setting(setting, &mut rule, &mut wrap)?;
    }

    if matches!((wrap.min_s, wrap.max_s), (Some(min), Some(max)) if max < min) {
        return Err(refuse("max_wrapping_ttl cannot be less than min_wrapping_ttl"));
    }
    rule.constraints.wrap = wrap;

    if rule.capabilities.denies() {
        // A rule that denies allows nothing, so its other capabilities and its conditions are dropped.
        rule.capabilities = rule.capabilities.effective();
        rule.constraints = Constraints::default();
    }
    Ok(rule)
}

/// Applies one key of a rule. The wrapping bounds are collected apart, so that they can be checked together.
fn apply_setting(setting: Entry, rule: &mut Rule, wrap: &mut WrapBounds) -> Result<(), DocumentError> {
    let line = setting.line;
    let constraints = &mut rule.constraints;
    match setting.name.as_str() {
        "capabilities" => capabilities(setting, &mut rule.capabilities)?,
        "policy" => {
            legacy_capabilities(&setting)?.iter().for_each(|capability| rule.capabilities.insert(*capability))
        }
        "allowed_parameters" => constraints.allowed = Some(parameters(setting)?),
        "denied_parameters" => constraints.denied = Some(parameters(setting)?),
        "required_parameters" => {
            let names = texts(setting)?;
            constraints.required = names.into_iter().map(|name| name.to_lowercase()).collect();
            constraints.required.sort_unstable();
            constraints.required.dedup();
        }
        "min_wrapping_ttl" => wrap.min_s = wrapping_s(&setting)?,
        "max_wrapping_ttl" => wrap.max_s = wrapping_s(&setting)?,
        "pagination_limit" => constraints.list_limit = list_limit(&setting)?,
        "subscribe_event_types" => {
            constraints.event_types = texts(setting)?.iter().map(|text| TypePattern::new(text)).collect();
            constraints.event_types.sort_unstable();
            constraints.event_types.dedup();
        }
        "expiration" => rule.expires_ms = Some(moment_ms(&setting)?),
        "comment" => {
            let comment = setting.node.as_text().filter(|text| text.len() <= COMMENT_BYTES_MAX);
            let refuse = || {
                DocumentError::at(
                    line,
                    format!("comment must be a string of at most {COMMENT_BYTES_MAX} bytes"),
                )
            };
            rule.comment = Some(comment.ok_or_else(refuse)?.to_owned());
        }
        name if NOT_SUPPORTED.contains(&name) => {
            return Err(DocumentError::at(line, format!("{name} is not supported")));
        }
        _ => return Err(unknown_key(&setting, RULE_KEYS)),
    }
    Ok(())
}

/// Builds the error for an unknown key. That is usually a typo, so the message repeats the key if it looks
/// like one.
fn unknown_key(entry: &Entry, known: &str) -> DocumentError {
    let looks_like_a_key = entry.name.len() <= REPEATED_KEY_BYTES_MAX
        && entry.name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let key = if looks_like_a_key { format!("key {:?}", entry.name) } else { "a key".to_owned() };
    DocumentError::at(entry.line, format!("invalid {key}; valid keys are: {known}"))
}

fn texts(setting: Entry) -> Result<Vec<String>, DocumentError> {
    let refuse = || DocumentError::at(setting.line, format!("{} must be a list of strings", setting.name));
    let Node::List(items) = &setting.node else { return Err(refuse()) };
    items.iter().map(|item| item.as_text().map(str::to_owned).ok_or_else(refuse)).collect()
}

fn capabilities(setting: Entry, into: &mut Capabilities) -> Result<(), DocumentError> {
    let line = setting.line;
    for name in texts(setting)? {
        let capability = Capability::find(&name).ok_or_else(|| {
            let known: Vec<&str> = Capability::ALL.into_iter().map(Capability::name).collect();
            DocumentError::at(
                line,
                format!("invalid capability; valid capabilities are: {}", known.join(", ")),
            )
        })?;
        into.insert(capability);
    }
    Ok(())
}

/// Returns the capabilities for the setting `policy` of Vault's first releases.
fn legacy_capabilities(setting: &Entry) -> Result<&'static [Capability], DocumentError> {
    use Capability::{Create, Delete, Deny, List, Read, Sudo, Update};
    match setting.node.as_text() {
        Some("deny") => Ok(&[Deny]),
        Some("read") => Ok(&[Read, List]),
        Some("write") => Ok(&[Create, Read, Update, Delete, List]),
        Some("sudo") => Ok(&[Create, Read, Update, Delete, List, Sudo]),
        _ => {
            Err(DocumentError::at(setting.line, "invalid policy; valid values are: deny, read, write, sudo"))
        }
    }
}

fn parameters(setting: Entry) -> Result<BTreeMap<String, Values>, DocumentError> {
    let refuse = |line| {
        DocumentError::at(
            line,
            "parameters must be written as { \"name\" = [\"value\"] }, with [] for any value",
        )
    };
    let Node::Map(entries) = setting.node else { return Err(refuse(setting.line)) };
    let mut parameters = BTreeMap::new();
    for entry in entries {
        let Node::List(items) = entry.node else { return Err(refuse(entry.line)) };
        let values: Vec<Value> = items.into_iter().map(Node::into_json).collect();
        if parameters.insert(entry.name.to_lowercase(), Values(values)).is_some() {
            return Err(DocumentError::at(
                entry.line,
                "a parameter is listed twice; names are not case-sensitive",
            ));
        }
    }
    Ok(parameters)
}

fn wrapping_s(setting: &Entry) -> Result<Option<u64>, DocumentError> {
    let seconds = match &setting.node {
        Node::Scalar(value) => duration::from_json_s(value).ok(),
        _ => None,
    };
    let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let refuse =
        || DocumentError::at(setting.line, format!("{} must be a duration, such as \"90s\"", setting.name));
    // Zero sets no bound, as in Vault.
    Ok(Some(seconds.ok_or_else(refuse)?).filter(|seconds| *seconds > 0))
}

fn list_limit(setting: &Entry) -> Result<Option<u64>, DocumentError> {
    let limit = match &setting.node {
        Node::Scalar(Value::Number(number)) => number.as_u64(),
        Node::Scalar(Value::String(text)) => text.parse().ok(),
        _ => None,
    };
    let refuse =
        || DocumentError::at(setting.line, "pagination_limit must be a whole number; 0 means no limit");
    Ok(Some(limit.ok_or_else(refuse)?).filter(|limit| *limit > 0))
}

/// Parses a time into Unix milliseconds: RFC 3339, or whole seconds since 1970 as a number or as text.
fn moment_ms(setting: &Entry) -> Result<u64, DocumentError> {
    let moment_ms = match &setting.node {
        Node::Scalar(value) => fields::moment_ms_of(value),
        _ => None,
    };
    moment_ms.ok_or_else(|| {
        DocumentError::at(setting.line, "expiration must be a time, such as \"2030-01-02T15:04:05Z\"")
    })
}

#[cfg(test)]
mod tests;
