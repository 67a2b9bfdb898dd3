//! Decides about an access. Requests at every API and all reports about rights use this one decision.
//!
//! ```text
//! allowed = no statement denies  and  (the deciding rule grants  or  statements allow)  and  that rule's conditions are met
//! ```
//!
//! Each part can depend on unknown properties of the request, so the result is `Yes`, `No` or `Maybe`. A
//! request needs `Yes`, and an access review also counts `Maybe`. If no statements have to be evaluated, a
//! decision costs one lookup of the path and builds no strings.

use std::sync::Arc;

use conclave_kernel::Operation;

use super::access::{Access, Reason};
use super::acl::{Acl, Grant};
use super::capability::Capability;
use super::iam::{self, Asker, Effect, Evaluation, Question, RESOURCE_POLICY, Truth};
use super::name;
use super::scope::{NO_SECRET, Scope};
use super::shared_key;

/// A decision with its reasons. Only the caller or an administrator may see these.
pub struct Verdict<'a> {
    pub(super) acl: &'a Acl,
    pub(super) operation: Operation,
    pub(super) needed: Capability,
    pub(super) needs_sudo: bool,
    /// The deciding rule; `None`: no rule matches.
    pub(crate) grant: Option<&'a Grant>,
    /// Whether the deciding rule has the needed capabilities.
    pub(super) rule: Result<(), Reason<'a>>,
    /// Whether that rule's conditions are met, with the page size that they set.
    pub(super) conditions: Result<Option<u64>, Reason<'a>>,
    pub(crate) statements: Evaluation<'a>,
    /// Why statements cannot allow the access, even if they match.
    pub(crate) obstacle: Option<&'static str>,
}

/// Decides about an access by the path rules and the IAM statements. `asker` is `None` if the caller's names
/// were not looked up. In that case, any access for which statements must be evaluated is denied.
pub(super) fn decide<'a>(
    acl: &'a Acl,
    asker: Option<Asker<'_>>,
    access: &Access<'a>,
    scope: &'a Scope,
) -> Verdict<'a> {
    let question = scope.question();
    let statements = match (question, asker) {
        _ if acl.is_root() => Evaluation::default(),
        (None, _) if scope.suffices(acl, access.path) => Evaluation::default(),
        (Some(question), Some(asker)) if !question.resource.is_unreadable => {
            iam::evaluate(acl.attached(), asker, question)
        }
        // A statement might deny, but the facts to evaluate it are missing.
        _ => Evaluation { denied: Truth::Yes, ..Evaluation::default() },
    };

    let project_read = acl.read_that_grants_use(access);
    let needed = if project_read.is_some() { Capability::Read } else { access.needed() };
    let needs_sudo = access.root_protected || question.is_some_and(|question| question.needs_sudo);
    let grant = if acl.is_root() { None } else { project_read.or_else(|| acl.deciding(access)) };
    let rule = match grant.map(|grant| grant.capabilities) {
        None if acl.is_root() => Ok(()),
        None => Err(Reason::NoRule),
        Some(granted) if granted.denies() => Err(Reason::Denied),
        Some(granted) if !granted.has(needed) => Err(Reason::Lacks(needed)),
        Some(granted) if needs_sudo && !granted.has(Capability::Sudo) => Err(Reason::Lacks(Capability::Sudo)),
        Some(_) => Ok(()),
    };

    // The rule's conditions apply even if only a statement allows the access. In the same way, they apply to
    // the capabilities that another rule for the same path grants.
    let conditions = grant.map_or(Ok(None), |grant| grant.constraints.check(access));
    let obstacle = question.and_then(|question| obstacle(acl, access, question));
    Verdict {
        acl,
        operation: access.operation,
        needed,
        needs_sudo,
        grant,
        rule,
        conditions,
        statements,
        obstacle,
    }
    .within_bound(access)
}

