//! The right to resolve one key of a secret through references: `read` on `sys/shared-keys/API_PATH#KEY`.
//!
//! No route has such a path. Only a rule that names it exactly counts, so that `sys/*` opens no secret.

use conclave_kernel::Operation;

use super::acl::{Acl, Grant};
use super::right::Right;
use super::verdict::Verdict;

const PREFIX: &str = "sys/shared-keys/";

/// Returns the path of the rule that shares `key` of the secret at `api_path`.
pub fn rule_path(api_path: &str, key: &str) -> String {
    format!("{PREFIX}{api_path}#{key}")
}

/// Splits the result of [`rule_path`] into the API path and the key.
pub fn split(rule_path: &str) -> Option<(&str, &str)> {
    rule_path.strip_prefix(PREFIX)?.rsplit_once('#')
}

impl Acl {
    /// Returns the rule that shares the key, unless any rule denies the secret.
    pub fn key_share(&self, api_path: &str, key: &str) -> Option<&Grant> {
        let right = Right::new(Operation::Read, rule_path(api_path, key));
        let grant = self.find(&right.path, Operation::Read)?;
        let is_named =
            grant.pattern.is_exact() && grant.sources.iter().any(|source| source.path == right.path);
        (is_named && self.holds(&right) && !self.denies(api_path, Operation::Read)).then_some(grant)
    }

    /// The API path and the key of each rule that may be a [`Acl::key_share`].
    pub fn named_keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.grants().iter().filter_map(|grant| split(&grant.sources.first()?.path))
    }
}

impl<'a> Verdict<'a> {
    /// Like [`Acl::key_share`], but also `None` if a statement denies the secret. `self` must be the verdict
    /// on a read of `api_path`.
    pub fn key_share(&self, api_path: &str, key: &str) -> Option<&'a Grant> {
        self.acl.key_share(api_path, key).filter(|_| !self.is_denied())
    }
}
