//! Compiles all policies of one caller into an ACL, which finds the one rule that decides about a path.
//!
//! A rule without wildcards for exactly this path decides. Otherwise the matching patterns are compared, and
//! the first of these criteria that differs picks the winner: its first wildcard comes later; it has no `*`
//! at the end; it has fewer `+`; it is longer; its bytes are greater.
//!
//! A pattern's *head* is its literal text before the first wildcard. Patterns are stored by head, in byte
//! order. The heads that a path begins with are visited from the longest to the shortest, each linking to the
//! next. The same pattern in several policies becomes one rule that unites them.

use std::collections::HashMap;
use std::sync::Arc;

use conclave_kernel::{Error, Operation};

use super::access::Access;
use super::capability::{Capabilities, Capability};
use super::constraint::Constraints;
use super::iam::Attached;
use super::name::ROOT;
use super::own_routes::OwnRoute;
use super::parse::{Policy, Rule};
use super::pattern::{self, Pattern};
use super::template::Subject;

/// Maximum number of policies of one caller.
pub const POLICIES_MAX: usize = 1_000;
/// Maximum number of rules of one caller, over all policies.
pub const CALLER_RULES_MAX: usize = 50_000;

/// A parsed policy with its name and expiry: the input of compilation.
#[derive(Debug, Clone)]
pub struct Named {
    pub name: Arc<str>,
    pub policy: Arc<Policy>,
    /// When the whole policy expires, in Unix milliseconds of the cluster's time.
    pub expires_ms: Option<u64>,
}

/// The rights of a caller.
#[derive(Debug, Default)]
pub struct Acl {
    is_root: bool,
    grants: Vec<Grant>,
    /// Indexes into `grants`, by the paths of patterns without wildcards.
    exact: HashMap<Box<str>, u32>,
    /// The heads of the patterns with wildcards, in byte order.
    heads: Vec<Head>,
    /// The rules that have no effect because a template has no value, for explanations.
    void: Vec<Source>,
    /// The policies in IAM's language.
    attached: Vec<Attached>,
    expires_ms: Option<u64>,
}

/// The literal beginning of patterns with wildcards.
#[derive(Debug)]
struct Head {
    text: Box<str>,
    /// The index of the longest other head that this one begins with.
    shorter: Option<u32>,
    /// Indexes of the grants whose patterns have this head, by descending priority.
    grants: Vec<u32>,
}

/// The rights that all policies together grant for one pattern.
#[derive(Debug)]
pub struct Grant {
    pub pattern: Pattern,
    pub capabilities: Capabilities,
    pub constraints: Constraints,
    pub sources: Vec<Source>,
    /// The paths to which the grant is confined: see [`Policy::only_paths`].
    pub only_paths: Option<Arc<[Pattern]>>,
}

/// A rule of a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub policy: Arc<str>,
    /// The rule's path as written, with its templates.
    pub path: String,
    /// The line of the rule; 0: it is not known.
    pub line: u32,
    pub capabilities: Capabilities,
    pub comment: Option<String>,
}

impl Grant {
    /// Whether `is_meant` holds for any pattern to which the grant is confined. True for a grant that is not
    /// confined.
    pub(super) fn extends_to(&self, is_meant: impl Fn(&Pattern) -> bool) -> bool {
        self.only_paths.as_ref().is_none_or(|only| only.iter().any(is_meant))
    }

    fn add_rights(&mut self, capabilities: Capabilities, constraints: &Constraints) {
        self.capabilities = self.capabilities.united(capabilities);
        if self.capabilities.denies() {
            self.constraints = Constraints::default();
        } else {
            self.constraints.merge(constraints);
        }
    }

    /// Whether this grant decides about a path that `other` matches too.
    pub(crate) fn outranks(&self, other: &Self) -> bool {
        let rank = |pattern: &Pattern| (pattern.is_exact(), pattern.head().len(), priority(pattern));
        rank(&self.pattern) > rank(&other.pattern)
    }
}

impl Acl {
    /// Returns the ACL of root, which allows everything.
    pub fn root() -> Self {
        Self { is_root: true, ..Self::default() }
    }

