//! Explains why a request is allowed or denied, and what would allow it: for `sys/policies/explain`.
//!
//! An explanation reveals the rules of the caller's own policies. The endpoint decides which callers may ask
//! about others.

pub use conclave_api::policy::{ExplainedGrant, ExplainedRule, Explanation};
use conclave_kernel::Operation;

use super::access::{Access, Reason};
use super::acl::{Acl, Grant, Source};
use super::caller::Caller;
use super::capability::Capability;
use super::iam::{self, Actions, Cited, Effect, Question, RESOURCE_POLICY, Truth};
use super::print::quoted;
use super::scope::Scope;
use super::verdict::Verdict;

/// Why a cloud's operation is refused under a rule with conditions.
pub const CONDITIONS_UNKNOWN: &str =
    "the policy for this path has conditions on parameters or wrapping, which only Vault's API can meet";
/// Maximum number of rules that are shown besides the one that decided.
const FURTHER_RULES_MAX: usize = 20;

/// Returns the explanation for a path that needs no token.
pub(crate) fn open_path() -> Explanation {
    let reason = "this path needs no token, so policies do not apply".to_owned();
    Explanation { allowed: true, reason, ..Explanation::default() }
}

/// Copies names for a response.
pub(crate) fn owned<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    names.into_iter().map(str::to_owned).collect()
}

impl From<&Grant> for ExplainedGrant {
    fn from(grant: &Grant) -> Self {
        Self {
            path: grant.pattern.to_string(),
            capabilities: owned(grant.capabilities.names()),
            rules: grant.sources.iter().map(ExplainedRule::from).collect(),
        }
    }
}

impl From<&Source> for ExplainedRule {
    fn from(source: &Source) -> Self {
        Self {
            policy: source.policy.to_string(),
            path: source.path.clone(),
            statement: None,
            line: Some(source.line).filter(|line| *line > 0),
            capabilities: owned(source.capabilities.names()),
            comment: source.comment.clone(),
        }
    }
}

impl From<&Cited<'_>> for ExplainedRule {
    /// Describes a statement. If the statement is in a secret's resource policy, only its number and effect are
    /// shown, because reading that policy needs a separate right.
    fn from(&Cited { policy, statement, .. }: &Cited<'_>) -> Self {
        let mut capabilities = Vec::new();
        if statement.effect == Effect::Deny {
            capabilities.push(Capability::Deny.name());
        }
        if policy.is_some() {
            capabilities.extend(statement.actions.names());
        }

        Self {
            policy: policy.map_or(RESOURCE_POLICY, |name| name).to_owned(),
            path: policy.map_or_else(|| "*".to_owned(), |_| statement.resources_text()),
            statement: Some(statement.number),
            line: None,
            capabilities: owned(capabilities),
            comment: policy.and(statement.sid.clone()),
        }
    }
}

impl Caller {
    /// Puts the decision about `access` into words.
    pub fn explain(&self, access: &Access<'_>, scope: &Scope) -> Explanation {
        let acl = self.acl();
        let verdict = self.decide(access, scope);
        let access = &Access { root_protected: verdict.needs_sudo, ..*access };
        let mut needed = vec![verdict.needed.name()];
        if verdict.needs_sudo {
            needed.push(Capability::Sudo.name());
        }

        // Choose the statements to show: the denials if they are the reason, and otherwise those that allow.
        let allows = |cited: &Cited<'_>| cited.statement.effect == Effect::Allow;
        let mut cited = verdict.statements.cited.clone();
        if !verdict.is_by_rule() && !cited.iter().any(allows) {
            // Citing the secret's resource policy would tell a caller without rights that the secret exists.
            cited.retain(|cited| cited.policy.is_some());
        }
        let shows_denial = verdict.is_denied() && (verdict.is_by_rule() || !cited.iter().all(allows));
        let has_statements = acl.has_statements() || !cited.is_empty();
        let question = scope.question().filter(|question| has_statements && question.needs != Actions::NONE);
        cited.retain(|cited| allows(cited) != shows_denial);

        // Other rules are suggested only if no statement denies, because no rule overrides such a denial.
        let is_up_to_rules = !verdict.is_allowed() && !shows_denial;
        let missing =
            if is_up_to_rules && !verdict.fails_by_conditions() { verdict.rule.err() } else { None };
        Explanation {
            path: None,
            principal: None,
            allowed: verdict.is_allowed(),
            actions: question.map(|question| owned(question.needs.names())).unwrap_or_default(),
            statements: cited.iter().map(ExplainedRule::from).collect(),
            reason: match (shows_denial, verdict.statements.denied) {
                (true, Truth::Yes) => {
                    "a statement denies it, which takes precedence over all grants".to_owned()
                }
                (true, _) => {
                    "a statement that denies it depends on facts that are not known for this request"
                        .to_owned()
                }
                (false, _) => self.reason(&verdict, question),
            },
            decided_by: verdict.grant.map(ExplainedGrant::from),
            would_allow: missing.and_then(|reason| remedy(access, &reason, verdict.grant, &needed)),
            outranked: if is_up_to_rules { acl.outranked_grants(access, verdict.grant) } else { Vec::new() },
            without_value: acl.void().iter().take(FURTHER_RULES_MAX).map(ExplainedRule::from).collect(),
            needed: owned(needed),
        }
    }

