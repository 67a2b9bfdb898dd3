//! Policies and requests for tests.

use std::sync::Arc;

use conclave_kernel::Operation;

use super::access::{Access, Reason};
use super::acl::{Acl, Named};
use super::parse::Policy;
use super::scope::NO_SECRET;
use super::template::Subject;
use super::verdict;

/// Spellings that were taken for `root` somewhere, or could be: CVE-2025-5999 and CVE-2025-64761.
pub const SPELLINGS_OF_ROOT: [&str; 13] = [
    "root",
    "Root",
    "rooT",
    "ROOT ",
    " root",
    "root\t",
    "root\0",
    "\u{a0}root",
    "ro\u{200b}ot",
    "r\u{f3}ot",
    "\u{ff52}oot",
    "root,",
    "a, Root",
];

/// A request without parameters, for a route that needs no `sudo`.
pub fn access(operation: Operation, path: &str) -> Access<'_> {
    Access::new(operation, path)
}

impl Acl {
    /// The verdict at a path that is no secret: the page size, or why the request is refused.
    pub fn decide<'a>(&'a self, access: &Access<'a>) -> Result<Option<u64>, Reason<'a>> {
        let verdict = verdict::decide(self, None, access, &NO_SECRET);
        let result = verdict.rule.and(verdict.conditions);
        assert_eq!(result.is_ok(), verdict.is_allowed());
        result
    }
}

#[track_caller]
pub fn policy(text: &str) -> Policy {
    Policy::parse(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Policies named p0, p1 and so on.
#[track_caller]
pub fn named(texts: &[&str]) -> Vec<Named> {
    let name = |(number, text): (usize, &&str)| Named {
        name: format!("p{number}").into(),
        policy: Arc::new(policy(text)),
        expires_ms: None,
    };
    texts.iter().enumerate().map(name).collect()
}

/// The rights that they grant together to a caller without an entity.
#[track_caller]
pub fn acl(texts: &[&str]) -> Acl {
    Acl::compile(&named(texts), &Subject::default(), 0).expect("they are within bounds")
}

/// A permit for a request.
pub fn permit(operation: Operation) -> super::Permit {
    super::authorize(&super::Identity::root(), &access(operation, "x")).unwrap()
}
