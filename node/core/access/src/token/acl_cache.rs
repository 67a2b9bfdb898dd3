//! Caches compiled ACLs: the combined rights of a token's own policies and those of its entity. An
//! entry is valid as long as the revisions of all records that it was compiled from.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_faults::{Bug, planted};
use conclave_kernel::{Barrier, Context, Error, View};
use conclave_proto::log::Precondition;
use quick_cache::Equivalent;
use quick_cache::sync::Cache;

use super::entry::TokenEntry;
use crate::identity::ResolvedEntity;
use crate::policy::name::HELD_BACK;
use crate::policy::{Acl, CALLER_RULES_MAX, Named, RULES_MAX, Subject, store as policies};

/// How long a caller with too many rules is refused before they are counted again: a policy may
/// have expired.
const REFUSED_MS: u64 = 10_000;

/// Recently used ACLs and policies.
pub struct AclCache {
    /// Keyed by the names of the token's own policies and the ID of its entity.
    acls: Cache<(Vec<String>, String), Arc<Compiled>>,
    policies: Cache<String, Parsed>,
}

/// A key of the cached ACLs, borrowed.
#[derive(Hash)]
struct Holder<'a>(&'a [String], &'a str);

impl Equivalent<(Vec<String>, String)> for Holder<'_> {
    fn equivalent(&self, (own, entity): &(Vec<String>, String)) -> bool {
        self.0 == own && self.1 == entity
    }
}

struct Compiled {
    /// The epoch of all policies: see [`policies::epoch_key`].
    epoch: u64,
    /// The resolved entity that it was compiled for: another revision of the entity may differ.
    resolved: Option<Arc<ResolvedEntity>>,
    /// The ACL was compiled while a clock jump was pending. It lacks the rules that have expired by the
    /// jumped clocks, which may still be set back.
    is_of_clock_jump: bool,
    /// The ACL, or the error message and the time until which that is cached. Errors are cached because
    /// compiling again would cost as much as the first time.
    acl: Result<Arc<Acl>, (String, u64)>,
}

impl Compiled {
    /// Whether this entry is still valid: the policies and the entity are unchanged, and nothing has expired.
    fn holds(&self, epoch: u64, resolved: Option<&Arc<ResolvedEntity>>, now_ms: u64) -> bool {
        let ends_ms = match &self.acl {
            Ok(acl) => acl.expires_ms(),
            Err((_, ends_ms)) => Some(*ends_ms),
        };
        (self.epoch == epoch || planted::is(Bug::PolicyRemembered))
            && ResolvedEntity::is_same(self.resolved.as_ref(), resolved)
            && ends_ms.is_none_or(|ends_ms| now_ms < ends_ms)
    }

    fn acl(&self) -> Result<Arc<Acl>, Error> {
        self.acl.clone().map_err(|(why, _)| Error::Invalid(why))
    }
}

#[derive(Clone)]
struct Parsed {
    epoch: u64,
    named: Option<Named>,
}

impl AclCache {
    pub fn new(capacity: usize) -> Self {
        Self { acls: Cache::new(capacity), policies: Cache::new(capacity) }
    }

    /// Returns the ACL for a token's `own` policies and its entity, and the precondition that no policy has
    /// changed since.
    pub fn acl(
        &self,
        view: &dyn View,
        barrier: &Barrier,
        now_ms: u64,
        own: &[String],
        resolved: Option<&Arc<ResolvedEntity>>,
    ) -> Result<(Arc<Acl>, Precondition), Error> {
        let epoch_key = policies::epoch_key();
        let epoch = view.stamp(&epoch_key)?.map_or(0, |stamp| stamp.revision);
        let precondition = Precondition { key: epoch_key.into(), revision: epoch };

        let key = Holder(own, resolved.map_or("", |resolved| &resolved.entity.id));
        let jump = view.clock_jump();
        let now_ms = now_ms.saturating_add(jump.ahead_ms);
        if let Some(cached) = self.acls.get(&key)
            && cached.is_of_clock_jump == jump.is_pending()
            && cached.holds(epoch, resolved, now_ms)
        {
            return Ok((cached.acl()?, precondition));
        }

        let held = held(view, barrier, own, resolved.map(Arc::as_ref), |name| {
            self.policy(view, barrier, epoch, name)
        })?;
        let acl = match compile(&held, resolved.map(Arc::as_ref), now_ms) {
            Err(Error::Invalid(why)) => Err((why, now_ms.saturating_add(REFUSED_MS))),
            acl => Ok(Arc::new(acl?)),
        };

        let compiled = Arc::new(Compiled {
            epoch,
            resolved: resolved.cloned(),
            is_of_clock_jump: jump.is_pending(),
            acl,
        });
        self.acls.insert((own.to_vec(), key.1.to_owned()), Arc::clone(&compiled));
        Ok((compiled.acl()?, precondition))
    }

