//! All rights of a caller: joins the decision of the ACL with that of policies in IAM's language.
//!
//! Whichever denies explicitly wins. Otherwise it is enough that one of them allows.

use std::sync::Arc;

use conclave_kernel::Error;
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::operation::Operation::{Delete, List, Patch, Read, Scan, Write};

use super::acl::Acl;
use super::capability::Capability;
use super::decide::Access;
use super::explain::{ExplainedRule, Explanation};
use super::iam::{self, Effect, Profile, Question, RESOURCE_POLICY, Truth, Verdict};
use super::right::Right;

#[derive(Debug, Clone)]
pub struct Caller {
    acl: Arc<Acl>,
    profile: Profile,
    /// With the time of the request. `None`: nothing was looked up for statements, since none was expected.
    setting: Option<(Arc<CloudApis>, u64)>,
}

/// What statements say about an access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ruling {
    Denied,
    Allowed,
    /// The ACL decides.
    Silent,
}

impl From<Acl> for Caller {
    fn from(acl: Acl) -> Self {
        Self::of_acl(Arc::new(acl))
    }
}

impl Caller {
    /// Costs nothing to make. It is denied whatever a statement would have to decide.
    pub(crate) fn of_acl(acl: Arc<Acl>) -> Self {
        Self { acl, profile: Profile::default(), setting: None }
    }

    pub fn new(acl: Arc<Acl>, profile: Profile, settings: Arc<CloudApis>, now_ms: u64) -> Self {
        Self { acl, profile, setting: Some((settings, now_ms)) }
    }

    pub fn acl(&self) -> &Acl {
        &self.acl
    }

    pub fn is_root(&self) -> bool {
        self.acl.is_root()
    }

    /// Whether statements have a say about a secret, or in a mount: the caller's own, or resource policies.
    pub fn is_judged(&self, has_resource_policy: bool) -> bool {
        !self.is_root() && (has_resource_policy || self.acl.has_statements())
    }

    pub fn settings(&self) -> Option<&CloudApis> {
        self.setting.as_ref().map(|(settings, _)| &**settings)
    }

    pub fn verdict<'a>(&'a self, question: &'a Question) -> Verdict<'a> {
        match &self.setting {
            _ if self.is_root() => Verdict::default(),
            Some((_, now_ms)) if !question.resource.is_unreadable => {
                iam::evaluate(self.acl.attached(), (&self.profile, *now_ms), question)
            }
            _ => Verdict { denied: Truth::Yes, ..Verdict::default() },
        }
    }

    pub fn is_denied(&self, question: &Question) -> bool {
        self.verdict(question).denied != Truth::No
    }

    /// Whether statements allow it, whatever others and rules deny.
    pub fn is_allowed(&self, question: &Question) -> bool {
        self.verdict(question).allowed == Truth::Yes
    }

    pub fn ruling(&self, access: &Access<'_>, question: &Question) -> Ruling {
        let verdict = self.verdict(question);
        if verdict.denied != Truth::No {
            Ruling::Denied
        } else if verdict.allowed == Truth::Yes && self.obstacle(access, question).is_none() {
            Ruling::Allowed
        } else {
            Ruling::Silent
        }
    }