    /// Returns the reason for a verdict in which no statement denies.
    fn reason(&self, verdict: &Verdict<'_>, question: Option<&Question>) -> String {
        let hint = |effect| iam::suffix_hint(self.acl().attached(), self.asker()?, question?, effect);
        if verdict.fails_by_conditions()
            && let Err(unmet) = verdict.conditions
        {
            return message(&unmet);
        }

        let granted = match (verdict.rule, verdict.statements.allowed, verdict.obstacle) {
            _ if self.is_root() => "the policy root allows everything",
            (Ok(()), ..) => "the most specific rule for this path grants it",
            (_, Truth::Yes, None) => "a statement allows it",
            (_, Truth::Yes | Truth::Maybe, Some(obstacle)) => return obstacle.to_owned(),
            (_, Truth::Maybe, None) => {
                return "a statement that allows it depends on facts that are not known for this request"
                    .to_owned();
            }
            (Err(reason), Truth::No, _) => {
                let statements = match question.map(|question| question.resource.region.as_str()) {
                    Some("") => ", and statements allow nothing in a mount without a region",
                    Some(_) => ", and no statement allows it",
                    None => "",
                };
                return hint(Effect::Allow).unwrap_or_else(|| message(&reason) + statements);
            }
        };
        hint(Effect::Deny)
            .map_or_else(|| granted.to_owned(), |hint| format!("{granted}. A denial has no effect: {hint}"))
    }
}

impl Acl {
    /// Returns the rules that would grant `access`, but are outranked by the deciding rule.
    fn outranked_grants(&self, access: &Access<'_>, deciding: Option<&Grant>) -> Vec<ExplainedGrant> {
        let grants = |grant: &&Grant| {
            let has = |capability| grant.capabilities.has(capability);
            has(access.needed())
                && (!access.root_protected || has(Capability::Sudo))
                && !grant.capabilities.denies()
        };
        let is_other = |grant: &&Grant| !deciding.is_some_and(|deciding| std::ptr::eq(deciding, *grant));
        let matching = self.matching(access.path).filter(is_other).filter(grants);
        matching.take(FURTHER_RULES_MAX).map(ExplainedGrant::from).collect()
    }
}

/// Puts a reason into words. Parameter names are quoted, since requests can contain any names.
fn message(reason: &Reason<'_>) -> String {
    match reason {
        Reason::NoRule => "no rule matches this path".to_owned(),
        Reason::Denied => "a rule for this path denies it, which takes precedence over all grants".to_owned(),
        Reason::Lacks(capability) => {
            format!("the most specific rule for this path does not grant {}", capability.name())
        }
        Reason::ConditionsUnknown => CONDITIONS_UNKNOWN.to_owned(),
        Reason::MustBeWrapped => "the response must be wrapped: send the header X-Vault-Wrap-TTL".to_owned(),
        Reason::WrapTooLong { max_s } => format!("the wrapping TTL must be at most {max_s} seconds"),
        Reason::WrapTooShort { min_s } => format!("the wrapping TTL must be at least {min_s} seconds"),
        Reason::WrapBoundsContradict => {
            "no wrapping TTL is allowed: in the combined policies, min_wrapping_ttl exceeds max_wrapping_ttl"
                .to_owned()
        }
        Reason::ParameterMissing(name) => format!("the parameter {} is required", quoted(name)),
        Reason::ParametersDenied => "no parameters are allowed".to_owned(),
        Reason::ParameterDenied(name) => format!("this value of the parameter {} is denied", quoted(name)),
        Reason::ParameterNotAllowed(name) => {
            format!("the parameter {} is not allowed", quoted(name))
        }
        Reason::ValueNotAllowed(name) => {
            format!("this value of the parameter {} is not allowed", quoted(name))
        }
        Reason::LimitMissing => {
            "the list must be requested in pages: send the parameter limit, such as limit=max".to_owned()
        }
        Reason::LimitRefused { max } => {
            format!("the page size must be at most {max}: lower the parameter limit")
        }
    }
}

