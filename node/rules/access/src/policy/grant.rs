//! Turns rules into grants, and unites the grants of several rules for the same pattern.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use conclave_kernel::MountTable;

use super::capability::{Capabilities, Capability};
use super::constraint::Constraints;
use super::name;
use super::parse::Rule;
use super::pattern::{Pattern, Segment};
use super::spellings::present_spellings;
use super::template::Subject;
use crate::memory::text_bytes;

/// The rights that all policies together grant for one pattern.
#[derive(Debug, Clone)]
pub struct Grant {
    pub pattern: Pattern,
    pub capabilities: Capabilities,
    pub constraints: Constraints,
    pub sources: Vec<Source>,
    /// The paths to which the grant is confined: see [`super::Policy::only_paths`].
    pub only_paths: Option<Arc<[Pattern]>>,
    pub(super) author: Author,
}

/// Who has made the rules of a grant. Only a rule that somebody has written can be an exception to a denial.
#[derive(Debug, Clone)]
pub(super) enum Author {
    Person,
    Project,
    /// Holds the grant of the written rules alone.
    Both(Box<Grant>),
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

/// Where a grant comes from: the index of its policy among a caller's policies, and its own index in that policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub policy: u16,
    pub grant: u32,
}

/// A grant as an ACL keeps it for lookups.
#[derive(Debug)]
pub(super) struct UnitedGrant {
    pub grant: Grant,
    /// The [`Pattern::head`] of the grant's pattern.
    pub head: Box<str>,
    /// The position of the first rule that was united.
    pub position: Position,
}

impl Position {
    pub(super) fn new(policy: usize, grant: usize) -> Self {
        const BOUNDED: &str = "the numbers of policies and rules are bounded";
        Self { policy: policy.try_into().expect(BOUNDED), grant: grant.try_into().expect(BOUNDED) }
    }
}

impl Author {
    pub(super) fn of(source: &Source) -> Self {
        if name::is_generated(&source.policy) && !source.capabilities.denies() {
            Self::Project
        } else {
            Self::Person
        }
    }
}

impl Source {
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + text_bytes(self.comment.iter().chain([&self.path]))
    }
}

impl Grant {
    /// Returns what one rule grants or denies to `subject`. With `mounts`, a denial follows its secrets.
    ///
    /// # Errors
    /// The rule itself, if it has no effect because a template has no usable value.
    pub(super) fn from_rule(
        policy: &Arc<str>,
        only_paths: Option<&Arc<[Pattern]>>,
        rule: &Rule,
        subject: &Subject,
        mounts: Option<&MountTable>,
    ) -> Result<Vec<Self>, Source> {
        // `only_paths` confines what a policy grants, but not what it denies. A confined policy grants no
        // `sudo`.
        let denies = rule.capabilities.denies();
        let only_paths = if denies { None } else { only_paths };
        let is_granted = |capability: &Capability| only_paths.is_none() || *capability != Capability::Sudo;
        let source = Source {
            policy: Arc::clone(policy),
            path: rule.path.text().to_owned(),
            line: rule.line,
            capabilities: rule.capabilities.iter().filter(is_granted).collect(),
            comment: rule.comment.clone(),
        };
        let Ok(pattern) = rule.path.resolve(subject, denies) else { return Err(source) };

        let grant = |pattern, only_paths| Self {
            pattern,
            capabilities: source.capabilities,
            constraints: rule.constraints.clone(),
            sources: vec![source.clone()],
            only_paths,
            author: Author::of(&source),
        };
        let mut grants = Vec::new();

        // A rule that denies a name denies it in every spelling.
        if denies {
            let present = mounts.into_iter().flat_map(|mounts| present_spellings(&pattern, mounts));
            grants.extend(present.chain(pattern.canonical()).map(|spelling| grant(spelling, None)));
        }

        // A pattern with wildcards keeps `only_paths`, which is then checked at each lookup. An exact path is
        // checked against `only_paths` once, here.
        if !pattern.is_exact() {
            grants.push(grant(pattern, only_paths.cloned()));
        } else if only_paths.is_none_or(|all| all.iter().any(|only| only.matches(&pattern.stem()))) {
            grants.push(grant(pattern, None));
        }
        Ok(grants)
    }

    /// Whether `is_meant` holds for any pattern to which the grant is confined. True for a grant that is not
    /// confined.
    pub(super) fn extends_to(&self, is_meant: impl Fn(&Pattern) -> bool) -> bool {
        self.only_paths.as_ref().is_none_or(|only| only.iter().any(is_meant))
    }

    /// Returns the grant without the rules that projects have generated, or `None` if it has no others.
    pub(super) fn written(&self) -> Option<&Self> {
        match &self.author {
            Author::Person => Some(self),
            Author::Project => None,
            Author::Both(written) => Some(written),
        }
    }