    /// Compiles the policies of a caller, as of `now_ms`. Use it until [`Self::expires_ms`], and
    /// while the policies and the subject are those that it was made from.
    ///
    /// # Errors
    /// [`Error::Invalid`]: `root` is combined with others, or there are more policies or rules than
    /// one caller may have.
    pub fn compile(policies: &[Named], subject: &Subject, now_ms: u64) -> Result<Self, Error> {
        let is_root = policies.iter().any(|named| *named.name == *ROOT);
        if is_root {
            return if policies.len() == 1 {
                Ok(Self::root())
            } else {
                Err(Error::invalid("the root policy cannot be combined with other policies"))
            };
        }
        if policies.len() > POLICIES_MAX {
            return Err(Error::invalid(format!("a caller has at most {POLICIES_MAX} policies")));
        }

        let mut compiler = Compiler { acl: Self::default(), known: HashMap::new(), rules: 0 };
        for named in policies {
            compiler.add(named, subject, now_ms)?;
        }
        Ok(compiler.finish())
    }

    pub fn is_root(&self) -> bool {
        self.is_root
    }

    /// Returns when the first rule expires, in Unix milliseconds of the cluster's time. The ACL must then be
    /// compiled again.
    pub fn expires_ms(&self) -> Option<u64> {
        self.expires_ms
    }

    /// All grants, one for each pattern, in arbitrary order.
    pub fn grants(&self) -> &[Grant] {
        &self.grants
    }

    /// Rules that grant nothing to this caller, because a template in them has no value that could be used.
    pub fn void(&self) -> &[Source] {
        &self.void
    }

    pub fn attached(&self) -> &[Attached] {
        &self.attached
    }

    pub fn has_statements(&self) -> bool {
        !self.attached.is_empty()
    }

    /// Whether any rule denies `path`. A denial that a more specific rule outranks counts too, because that
    /// rule makes an exception only for what it grants itself.
    pub fn denies(&self, path: &str, operation: Operation) -> bool {
        let mut matching = self.find(path, operation).into_iter().chain(self.matching(path));
        matching.any(|grant| grant.capabilities.denies())
    }

    /// Returns the rule that decides about `access`. If the path's names are stored in another spelling than
    /// they were sent in, the more specific of the rules for both spellings decides, so that no spelling
    /// bypasses a rule.
    pub fn deciding(&self, access: &Access<'_>) -> Option<&Grant> {
        let canonical = access.canonical_path.and_then(|path| self.find(path, access.operation));
        let grant = foremost(canonical, self.find(access.path, access.operation))?;
        Some(self.restriction(access, grant).unwrap_or(grant))
    }

    /// Returns the rule that overrides `grant` for one of Conclave's own routes, if there is one. That is a
    /// rule for a counterpart of the route which denies, or which withholds a change that `grant` would allow
    /// at the counterpart.
    pub(super) fn restriction(&self, access: &Access<'_>, grant: &Grant) -> Option<&Grant> {
        // A rule without wildcards names its route.
        if grant.pattern.is_exact() {
            return None;
        }

        let built_in = if access.own_route.is_none() { OwnRoute::built_in(access.path) } else { None };
        let route =
            access.own_route.or(built_in.as_ref()).filter(|route| !route.is_named_by(&grant.pattern))?;

        route.counterparts.iter().find_map(|path| {
            let rule =
                self.find(path, if path.ends_with('/') { Operation::List } else { Operation::Read })?;
            let takes_away = access.operation.changes()
                && !rule.capabilities.has(access.needed())
                && grant.pattern.matches(path);
            (rule.capabilities.denies() || takes_away).then_some(rule)
        })
    }

    /// Returns the rule that decides about `path`. For lists, the path with a trailing slash is looked up
    /// first, and then the path without: a caller who may list `a/b` may list `a/b/`, unless a rule for the
    /// latter says otherwise.
    pub fn find(&self, path: &str, operation: Operation) -> Option<&Grant> {
        if !matches!(operation, Operation::List | Operation::Scan) {
            return match path.strip_suffix('/') {
                Some(bare) => self.find_slashed(path, bare),
                None => self.exact(path).or_else(|| self.wild(path)),
            };
        }

        let bare = path.strip_suffix('/').unwrap_or(path);
        let slashed;
        let prefix = if bare.len() < path.len() {
            path
        } else {
            slashed = format!("{path}/");
            &slashed
        };
        self.exact(prefix).or_else(|| self.exact(bare)).or_else(|| {
            let (listed, named) = (self.wild(prefix), self.wild(bare));
            let denied = named.filter(|named| {
                named.capabilities.denies() && listed.is_some_and(|listed| named.outranks(listed))
            });
            denied.or(listed).or(named)
        })
    }