    /// Returns the parsed policy with this name, from the cache if no policy has changed since it was parsed.
    fn policy(
        &self,
        view: &dyn View,
        barrier: &Barrier,
        epoch: u64,
        name: &str,
    ) -> Result<Option<Named>, Error> {
        if let Some(cached) = self.policies.get(name)
            && cached.epoch == epoch
        {
            return Ok(cached.named);
        }
        let named = policies::named(view, barrier, name)?;
        self.policies.insert(name.to_owned(), Parsed { epoch, named: named.clone() });
        Ok(named)
    }
}

/// Compiles a token's ACL without the cache. Returns `None` if the token's entity is disabled or deleted.
pub fn acl_of(
    view: &dyn View,
    barrier: &Barrier,
    now_ms: u64,
    entry: &TokenEntry,
) -> Result<Option<Arc<Acl>>, Error> {
    let resolved = match entry.entity_id.as_str() {
        "" => None,
        id => match ResolvedEntity::load(view, barrier, id)? {
            Some(resolved) if !resolved.entity.disabled => Some(resolved),
            _ => return Ok(None),
        },
    };
    if entry.is_root() {
        return Ok(Some(Arc::new(Acl::root())));
    }

    let held =
        held(view, barrier, &entry.policies, resolved.as_ref(), |name| policies::named(view, barrier, name))?;
    let now_ms = now_ms.saturating_add(view.clock_jump().ahead_ms);
    Ok(Some(Arc::new(compile(&held, resolved.as_ref(), now_ms)?)))
}

/// Checks that a new token's policies do not have more rules than a caller can have: such a token
/// would be refused at each use.
///
/// # Errors
/// [`Error::Invalid`]: the policies have too many rules, or an import has held the caller back.
pub fn check_rules(ctx: &Context<'_>, own: &[String], further: &[String]) -> Result<(), Error> {
    refuse_held_back(own, further)?;

    // A few policies cannot exceed the limit together, so they need not be loaded.
    let names: BTreeSet<_> = own.iter().chain(further).collect();
    if names.len() * RULES_MAX <= CALLER_RULES_MAX {
        return Ok(());
    }

    let mut rules = 0;
    for name in names {
        rules += policies::named(ctx.view, ctx.barrier, name)?.map_or(0, |named| named.policy.size());
    }
    if rules <= CALLER_RULES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a token's policies can have at most {CALLER_RULES_MAX} rules, and these have {rules}"
    )))
}

fn refuse_held_back(own: &[String], further: &[String]) -> Result<(), Error> {
    if own.iter().chain(further).any(|name| name == HELD_BACK) {
        return Err(Error::invalid(format!(
            "this user, or one of their groups, was imported without a restriction, and so has the policy {HELD_BACK:?}: \
             ask an operator to correct what the import has reported, and to import again"
        )));
    }
    Ok(())
}

/// The names of the token's own policies and of those of its entity, sorted and without duplicates.
pub fn names(own: &[String], resolved: Option<&ResolvedEntity>) -> Vec<String> {
    let further = resolved.map_or(&[][..], |resolved| &resolved.policies);
    own.iter().chain(further).collect::<BTreeSet<_>>().into_iter().cloned().collect()
}

/// Loads all policies of a token, including its entity's time-limited ones. A missing policy is skipped.
fn held(
    view: &dyn View,
    barrier: &Barrier,
    own: &[String],
    resolved: Option<&ResolvedEntity>,
    load: impl Fn(&str) -> Result<Option<Named>, Error>,
) -> Result<Vec<Named>, Error> {
    refuse_held_back(own, resolved.map_or(&[], |resolved| &resolved.policies))?;
    let mut held = Vec::new();
    for name in names(own, resolved) {
        held.extend(load(&name)?);
    }
    for access in resolved.iter().flat_map(|resolved| &resolved.timed) {
        let access = access.by_the_clocks(view, barrier)?;
        held.extend(load(&access.policy)?.map(|named| access.limit(named)));
    }
    Ok(held)
}

fn compile(held: &[Named], resolved: Option<&ResolvedEntity>, now_ms: u64) -> Result<Acl, Error> {
    let nobody = Subject::default();
    Acl::compile(held, resolved.map_or(&nobody, |resolved| &resolved.subject), now_ms)
}
