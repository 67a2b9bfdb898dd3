//! Parses a policy document. Whatever is not understood is refused: ignoring it could allow what its author meant to deny.

use conclave_kernel::strict_json;
use serde_json::{Map, Value};

use super::action::Actions;
use super::condition::{self, Condition};
use super::key::repeated;
use super::principal::Principal;
use super::text::{ArnPattern, Text};

/// Longest document, in bytes: AWS's bound for a resource policy, and twice that for others without their blanks.
const BYTES_MAX: usize = 20_480;
/// Statements that one refusal names.
const FAULTS_MAX: usize = 16;
const VERSION: &str = "2012-10-17";
/// In which `${` has no meaning.
const OLD_VERSION: &str = "2008-10-17";

const STATEMENT_ELEMENTS: [&str; 8] =
    ["Sid", "Effect", "Principal", "Action", "NotAction", "Resource", "NotResource", "Condition"];

/// What a policy belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attachment {
    Caller,
    Secret,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    pub statements: Vec<Statement>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Allow,
    Deny,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    /// Counted from 1.
    pub number: usize,
    pub sid: Option<String>,
    pub effect: Effect,
    pub actions: Actions,
    /// Those of `actions` that are named without a wildcard.
    pub(super) spelled_out: Actions,
    /// Empty in a caller's policy.
    pub(super) principals: Vec<Principal>,
    pub(super) resources: Vec<ArnPattern>,
    /// `NotResource`.
    pub(super) excludes_resources: bool,
    pub(super) conditions: Vec<Condition>,
}

impl Document {
    /// # Errors
    /// A message for the author.
    pub fn parse(text: &str, attachment: Attachment) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("a policy in IAM's language has at most {BYTES_MAX} bytes"));
        }
        let elements = strict_json::object(text.trim_start_matches('\u{feff}').as_bytes())
            .ok_or("the policy must be one JSON object, in which no object has a name twice")?;
        only_known(&elements, &["Version", "Id", "Statement"])?;
        let version = elements.get("Version").map_or(Some(OLD_VERSION), Value::as_str);
        if !matches!(version, Some(VERSION | OLD_VERSION)) {
            return Err(format!("Version must be \"{VERSION}\""));
        }
        if elements.get("Id").is_some_and(|id| !id.is_string()) {
            return Err("Id must be a string".to_owned());
        }
        let listed = elements.get("Statement").map(one_or_more).filter(|listed| !listed.is_empty());
        let (mut statements, mut faults) = (Vec::new(), Vec::new());
        for (statement, number) in listed.ok_or("the policy has no Statement")?.iter().zip(1..) {
            if version != Some(VERSION) && statement.to_string().contains("${") {
                return Err(format!("statement {number}: variables need \"Version\": \"{VERSION}\""));
            }
            match Statement::parse(statement, number, attachment) {
                Ok(parsed) => statements.push(parsed),
                Err(why) => faults.push(format!("statement {number}: {why}")),
            }
        }
        // Policies from AWS are about many services, and their author should not find that out one at a time.
        faults.truncate(FAULTS_MAX);
        if faults.is_empty() { Ok(Self { statements }) } else { Err(faults.join("; ")) }
    }
}

impl Statement {
    fn parse(statement: &Value, number: usize, attachment: Attachment) -> Result<Self, String> {
        let elements = statement.as_object().ok_or("it must be an object")?;
        if elements.contains_key("NotPrincipal") {
            return Err("NotPrincipal is not supported: use \"Principal\": \"*\" with ArnNotEquals on aws:PrincipalArn".into());
        }
        only_known(elements, &STATEMENT_ELEMENTS)?;
        let sid = match elements.get("Sid") {
            None => None,
            Some(Value::String(sid)) if !sid.chars().any(char::is_control) => {
                Some(sid.clone()).filter(|sid| !sid.is_empty())
            }
            Some(_) => return Err("Sid must be a string in one line".to_owned()),
        };
        let effect = match elements.get("Effect").and_then(Value::as_str) {
            Some("Allow") => Effect::Allow,
            Some("Deny") => Effect::Deny,
            _ => return Err("Effect must be \"Allow\" or \"Deny\"".to_owned()),
        };
        let principals = match (elements.get("Principal"), attachment) {
            (None, Attachment::Caller) => Vec::new(),
            (Some(principal), Attachment::Secret) => Principal::parse_all(principal)?,
            (None, Attachment::Secret) => return Err("a resource policy needs a Principal".to_owned()),
            (Some(_), Attachment::Caller) => {
                return Err(
                    "a caller's policy has no Principal: attach this one to a secret, with PutResourcePolicy"
                        .into(),
                );
            }
        };
        let (actions, spelled_out) = actions(elements)?;
        let (resources, excludes_resources) = either(elements, "Resource")?;
        let resources = resources.into_iter().map(resource).collect::<Result<_, _>>()?;
        let conditions = elements.get("Condition").map(condition::parse).transpose()?.unwrap_or_default();
        Ok(Self {
            number,
            sid,
            effect,
            actions,
            spelled_out,
            principals,
            resources,
            excludes_resources,
            conditions,
        })
    }

