//! Parses a policy document. Whatever is not understood is refused: ignoring it could allow what its author meant to deny.

use conclave_kernel::strict_json;
use serde_json::{Map, Value};

use super::action::Actions;
use super::condition::{self, Condition};
use super::foreign::{self, Element};
use super::key::{ROTATOR_KEY, quote_if_name};
use super::principal::Principal;
use super::text::{ArnPattern, Text};

/// Longest document, in bytes. This is AWS's limit for a resource policy, and twice its limit for other
/// policies, which it counts without whitespace.
const BYTES_MAX: usize = 20_480;
/// Maximum number of faults that one error message names.
const FAULTS_MAX: usize = 16;
const VERSION: &str = "2012-10-17";
/// The older version of the language, in which `${` has no meaning.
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
    /// A warning for each statement that is about other services, wholly or in part.
    pub(super) ignored: Vec<String>,
    /// Whether the document uses the condition key for a secret's rotator. That key's value costs a further read.
    pub names_rotator: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Allow,
    Deny,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    /// The statement's position in its document, counted from 1.
    pub number: usize,
    pub sid: Option<String>,
    pub effect: Effect,
    pub actions: Actions,
    /// The subset of `actions` that is named without a wildcard.
    pub(super) spelled_out: Actions,
    /// Empty in a caller's policy.
    pub(super) principals: Vec<Principal>,
    pub(super) resources: Vec<ArnPattern>,
    /// Whether the statement has `NotResource`, and so applies to everything except `resources`.
    pub(super) excludes_resources: bool,
    pub(super) conditions: Vec<Condition>,
}

impl Document {
    /// Returns the document without the statements that allow, or `None` if it denies nothing.
    pub(crate) fn only_denials(&self) -> Option<Self> {
        let statements =
            Vec::from_iter(self.statements.iter().filter(|one| one.effect == Effect::Deny).cloned());
        (!statements.is_empty()).then(|| Self {
            statements,
            ignored: Vec::new(),
            names_rotator: self.names_rotator,
        })
    }

    /// Parses the policy of a caller or of a secret.
    ///
    /// # Errors
    /// A message for the author.
    pub fn parse(text: &str, attachment: Attachment) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("a policy in IAM's language has at most {BYTES_MAX} bytes"));
        }
        let elements = strict_json::object(text.trim_start_matches('\u{feff}').as_bytes())
            .ok_or("the policy must be one JSON object, in which no object has a duplicate key")?;
        refuse_unknown_elements(&elements, &["Version", "Id", "Statement"])?;

        let version = elements.get("Version").map_or(Some(OLD_VERSION), Value::as_str);
        if !matches!(version, Some(VERSION | OLD_VERSION)) {
            return Err(format!("Version must be \"{VERSION}\""));
        }
        if elements.get("Id").is_some_and(|id| !id.is_string()) {
            return Err("Id must be a string".to_owned());
        }

        let listed = elements.get("Statement").map(one_or_more).filter(|listed| !listed.is_empty());
        let mut statements = Vec::new();
        let mut ignored = Vec::new();
        let mut faults = Vec::new();
        let mut names_rotator = false;
        for (statement, number) in listed.ok_or("the policy has no Statement")?.iter().zip(1..) {
            let written = statement.to_string().to_lowercase();
            names_rotator |= written.contains(ROTATOR_KEY);
            if version != Some(VERSION) && written.contains("${") {
                return Err(format!("statement {number}: variables need \"Version\": \"{VERSION}\""));
            }
            match Statement::parse(statement, number, attachment, &mut ignored) {
                Ok(parsed) => statements.extend(parsed),
                Err(why) => faults.push(format!("statement {number}: {why}")),
            }
        }
        if names_rotator && attachment == Attachment::Secret {
            faults.push("AllowRotationLambdaArn belongs in the policy of the function's role".to_owned());
        }

        // All faults are reported together: policies from AWS are about many services, and their author
        // should not have to find the faults one at a time.
        faults.truncate(FAULTS_MAX);
        if faults.is_empty() {
            Ok(Self { statements, ignored, names_rotator })
        } else {
            Err(faults.join("; "))
        }
    }
}

