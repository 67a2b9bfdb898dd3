//! Finds probable mistakes in a policy, and warns its author when it is written. The policy is accepted
//! anyway.

use std::cmp::Reverse;
use std::collections::HashMap;

use conclave_kernel::backend::PathRule;

use super::capability::{Capabilities, Capability};
use super::parse::{Policy, Rule};
use super::pattern::Pattern;
use super::template::{Subject, Variable};

/// Maximum number of warnings about one policy.
const WARNINGS_MAX: usize = 20;

/// Returns warnings about `policy`, in the order of its rules. `below_mount` returns the warnings of the
/// engine that serves a rule's path. `now_ms` is the cluster's time.
pub fn lint(policy: &Policy, below_mount: &dyn Fn(&PathRule<'_>) -> Vec<String>, now_ms: u64) -> Vec<String> {
    let known = StaticPaths::new(policy);
    let mut warnings = Vec::new();
    let mut left_out = 0_usize;
    for (number, rule) in policy.rules.iter().enumerate() {
        let mut rule_warnings = Vec::new();
        lint_path(rule, &mut rule_warnings);
        lint_grants(rule, now_ms, &mut rule_warnings);
        // A denial holds in every spelling of its path, and has no parameters.
        if !rule.capabilities.denies() {
            lint_by_engine(rule, below_mount, &mut rule_warnings);
        }
        known.lint_shadowing(number, policy, &mut rule_warnings);

        let place =
            if rule.line > 0 { format!("line {}", rule.line) } else { format!("rule {}", number + 1) };
        for warning in rule_warnings {
            if warnings.len() < WARNINGS_MAX {
                warnings.push(format!("{place}: {warning}"));
            } else {
                left_out += 1;
            }
        }
    }

    if left_out > 0 {
        warnings.push(format!("and {left_out} more warnings"));
    }
    warnings
}

fn lint_path(rule: &Rule, warnings: &mut Vec<String>) {
    let mut warn = |message: &str| warnings.push(message.to_owned());
    let text = rule.path.text();
    let stem = text.trim_suffix('*');

    if rule.path.has_star_inside() {
        warn("`*` is a wildcard only at the end of a path: here it is a literal character");
    }
    if text.split('/').any(|part| part != "+" && part.contains('+')) {
        warn("`+` is a wildcard only as a whole segment: here it is a literal character");
    }
    if text.starts_with("v1/") {
        warn("paths must not begin with v1/: the rule never matches");
    }
    if rule.path.variables().any(|variable| *variable == Variable::Unknown) {
        warn("a template has an unknown name: the rule has no effect");
    }

    let inner = stem.trim_suffix('/');
    let is_whole = inner.is_empty() && !text.is_empty();
    if !is_whole && inner.split('/').any(|part| matches!(part, "" | "." | "..")) {
        warn("the path of a request never has an empty segment, `.` or `..`: the rule never matches");
    }

    let lists = rule.capabilities.has(Capability::List) || rule.capabilities.has(Capability::Scan);
    if text.ends_with('/') && !lists && !rule.capabilities.denies() {
        warn(
            "a path with a slash at its end matches only lists, but the rule does not grant list: it has no \
             effect",
        );
    }
}

fn lint_grants(rule: &Rule, now_ms: u64, warnings: &mut Vec<String>) {
    let mut warn = |message: &str| warnings.push(message.to_owned());
    if rule.capabilities.is_empty() {
        warn("the rule grants nothing, and overrides less specific rules: write deny if this is intended");
    }
    if rule.capabilities == Capabilities::of(&[Capability::Sudo]) {
        warn("sudo has no effect without a capability for the request itself, such as update");
    }
    if rule.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms) {
        warn("the rule has expired");
    }

    let Some(allowed) = &rule.constraints.allowed else { return };
    if allowed.is_empty() {
        warn(
            "an empty allowed_parameters allows all: to allow none, write denied_parameters = { \"*\" = [] }",
        );
    }
    if allowed.get("*").is_some_and(|values| !values.0.is_empty()) {
        warn("values of the parameter \"*\" are ignored: it allows all other parameters with any value");
    }
}

