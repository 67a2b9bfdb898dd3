//! Rewrites the text of an ACL policy, in HCL or JSON, so that it means at the target what it meant at the source.
//!
//! The text is only split into tokens. The HCL parser is not used, because the policy may be one that this
//! server refuses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Value, json};

use crate::ids::{IdMap, Ids};

/// The first line of a policy that stands in for one that cannot be imported.
pub const PLACEHOLDER: &str =
    "# Stands in for a policy that could not be imported, and denies all of its paths.\n";
/// Maximum number of paths that are denied for one rule with changed IDs.
const PATHS_MAX: usize = 10_000;

/// The rules of the default policy of every Vault, OpenBao and Conclave.
const DEFAULT_RULES: [(&str, &str); 13] = [
    ("auth/token/lookup-self", "read"),
    ("auth/token/renew-self", "update"),
    ("auth/token/revoke-self", "update"),
    ("cubbyhole/*", "create delete list read update"),
    ("identity/entity/id/{{identity.entity.id}}", "read"),
    ("identity/entity/name/{{identity.entity.name}}", "read"),
    ("identity/oidc/provider/+/authorize", "read update"),
    ("sys/capabilities-self", "update"),
    ("sys/leases/lookup", "update"),
    ("sys/leases/renew", "update"),
    ("sys/wrapping/lookup", "update"),
    ("sys/wrapping/unwrap", "update"),
    ("sys/wrapping/wrap", "update"),
];
/// The rules that the default policy has only in some products and releases.
const OPTIONAL_DEFAULT_RULES: [(&str, &str); 14] = [
    ("auth/+/change-password", "update"),
    ("auth/+/second-factor", "read update"),
    ("sys/control-group/request", "update"),
    ("sys/internal/ui/resultant-acl", "read"),
    ("sys/policies/explain", "update"),
    ("sys/renew", "update"),
    ("sys/secrets/copy/*", "update"),
    ("sys/secrets/diff/*", "read"),
    ("sys/secrets/move/*", "update"),
    ("sys/secrets/references/*", "read"),
    ("sys/secrets/report", "read"),
    ("sys/secrets/search", "read"),
    ("sys/tools/hash", "update"),
    ("sys/tools/hash/*", "update"),
];

/// Every rule has one of these keys.
const RULE_KEYS: [&str; 2] = ["capabilities", "policy"];

/// Matches a comment, a string, a word or a brace.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?s)#[^\n]*|//[^\n]*|/\*.*?\*/|"(?:[^"\\]|\\.)*"|[A-Za-z0-9_.-]+|[{}]"#)
        .expect("it is a valid expression")
});
static TEMPLATE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{\{(.*?)\}\}").expect("it is a valid expression"));

/// Matches the capability `recover` in a list, and captures the text before it.
static RECOVER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(\bcapabilities"?\s*[=:]\s*\[[^\]]*?)(?:,\s*"recover"|"recover"(?:\s*,)?)"#)
        .expect("it is a valid expression")
});

/// Matches the assignment after a key, if its value is a plain string or a list of plain strings.
static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"^\s*=\s*(?:"[\w-]*"|\[((?:\s*"[\w-]*"\s*,?)*)\s*\]),?"#).expect("it is a valid expression")
});

/// A block in braces, with the label before it. The label of a rule is its path.
#[derive(Default)]
struct Block {
    label: String,
    /// The keys and values directly inside the block, in lower case.
    words: BTreeSet<String>,
}

impl Block {
    fn is_rule(&self) -> bool {
        !self.label.ends_with("_parameters") && RULE_KEYS.iter().any(|key| self.words.contains(*key))
    }

    fn denies(&self) -> bool {
        self.words.contains("deny")
    }
}

/// Returns the blocks of a policy that are rules.
fn rules(text: &str) -> Vec<Block> {
    let mut rules = Vec::new();
    let mut open = Vec::<Block>::new();
    // The last word or string, which is the label if a block follows.
    let mut last = String::new();
    for token in TOKEN.find_iter(text).map(|token| token.as_str()) {
        match token {
            "{" => open.push(Block { label: last.trim_start_matches('/').to_owned(), ..Block::default() }),
            "}" => rules.extend(open.pop().filter(Block::is_rule)),
            comment if comment.starts_with(['#', '/']) => {}
            word => {
                last = serde_json::from_str(word).unwrap_or_else(|_| word.trim_matches('"').to_owned());
                if let Some(block) = open.last_mut() {
                    block.words.insert(last.to_lowercase());
                }
            }
        }
    }
    rules
}