    /// Why statements cannot allow the access, even if they match.
    fn obstacle(&self, access: &Access<'_>, question: &Question) -> Option<&'static str> {
        let mut paths = std::iter::once(access.path).chain(question.related_paths.iter().map(String::as_str));
        if access.root_protected {
            Some("this needs sudo, which only a rule for the path can grant")
        } else if paths.any(|path| self.acl.denies(path, access.operation)) {
            Some("a rule denies this secret, which takes precedence over all statements")
        } else {
            None
        }
    }

    /// Whether statements allow the right, or may if the request meets their conditions.
    pub fn judge_statements<'a>(&'a self, right: &Right, question: &'a Question) -> Verdict<'a> {
        let mut verdict = self.verdict(question);
        if right.with_access(|access| self.obstacle(access, question)).is_some() {
            verdict.allowed = Truth::No;
            verdict.statements.retain(|cited| cited.statement.effect == Effect::Deny);
        }
        verdict
    }

    /// Whether some request can use the right. `question` is `None` if statements have no say.
    pub fn could(&self, right: &Right, question: Option<&Question>) -> bool {
        let Some(question) = question else { return self.acl.judge(right).0 };
        let verdict = self.judge_statements(right, question);
        verdict.denied != Truth::Yes
            && (verdict.allowed != Truth::No || self.acl.judge(&right.for_acl(question)).0)
    }

    /// As [`Acl::holds`].
    pub fn holds(&self, right: &Right, question: Option<&Question>) -> bool {
        let Some(question) = question else { return self.acl.holds(right) };
        match right.with_access(|access| self.ruling(access, question)) {
            Ruling::Denied => false,
            Ruling::Allowed => true,
            Ruling::Silent => self.acl.holds(&right.for_acl(question)),
        }
    }

    /// As [`Acl::require`].
    pub fn require(&self, right: &Right, question: Option<&Question>) -> Result<(), Error> {
        let Some(question) = question else { return self.acl.require(right) };
        if self.holds(right, Some(question)) {
            return Ok(());
        }
        // Only a caller who could look the secret up learns that a statement is about it.
        self.acl.require(&right.for_acl(question))?;
        let actions = question.needs.names().join(", ");
        Err(Error::refused(format!(
            "permission denied: this needs {actions} on {}, and a statement denies that",
            right.path
        )))
    }

    /// The policies that allow the access, by name.
    pub fn granting(&self, access: &Access<'_>, question: &Question) -> Vec<Arc<str>> {
        let mut policies = self.acl.granting(access);
        if self.ruling(access, question) == Ruling::Allowed {
            let cited =
                self.verdict(question).statements.into_iter().filter(|cited| cited.applies == Truth::Yes);
            policies
                .extend(cited.map(|cited| cited.policy.map_or_else(|| RESOURCE_POLICY.into(), Arc::clone)));
            policies.sort_unstable();
            policies.dedup();
        }
        policies
    }

    /// As [`Acl::explain`].
    pub fn explain(&self, access: &Access<'_>, question: Option<&Question>) -> Explanation {
        let root_protected = access.root_protected || question.is_some_and(|question| question.needs_sudo);
        let mut told = self.acl.explain(&Access { root_protected, ..*access });
        let Some((question, (_, now_ms))) = question.zip(self.setting.as_ref()) else { return told };
        let mut verdict = self.verdict(question);
        let allows = |cited: &iam::Cited<'_>| cited.statement.effect == Effect::Allow;
        if !told.allowed && !verdict.statements.iter().any(allows) {
            // The secret's policy would tell a stranger that the secret exists.
            verdict.statements.retain(|cited| cited.policy.is_some());
        }
        let hint = |effect| iam::suffix_hint(self.acl.attached(), (&self.profile, *now_ms), question, effect);
        let is_denied =
            verdict.denied != Truth::No && (told.allowed || !verdict.statements.iter().all(allows));
        let reason = match (verdict.allowed, self.obstacle(access, question)) {
            _ if is_denied && verdict.denied == Truth::Yes => {
                "a statement denies it, which takes precedence over all grants".to_owned()
            }
            _ if is_denied => {
                "a statement that denies depends on facts that are not known of this request".to_owned()
            }
            _ if told.allowed => told.reason,
            (Truth::Yes, None) => "a statement allows it".to_owned(),
            (Truth::Yes | Truth::Maybe, Some(obstacle)) => obstacle.to_owned(),
            (Truth::Maybe, None) => {
                "a statement that allows depends on facts that are not known of this request".to_owned()
            }
            (Truth::No, _) => match hint(Effect::Allow) {
                Some(hint) => hint,
                None if self.acl.has_statements() && question.resource.region.is_empty() => {
                    format!("{}, and statements allow nothing in a mount without a region", told.reason)
                }
                None if self.acl.has_statements() => format!("{}, and no statement allows it", told.reason),
                None => told.reason,
            },
        };
        told.allowed = !is_denied && (told.allowed || self.ruling(access, question) == Ruling::Allowed);
        told.reason = match hint(Effect::Deny).filter(|_| told.allowed) {
            Some(hint) => format!("{reason}. A denial has no effect: {hint}"),
            None => reason,
        };
        if told.allowed || is_denied {
            (told.would_allow, told.outranked) = (None, Vec::new());
        }
        if self.acl.has_statements() || !verdict.statements.is_empty() {
            told.actions = question.needs.names();
        }
        verdict.statements.retain(|cited| allows(cited) != is_denied);
        told.statements = verdict.statements.iter().map(ExplainedRule::from).collect();
        told
    }

    /// As [`Acl::capabilities`]. `ask` gives the question about an access.
    pub fn capabilities(
        &self,
        path: &str,
        ask: impl Fn(&Access<'_>) -> Result<Option<Question>, Error>,
    ) -> Result<Vec<&'static str>, Error> {
        let mut names = self.acl.capabilities(path);
        let is_folder = path.ends_with('/');
        for (operation, creates) in [
            (Read, false),
            (Write, true),
            (Write, false),
            (Patch, false),
            (Delete, false),
            (List, false),
            (Scan, false),
        ] {
            let name = Capability::needed(operation, creates).name();
            let right = Right { creates, ..Right::new(operation, path.trim_start_matches('/')) };
            let Some(question) = right.with_access(&ask)? else { continue };
            match right.with_access(|access| self.ruling(access, &question)) {
                Ruling::Denied => names.retain(|other| *other != name),
                Ruling::Allowed if is_folder == matches!(operation, List | Scan) => names.push(name),
                Ruling::Allowed | Ruling::Silent => {}
            }
        }
        let deny = Capability::Deny.name();
        names.retain(|name| *name != deny);
        names.sort_unstable();
        names.dedup();
        Ok(if names.is_empty() { vec![deny] } else { names })
    }
}