    /// Returns the rule that decides about `path`, which is `bare` with a trailing slash, for operations
    /// other than lists. The slash does not change what is reached, so the rule for `bare` decides, unless a
    /// more specific rule denies the path as it was sent.
    fn find_slashed(&self, path: &str, bare: &str) -> Option<&Grant> {
        let named = self.exact(bare).or_else(|| self.exact(path)).or_else(|| self.wild(bare));
        // `sys/mounts/kv/*` also matches the mount itself, written as `sys/mounts/kv/`.
        let named = named.or_else(|| self.wild(path).filter(|_| pattern::is_named_with_slash(path)));

        let sent = self.exact(path).or_else(|| self.wild(path));
        let denied =
            sent.filter(|sent| sent.capabilities.denies() && named.is_none_or(|named| sent.outranks(named)));
        denied.or(named)
    }

    fn exact(&self, path: &str) -> Option<&Grant> {
        self.exact.get(path).map(|&at| &self.grants[at as usize])
    }

    fn wild(&self, path: &str) -> Option<&Grant> {
        self.matching(path).next()
    }

    /// Returns all rules with wildcards that match `path`, by descending priority.
    pub fn matching<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a Grant> {
        // In byte order a path comes after each of its prefixes, and every text in between has that prefix
        // too. So all heads that the path begins with are on the chain of the last head that is not greater
        // than the path.
        let last = self.heads.partition_point(|head| *head.text <= *path).checked_sub(1);
        let chain = std::iter::successors(last, |&at| self.heads[at].shorter.map(|shorter| shorter as usize));
        chain
            .map(|at| &self.heads[at])
            .filter_map(|head| Some((head, path.strip_prefix(&*head.text)?)))
            .flat_map(|(head, rest)| {
                let grants = head.grants.iter().map(|&at| &self.grants[at as usize]);
                grants.filter(move |grant| grant.pattern.matches_tail(rest))
            })
            .filter(move |grant| grant.extends_to(|only| only.matches(path)))
    }
}

/// Returns the more specific of the rules for two spellings of a path.
fn foremost<'a>(canonical: Option<&'a Grant>, sent: Option<&'a Grant>) -> Option<&'a Grant> {
    match (canonical, sent) {
        (Some(canonical), Some(sent)) if sent.outranks(canonical) => Some(sent),
        (canonical, sent) => canonical.or(sent),
    }
}

/// Rules are united if they have the same pattern, and the same [`Policy::only_paths`].
type GrantKey = (Pattern, Option<Arc<[Pattern]>>);

struct Compiler {
    acl: Acl,
    known: HashMap<GrantKey, u32>,
    rules: usize,
}

impl Compiler {
    fn add(&mut self, named: &Named, subject: &Subject, now_ms: u64) -> Result<(), Error> {
        if !self.counts(named.expires_ms, now_ms) {
            return Ok(());
        }

        self.rules += named.policy.size();
        if self.rules > CALLER_RULES_MAX {
            return Err(Error::invalid(format!("a caller has at most {CALLER_RULES_MAX} rules")));
        }

        if let Some(document) = &named.policy.document {
            self.acl
                .attached
                .push(Attached { name: Arc::clone(&named.name), document: Arc::clone(document) });
        }
        for rule in &named.policy.rules {
            if self.counts(rule.expires_ms, now_ms) {
                self.add_rule(named, rule, subject);
            }
        }
        Ok(())
    }

    /// Whether a policy or rule with this expiry is still in force. If so, the ACL's own expiry is lowered to
    /// it.
    fn counts(&mut self, expires_ms: Option<u64>, now_ms: u64) -> bool {
        let Some(expires_ms) = expires_ms else { return true };
        if expires_ms <= now_ms {
            return false;
        }
        self.acl.expires_ms = Some(self.acl.expires_ms.map_or(expires_ms, |first| first.min(expires_ms)));
        true
    }

