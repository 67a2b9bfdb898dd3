//! Authorization. The only place that makes a [`Permit`], without which no effect can be planned
//! (I3).
//!
//! Decisions depend on what the credential has proven, never on what a request claims. Whatever is not
//! plainly allowed is denied. `node/docs/guides/policies.md` has the rules. A policy passes through these
//! steps:
//!
//! text -> [`Policy::parse`] -> (with the caller's other policies and identity) [`Acl::compile`] ->
//! (with the [`Scope`] of the path) [`Caller::decide`] -> [`Identity::permit`].
//!
//! A policy is stored as its text. The parsed policy depends on the text alone, and may be cached by the
//! record's revision. The compiled ACL depends on all policies of a caller and on the caller's entity and
//! groups. It may be cached while none of these records changes, until [`Acl::expires_ms`].
//!
//! Policies in IAM's language ([`iam`]) are only about key-value secrets. A [`Verdict`] joins both languages.
//!
//! A first check (`Identity::screen`) runs before a request's body is read. Rules see a path both as it was
//! sent and as it is stored (`Access::canonical_path`). A rule that denies matches every spelling
//! (`Pattern::canonical`), because its name may come from a template. It also matches the present paths of the
//! secrets that it names in another way (`spellings.rs`), so a policy that denies depends on the mount table too.
//!
//! A rule or policy with an `expiration` stops existing at that time. A write that was allowed just before
//! may still be committed while it waits for a leader, which is 5 seconds at most by default.

mod access;
pub mod acl;
pub mod api;
pub mod builtin;
mod caller;
pub mod capability;
mod compiled;
mod constraint;
mod difference;
mod document;
pub mod explain;
mod format;
mod grant;
pub mod iam;
pub mod lint;
pub mod name;
pub mod objects;
mod own_routes;
mod parse;
pub mod password;
pub mod password_api;
mod path_set;
mod pattern;
mod print;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod reference;
mod report;
mod right;
mod rule_index;
mod scope;
pub mod shared_key;
mod spellings;
pub mod store;
pub mod template;
pub mod terms;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod verdict;

use std::sync::{Arc, LazyLock};

pub use access::{Access, NO_PARAMETERS, Reason};
pub use acl::{Acl, CALLER_RULES_MAX, Grant, Named, Source};
pub use caller::Caller;
pub use capability::{Capabilities, Capability};
pub(crate) use compiled::CompiledPolicy;
use conclave_kernel::{Error, Operation};
pub(crate) use difference::Difference;
pub use document::{DOCUMENT_BYTES_MAX, DocumentError};
pub use explain::Explanation;
pub use format::format;
pub use own_routes::OwnRoute;
pub use parse::{Policy, RULES_MAX, Rule};
pub(crate) use path_set::PathSet;
pub use pattern::{Pattern, Segment};
pub use right::Right;
pub(crate) use rule_index::RuleIndex;
pub use scope::Scope;
pub use spellings::KV_FOLDERS;
pub(crate) use spellings::present_spellings;
pub use template::Subject;
pub use verdict::Verdict;

/// A caller whose credential was checked against the current view.
#[derive(Debug, Clone)]
pub struct Identity {
    caller: Caller,
}

impl Identity {
    /// The holder of a root token, proven by [`crate::token`].
    pub(crate) fn root() -> Self {
        static ROOT: LazyLock<Arc<Acl>> = LazyLock::new(|| Arc::new(Acl::root()));
        Self::holding(ROOT.clone())
    }

    /// Creates the identity of a token's holder with these rights. Only code that has checked the token may
    /// call this, so it is private to the crate.
    pub(crate) fn holding(acl: Arc<Acl>) -> Self {
        Self { caller: Caller::of_acl(acl) }
    }

    pub fn is_root(&self) -> bool {
        self.caller.is_root()
    }

    /// Returns the caller's ACL, for reports about rights. It gives no permit by itself.
    pub fn acl(&self) -> &Acl {
        &self.caller.acl
    }

    pub fn shared_acl(&self) -> Arc<Acl> {
        Arc::clone(&self.caller.acl)
    }

    /// Returns the caller without the facts that statements need, for requests to which no statement applies.
    pub fn plain_caller(&self) -> &Caller {
        &self.caller
    }

    /// Issues the permit for a verdict that allows this caller's request.
    ///
    /// # Errors
    /// [`Error::Denied`], without a reason: the verdict does not allow the request, or is about another caller.
    pub fn permit(&self, verdict: &Verdict<'_>) -> Result<Permit, Error> {
        match verdict.conditions {
            Ok(page) if verdict.is_allowed() && std::ptr::eq(verdict.acl, self.acl()) => Ok(Permit {
                operation: verdict.operation,
                page,
                by_statements: verdict.by_statements() == iam::Truth::Yes,
            }),
            _ => Err(Error::Denied),
        }
    }
}

/// Proof that a caller was allowed this operation. Its fields are private: only this module makes one.
#[derive(Debug)]
pub struct Permit {
    operation: Operation,
    page: Option<u64>,
    by_statements: bool,
}

impl Permit {
    pub fn operation(&self) -> Operation {
        self.operation
    }

    /// Returns the page size of a list, which replaces the size that the request asked for; `None`: policies
    /// set no limit.
    pub fn page(&self) -> Option<u64> {
        self.page
    }

    /// Whether statements in IAM's language allow the request, whatever the ACL grants.
    pub fn is_by_statements(&self) -> bool {
        self.by_statements
    }
}

/// Permits a request to a built-in path, such as `sys/`. Other paths need their [`Scope`], so this function
/// permits them only to root.
///
/// # Errors
/// [`Error::Denied`].
pub fn authorize(identity: &Identity, access: &Access<'_>) -> Result<Permit, Error> {
    identity.permit(&identity.caller.decide(access, &Scope::default()))
}