impl Statement {
    /// Parses one statement. Returns `None` if it is only about other services. Adds a warning to `ignored`
    /// if any part of it is.
    fn parse(
        statement: &Value,
        number: usize,
        attachment: Attachment,
        ignored: &mut Vec<String>,
    ) -> Result<Option<Self>, String> {
        let elements = statement.as_object().ok_or("it must be an object")?;
        if elements.contains_key("NotPrincipal") {
            return Err("NotPrincipal is not supported: use \"Principal\": \"*\" with ArnNotEquals on aws:PrincipalArn".into());
        }
        refuse_unknown_elements(elements, &STATEMENT_ELEMENTS)?;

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

        // Leave out the actions and resources of other services.
        let mut names = element_or_negation(elements, "Action")?;
        let mut resources = element_or_negation(elements, "Resource")?;
        let guards_keys = effect == Effect::Deny && foreign::reaches_keys(&names, &resources);
        let other_action = names.0.iter().copied().find(|name| foreign::is_action(name));
        // In a secret's resource policy, they are refused instead. That policy is about one secret alone, and
        // the API that writes it cannot return warnings.
        let has_foreign = attachment == Attachment::Caller
            && (other_action.is_some() || resources.0.iter().copied().any(foreign::is_resource));
        if has_foreign {
            names.0.retain(|name| !foreign::is_action(name));
            resources.0.retain(|resource| !foreign::is_resource(resource));
        }
        let (actions, spelled_out) = actions(names)?;
        let (resources, excludes_resources) = resources;

        // In AWS, denying the use of a KMS key also denies the secrets that the key encrypts. So such a denial
        // can be left out only if the rest of the statement denies all secrets anyway.
        if has_foreign {
            // A condition on tags, or on a key of Secrets Manager, holds differently for keys and for secrets.
            let condition =
                elements.get("Condition").map(|all| all.to_string().to_lowercase()).unwrap_or_default();
            let holds_alike_for_keys =
                !condition.contains("resourcetag/") && !condition.contains("\"secretsmanager:");
            let is_everywhere =
                if excludes_resources { resources.is_empty() } else { resources.contains(&"*") };
            let denies_as_much = actions.has_all_of_secrets() && is_everywhere && holds_alike_for_keys;
            if guards_keys && !denies_as_much {
                return Err(foreign::GUARDS_SECRETS.to_owned());
            }

            let example = other_action.map(quote_if_name).filter(|name| !name.is_empty());
            let example = example.map(|name| format!(", such as{name},")).unwrap_or_default();
            ignored.push(format!(
                "statement {number}: the part about other services{example} has no effect here"
            ));
            if actions == Actions::NONE || (resources.is_empty() && !excludes_resources) {
                return Ok(None);
            }
        }

        let resources = resources.into_iter().map(resource).collect::<Result<_, _>>()?;
        let conditions = elements.get("Condition").map(condition::parse).transpose()?.unwrap_or_default();
        Ok(Some(Self {
            number,
            sid,
            effect,
            actions,
            spelled_out,
            principals,
            resources,
            excludes_resources,
            conditions,
        }))
    }

    pub fn has_conditions(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// Returns the statement's resources as they are written.
    pub fn resources_text(&self) -> String {
        let written: Vec<&str> = self.resources.iter().map(|resource| resource.written.as_str()).collect();
        format!("{}{}", if self.excludes_resources { "all but " } else { "" }, written.join(", "))
    }

    /// Whether both statements say the same, apart from their numbers and `Sid`s.
    pub fn is_like(&self, other: &Self) -> bool {
        *self == Self { number: self.number, sid: self.sid.clone(), ..other.clone() }
    }
}

fn refuse_unknown_elements(elements: &Map<String, Value>, known: &[&str]) -> Result<(), String> {
    match elements.keys().find(|name| !known.contains(&name.as_str())) {
        None => Ok(()),
        Some(name) => {
            Err(format!("unknown element{}: the elements are {}", quote_if_name(name), known.join(", ")))
        }
    }
}

fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the texts of the element `name` or of its negation, and whether it is the negation.
fn element_or_negation<'a>(elements: &'a Map<String, Value>, name: &str) -> Result<Element<'a>, String> {
    let (value, is_negated) = match (elements.get(name), elements.get(&format!("Not{name}"))) {
        (Some(value), None) => (value, false),
        (None, Some(value)) => (value, true),
        _ => return Err(format!("it needs either {name} or Not{name}")),
    };
    let texts = one_or_more(value).iter().map(Value::as_str).collect::<Option<Vec<_>>>();
    let texts = texts.filter(|texts| !texts.is_empty());
    Ok((texts.ok_or_else(|| format!("{name} must be a string, or a list of at least one"))?, is_negated))
}

/// Returns the actions that a statement applies to, and the subset that it names without a wildcard.
fn actions((names, is_negated): Element<'_>) -> Result<(Actions, Actions), String> {
    let mut all = Actions::NONE;
    let mut spelled_out = Actions::NONE;
    for name in names {
        let lower_case = name.to_ascii_lowercase();
        let service = lower_case.split_once(':').map(|(service, _)| service);
        let has_known_service = name == "*" || matches!(service, Some("secretsmanager" | "lambda"));
        let has_variable = name.contains('$');
        let pattern =
            if has_known_service && !has_variable { Text::parse(&lower_case, true).ok() } else { None };

        let found = Actions::matching(|known| {
            pattern.as_ref().is_some_and(|pattern| pattern.may_match(&known.to_ascii_lowercase()))
        });
        if found == Actions::NONE {
            let advice = match service {
                Some("secretsmanager") => "Secrets Manager has no such action",
                _ => "write secretsmanager:NAME. Only a caller's policy may name other services",
            };
            return Err(format!("the action{} is not supported: {advice}", quote_if_name(name)));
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