    fn add_rule(&mut self, named: &Named, rule: &Rule, subject: &Subject) {
        // `only_paths` confines what a policy grants, but not what it denies. A confined policy grants no
        // `sudo`.
        let only_paths = named.policy.only_paths.clone().filter(|_| !rule.capabilities.denies());
        let is_granted = |capability: &Capability| only_paths.is_none() || *capability != Capability::Sudo;
        let source = Source {
            policy: named.name.clone(),
            path: rule.path.text().to_owned(),
            line: rule.line,
            capabilities: rule.capabilities.iter().filter(is_granted).collect(),
            comment: rule.comment.clone(),
        };

        let Ok(pattern) = rule.path.resolve(subject, rule.capabilities.denies()) else {
            self.acl.void.push(source);
            return;
        };

        // A rule that denies a name denies it in every spelling.
        if let Some(canonical) = pattern.canonical().filter(|_| rule.capabilities.denies()) {
            self.unite((canonical, None), rule, source.clone());
        }

        if !pattern.is_exact() {
            self.unite((pattern, only_paths), rule, source);
        } else if only_paths.is_none_or(|all| all.iter().any(|only| only.matches(&pattern.stem()))) {
            self.unite((pattern, None), rule, source);
        }
    }

    /// Merges a rule into the grant for the same pattern, or adds a new grant.
    fn unite(&mut self, key: GrantKey, rule: &Rule, source: Source) {
        let Some(&at) = self.known.get(&key) else {
            let at = u32::try_from(self.acl.grants.len()).expect("the number of rules is bounded");
            self.known.insert(key.clone(), at);
            let (pattern, only_paths) = key;
            self.acl.grants.push(Grant {
                pattern,
                capabilities: source.capabilities,
                constraints: rule.constraints.clone(),
                sources: vec![source],
                only_paths,
            });
            return;
        };

        let grant = &mut self.acl.grants[at as usize];
        grant.add_rights(source.capabilities, &rule.constraints);
        grant.sources.push(source);
    }

    /// Builds the indexes by which the ACL finds the grants for a path.
    fn finish(mut self) -> Acl {
        let mut heads: HashMap<String, Vec<u32>> = HashMap::new();
        for ((pattern, only_paths), &at) in &self.known {
            // A confined grant is found before the general grant for the same pattern, so it must include the
            // general one's rights.
            if only_paths.is_some()
                && let Some(&general) = self.known.get(&(pattern.clone(), None))
                && let Ok([confined, general]) =
                    self.acl.grants.get_disjoint_mut([at as usize, general as usize])
            {
                confined.add_rights(general.capabilities, &general.constraints);
                confined.sources.extend(general.sources.iter().cloned());
            }
            if pattern.is_exact() {
                self.acl.exact.insert(pattern.stem().into(), at);
            } else {
                heads.entry(pattern.head()).or_default().push(at);
            }
        }

        let grants = &self.acl.grants;
        let mut heads: Vec<Head> = heads
            .into_iter()
            .map(|(text, mut below)| {
                below.sort_by_cached_key(|&at| {
                    let grant = &grants[at as usize];
                    std::cmp::Reverse((priority(&grant.pattern), grant.only_paths.is_some(), at))
                });
                Head { text: text.into(), shorter: None, grants: below }
            })
            .collect();
        heads.sort_unstable_by(|left, right| left.text.cmp(&right.text));

        // Link each head to the next shorter one. `open` has the heads that the current one begins with, the
        // longest last.
        let mut open: Vec<u32> = Vec::new();
        for at in 0..heads.len() {
            while open.last().is_some_and(|&last| !heads[at].text.starts_with(&*heads[last as usize].text)) {
                open.pop();
            }
            heads[at].shorter = open.last().copied();
            open.push(u32::try_from(at).expect("the number of rules is bounded"));
        }
        self.acl.heads = heads;
        self.acl
    }
}

/// Returns the sort key among patterns with the same head. The pattern with the greater key takes precedence.
fn priority(pattern: &Pattern) -> (bool, std::cmp::Reverse<usize>, usize, String) {
    let stem = pattern.stem();
    (!pattern.is_glob(), std::cmp::Reverse(pattern.wildcards()), stem.len(), stem)
}

#[cfg(test)]
#[path = "acl_tests.rs"]
mod tests;
