//! Evaluates a caller's policies and a secret's policy. Any statement that denies wins. Otherwise each action
//! must be allowed by some statement.

use std::sync::Arc;

use super::action::Actions;
use super::document::{Document, Effect, Statement};
use super::question::{Asker, Question};
use super::truth::Truth;

/// Stands for a secret's policy where a policy's name is expected.
pub const RESOURCE_POLICY: &str = "(resource policy)";

/// A caller's policy in IAM's language.
#[derive(Debug, Clone)]
pub struct Attached {
    pub name: Arc<str>,
    pub document: Arc<Document>,
}

/// A statement that applies to a request, or may.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Cited<'a> {
    /// The name of the caller's policy; `None`: the statement is in the secret's policy.
    pub policy: Option<&'a Arc<str>>,
    pub statement: &'a Statement,
    pub applies: Truth,
}

impl Cited<'_> {
    /// Whether the statement is a denial in one of the caller's policies.
    pub fn is_own_denial(&self) -> bool {
        self.policy.is_some() && self.statement.effect == Effect::Deny
    }
}

#[derive(Debug, Default)]
pub struct Evaluation<'a> {
    pub allowed: Truth,
    pub denied: Truth,
    pub cited: Vec<Cited<'a>>,
}

pub fn evaluate<'a>(policies: &'a [Attached], asker: Asker<'_>, question: &'a Question) -> Evaluation<'a> {
    let own = policies.iter().map(|attached| (Some(&attached.name), &*attached.document));
    let mut statements = Vec::new();
    for (policy, document) in own.chain(question.resource.policy.iter().map(|document| (None, document))) {
        for statement in &document.statements {
            let applies = statement.applies(asker, question, question.resource.arn.as_deref());
            if applies != Truth::No {
                statements.push(Cited { policy, statement, applies });
            }
        }
    }

    let strongest = |effect, actions| {
        let fits =
            |cited: &&Cited<'_>| cited.statement.effect == effect && cited.statement.actions.meets(actions);
        Truth::any(statements.iter().filter(fits).map(|cited| cited.applies))
    };
    let allowed = question.needs.iter().map(|action| strongest(Effect::Allow, Actions::of(&[action]))).min();
    Evaluation {
        allowed: allowed.unwrap_or(Truth::No),
        denied: strongest(Effect::Deny, Actions::ALL),
        cited: statements,
    }
}

impl Statement {
    /// Whether the statement would apply to the question if the resource had this ARN.
    pub(super) fn applies(&self, asker: Asker<'_>, question: &Question, arn: Option<&str>) -> Truth {
        let denies = self.effect == Effect::Deny;
        let is_relevant = if denies {
            self.actions.meets(question.needs.with(question.denied_with))
        } else {
            self.actions.meets(question.needs) && !question.resource.region.is_empty()
        };
        if !is_relevant {
            return Truth::No;
        }

        // A resource policy sees the caller under the names that were theirs when it was written.
        let is_in_resource_policy = !self.principals.is_empty();
        let (mut profile, now_ms) = asker;
        let bound;
        if is_in_resource_policy && !profile.claims.is_empty() {
            bound = profile.bound(&self.principal_names(), &question.resource.bindings, denies);
            profile = &bound;
        }
        let lookup = |key: &_| question.values((profile, now_ms), key);

        // A denial in a secret's resource policy applies whatever its `Resource` says, so that it still holds
        // after the secret is renamed.
        let resource = if denies && is_in_resource_policy {
            Truth::Yes
        } else {
            let matches = self.resources.iter().map(|resource| resource.matches(arn, &lookup));
            Truth::any(matches).negated_if(self.excludes_resources)
        };
        if resource == Truth::No {
            return Truth::No;
        }

        let account = &question.resource.account;
        let principals = self.principals.iter().map(|principal| principal.matches(profile, account, denies));
        let principal = principals.max().unwrap_or(Truth::Yes);
        let conditions = Truth::all(self.conditions.iter().map(|condition| condition.holds(&lookup)));
        resource.min(principal).min(conditions)
    }
}