/// Returns the text of a rule that would allow the request; `None`: an existing rule denies or limits it, and
/// must be changed.
fn remedy(
    access: &Access<'_>,
    reason: &Reason<'_>,
    grant: Option<&Grant>,
    needed: &[&str],
) -> Option<String> {
    let path = match (reason, grant) {
        (Reason::NoRule, _) => {
            let is_list = matches!(access.operation, Operation::List | Operation::Scan);
            let slash = if is_list && !access.path.ends_with('/') { "/" } else { "" };
            let path = format!("{}{slash}", access.path);
            // If the path has characters that are wildcards or templates in rules, no rule can match it
            // exactly.
            let is_plain =
                !path.ends_with('*') && !path.contains("{{") && !path.split('/').any(|part| part == "+");
            is_plain.then_some(path)?
        }
        // A rule for the same pattern adds to what is already granted.
        (Reason::Lacks(_), Some(grant)) => grant.sources.first()?.path.clone(),
        _ => return None,
    };
    let capabilities: Vec<String> = needed.iter().map(|name| quoted(name)).collect();
    Some(format!("path {} {{\n  capabilities = [{}]\n}}\n", quoted(&path), capabilities.join(", ")))
}

#[cfg(test)]
mod tests {
    use conclave_schema::Encode as _;
    use serde_json::json;

    use super::super::testing::{access, acl, policy};
    use super::super::{Named, Subject};
    use super::*;

    impl Acl {
        fn explain(self, access: &Access<'_>) -> Explanation {
            Caller::from(self).explain(access, &Scope::from_resource_policy(""))
        }
    }

    const READER: &str = "# Team blue\npath \"secret/data/*\" {\n  capabilities = [\"read\"]\n  comment = \"TRACKER-1\"\n}\npath \"secret/data/app/*\" { capabilities = [\"list\"] }";

    #[test]
    fn the_rule_that_decided_is_named_with_its_policy_and_line() {
        let explanation = acl(&["", READER]).explain(&access(Operation::Read, "secret/data/x"));
        assert_eq!(
            explanation.to_json(),
            json!({
                "allowed": true,
                "needed": ["read"],
                "reason": "the most specific rule for this path grants it",
                "decided_by": {"path": "secret/data/*", "capabilities": ["read"], "rules": [
                    {"policy": "p1", "path": "secret/data/*", "line": 2, "capabilities": ["read"], "comment": "TRACKER-1"}
                ]},
            })
        );
    }

    #[test]
    fn a_rule_that_is_less_specific_is_named_when_it_would_have_granted() {
        let explanation = acl(&[READER]).explain(&access(Operation::Read, "secret/data/app/x"));
        assert!(!explanation.allowed && explanation.reason.contains("does not grant read"));
        assert_eq!(explanation.decided_by.unwrap().path, "secret/data/app/*");
        assert_eq!(explanation.outranked.len(), 1);
        assert_eq!(explanation.outranked[0].path, "secret/data/*");
    }

    /// The proposed rule must work.
    #[test]
    fn the_proposed_rule_allows_the_request() {
        for (operation, path, root_protected) in [
            (Operation::Read, "secret/data/app/x", false),
            (Operation::Write, "elsewhere/x \"y\"", false),
            (Operation::List, "elsewhere", false),
            (Operation::Scan, "elsewhere/", false),
            (Operation::Write, "sys/remount", true),
        ] {
            let access = Access { root_protected, ..access(operation, path) };
            let explanation = acl(&[READER]).explain(&access);
            assert!(!explanation.allowed, "{path}");
            let proposed = explanation.would_allow.unwrap();
            assert!(acl(&[READER, &proposed]).explain(&access).allowed, "{path}: {proposed}");
        }
    }

    #[test]
    fn no_rule_is_proposed_where_none_can_help() {
        let denied = acl(&["path \"a/*\" { policy = \"deny\" }", "path \"a/*\" { policy = \"sudo\" }"]);
        let explanation = denied.explain(&access(Operation::Read, "a/b"));
        assert!(explanation.would_allow.is_none() && explanation.reason.contains("denies"));
        assert_eq!(explanation.decided_by.unwrap().rules.len(), 2);
        let star = acl(&[]).explain(&access(Operation::Read, "a/*"));
        assert!(star.would_allow.is_none());
        let bounded = acl(&["path \"a\" { policy = \"write\" required_parameters = [\"x\"] }"]);
        let explanation = bounded.explain(&access(Operation::Write, "a"));
        assert!(explanation.would_allow.is_none() && explanation.reason.contains("\"x\" is required"));
    }

    #[test]
    fn rules_without_a_value_are_named() {
        let policy = policy("path \"a/{{identity.entity.name}}\" { policy = \"read\" }");
        let named = Named::new("own", policy);
        let acl = Acl::compile(&[named], &Subject::default(), 0).unwrap();
        let explanation = acl.explain(&access(Operation::Read, "a/alice"));
        assert_eq!(explanation.without_value[0].path, "a/{{identity.entity.name}}");
    }

    #[test]
    fn root_needs_no_rule() {
        let explanation = Acl::root().explain(&access(Operation::Delete, "x"));
        assert!(
            explanation.allowed && explanation.decided_by.is_none() && explanation.reason.contains("root")
        );
    }
}