/// Returns the reason why statements cannot allow the access, if there is one.
fn obstacle(acl: &Acl, access: &Access<'_>, question: &Question) -> Option<&'static str> {
    let mut paths = std::iter::once(access.path).chain(question.related_paths.iter().map(String::as_str));
    if access.root_protected {
        Some("this needs sudo, which only a rule for the path can grant")
    } else if paths.any(|path| acl.denies(path, access.operation)) {
        Some("a rule denies this secret, which takes precedence over all statements")
    } else {
        None
    }
}

impl Verdict<'_> {
    /// Takes away what the ACL's bound does not allow, and adds the bound's conditions.
    fn within_bound(mut self, access: &Access<'_>) -> Self {
        let Some(bound) = self.acl.bound.as_deref() else { return self };

        // Members have no rule for inheriting keys. They read the secrets that a preview inherits from.
        let path = shared_key::inherited_path(access.path).unwrap_or(access.path);
        let of_bound = decide(bound, None, &Access { path, ..*access }, &NO_SECRET);
        match of_bound.allowed() {
            Truth::Yes => {
                let bound_page = of_bound.conditions.unwrap_or_default();
                self.conditions = self.conditions.map(|page| page.or(bound_page));
            }
            Truth::Maybe => self.conditions = self.conditions.and(Err(Reason::ConditionsUnknown)),
            Truth::No => {
                self.rule = self.rule.and(Err(Reason::Lacks(self.needed)));
                self.obstacle = Some("the maker of this token may not do this");
            }
        }
        self
    }

    /// Joins the parts of the decision by the formula at the top of this file.
    pub fn allowed(&self) -> Truth {
        let conditions = match self.conditions {
            Ok(_) => Truth::Yes,
            Err(Reason::ConditionsUnknown) => Truth::Maybe,
            Err(_) => Truth::No,
        };
        self.statements.denied.negated_if(true).min(self.granted()).min(conditions)
    }

    /// Whether the access is allowed, whatever the unknown parts of the request are.
    pub fn is_allowed(&self) -> bool {
        self.allowed() == Truth::Yes
    }

    /// Whether the access may be allowed, depending on the unknown parts of the request.
    pub fn is_possible(&self) -> bool {
        self.allowed() != Truth::No
    }

    /// Whether a statement denies the access, or may deny it.
    pub fn is_denied(&self) -> bool {
        self.statements.denied != Truth::No
    }

    /// Whether a statement denies the access, whatever the unknown facts are.
    pub fn is_certainly_denied(&self) -> bool {
        self.statements.denied == Truth::Yes
    }

    /// Whether nothing but the rule's conditions is in the way.
    pub fn fails_by_conditions(&self) -> bool {
        self.conditions.is_err() && self.granted() == Truth::Yes && !self.is_denied()
    }

    /// Whether a rule or statements grant the access. Like `is_by_rule` and `by_statements`, this ignores the
    /// denials of statements and the rule's conditions.
    pub(crate) fn granted(&self) -> Truth {
        self.by_statements().max(self.is_by_rule().into())
    }

    pub fn is_by_rule(&self) -> bool {
        self.rule.is_ok()
    }

    pub fn by_statements(&self) -> Truth {
        if self.obstacle.is_some() { Truth::No } else { self.statements.allowed }
    }

    /// The policies that grant the access, by name.
    pub fn granting(&self) -> Vec<Arc<str>> {
        if self.acl.is_root() {
            return vec![name::ROOT.into()];
        }

        let sources = self.grant.map_or(&[][..], |grant| &grant.sources);
        let granting = sources.iter().filter(|source| source.capabilities.has(self.needed));
        let mut policies: Vec<_> = granting.map(|source| Arc::clone(&source.policy)).collect();
        if self.by_statements() == Truth::Yes {
            for cited in &self.statements.cited {
                if cited.applies == Truth::Yes && cited.statement.effect == Effect::Allow {
                    policies.push(cited.policy.map_or_else(|| RESOURCE_POLICY.into(), Arc::clone));
                }
            }
        }

        policies.sort_unstable();
        policies.dedup();
        policies
    }
}
