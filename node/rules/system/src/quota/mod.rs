//! Rate limits: how many requests a client may send to a path per interval. Rules are replicated;
//! each node counts the requests that it receives.
//!
//! Of all rules that match a path, only the most specific one applies, as in Vault. In a renamed folder, each name
//! of the path can add a rule. Lease-count quotas: [`conclave_kernel::lease::quota`].
//!
//! Below `auth/`, case is ignored. A read through a reference counts only at the path that was asked for.

pub mod api;
pub mod lease_api;
mod moved;
pub mod references;

use std::cell::OnceCell;
use std::cmp::Reverse;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, ResolvedPath, View, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

pub use self::moved::plan_move;

/// Maximum number of rules of a cluster. Each request is checked against them.
const RULES_MAX: usize = 1_000;
/// Maximum number of exempt paths.
const EXEMPT_PATHS_MAX: usize = 1_000;
/// Requests below this path are never limited: an operator who has set a limit too low must be able to undo it.
/// OpenBao limits these requests too, so an operator there can lock out everyone, themselves included.
const NEVER_REFUSED: &str = "sys/quotas/";
/// The paths that are exempt by default: those for monitoring and unsealing a cluster.
const EXEMPT_PATHS: [&str; 7] = [
    "sys/generate-recovery-token/attempt",
    "sys/generate-recovery-token/update",
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/health",
    "sys/seal-status",
    "sys/unseal",
];

/// A rate limit quota.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rule {
    pub name: String,
    /// The paths that the rule covers. An empty path covers all, one that ends in a slash covers everything
    /// below it, and one that ends in `*` covers all paths with that prefix. Any other covers only itself.
    pub path: String,
    /// Limits the rule to logins with this role at the mount. If empty, the rule covers all requests.
    #[serde(default)]
    pub role: String,
    /// The number of requests that are allowed in an interval. Always above 0.
    pub rate: f64,
    pub interval_s: u64,
    /// How long a client that exceeds the limit is blocked, in seconds. With 0, it is refused only until the
    /// limit allows the next request.
    pub block_interval_s: u64,
}

impl Rule {
    /// Requests that a client may send at once, rounded up.
    pub fn burst(&self) -> u32 {
        self.rate.ceil().clamp(1.0, f64::from(u32::MAX)) as u32
    }

    fn fits(&self, path: &str) -> bool {
        match self.path.strip_suffix('*') {
            Some(beginning) => begins_with(path, beginning),
            None if self.path.is_empty() => true,
            None if self.path.ends_with('/') => begins_with(path, &self.path),
            None => {
                let path = path.trim_end_matches('/');
                path.len() == self.path.len() && begins_with(path, &self.path)
            }
        }
    }

    /// Rules for a role come first. Then exact paths precede prefixes, prefixes precede mounts, and longer
    /// paths precede shorter ones.
    fn precedence(&self) -> (bool, u8, Reverse<usize>) {
        let class = match self.path.chars().last() {
            None => 3,
            Some('/') => 2,
            Some('*') => 1,
            Some(_) => 0,
        };
        (self.role.is_empty(), class, Reverse(self.path.len()))
    }
}

/// Whether `path` has this prefix. Below `auth/`, case is ignored: names of users and roles are not
/// case-sensitive, so another spelling is the same caller.
fn begins_with(path: &str, beginning: &str) -> bool {
    let Some(head) = path.as_bytes().get(..beginning.len()) else { return false };
    if path.starts_with("auth/") {
        head.eq_ignore_ascii_case(beginning.as_bytes())
    } else {
        head == beginning.as_bytes()
    }
}

/// All rules, and their common settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Quotas {
    rules: Vec<Rule>,
    exempt_paths: Vec<String>,
    /// Whether responses have headers with the remaining requests.
    pub with_headers: bool,
    /// Whether refused requests are recorded in the audit log too.
    pub with_audit: bool,
}

impl Default for Quotas {
    fn default() -> Self {
        let exempt_paths = EXEMPT_PATHS.map(str::to_owned).to_vec();
        Self { rules: Vec::new(), exempt_paths, with_headers: false, with_audit: false }
    }
}

impl Quotas {
    /// Loads all rules, with the revision of their record, which is 0 if there never was a rule.
    pub fn load(view: &dyn View, barrier: &Barrier) -> Result<(Self, u64), Error> {
        let stored = stored::load(view, barrier, &record_key(), 0)?;
        Ok(stored.map_or_else(Default::default, |stored| (stored.value, stored.revision)))
    }

    /// Returns the positions in [`Quotas::rules`] of the rules that count a request to `path`. There are
    /// several only if rules name a renamed folder by different names. `role_of` gives the role that the
    /// request would log in with, and is called only if a rule depends on it.
    pub fn rules_for(&self, path: &ResolvedPath<'_>, role_of: impl Fn() -> Option<String>) -> Vec<usize> {
        let Some(names) = path.names() else {
            return Vec::from_iter(self.rule_for(path.present(), role_of).map(|(position, _)| position));
        };
        if names.iter().any(|name| self.is_exempt(name)) {
            return Vec::new();
        }

        // A path with several names is never that of a login, so no rule for a role applies.
        let most_specific = |name: &str| self.rule_for(name, || None).map(|(position, _)| position);
        Vec::from_iter(names.applying_rules(most_specific, |position, name| self.rules[position].fits(name)))
    }

