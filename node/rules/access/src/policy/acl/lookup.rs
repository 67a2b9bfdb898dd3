//! Finds the one rule that decides about a path.
//!
//! 1. As in Vault, the most specific rule is chosen. A rule without wildcards for exactly this path is that. Otherwise the
//!    matching patterns are compared, and the first of these criteria that differs picks the winner: its first wildcard
//!    comes later; it has no `*` at the end; it has fewer `+`; it is longer; its bytes are greater.
//! 2. Where a denial matches too, the rules of projects do not count. And the denial decides, unless the chosen rule
//!    lies wholly inside it: public policies rely on that exception.
//! 3. An administrator's rule for everything is not narrowed by the rules of projects, or by those of `default`.

use conclave_kernel::Operation;

use super::super::access::Access;
use super::super::capability::Capability;
use super::super::grant::{Grant, head_key};
use super::super::own_routes::OwnRoute;
use super::super::{name, pattern};
use super::Acl;

/// Returns the part of a grant that a lookup considers, if any.
type Considered = for<'g> fn(&'g Grant) -> Option<&'g Grant>;

const ALL: Considered = |grant| Some(grant);

impl Acl {
    /// Whether any rule denies `path`. A denial that has an exception counts too, because that rule makes an exception
    /// only for what it grants itself.
    pub fn denies(&self, path: &str, operation: Operation) -> bool {
        let mut matching = self.find(path, operation).into_iter().chain(self.matching(path));
        self.has_denying_rule && matching.any(|grant| grant.capabilities.denies())
    }

    /// Returns the rule that decides about `access`. If the path's names are stored in another spelling than
    /// they were sent in, the rules for both spellings are weighed, so that no spelling bypasses a rule.
    pub fn deciding(&self, access: &Access<'_>) -> Option<&Grant> {
        let canonical = access.canonical_path.and_then(|path| self.find(path, access.operation));
        let grant = match (canonical, self.find(access.path, access.operation)) {
            (Some(canonical), Some(sent)) => weigh(canonical, sent),
            (canonical, sent) => canonical.or(sent)?,
        };
        Some(self.restriction(access, grant).unwrap_or(grant))
    }

    /// If `access` uses a secret's guarded keys, returns the rule of a project that lets the caller read that secret. Such a
    /// rule grants the use too, unless another rule denies it. So the policies of projects need no rules for it, and stay as
    /// earlier releases have generated them.
    pub(crate) fn read_that_grants_use(&self, access: &Access<'_>) -> Option<&Grant> {
        let data_path = access.own_route?.guarded_secret()?;
        if access.needed() != Capability::Update || self.denies(access.path, access.operation) {
            return None;
        }
        let read = self.find(data_path, Operation::Read)?;
        let mut sources = read.sources.iter().filter(|source| name::is_generated(&source.policy));
        sources.any(|source| source.capabilities.has(Capability::Read)).then_some(read)
    }

    /// Returns the rule that overrides `grant` at a route that Vault or OpenBao lacks, if there is one.
    ///
    /// Such a route has *counterparts*: the paths of those servers that have the same effect. The rule that
    /// decides at a counterpart overrides `grant` if it denies. For a request that changes something, it also
    /// does so if it lacks the needed capability and the pattern of `grant` matches the counterpart too.
    pub(crate) fn restriction(&self, access: &Access<'_>, grant: &Grant) -> Option<&Grant> {
        // The author of a rule without wildcards has meant exactly this route, so nothing overrides the rule.
        if grant.pattern.is_exact() {
            return None;
        }

        let built_in = if access.own_route.is_none() { OwnRoute::built_in(access.path) } else { None };
        let route = access.own_route.or(built_in.as_ref())?;
        if route.is_named_by(&grant.pattern) {
            return None;
        }

        route.counterparts.iter().find_map(|path| {
            let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
            let rule = self.find(path, operation)?;
            let takes_away = access.operation.changes()
                && !rule.capabilities.has(access.needed())
                && grant.pattern.matches(path);
            (rule.capabilities.denies() || takes_away).then_some(rule)
        })
    }

    /// Returns the rule that decides about `path`.
    pub fn find(&self, path: &str, operation: Operation) -> Option<&Grant> {
        let mut grant = self.most_specific(path, operation)?;
        if self.has_denying_rule && !grant.capabilities.denies() {
            grant = self.against_denials(path, operation).unwrap_or(grant);
        }
        if self.has_unlimited_rule && grant.is_supplied() && !grant.capabilities.denies() {
            let own = self.matching(path).find(|grant| !grant.is_supplied());
            grant = own.filter(|own| own.is_unlimited()).unwrap_or(grant);
        }
        Some(grant)
    }

