//! Policies in the language of AWS's IAM, for callers and for secrets. `node/docs/guides/iam-policies.md` has the rules.
//!
//! text -> [`Document::parse`] -> (with a [`Question`] and the caller's [`Profile`]) an [`Evaluation`], which
//! is one part of a [`Verdict`](super::Verdict).
//!
//! A request to an API other than AWS's lacks some of the facts that a statement can test. So a statement
//! applies, does not apply, or may apply. A `Deny` that may apply takes effect, but an `Allow` that only may
//! apply does not.

mod action;
pub(crate) mod binding;
mod condition;
mod document;
mod evaluate;
mod foreign;
mod key;
mod lint;
mod principal;
mod question;
#[cfg(test)]
mod tests;
mod text;
mod truth;

pub use self::action::{Action, Actions};
pub use self::binding::Bindings;
pub use self::document::{Attachment, Document, Effect, Statement};
pub use self::evaluate::{Attached, Cited, Evaluation, RESOURCE_POLICY, evaluate};
pub use self::key::Parameter;
pub use self::lint::{Finding, suffix_hint};
pub use self::principal::{Origin, Profile};
pub use self::question::{Asker, Facts, Question, Resource};
pub use self::truth::Truth;
