//! A compiled policy, which all callers who have the policy share.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_kernel::MountTable;

use super::acl::Named;
use super::capability::Capabilities;
use super::constraint::Constraints;
use super::grant::{Author, Grant, Source, head_key};
use super::name;
use super::parse::{Policy, Rule};
use super::pattern::Pattern;
use super::template::Subject;
use crate::memory::{Charge, Meter};

/// The estimated memory of a parsed rule beyond its texts, and of a statement in IAM's language.
const PARSED_RULE_BYTES: usize = 700;
const STATEMENT_BYTES: usize = 2_000;

/// A policy whose rules are ready to be looked up. It depends on the policy's record alone, and if it denies, on
/// the mount table.
pub(crate) struct CompiledPolicy {
    pub name: Arc<str>,
    /// When the whole policy expires, in Unix milliseconds of the cluster's time.
    pub expires_ms: Option<u64>,
    /// The number of rules or statements that count towards [`super::CALLER_RULES_MAX`].
    pub counted_rules: usize,
    /// The grants that are the same for all callers at all times.
    pub(super) fixed: Vec<FixedGrant>,
    /// The lengths of the heads of the fixed grants that have wildcards.
    pub(super) head_lengths: BTreeSet<usize>,
    /// The rest of the policy: its statements, and its rules with a template or an expiry.
    pub varying: Policy,
    /// The mounts, if a rule of `varying` denies.
    pub(super) mounts: Option<Arc<MountTable>>,
    pub(super) has_denying_rule: bool,
    /// Whether the policy has a grant that [`Grant::is_unlimited`].
    pub(super) is_unlimited: bool,
    /// The policy without all that it allows; `None`: it denies nothing, or is such a policy itself.
    pub denials: Option<Arc<Self>>,
    charge: Charge,
}

/// What one rule grants or denies. Nearly all rules are a path with capabilities. For such a rule no [`Grant`]
/// is stored, since that would take six times the memory.
#[derive(Debug)]
pub(super) struct FixedGrant {
    /// The [`head_key`] of the pattern's head.
    pub key: u32,
    head_bytes: u16,
    pub capabilities: Capabilities,
    line: u32,
    /// The text of the pattern.
    path: Box<str>,
    /// The whole grant, unless the fields above describe it.
    whole: Option<Box<Grant>>,
}

impl std::fmt::Debug for CompiledPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CompiledPolicy({})", self.name)
    }
}

impl Named {
    /// Returns how many of the policy's rules count towards [`super::CALLER_RULES_MAX`].
    pub fn counted_rules(&self) -> usize {
        if name::is_counted(&self.name) { self.policy.size() } else { 0 }
    }
}

impl CompiledPolicy {
    /// Compiles a policy, and charges its memory to `meter`.
    pub fn new(named: &Named, meter: &Meter) -> Self {
        let denials =
            named.policy.only_denials().map(|policy| Named { policy: Arc::new(policy), ..named.clone() });
        let denials = denials.map(|denials| Arc::new(Self::without_denials(&denials, meter)));
        Self { denials, ..Self::without_denials(named, meter) }
    }

    /// Compiles a policy, except for the field `denials`.
    fn without_denials(named: &Named, meter: &Meter) -> Self {
        let Policy { rules, only_paths, document } = &*named.policy;
        let mut varying =
            Policy { rules: Vec::new(), only_paths: only_paths.clone(), document: document.clone() };
        let mut fixed = Vec::with_capacity(rules.len());
        let mut head_lengths = BTreeSet::new();
        let mut is_unlimited = false;

        for rule in rules {
            if rule.path.is_templated() || rule.expires_ms.is_some() {
                varying.rules.push(rule.clone());
                continue;
            }

            // This cannot fail: only a rule with a template can lack a value.
            let grants = Grant::from_rule(
                &named.name,
                only_paths.as_ref(),
                rule,
                &Subject::default(),
                named.mounts.as_deref(),
            );
            for grant in grants.unwrap_or_default() {
                if !grant.pattern.is_exact() {
                    head_lengths.insert(grant.pattern.head().len());
                }
                is_unlimited |= grant.is_unlimited();
                fixed.push(FixedGrant::new(grant));
            }
        }

        let statements = document.as_ref().map_or(0, |document| document.statements.len());
        let bytes = size_of::<Self>()
            + fixed.iter().map(FixedGrant::bytes).sum::<usize>()
            + varying.rules.iter().map(rule_bytes).sum::<usize>()
            + statements * STATEMENT_BYTES;
        Self {
            name: Arc::clone(&named.name),
            expires_ms: named.expires_ms,
            counted_rules: named.counted_rules(),
            fixed,
            head_lengths,
            mounts: named.mounts.clone().filter(|_| varying.denying_rules().next().is_some()),
            varying,
            has_denying_rule: named.policy.denying_rules().next().is_some(),
            is_unlimited,
            denials: None,
            charge: meter.charge(bytes),
        }
    }

    pub fn bytes(&self) -> usize {
        self.charge.bytes() + self.denials.as_ref().map_or(0, |denials| denials.bytes())
    }

    /// Returns the fixed grant with this number.
    pub(super) fn grant(&self, number: usize) -> Grant {
        let FixedGrant { capabilities, line, path, whole, .. } = &self.fixed[number];
        if let Some(whole) = whole {
            return Grant::clone(whole);
        }

        let source = Source {
            policy: Arc::clone(&self.name),
            path: path.to_string(),
            line: *line,
            capabilities: *capabilities,
            comment: None,
        };
        Grant {
            pattern: Pattern::from_plain_text(path),
            capabilities: *capabilities,
            constraints: Constraints::default(),
            author: Author::of(&source),
            sources: vec![source],
            only_paths: None,
        }
    }
}

impl FixedGrant {
    fn new(grant: Grant) -> Self {
        let head = grant.pattern.head();
        let path = grant.pattern.to_string();
        let source = &grant.sources[0];
        let is_plain = source.path == path
            && source.comment.is_none()
            && grant.only_paths.is_none()
            && grant.constraints == Constraints::default();
        Self {
            key: head_key(&head),
            head_bytes: u16::try_from(head.len()).expect("the length of a rule's path is bounded"),
            capabilities: grant.capabilities,
            line: source.line,
            path: path.into(),
            whole: if is_plain { None } else { Some(Box::new(grant)) },
        }
    }

    /// Returns the [`Pattern::head`] of the pattern.
    pub(super) fn head(&self) -> &str {
        &self.path[..usize::from(self.head_bytes)]
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.path.len().next_multiple_of(16)
            + self.whole.as_deref().map_or(0, Grant::bytes)
    }
}

fn rule_bytes(rule: &Rule) -> usize {
    let comment_bytes = rule.comment.as_ref().map_or(0, String::len);
    PARSED_RULE_BYTES + 2 * rule.path.text().len() + comment_bytes + rule.constraints.bytes()
}
