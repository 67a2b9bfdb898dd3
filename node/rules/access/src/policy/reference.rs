//! A slow and obvious reference implementation to test the compiled one against: it checks every rule of every
//! policy for every question. The two share only the parsed rules and the merging of constraints.

use std::cmp::Ordering;

use conclave_kernel::Operation;

use super::acl::Named;
use super::capability::Capabilities;
use super::constraint::Constraints;
use super::parse::Rule;

/// The sum of the rules for the deciding pattern.
#[derive(Debug, PartialEq)]
pub struct Verdict {
    pub pattern: String,
    pub capabilities: Capabilities,
    pub constraints: Constraints,
}

/// Whether a denial matches `path`, and the pattern of the most specific rule does not lie wholly inside it.
pub fn is_crossed(policies: &[Named], path: &str, operation: Operation, most_specific: &str) -> bool {
    let bare = path.trim_suffix('/');
    let listed = matches!(operation, Operation::List | Operation::Scan).then(|| format!("{bare}/"));
    let spellings = listed.as_deref().into_iter().chain([bare, path]);
    let Some(path) = spellings.into_iter().find(|path| matches(most_specific, path)) else { return false };

    let rules = policies.iter().flat_map(|named| &named.policy.rules);
    let mut denials = rules.filter(|rule| rule.capabilities.denies()).map(|rule| rule.path.text());
    denials.any(|denial| matches(denial, path) && !examples(most_specific).all(|one| matches(denial, &one)))
}

/// Returns paths that `text` matches, with names that no rule has in place of its wildcards.
fn examples(text: &str) -> impl Iterator<Item = String> {
    let parts = text.trim_suffix('*').split('/').map(|part| if part == "+" { "z" } else { part });
    let stem = Vec::from_iter(parts).join("/");
    let ends = if text.ends_with('*') { &["", "z", "z/z/z/z/z/z"][..] } else { &[""] };
    ends.iter().map(move |end| format!("{stem}{end}"))
}

/// The most specific rule for `path`, among policies that have no templates and no expiry.
pub fn find(policies: &[Named], path: &str, operation: Operation) -> Option<Verdict> {
    let is_list = matches!(operation, Operation::List | Operation::Scan);
    let bare = path.trim_suffix('/');
    let mut questions = vec![format!("{bare}/"), bare.to_owned()];
    if !is_list {
        questions = vec![bare.to_owned(), path.to_owned()];
    }
    let rules: Vec<&Rule> = policies.iter().flat_map(|named| &named.policy.rules).collect();
    let is_exact = |path: &str| rules.iter().any(|rule| rule.path.text() == path && !has_wildcard(path));
    let exact = questions.iter().find(|path| is_exact(path));
    let first = |path: &str| {
        let matching = rules
            .iter()
            .map(|rule| rule.path.text())
            .filter(|text| has_wildcard(text) && matches(text, path));
        matching.max_by(|left, right| compare(left, right))
    };
    let text = match (first(&questions[0]), first(&questions[1])) {
        _ if exact.is_some() => exact.map(String::as_str),
        (bare, _) if !is_list => bare,
        // In a list, a more specific denial of the path without its slash decides.
        (Some(listed), Some(named)) if compare(named, listed).is_gt() && denies(&rules, named) => Some(named),
        (listed, named) => listed.or(named),
    };
    let sent = if is_exact(path) { Some(path) } else { first(path) };
    let text = match (sent, text) {
        (Some(sent), text) if !is_list && denies(&rules, sent) => {
            let is_first = |text: &str| {
                (!has_wildcard(sent)).cmp(&!has_wildcard(text)).then_with(|| compare(sent, text)).is_gt()
            };
            if text.is_none_or(is_first) { Some(sent) } else { text }
        }
        (_, text) => text,
    };
    text.map(|text| united(&rules, text))
}

fn denies(rules: &[&Rule], text: &str) -> bool {
    rules.iter().any(|rule| rule.path.text() == text && rule.capabilities.denies())
}

fn has_wildcard(text: &str) -> bool {
    text.ends_with('*') || text.split('/').any(|part| part == "+")
}

fn matches(text: &str, path: &str) -> bool {
    let stem = text.strip_suffix('*');
    let parts: Vec<&str> = stem.unwrap_or(text).split('/').collect();
    let given: Vec<&str> = path.split('/').collect();
    if given.len() < parts.len() || (stem.is_none() && given.len() != parts.len()) {
        return false;
    }
    parts.iter().zip(&given).enumerate().all(|(number, (part, given))| {
        let is_last = number + 1 == parts.len();
        *part == "+" || part == given || (stem.is_some() && is_last && given.starts_with(part))
    })
}

/// Compares two patterns by priority. The greater one decides.
fn compare(left: &str, right: &str) -> Ordering {
    let first = |text: &str| {
        let mut at = 0;
        for part in text.split('/') {
            if part == "+" {
                return at;
            }
            at += part.len() + 1;
        }
        text.len() - 1
    };
    let wildcards = |text: &str| text.split('/').filter(|part| *part == "+").count();
    let stem = |text: &str| text.trim_suffix('*').to_owned();
    first(left)
        .cmp(&first(right))
        .then(right.ends_with('*').cmp(&left.ends_with('*')))
        .then(wildcards(right).cmp(&wildcards(left)))
        .then(stem(left).len().cmp(&stem(right).len()))
        .then(stem(left).cmp(&stem(right)))
}

fn united(rules: &[&Rule], text: &str) -> Verdict {
    let same: Vec<&&Rule> = rules.iter().filter(|rule| rule.path.text() == text).collect();
    let denied = same.iter().any(|rule| rule.capabilities.denies());
    let mut capabilities = Capabilities::NONE;
    let mut constraints = Constraints::default();
    for rule in same {
        rule.capabilities.iter().for_each(|capability| capabilities.insert(capability));
        constraints.merge(&rule.constraints);
    }
    if denied {
        constraints = Constraints::default();
    }
    Verdict { pattern: text.to_owned(), capabilities: capabilities.effective(), constraints }
}