    /// Returns the rule that decides about `path` if a denial matches it.
    fn against_denials(&self, path: &str, operation: Operation) -> Option<&Grant> {
        let bare = path.trim_suffix('/');
        let slashed = if is_list(operation) { Some(format!("{bare}/")) } else { None };
        let as_sent = (bare.len() < path.len()).then_some(path);
        let mut spellings = slashed.as_deref().into_iter().chain([bare]).chain(as_sent);
        spellings.clone().find_map(|spelling| self.denials_at(spelling).next())?;

        let written = self.most_specific_among(Grant::written, path, operation)?;
        if written.capabilities.denies() {
            return Some(written);
        }
        let spelling = spellings.find(|spelling| written.pattern.matches(spelling))?;
        Some(
            self.denials_at(spelling)
                .find(|denial| !denial.pattern.covers(&written.pattern))
                .unwrap_or(written),
        )
    }

    fn denials_at<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a Grant> {
        let matching = self.find_exact(ALL, path).into_iter().chain(self.matching(path));
        matching.filter(|grant| grant.capabilities.denies())
    }

    /// Returns the rule that Vault would choose for `path`.
    pub(crate) fn most_specific(&self, path: &str, operation: Operation) -> Option<&Grant> {
        self.most_specific_among(ALL, path, operation)
    }

    /// For lists, the path with a trailing slash is looked up first, and then the path without: a caller who may list
    /// `a/b` may list `a/b/`, unless a rule for the latter says otherwise.
    #[inline]
    fn most_specific_among(&self, among: Considered, path: &str, operation: Operation) -> Option<&Grant> {
        if !is_list(operation) {
            return match path.strip_suffix('/') {
                Some(bare) => self.find_slashed(among, path, bare),
                None => self.find_exact(among, path).or_else(|| self.find_by_wildcard(among, path)),
            };
        }

        let bare = path.trim_suffix('/');
        let slashed;
        let prefix = if bare.len() < path.len() {
            path
        } else {
            slashed = format!("{path}/");
            &slashed
        };

        self.find_exact(among, prefix).or_else(|| self.find_exact(among, bare)).or_else(|| {
            let slashed_rule = self.find_by_wildcard(among, prefix);
            let bare_rule = self.find_by_wildcard(among, bare);

            // A denial of the bare path decides if it is more specific than the rule for the slashed path.
            if let (Some(slashed_rule), Some(bare_rule)) = (slashed_rule, bare_rule)
                && bare_rule.capabilities.denies()
                && bare_rule.outranks(slashed_rule)
            {
                return Some(bare_rule);
            }
            slashed_rule.or(bare_rule)
        })
    }

    /// Returns the most specific rule for `path`, which is `bare` with a trailing slash, for operations
    /// other than lists. The slash does not change what is reached, so the rule for `bare` is chosen, unless a
    /// more specific rule denies the path as it was sent.
    fn find_slashed(&self, among: Considered, path: &str, bare: &str) -> Option<&Grant> {
        let mut named = self.find_exact(among, bare).or_else(|| self.find_exact(among, path));
        named = named.or_else(|| self.find_by_wildcard(among, bare));
        // `sys/mounts/kv/*` also matches the mount itself, written as `sys/mounts/kv/`.
        if named.is_none() && pattern::is_named_with_slash(path) {
            named = self.find_by_wildcard(among, path);
        }

        if let Some(sent) = self.find_exact(among, path).or_else(|| self.find_by_wildcard(among, path))
            && sent.capabilities.denies()
            && named.is_none_or(|named| sent.outranks(named))
        {
            return Some(sent);
        }
        named
    }

    /// Whether any rule names exactly this path.
    pub(crate) fn has_rule_for(&self, path: &str) -> bool {
        self.find_exact(ALL, path).is_some()
    }

    fn find_exact(&self, among: Considered, path: &str) -> Option<&Grant> {
        let mut candidates = self.grants_at(head_key(path)).iter();
        among(&candidates.find(|united| *united.head == *path && united.grant.pattern.is_exact())?.grant)
    }

    fn find_by_wildcard(&self, among: Considered, path: &str) -> Option<&Grant> {
        self.matching(path).find_map(among)
    }

    /// Returns all rules with wildcards that match `path`, by descending priority.
    pub fn matching<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a Grant> {
        let splits = self.head_lengths.iter().rev().filter_map(move |&length| path.split_at_checked(length));
        splits
            .flat_map(move |(head, rest)| {
                let candidates =
                    self.grants_at(head_key(head)).iter().filter(move |united| *united.head == *head);
                let grants = candidates.map(|united| &united.grant);
                grants.filter(move |grant| !grant.pattern.is_exact() && grant.pattern.matches_tail(rest))
            })
            .filter(move |grant| grant.extends_to(|only| only.matches(path)))
    }
}

fn is_list(operation: Operation) -> bool {
    matches!(operation, Operation::List | Operation::Scan)
}

/// Chooses between the rules for two spellings of a path, in the same way as between two rules for one.
fn weigh<'a>(canonical: &'a Grant, sent: &'a Grant) -> &'a Grant {
    let (winner, loser) = if sent.outranks(canonical) { (sent, canonical) } else { (canonical, sent) };
    let is_inside = |allowed: &pattern::Pattern| loser.pattern.covers(allowed);
    let is_exception =
        is_inside(&winner.pattern) || winner.pattern.canonical().as_ref().is_some_and(is_inside);
    if loser.capabilities.denies() && !is_exception { loser } else { winner }
}