/// Returns the paths that have a rule in the policy `before`, but none in `after`.
pub fn missing_paths(before: &str, after: &str) -> Vec<String> {
    let kept = paths(after);
    paths(before).into_iter().filter(|path| !kept.contains(path)).collect()
}

/// Returns the paths of a policy's rules.
pub fn paths(text: &str) -> Vec<String> {
    rules(text).into_iter().map(|rule| rule.label).collect()
}

/// Returns the paths at which a token acts only on itself. They include creating tokens, since a token's
/// children have no policies beyond its own.
pub fn self_service_paths() -> impl Iterator<Item = &'static str> {
    let default = DEFAULT_RULES.iter().chain(&OPTIONAL_DEFAULT_RULES).map(|(path, _)| *path);
    default.filter(|path| !path.contains("{{")).chain(["auth/token/create"])
}

/// Returns the rules that grant more than a default policy does.
fn grants(text: &str) -> impl Iterator<Item = Block> {
    let is_default = |rule: &Block| {
        DEFAULT_RULES.iter().chain(&OPTIONAL_DEFAULT_RULES).any(|(path, words)| {
            rule.label == *path
                && rule.words.iter().all(|word| word == "capabilities" || words.contains(word.as_str()))
        })
    };
    // `deny` may also be the value of a parameter, so the rule must have no other words.
    let only_denies = |rule: &Block| rule.denies() && rule.words.len() == 2;
    rules(text).into_iter().filter(move |rule| !only_denies(rule) && !is_default(rule))
}

/// Whether any rule of the policy may grant something in `mount`.
pub fn grants_below(text: &str, mount: &str) -> bool {
    grants(text).any(|rule| {
        let mut parts = rule.label.split('/');
        for name in mount.split_terminator('/') {
            match parts.next() {
                Some(part) if part == name || part == "+" || part.contains("{{") => {}
                part => {
                    return part
                        .and_then(|part| part.strip_suffix('*'))
                        .is_some_and(|start| name.starts_with(start));
                }
            }
        }
        true
    })
}

/// Adds `only_paths` to a policy, unless the policy plainly grants nothing beyond them.
pub fn confine(text: &str, only_paths: &[String]) -> String {
    // Heredocs, interpolations and escapes could hide a rule from the tokenizer.
    let has_special_syntax = ["<<", "${", "\\"].iter().any(|syntax| text.contains(syntax));
    let rule_keys = TOKEN
        .find_iter(text)
        .filter(|token| RULE_KEYS.contains(&&*token.as_str().trim_matches('"').to_lowercase()));
    let is_plain = !has_special_syntax && rules(text).len() == rule_keys.count();
    if is_plain && beyond(text, only_paths).is_empty() {
        return text.to_owned();
    }

    let list = json!(only_paths);
    match text.trim_start().strip_prefix('{') {
        Some(members) => format!("{{\"only_paths\": {list},{members}"),
        None => format!("only_paths = {list}\n{text}"),
    }
}

/// Returns the paths of the rules that [`confine`] restricts.
pub fn beyond(text: &str, only_paths: &[String]) -> Vec<String> {
    let is_within = |path: &str| {
        only_paths
            .iter()
            .any(|only| only.strip_suffix('*').map_or(path == only, |start| path.starts_with(start)))
    };
    grants(text)
        .filter(|rule| rule.words.contains("sudo") || !is_within(&rule.label))
        .map(|rule| rule.label)
        .collect()
}

/// A policy that was rewritten for the target.
pub struct Rewritten {
    pub text: String,
    /// Whether a rule's path to secrets has a template for an ID, and any ID that the template can stand for
    /// has changed.
    pub has_moved_paths: bool,
}

/// Replaces the IDs and accessors that have changed. Returns `None` if a deny rule cannot be preserved.
///
/// Secrets keep their paths, so an ID in such a path stays. Where a rule denies such a path by a template for an ID,
/// the paths with the former IDs are denied too, for all holders of the policy.
pub fn rewrite(text: &str, ids: &Ids) -> Option<Rewritten> {
    let text = replace_ids(&without_repeated_keys(&without_recover(text)), ids);

    let mut has_moved_paths = false;
    let mut denied = BTreeSet::new();
    for rule in rules(&text).iter().filter(|rule| !names_identities(&rule.label)) {
        let mut paths = vec![rule.label.clone()];
        for template in TEMPLATE.captures_iter(&rule.label) {
            let Some(changed) = changed_values(template[1].trim(), ids) else { continue };
            has_moved_paths = true;
            if !rule.denies() {
                break;
            }
            if paths.len() * changed.len() > PATHS_MAX {
                return None;
            }

            let whole = &template[0];
            let former: Vec<String> =
                paths.iter().flat_map(|path| changed.keys().map(move |id| path.replace(whole, id))).collect();
            paths.extend(former);
        }
        // The first path is the rule's own, which the policy has already.
        denied.extend(paths.into_iter().skip(1));
    }
    Some(Rewritten { text: with_denied(text, &denied)?, has_moved_paths })
}

