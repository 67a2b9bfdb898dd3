//! The right to resolve one key of a secret through references: `read` on `sys/shared-keys/API_PATH#KEY`.
//!
//! No route has such a path. Only a rule that names it exactly counts, so that `sys/*` opens no secret.
//!
//! The services of a preview environment have `read` on `sys/inherited-keys/API_PATH` for the folder of the
//! parent environment. With that right, a reference to any key in the folder resolves. But the reference must
//! be in the current version of a secret, and somebody with more rights must have written it.

use conclave_kernel::Operation;

use super::acl::{Acl, Grant};
use super::right::Right;
use super::verdict::Verdict;

const PREFIX: &str = "sys/shared-keys/";
const INHERITANCE_PREFIX: &str = "sys/inherited-keys/";
/// The prefixes of the rules for shared and inherited keys. The API path of a secret follows each.
pub const PREFIXES: [&str; 2] = [PREFIX, INHERITANCE_PREFIX];
/// No reference can name this key, so only the right to inherit resolves it.
pub const ANY_INHERITED: &str = "";

/// Returns the path of the rule that lets a preview inherit from the secrets at `api_path`.
pub fn inheritance_rule_path(api_path: &str) -> String {
    format!("{INHERITANCE_PREFIX}{api_path}")
}

/// Returns the API path of the secrets in the result of [`inheritance_rule_path`].
pub fn inherited_path(rule_path: &str) -> Option<&str> {
    rule_path.strip_prefix(INHERITANCE_PREFIX)
}

/// Returns the path of the rule that shares `key` of the secret at `api_path`.
pub fn rule_path(api_path: &str, key: &str) -> String {
    format!("{PREFIX}{api_path}#{key}")
}

/// Splits the result of [`rule_path`] into the API path and the key.
pub fn split(rule_path: &str) -> Option<(&str, &str)> {
    rule_path.strip_prefix(PREFIX)?.rsplit_once('#')
}

impl Acl {
    /// Returns the rule that shares the key or lets the caller inherit it, unless any rule denies the secret.
    pub fn key_share(&self, api_path: &str, key: &str) -> Option<&Grant> {
        let grant = self.named_key(api_path, key).or_else(|| self.inheritance(api_path))?;
        (!self.denies(api_path, Operation::Read)).then_some(grant)
    }

    /// Whether [`Acl::key_share`] lets the caller resolve any key of the secret.
    pub fn has_key_share(&self, api_path: &str) -> bool {
        self.key_share(api_path, ANY_INHERITED).is_some()
            || self.named_keys().any(|(path, key)| path == api_path && self.key_share(path, key).is_some())
    }

    /// Returns the rule that denies the share of a key, even by a wildcard. `share_path` is from [`rule_path`].
    pub fn key_denial(&self, share_path: &str) -> Option<&Grant> {
        self.find(share_path, Operation::Read).filter(|grant| grant.capabilities.denies())
    }

    /// Like [`Acl::key_denial`], but only if some rule names the key. A wildcard is not why a caller lacks a key
    /// that nothing shares.
    pub fn exact_key_denial(&self, api_path: &str, key: &str) -> Option<&Grant> {
        let share_path = rule_path(api_path, key);
        self.key_denial(&share_path).filter(|_| self.has_rule_for(&share_path))
    }

    /// Returns the rule that names exactly this key.
    fn named_key(&self, api_path: &str, key: &str) -> Option<&Grant> {
        let right = Right::new(Operation::Read, rule_path(api_path, key));
        let grant = self.find(&right.path, Operation::Read)?;
        let is_named =
            grant.pattern.is_exact() && grant.sources.iter().any(|source| source.path == right.path);
        (is_named && self.holds(&right)).then_some(grant)
    }

    /// Returns the rule that lets the caller inherit from the secret. A broader rule, such as `sys/*`, does not
    /// count.
    fn inheritance(&self, api_path: &str) -> Option<&Grant> {
        let right = Right::new(Operation::Read, inheritance_rule_path(api_path));
        let grant = self.find(&right.path, Operation::Read)?;
        let is_named = grant.sources.iter().any(|source| source.path.starts_with(INHERITANCE_PREFIX));
        (is_named && self.holds(&right)).then_some(grant)
    }

    /// Whether any rule lets the caller inherit keys, as the services of a preview do.
    pub fn inherits_keys(&self) -> bool {
        self.grants_near([INHERITANCE_PREFIX])
            .any(|grant| grant.sources.iter().any(|source| source.path.starts_with(INHERITANCE_PREFIX)))
    }

    /// The API path and the key of each rule that may be a [`Acl::key_share`].
    pub fn named_keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.grants_near([PREFIX]).filter_map(|grant| split(&grant.sources.first()?.path))
    }
}

impl<'a> Verdict<'a> {
    /// Like [`Acl::key_share`], but also `None` if a statement denies the secret. `self` must be the verdict
    /// on a read of `api_path`.
    pub fn key_share(&self, api_path: &str, key: &str) -> Option<&'a Grant> {
        if self.is_denied() { None } else { self.acl.key_share(api_path, key) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::testing::acl;

    const SECRET: &str = "secret/data/db";

    fn with_rule(path: &str, capability: &str) -> Acl {
        let text = format!(r#"path "{path}" {{ capabilities = ["{capability}"] }}"#);
        acl(&[text.as_str()])
    }

    #[test]
    fn only_a_shared_or_inherited_key_of_the_secret_counts_as_its_share() {
        for (path, capability, expected) in [
            (rule_path(SECRET, "password"), "read", true),
            (inheritance_rule_path("secret/data/*"), "read", true),
            (rule_path(SECRET, "password"), "deny", false),
            (rule_path("secret/data/other", "password"), "read", false),
            ("sys/*".to_owned(), "read", false),
        ] {
            assert_eq!(
                with_rule(&path, capability).has_key_share(SECRET),
                expected,
                "{capability} on {path}"
            );
        }
    }

    #[test]
    fn a_wildcard_denies_a_key_but_not_exactly() {
        let share = rule_path(SECRET, "password");
        for (path, capability, expected) in [
            (share.as_str(), "deny", (true, true)),
            ("sys/*", "deny", (true, false)),
            (share.as_str(), "read", (false, false)),
        ] {
            let rights = with_rule(path, capability);
            let found =
                (rights.key_denial(&share).is_some(), rights.exact_key_denial(SECRET, "password").is_some());
            assert_eq!(found, expected, "{capability} on {path}");
        }
    }
}
