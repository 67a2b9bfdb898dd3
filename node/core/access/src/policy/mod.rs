//! Authorization. The only place that makes a [`Permit`], without which no effect can be planned
//! (I3).
//!
//! It decides by what the credential has proven and never by what a request says of itself;
//! whatever is not plainly allowed is denied. `node/docs/guides/policies.md` has the rules. The way of a
//! policy:
//!
//! text -> [`Policy::parse`] -> (with the caller's other policies and identity) [`Acl::compile`] ->
//! (with the [`Scope`] of the path) [`Caller::decide`] -> [`Identity::permit`].
//!
//! A policy is stored as its text. What is parsed depends on the text alone and may be kept by the
//! record's revision; what is compiled depends on all policies of a caller and on the caller's
//! entity and groups, and may be kept as long as none of these records changed, until
//! [`Acl::expires_ms`].
//!
//! Policies in IAM's language ([`iam`]) are only about key-value secrets. A [`Verdict`] joins both languages.

mod access;
pub mod acl;
pub mod api;
pub mod builtin;
mod caller;
pub mod capability;
mod constraint;
mod document;
pub mod explain;
mod format;
pub mod iam;
pub mod lint;
pub mod name;
pub mod objects;
mod own_routes;
mod parse;
pub mod password;
pub mod password_api;
mod pattern;
mod print;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod reference;
mod report;
mod right;
mod scope;
pub mod shared_key;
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
use conclave_kernel::{Error, Operation};
pub use document::{DOCUMENT_BYTES_MAX, DocumentError};
pub use explain::Explanation;
pub use format::format;
pub use own_routes::OwnRoute;
pub use parse::{Policy, RULES_MAX, Rule};
pub use pattern::{Pattern, Segment};
pub use right::Right;
pub use scope::Scope;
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

    /// The holder of a token with these policies. Only code that has checked the token may say so,
    /// hence not for outsiders.
    pub(crate) fn holding(acl: Arc<Acl>) -> Self {
        Self { caller: Caller::of_acl(acl) }
    }

    pub fn is_root(&self) -> bool {
        self.caller.is_root()
    }

    /// The rights of the caller: for answers about rights, which allow nothing.
    pub fn acl(&self) -> &Acl {
        &self.caller.acl
    }

    pub fn shared_acl(&self) -> Arc<Acl> {
        Arc::clone(&self.caller.acl)
    }

    /// The caller, for a request about which no statement has a say.
    pub fn plain_caller(&self) -> &Caller {
        &self.caller
    }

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

    /// Names that a page of a list has, in place of what the request asked for; `None`: policies
    /// set no limit.
    pub fn page(&self) -> Option<u64> {
        self.page
    }

    /// Whether statements in IAM's language allow it, whatever the ACL grants.
    pub fn is_by_statements(&self) -> bool {
        self.by_statements
    }
}

/// Permits a request to a built-in path, such as `sys/`. Others need their [`Scope`], so here only root may make them.
///
/// # Errors
/// [`Error::Denied`].
pub fn authorize(identity: &Identity, access: &Access<'_>) -> Result<Permit, Error> {
    identity.permit(&identity.caller.decide(access, &Scope::default()))
}