/// Removes Vault's capability `recover`. It allows an operation that this server does not have, so the policy
/// means the same without it.
pub fn without_recover(text: &str) -> String {
    RECOVER.replace_all(text, "$1").into_owned()
}

/// Merges the keys that occur twice in an HCL rule: lists are joined, and of two strings the later one
/// counts. Other repeated values stay, and the target refuses them.
pub fn without_repeated_keys(text: &str) -> String {
    let mut pieces: Vec<String> = Vec::new();
    // For each key of the current rule: the index of its piece, and its list so far.
    let mut assigned = BTreeMap::<&str, (usize, Vec<&str>)>::new();
    let mut depth = 0;
    // The text before this offset is in `pieces`.
    let mut copied = 0;
    for token in TOKEN.find_iter(text) {
        match token.as_str() {
            "{" => depth += 1,
            "}" => depth -= 1,
            key if depth == 1 && token.start() >= copied => {
                let Some(value) = ASSIGNMENT.captures(&text[token.end()..]) else { continue };
                pieces.push(text[copied..token.start()].to_owned());
                copied = token.end() + value[0].len();
                let mut piece = text[token.start()..copied].to_owned();
                let items = value.get(1).map_or("", |list| list.as_str());
                let mut list = Vec::from_iter(TOKEN.find_iter(items).map(|item| item.as_str()));

                if let Some((place, earlier)) = assigned.remove(key) {
                    pieces[place].clear();
                    if !earlier.is_empty() {
                        list = [earlier, list].concat();
                        piece = format!("{key} = [{}]", list.join(", "));
                    }
                }
                assigned.insert(key, (pieces.len(), list));
                pieces.push(piece);
            }
            _ => {}
        }
        if depth == 0 {
            assigned.clear();
        }
    }
    pieces.concat() + &text[copied..]
}

/// Replaces the changed IDs in the strings of a policy. In a path of secrets, only templates are changed.
fn replace_ids(text: &str, ids: &Ids) -> String {
    let replaced = TOKEN.replace_all(text, |token: &Captures<'_>| match token[0].strip_prefix('"') {
        Some(string) if string.contains('/') && !names_identities(string) => {
            TEMPLATE.replace_all(&token[0], |template: &Captures<'_>| ids.replace(&template[0])).into_owned()
        }
        Some(_) => ids.replace(&token[0]),
        None => token[0].to_owned(),
    });
    replaced.into_owned()
}

/// Whether an ID in this path stands for the entity, group or mount itself.
fn names_identities(path: &str) -> bool {
    ["identity/", "sys/locked-users/"].iter().any(|prefix| path.trim_start_matches('/').starts_with(prefix))
}

/// Returns the changed IDs that a template's variable may stand for, or `None` if there are none.
fn changed_values<'i>(variable: &str, ids: &'i Ids) -> Option<&'i IdMap> {
    let changed = match variable.split('.').collect::<Vec<_>>()[..] {
        ["identity", "entity", "id"] => &ids.entities,
        ["identity", "entity", "aliases", _, "id"] => &ids.aliases,
        ["identity", "groups", _, _, "id"] => &ids.groups,
        _ => return None,
    };
    (!changed.is_empty()).then_some(changed)
}

/// Adds rules that deny these paths.
fn with_denied(mut text: String, paths: &BTreeSet<String>) -> Option<String> {
    if paths.is_empty() {
        return Some(text);
    }
    if !text.trim_start().starts_with('{') {
        text.push('\n');
        for path in paths {
            let _written = writeln!(text, "path {} {{ capabilities = [\"deny\"] }}", json!(path));
        }
        return Some(text);
    }

    // The policy is JSON.
    let mut document: Value = serde_json::from_str(&text).ok()?;
    let denied = paths.iter().map(|path| (path.clone(), json!({ "capabilities": ["deny"] })));
    match document.get_mut("path")? {
        Value::Object(rules) => rules.extend(denied),
        Value::Array(rules) => rules.push(Value::Object(denied.collect())),
        _ => return None,
    }
    Some(document.to_string())
}

