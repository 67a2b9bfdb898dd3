//! Authorization. The only place that makes a [`Permit`], without which no effect can be planned
//! (I3).
//!
//! It decides by what the credential has proven and never by what a request says of itself;
//! whatever is not plainly allowed is denied. `node/docs/guides/policies.md` has the rules. The way of a
//! policy:
//!
//! text -> [`Policy::parse`] -> (with the caller's other policies and identity) [`Acl::compile`] ->
//! [`authorize`].
//!
//! A policy is stored as its text. What is parsed depends on the text alone and may be kept by the
//! record's revision; what is compiled depends on all policies of a caller and on the caller's
//! entity and groups, and may be kept as long as none of these records changed, until
//! [`Acl::expires_ms`].
//!
//! Policies in IAM's language ([`iam`]) are only about key-value secrets. There, [`Caller`] decides in place of the ACL alone.

pub mod acl;
pub mod api;
pub mod builtin;
mod caller;
pub mod capability;
mod constraint;
mod decide;
mod document;
pub mod explain;
mod format;
pub mod iam;
pub mod lint;
pub mod name;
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
pub mod store;
pub mod template;
pub mod terms;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};

pub use acl::{Acl, CALLER_RULES_MAX, Grant, Named, Source};
pub use caller::{Caller, Ruling};
pub use capability::{Capabilities, Capability};
use conclave_kernel::{Error, Operation};
pub use decide::{Access, Allowed, Denial, Reason};
pub use document::{DOCUMENT_BYTES_MAX, DocumentError};
pub use explain::Explanation;
pub use format::format;
pub use parse::{Policy, RULES_MAX, Rule};
pub use pattern::{Pattern, Segment};
pub use right::Right;
pub use template::Subject;

/// A caller whose credential was checked against the current view.
#[derive(Debug, Clone)]
pub struct Identity {
    acl: Arc<Acl>,
}

impl Identity {
    /// The holder of a root token, proven by [`crate::token`].
    pub(crate) fn root() -> Self {
        static ROOT: LazyLock<Arc<Acl>> = LazyLock::new(|| Arc::new(Acl::root()));
        Self { acl: ROOT.clone() }
    }

    /// The holder of a token with these policies. Only code that has checked the token may say so,
    /// hence not for outsiders.
    pub(crate) fn holding(acl: Arc<Acl>) -> Self {
        Self { acl }
    }

    pub fn is_root(&self) -> bool {
        self.acl.is_root()
    }

    /// The rights of the caller: for answers about rights, which allow nothing.
    pub fn acl(&self) -> &Acl {
        &self.acl
    }

    pub fn shared_acl(&self) -> Arc<Acl> {
        Arc::clone(&self.acl)
    }

    /// The caller, for a request about which no statement has a say.
    pub fn plain_caller(&self) -> Caller {
        Caller::of_acl(self.shared_acl())
    }

    /// Decides what can be decided before the body is read: that of an unauthorized request is not
    /// worth reading. It permits nothing yet.
    ///
    /// # Errors
    /// [`Error::Denied`]: [`authorize`] would deny it whatever the parameters are.
    pub fn screen(&self, access: &Access<'_>) -> Result<(), Error> {
        self.acl.screen(access).map(drop).map_err(|_| Error::Denied)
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

/// Decides whether `identity` may do what `access` says. Root may do everything.
///
/// # Errors
/// [`Error::Denied`], without a reason: for callers who may know it there is [`Acl::decide`].
pub fn authorize(identity: &Identity, access: &Access<'_>) -> Result<Permit, Error> {
    match identity.acl.decide(access) {
        Ok(Allowed { page }) => Ok(Permit { operation: access.operation, page, by_statements: false }),
        Err(_) => Err(Error::Denied),
    }
}

/// As [`authorize`], for a request about which statements have a say. `caller` is that of `identity`.
///
/// # Errors
/// [`Error::Denied`].
pub fn authorize_with_statements(
    identity: &Identity,
    access: &Access<'_>,
    (caller, question): (&Caller, &iam::Question),
) -> Result<Permit, Error> {
    let by_acl = || {
        authorize(
            identity,
            &Access { root_protected: access.root_protected || question.needs_sudo, ..*access },
        )
    };
    match caller.ruling(access, question) {
        _ if !std::ptr::eq(caller.acl(), identity.acl()) => Err(Error::Denied),
        Ruling::Denied => Err(Error::Denied),
        Ruling::Silent => by_acl(),
        Ruling::Allowed => {
            let page = by_acl().ok().and_then(|permit| permit.page);
            Ok(Permit { operation: access.operation, page, by_statements: true })
        }
    }
}
