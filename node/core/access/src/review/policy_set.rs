//! Compiles the rights of many principals. Most of them have the same policies, so each combination is judged once.

use std::collections::HashMap;
use std::sync::Arc;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, MountTable};

use super::principal::Principal;
use crate::policy::{Acl, Caller, Named, Policy, Subject, name, store};

/// Maximum number of results that a `Memo` keeps.
const REMEMBERED_MAX: usize = 20_000;

/// The parsed policies that matter to a question, by name, each with whether it depends on the caller.
#[derive(Clone, Default)]
pub(super) struct PolicySet(HashMap<String, (Named, bool)>);

impl PolicySet {
    pub(super) fn load(ctx: &Context<'_>, matters: impl Fn(&Policy) -> bool) -> Result<Self, Error> {
        let mut set = Self(HashMap::new());
        for name in store::names(ctx.view, ctx.barrier, ctx.now_ms)? {
            let named = store::named(ctx.view, ctx.barrier, &name)?;
            if let Some(named) = named.filter(|named| name == name::ROOT || matters(&named.policy)) {
                set.insert(named);
            }
        }
        Ok(set)
    }

    /// Loads the policies of `principal` on demand, for a question that may end long before it has needed all
    /// policies.
    pub(super) fn add_of(&mut self, ctx: &Context<'_>, principal: &Principal) -> Result<(), Error> {
        for name in principal.policies() {
            if !self.0.contains_key(name)
                && let Some(named) = store::named(ctx.view, ctx.barrier, name)?
            {
                self.insert(named);
            }
        }
        Ok(())
    }

    pub(super) fn insert(&mut self, named: Named) {
        let is_templated = named.policy.is_templated();
        self.0.insert(named.name.to_string(), (named, is_templated));
    }

    pub(super) fn has_statements(&self) -> bool {
        self.0.values().any(|(named, _)| named.policy.document.is_some())
    }

    /// Compiles the ACL of a principal. One with more policies or rules than a caller may have is refused
    /// everywhere, so it gets no rights.
    pub(super) fn compile(&self, principal: &Principal, now_ms: u64) -> Acl {
        let held = principal.policies().into_iter().filter_map(|name| Some(self.0.get(name)?.0.clone()));
        let nobody = Subject::default();
        let subject = principal.identity.as_ref().map_or(&nobody, |identity| &identity.subject);
        Acl::compile(&held.chain(self.timed(principal)).collect::<Vec<_>>(), subject, now_ms)
            .unwrap_or_default()
    }

    /// Returns the policies that the principal has for a limited time. A root token has no other policy than
    /// `root`.
    fn timed<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = Named> + 'a {
        let timed = principal.identity.iter().flat_map(|identity| &identity.timed);
        timed
            .filter(|_| !principal.policies().contains(name::ROOT))
            .filter_map(|access| Some(access.limit(self.0.get(&access.policy)?.0.clone())))
    }

    /// Like [`PolicySet::compile`], with the facts about the principal that statements can test.
    pub(super) fn caller(
        &self,
        ctx: &Context<'_>,
        principal: &Principal,
        (mounts, settings): (&MountTable, &Arc<CloudApis>),
    ) -> Result<Caller, Error> {
        let acl = Arc::new(self.compile(principal, ctx.now_ms));
        Ok(Caller::new(acl, principal.profile(ctx, mounts, settings)?, Arc::clone(settings), ctx.now_ms))
    }

    /// Returns a text that is equal for principals to whom rules give the same rights.
    pub(super) fn fingerprint(&self, principal: &Principal) -> String {
        let (mut fingerprint, mut is_templated) = (String::new(), false);
        for (named, has_templates) in principal.policies().into_iter().filter_map(|name| self.0.get(name)) {
            fingerprint.extend([&*named.name, "\n"]);
            is_templated |= has_templates;
        }

        // Templates and timed access make the rights depend on who the principal is.
        if is_templated || self.timed(principal).next().is_some() {
            fingerprint.push_str(&match (&principal.token, &principal.identity) {
                (Some(_), identity) => {
                    identity.as_ref().map_or("", |identity| &identity.entity.id).to_owned()
                }
                (None, _) => principal.key(),
            });
        }
        fingerprint
    }
}

/// Caches results by [`PolicySet::fingerprint`].
pub(super) struct Memo<T>(HashMap<String, T>);

impl<T> Memo<T> {
    pub(super) fn new() -> Self {
        Self(HashMap::new())
    }

    pub(super) fn result(&mut self, fingerprint: String, judge: impl FnOnce() -> T) -> &T {
        if self.0.len() >= REMEMBERED_MAX {
            self.0.clear();
        }
        self.0.entry(fingerprint).or_insert_with(judge)
    }
}