    pub fn has_conditions(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// Its resources as they are written.
    pub fn resources_text(&self) -> String {
        let written: Vec<&str> = self.resources.iter().map(|resource| resource.written.as_str()).collect();
        format!("{}{}", if self.excludes_resources { "all but " } else { "" }, written.join(", "))
    }

    /// Whether both say the same, wherever they stand.
    pub fn is_like(&self, other: &Self) -> bool {
        *self == Self { number: self.number, sid: self.sid.clone(), ..other.clone() }
    }
}

fn only_known(elements: &Map<String, Value>, known: &[&str]) -> Result<(), String> {
    match elements.keys().find(|name| !known.contains(&name.as_str())) {
        None => Ok(()),
        Some(name) => {
            Err(format!("unknown element{}: the elements are {}", repeated(name), known.join(", ")))
        }
    }
}

fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// The texts of the element `name` or of its negation, and whether it is the latter.
fn either<'a>(elements: &'a Map<String, Value>, name: &str) -> Result<(Vec<&'a str>, bool), String> {
    let (value, is_negated) = match (elements.get(name), elements.get(&format!("Not{name}"))) {
        (Some(value), None) => (value, false),
        (None, Some(value)) => (value, true),
        _ => return Err(format!("it needs either {name} or Not{name}")),
    };
    let texts = one_or_more(value).iter().map(Value::as_str).collect::<Option<Vec<_>>>();
    let texts = texts.filter(|texts| !texts.is_empty());
    Ok((texts.ok_or_else(|| format!("{name} must be a string, or a list of at least one"))?, is_negated))
}

/// The actions that a statement is about, and those of them that it spells out.
fn actions(elements: &Map<String, Value>) -> Result<(Actions, Actions), String> {
    let (names, is_negated) = either(elements, "Action")?;
    let (mut all, mut spelled_out) = (Actions::NONE, Actions::NONE);
    for name in names {
        let lower_case = name.to_ascii_lowercase();
        let service = lower_case.split_once(':').map(|(service, _)| service);
        let pattern = Text::parse(&lower_case, true).ok().filter(|_| !name.contains('$'));
        let pattern = pattern.filter(|_| name == "*" || matches!(service, Some("secretsmanager" | "lambda")));
        let found = Actions::matching(|known| {
            pattern.as_ref().is_some_and(|pattern| pattern.may_match(&known.to_ascii_lowercase()))
        });
        if found == Actions::NONE {
            let advice = match service {
                Some("secretsmanager") => "Secrets Manager has no such action",
                Some("kms") => "remove those of kms, since secrets need no rights to a key here",
                _ => {
                    "only the actions of secretsmanager and lambda:InvokeFunction are known, so remove all others"
                }
            };
            return Err(format!("the action{} is not supported: {advice}", repeated(name)));
        }
        all = all.with(found);
        if !name.contains(['*', '?']) {
            spelled_out = spelled_out.with(found);
        }
    }
    Ok(if is_negated { (Actions::ALL.without(all), Actions::NONE) } else { (all, spelled_out) })
}

fn resource(text: &str) -> Result<ArnPattern, String> {
    let pattern = ArnPattern::parse(text).map_err(|why| format!("Resource: {why}"))?;
    match pattern.fields.as_deref() {
        Some([_, _, service, ..]) if !service.may_match("secretsmanager") && !service.may_match("lambda") => {
            Err("Resource: only ARNs of secretsmanager and lambda are supported".to_owned())
        }
        _ => Ok(pattern),
    }
}