/// Returns a policy that denies all paths of `text`. Leaving the policy out would not be safe: the rules that
/// it overrides, by a deny or by a longer path, would then apply.
pub fn placeholder(text: &str) -> Option<String> {
    let paths = BTreeSet::from_iter(paths(text));
    if paths.is_empty() {
        return None;
    }
    with_denied(PLACEHOLDER.to_owned(), &paths)
}

/// Whether `text` denies every path that `other` denies.
pub fn denies_as_much_as(text: &str, other: &str) -> bool {
    let denied =
        |text| rules(text).into_iter().filter(Block::denies).map(|rule| rule.label).collect::<BTreeSet<_>>();
    denied(text).is_superset(&denied(other))
}

/// Whether `text` is the default policy as a server creates it.
pub fn is_unchanged_default(text: &str) -> bool {
    is_default_without(text, None)
}

/// Whether `text` is the unchanged default policy of a Vault from before the OIDC provider, or before
/// templates. Upgrades do not add the rules for these.
pub fn is_old_default(text: &str) -> bool {
    is_default_without(text, Some("identity/oidc/")) || is_default_without(text, Some("identity/"))
}

/// Whether `text` has exactly the default rules, apart from optional ones and those below `folder`.
fn is_default_without(text: &str, folder: Option<&str>) -> bool {
    let capabilities = |rule: &Block| {
        rule.words
            .iter()
            .map(String::as_str)
            .filter(|word| *word != "capabilities")
            .collect::<Vec<_>>()
            .join(" ")
    };
    let found: Vec<(String, String)> =
        rules(text).iter().map(|rule| (rule.label.clone(), capabilities(rule))).collect();
    let found: BTreeSet<(&str, &str)> =
        found.iter().map(|(path, words)| (path.as_str(), words.as_str())).collect();

    let expected =
        DEFAULT_RULES.into_iter().filter(|(path, _)| folder.is_none_or(|folder| !path.starts_with(folder)));
    &found - &BTreeSet::from(OPTIONAL_DEFAULT_RULES) == BTreeSet::from_iter(expected)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_repeated_key_is_merged_within_its_rule() {
        let other = r#" path "b" { capabilities=["list"] /* capabilities = ["sudo"] */ policy = "read" }"#;
        for (given, merged) in [
            (r#"capabilities = ["deny",], capabilities = ["read"]"#, r#" capabilities = ["deny", "read"]"#),
            (r#"policy = "write" policy = "read""#, r#" policy = "read""#),
        ] {
            let policy = |rule| format!(r#"path "a" {{ {rule} }}{other}"#);
            assert_eq!(without_repeated_keys(&policy(given)), policy(merged));
        }
    }

    #[test]
    fn only_the_capability_recover_is_dropped() {
        for (given, kept) in
            [(r#""read","recover""#, r#""read""#), (r#""recover","deny""#, r#""deny""#), (r#""recover""#, "")]
        {
            let policy = |list| {
                format!(r#"path "recover" {{ capabilities = [{list}] required_parameters = ["recover"] }}"#)
            };
            assert_eq!(without_recover(&policy(given)), policy(kept));
        }
    }

    fn ids() -> Ids {
        let changed = |old: &str, new: &str| IdMap::from([(old.to_owned(), new.to_owned())]);
        Ids {
            accessors: changed("auth_token_1", "auth_token_2"),
            entities: changed("e-old", "e-new"),
            groups: changed("g-old", "g-new"),
            aliases: IdMap::new(),
        }
    }

    fn denied(text: &str) -> Vec<String> {
        rules(text).into_iter().filter(Block::denies).map(|rule| rule.label).collect()
    }

    #[test]
    fn ids_are_replaced_where_they_stand_for_an_identity_and_stay_in_paths_of_secrets() {
        for (source, target) in [
            (
                "kv/{{identity.entity.aliases.auth_token_1.name}}",
                "kv/{{identity.entity.aliases.auth_token_2.name}}",
            ),
            (
                "kv/{{identity.entity.aliases.auth_token_12.name}}",
                "kv/{{identity.entity.aliases.auth_token_12.name}}",
            ),
            (
                "kv/g-old/{{ identity.groups.ids.g-old.name }}",
                "kv/g-old/{{ identity.groups.ids.g-new.name }}",
            ),
            ("identity/entity/id/e-old", "identity/entity/id/e-new"),
            ("kv/e-old/*", "kv/e-old/*"),
        ] {
            let policy = |path: &str, id: &str| {
                format!(
                    "# an odd \" e-old\npath \"{path}\" {{\n  capabilities = [\"deny\"]\n  denied_parameters = {{ \"id\" = [\"{id}\"] }}\n}}"
                )
            };
            assert_eq!(rewrite(&policy(source, "e-old"), &ids()).unwrap().text, policy(target, "e-new"));
        }
    }

    #[test]
    fn a_deny_by_an_id_that_has_changed_also_covers_the_path_with_the_former_id() {
        for text in [
            r#"path "kv/{{identity.entity.id}}/*" { capabilities = ["deny"] } // the end"#,
            r#"path "/kv/{{identity.entity.id}}/*" { policy = "deny" }"#,
            r#"{"path": {"kv/{{identity.entity.id}}/*": {"capabilities": ["deny"]}}}"#,
            r#"{"path": [{"kv/{{identity.entity.id}}/*": [{"capabilities": ["deny"]}]}]}"#,
        ] {
            let rewritten = rewrite(text, &ids()).unwrap();
            let paths = BTreeSet::from_iter(denied(&rewritten.text));
            assert_eq!(
                paths,
                ["kv/e-old/*", "kv/{{identity.entity.id}}/*"].map(str::to_owned).into(),
                "{text}"
            );
            assert!(rewritten.has_moved_paths);
            assert_eq!(rewrite(text, &Ids::default()).unwrap().text, text);
        }
        let grant = r#"path "kv/{{identity.groups.names.ops.id}}" { capabilities = ["read"] }"#;
        let rewritten = rewrite(grant, &ids()).unwrap();
        assert!(rewritten.text == grant && rewritten.has_moved_paths);
    }

    #[test]
    fn a_stand_in_denies_every_path_of_the_policy() {
        let text = r#"
            /* path "old" { capabilities = ["read"] } */
            path "kv/a \"b\"" { capabilities = ["read"] allowed_parameters = { "policy" = [] } }
            path "kv/c" { capabilities = ["deny"] }
        "#;
        let placeholder = placeholder(text).unwrap();
        assert_eq!(denied(&placeholder), ["kv/a \"b\"", "kv/c"]);
        assert!(denies_as_much_as(&placeholder, text) && !denies_as_much_as(text, &placeholder));
    }

    #[test]
    fn any_change_of_the_default_policy_is_seen() {
        let rule = |(path, words): &(&str, &str)| {
            format!("path \"{path}\" {{ capabilities = {} }}\n", json!(words.split(' ').collect::<Vec<_>>()))
        };
        let text: String = DEFAULT_RULES.iter().chain(&OPTIONAL_DEFAULT_RULES[..2]).map(rule).collect();
        assert!(is_unchanged_default(&text));
        for changed in [
            text.clone() + &rule(&("kv/*", "deny")),
            text.replace(&rule(&DEFAULT_RULES[3]), ""),
            text.replacen("[\"update\"]", "[\"update\"] max_wrapping_ttl = 5", 1),
        ] {
            assert!(!is_unchanged_default(&changed), "{changed}");
        }
    }

    #[test]
    fn a_policy_is_confined_if_it_may_grant_beyond_its_mounts() {
        for (text, is_confined) in [
            (r#"path "kv/a/*" { capabilities = ["read"] } path "*" { capabilities = ["deny"] }"#, false),
            (r#"path "kv/*" { capabilities = ["sudo"] }"#, true),
            (r#"path "kv*" { capabilities = ["read"] comment = "deny" }"#, true),
            (r#"path "+/x_parameters" { capabilities = ["read"] }"#, true),
            (r#"{"path": {"{{identity.entity.name}}/*": {"policy": "read"}}}"#, true),
        ] {
            assert_eq!(confine(text, &["kv/*".to_owned()]) != text, is_confined, "{text}");
        }
    }

    proptest! {
        #[test]
        fn without_changed_ids_any_text_stays_as_it_is(text in r#"(path|deny|policy|e-old|\{\{|\}\}|[{}"\\#/* \né.]){0,40}"#) {
            prop_assert_eq!(rewrite(&text, &Ids::default()).unwrap().text, text.as_str());
            let _any = (rewrite(&text, &ids()), placeholder(&text));
        }
    }
}