    /// Whether all rules of the grant are those of projects or of the policy `default`.
    pub(super) fn is_supplied(&self) -> bool {
        self.sources
            .iter()
            .all(|source| name::is_generated(&source.policy) || *source.policy == *name::DEFAULT)
    }

    /// Whether one rule grants every capability at every path, as that of an invited administrator does. No policy of
    /// Vault or OpenBao can do that, because each of them lacks one of the capabilities.
    pub(super) fn is_unlimited(&self) -> bool {
        let has_all = |source: &Source| {
            Capability::ALL.into_iter().all(|one| source.capabilities.has(one) != (one == Capability::Deny))
        };
        self.pattern.is_glob()
            && matches!(self.pattern.segments(), [Segment::Literal(start)] if start.is_empty())
            && !self.capabilities.denies()
            && self.sources.iter().any(has_all)
    }

    /// Whether this grant decides about a path that `other` matches too.
    pub(crate) fn outranks(&self, other: &Self) -> bool {
        let rank = |pattern: &Pattern| (pattern.is_exact(), pattern.head().len(), priority(pattern));
        rank(&self.pattern) > rank(&other.pattern)
    }

    /// Whether both grants decide alike, whichever rules they come from.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.pattern == other.pattern
            && self.only_paths == other.only_paths
            && self.capabilities == other.capabilities
            && self.constraints == other.constraints
    }

    /// Adds the rights of another grant for the same pattern.
    fn add(&mut self, other: &Self) {
        if !matches!((&self.author, &other.author), (Author::Person, Author::Person)) {
            let parts = [self.written(), other.written()].into_iter().flatten().cloned();
            let written = parts.reduce(|mut sum, part| {
                sum.add(&part);
                sum
            });
            self.author = written.map_or(Author::Project, |written| Author::Both(Box::new(written)));
        }

        self.capabilities = self.capabilities.united(other.capabilities);
        if self.capabilities.denies() {
            self.constraints = Constraints::default();
        } else {
            self.constraints.merge(&other.constraints);
        }
        self.sources.extend(other.sources.iter().cloned());
    }

    /// Estimates the memory of the grant.
    pub(super) fn bytes(&self) -> usize {
        let segments = self.pattern.segments().iter().map(|segment| match segment {
            Segment::Any => "",
            Segment::Literal(text) => &**text,
        });
        size_of::<Self>()
            + text_bytes(segments)
            + self.constraints.bytes()
            + self.sources.iter().map(Source::bytes).sum::<usize>()
            + if let Author::Both(written) = &self.author { written.bytes() } else { 0 }
    }
}

impl UnitedGrant {
    pub(super) fn bytes(&self) -> usize {
        self.grant.bytes() + text_bytes([&self.head])
    }
}

/// Returns the key under which the grants for the patterns with this head are found. Other heads may have the
/// same key.
pub(super) fn head_key(head: &str) -> u32 {
    crc32fast::hash(head.as_bytes())
}

/// Unites the grants that have the same pattern and the same [`Grant::only_paths`]. Returns the results by
/// descending priority.
pub(super) fn unite(mut grants: Vec<(Position, Grant)>) -> Vec<UnitedGrant> {
    grants.sort_by_key(|(position, _)| *position);
    let mut united: Vec<UnitedGrant> = Vec::new();
    let mut known: HashMap<_, usize> = HashMap::new();
    for (position, grant) in grants {
        match known.entry((grant.pattern.clone(), grant.only_paths.clone())) {
            Entry::Occupied(at) => united[*at.get()].grant.add(&grant),
            Entry::Vacant(at) => {
                at.insert(united.len());
                united.push(UnitedGrant { head: grant.pattern.head().into(), grant, position });
            }
        }
    }

    // A lookup finds a grant with `only_paths` before a grant for the same pattern without them. So the first
    // must include the rights of the second.
    for ((pattern, only_paths), &at) in &known {
        if only_paths.is_some()
            && let Some(&general) = known.get(&(pattern.clone(), None))
            && let Ok([confined, general]) = united.get_disjoint_mut([at, general])
        {
            confined.grant.add(&general.grant);
        }
    }

    united.sort_by_cached_key(|entry| {
        Reverse((priority(&entry.grant.pattern), entry.grant.only_paths.is_some(), entry.position))
    });
    united.shrink_to_fit();
    united
}

/// Returns the sort key among patterns with the same head. The pattern with the greater key takes precedence.
fn priority(pattern: &Pattern) -> (bool, Reverse<usize>, usize, String) {
    let stem = pattern.stem();
    (!pattern.is_glob(), Reverse(pattern.wildcards()), stem.len(), stem)
}