    /// Returns the most specific rule for one name of a path, with its position.
    fn rule_for(&self, path: &str, role_of: impl Fn() -> Option<String>) -> Option<(usize, &Rule)> {
        if path.starts_with(NEVER_REFUSED) || self.is_exempt(path) {
            return None;
        }

        let role = OnceCell::new();
        let fits_role = |rule: &Rule| {
            rule.role.is_empty() || role.get_or_init(&role_of).as_deref() == Some(rule.role.as_str())
        };
        self.rules.iter().enumerate().find(|(_, rule)| rule.fits(path) && fits_role(rule))
    }

    /// Whether the rule for a request may depend on the role of a login.
    pub fn depend_on_role(&self, path: &str) -> bool {
        self.rules.iter().any(|rule| !rule.role.is_empty() && rule.fits(path))
    }

    /// Returns the rules in the order of their precedence.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    fn is_exempt(&self, path: &str) -> bool {
        self.exempt_paths.iter().any(|exempt| match exempt.strip_suffix('*') {
            Some(beginning) => path.starts_with(beginning),
            None => exempt == path,
        })
    }

    fn named(&self, name: &str) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.name == name)
    }

    fn insert(&mut self, rule: Rule) -> Result<(), Error> {
        self.rules.retain(|other| other.name != rule.name);
        if let Some(twin) = self.rules.iter().find(|other| other.path == rule.path && other.role == rule.role)
        {
            let name = &twin.name;
            let message = format!("quota rule with similar properties exists under the name {name:?}");
            return Err(Error::invalid(message));
        }
        if self.rules.len() >= RULES_MAX {
            return Err(Error::invalid(format!("a cluster has at most {RULES_MAX} quota rules")));
        }

        self.rules.push(rule);
        self.rules.sort_by_key(Rule::precedence);
        Ok(())
    }

    fn plan_save(&self, ctx: &mut Context<'_>, revision: u64) -> Result<Txn, Error> {
        let key = record_key();
        let mut txn = Txn::default();
        txn.require(key.clone(), revision);
        stored::put(ctx, &mut txn, &key, "quotas", self, 0)?;
        Ok(txn)
    }
}

/// The key of the record with all rules: its revision changes with them.
pub fn record_key() -> Vec<u8> {
    plain_key(Kind::Quotas)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quotas(paths: &[&str]) -> Quotas {
        let mut quotas = Quotas::default();
        for path in paths {
            let rule = Rule {
                name: format!("for {path}"),
                path: (*path).to_owned(),
                role: String::new(),
                rate: 1.0,
                interval_s: 1,
                block_interval_s: 0,
            };
            quotas.insert(rule).unwrap();
        }
        quotas
    }

    #[test]
    fn the_most_specific_rule_counts_and_no_other() {
        let quotas =
            quotas(&["", "secret/", "secret/data/*", "secret/data/a*", "secret/data/app", "auth/token/"]);
        for (path, rule) in [
            ("secret/data/app", "secret/data/app"),
            ("secret/data/apple", "secret/data/a*"),
            ("secret/data/b", "secret/data/*"),
            ("secret/metadata/app", "secret/"),
            ("auth/token/create", "auth/token/"),
            ("secretive/data/app", ""),
            ("sys/mounts", ""),
        ] {
            assert_eq!(quotas.rule_for(path, || None).unwrap().1.path, rule, "{path}");
        }
    }

    #[test]
    fn no_spelling_of_a_name_leads_past_a_rule_for_its_login() {
        let quotas = quotas(&["", "auth/userpass/login/ann", "secret/data/app"]);
        for (path, rule) in [
            ("auth/userpass/login/ANN", "auth/userpass/login/ann"),
            ("auth/userpass/login/anna", ""),
            ("auth/userpass/login/\u{e4}nn", ""),
            ("secret/data/APP", ""),
        ] {
            assert_eq!(quotas.rule_for(path, || None).unwrap().1.path, rule, "{path}");
        }
    }

    #[test]
    fn what_opens_the_cluster_and_what_undoes_a_limit_is_spared() {
        let quotas = quotas(&["", "sys/quotas/rate-limit/x"]);
        for spared in ["sys/health", "sys/unseal", "sys/quotas/config", "sys/quotas/rate-limit/x"] {
            assert_eq!(quotas.rule_for(spared, || None), None, "{spared}");
        }
        assert!(quotas.rule_for("sys/healthy", || None).is_some());
    }

    #[test]
    fn a_rule_for_a_role_counts_before_all_others_and_for_its_logins_only() {
        let mut quotas = quotas(&["", "auth/approle/", "auth/approle/login"]);
        let role = Rule { name: "r".to_owned(), role: "ci".to_owned(), ..quotas.rules[1].clone() };
        quotas.insert(role).unwrap();
        let rule_for = |path, role: Option<&str>| {
            let (_, rule) = quotas.rule_for(path, || role.map(str::to_owned)).unwrap();
            (rule.path.as_str(), rule.role.as_str())
        };
        assert_eq!(rule_for("auth/approle/login", Some("ci")), ("auth/approle/", "ci"));
        assert_eq!(rule_for("auth/approle/login", Some("other")), ("auth/approle/login", ""));
        assert_eq!(rule_for("auth/approle/login", None), ("auth/approle/login", ""));
        assert_eq!(rule_for("auth/other/login", Some("ci")), ("", ""));
    }

    #[test]
    fn nobody_asks_for_a_role_unless_a_rule_depends_on_it() {
        let quotas = quotas(&["", "auth/approle/"]);
        assert!(quotas.rule_for("auth/approle/login", || panic!("asked")).is_some());
    }

    #[test]
    fn a_part_of_a_request_counts_as_one() {
        let burst = |rate| Rule { rate, ..quotas(&[""]).rules[0].clone() }.burst();
        assert_eq!((burst(0.1), burst(1.5), burst(100.0), burst(1e300)), (1, 2, 100, u32::MAX));
    }
}