fn lint_by_engine(
    rule: &Rule,
    below_mount: &dyn Fn(&PathRule<'_>) -> Vec<String>,
    warnings: &mut Vec<String>,
) {
    let granted = &rule.capabilities;
    let lists = |capability| matches!(capability, Capability::List | Capability::Scan);
    let constraints = &rule.constraints;
    let named =
        [&constraints.allowed, &constraints.denied].into_iter().flatten().flat_map(|named| named.keys());
    warnings.extend(below_mount(&PathRule {
        path: rule.path.text(),
        only_lists: !granted.is_empty() && granted.iter().all(lists),
        parameters: named.chain(&constraints.required).map(String::as_str).collect(),
    }));
}

/// The paths of a policy that are the same for every caller.
struct StaticPaths {
    /// The pattern of each rule; `None` for a rule whose path has a template.
    patterns: Vec<Option<Pattern>>,
    /// The indexes of the rules with wildcards, by descending precedence.
    ranked: Vec<usize>,
    /// For each denied pattern, the line of the first rule that denies it, or the rule's number if it has no
    /// line.
    denied: HashMap<Pattern, usize>,
}

impl StaticPaths {
    fn new(policy: &Policy) -> Self {
        let nobody = Subject::default();
        let fixed = |rule: &Rule| {
            if rule.path.is_templated() { None } else { rule.path.resolve(&nobody, false).ok() }
        };
        let patterns: Vec<Option<Pattern>> = policy.rules.iter().map(fixed).collect();

        let rank = |number: &usize| {
            patterns[*number].as_ref().map(|pattern| {
                let stem = pattern.stem();
                Reverse((
                    pattern.head().len(),
                    !pattern.is_glob(),
                    Reverse(pattern.wildcards()),
                    stem.len(),
                    stem,
                ))
            })
        };
        let is_wild = |number: &usize| patterns[*number].as_ref().is_some_and(|pattern| !pattern.is_exact());
        let mut ranked: Vec<usize> = (0..patterns.len()).filter(is_wild).collect();
        ranked.sort_by_cached_key(rank);

        let mut denied = HashMap::new();
        for (number, rule) in policy.rules.iter().enumerate().filter(|(_, rule)| rule.capabilities.denies()) {
            if let Some(pattern) = &patterns[number] {
                denied
                    .entry(pattern.clone())
                    .or_insert_with(|| if rule.line > 0 { rule.line as usize } else { number + 1 });
            }
        }
        Self { patterns, ranked, denied }
    }

    /// Warns if another rule of the policy leaves the rule at index `number` without effect.
    fn lint_shadowing(&self, number: usize, policy: &Policy, warnings: &mut Vec<String>) {
        let Some(pattern) = &self.patterns[number] else { return };
        let rule = &policy.rules[number];
        if !rule.capabilities.denies()
            && let Some(place) = self.denied.get(pattern)
        {
            warnings.push(format!("the rule has no effect: the same path is denied at {place}"));
        }

        // No rule that is wider than a denial takes precedence over it.
        if pattern.is_exact() || rule.capabilities.denies() {
            return;
        }
        let before = self.ranked.iter().take_while(|&&other| other != number);
        let mut others = before.filter_map(|&other| self.patterns[other].as_ref());
        if let Some(other) = others.find(|other| *other != pattern && other.covers(pattern)) {
            warnings.push(format!(
                "the rule has no effect: {} matches the same paths and takes precedence",
                super::print::quoted(&other.to_string())
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::policy;
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn warnings(text: &str) -> Vec<String> {
        lint(&policy(text), &|_| Vec::new(), NOW_MS)
    }

    #[track_caller]
    fn warns(text: &str, part: &str) {
        let warnings = warnings(text);
        assert!(warnings.iter().any(|warning| warning.contains(part)), "{text}: {warnings:?}");
    }

    #[test]
    fn what_is_usual_is_not_warned_of() {
        for text in [
            super::super::builtin::DEFAULT_TEXT,
            super::super::builtin::RESPONSE_WRAPPING_TEXT,
            r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#,
            r#"path "secret/*" { policy = "read" }"#,
            r#"path "secret/data/app/*" { policy = "write" } path "secret/metadata/app/" { capabilities = ["list"] }"#,
            r#"path "secret/+/app" { policy = "read" } path "secret/meta*" { policy = "read" }"#,
            r#"path "kv/app" { policy = "read" allowed_parameters = { "x" = [] "*" = [] } }"#,
            r#"path "secret/data/{{identity.entity.id}}/*" { policy = "write" }"#,
            r#"path "a/*" { policy = "read" } path "a/b/*" { policy = "deny" } path "a/b/c" { policy = "read" }"#,
            r#"path "a/+/c/*" { policy = "read" } path "a/b/*" { policy = "read" } path "a/+/c/d" { policy = "read" }"#,
        ] {
            assert_eq!(warnings(text), Vec::<String>::new(), "{text}");
        }
    }

    #[test]
    fn what_an_engine_warns_of_is_told_with_its_place() {
        let text = r#"path "a" { capabilities = ["list"] required_parameters = ["x"] }"#;
        let warnings = lint(
            &policy(text),
            &|rule| vec![format!("{} {} {:?}", rule.path, rule.only_lists, rule.parameters)],
            NOW_MS,
        );
        assert_eq!(warnings, [r#"line 1: a true ["x"]"#]);
    }

    #[test]
    fn rules_that_never_match_are_warned_of() {
        for (path, part) in [
            ("a/*/b", "only at the end"),
            ("a/b+", "whole segment"),
            ("v1/secret/x", "begin with v1/"),
            ("a//b", "an empty segment"),
            ("a/../b", "an empty segment"),
            ("", "an empty segment"),
            ("a/b/", "only lists"),
            ("a/{{entity.id}}", "unknown name"),
        ] {
            warns(&format!("path {path:?} {{ capabilities = [\"read\"] }}"), part);
        }
    }

    #[test]
    fn rules_that_others_hide_are_warned_of() {
        let never = "the rule has no effect: \"a/*\"";
        warns(r#"path "a/*" { policy = "read" } path "a/+/*" { policy = "write" }"#, never);
        warns(r#"path "a/+/+/b*" { policy = "write" } path "a/*" { policy = "deny" }"#, never);
        warns(
            "path \"a\" { policy = \"read\" }\npath \"a\" { policy = \"deny\" }",
            "line 1: the rule has no effect: the same path is denied at 2",
        );
    }

    #[test]
    fn rules_that_grant_less_or_more_than_they_seem_to_are_warned_of() {
        warns(r#"path "a" {}"#, "grants nothing");
        warns(r#"path "a" { capabilities = ["sudo"] }"#, "sudo has no effect");
        warns(r#"path "a" { policy = "read" expiration = "2006-01-02T15:04:05Z" }"#, "has expired");
        warns(r#"path "a" { policy = "write" allowed_parameters = {} }"#, "allows all");
        warns(r#"path "a" { policy = "write" allowed_parameters = { "*" = ["x"] } }"#, "are ignored");
        warns(r#"{"path": {"b": {"policy": "read"}, "a": {}}}"#, "rule 2: ");
    }

    #[test]
    fn warnings_are_bounded() {
        let warnings = warnings(
            &r#"path "a/b/" { policy = "deny" } path "a//b" { capabilities = ["read"] } "#.repeat(500),
        );
        assert_eq!(warnings.len(), WARNINGS_MAX + 1);
        assert!(warnings[WARNINGS_MAX].starts_with("and 480 more"), "{}", warnings[WARNINGS_MAX]);
    }
}
