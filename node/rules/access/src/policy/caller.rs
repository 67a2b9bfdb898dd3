//! A caller's policies, with the facts about the caller that statements in IAM's language can test.

use std::sync::Arc;

use conclave_kernel::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Error, ResolvedPath};

use super::access::Access;
use super::acl::Acl;
use super::capability::Capability;
use super::iam::{Asker, Profile, Truth};
use super::own_routes::OwnRoute;
use super::right::Right;
use super::scope::Scope;
use super::verdict::{self, Verdict};

#[derive(Debug, Clone)]
pub struct Caller {
    pub(super) acl: Arc<Acl>,
    profile: Profile,
    /// The settings of the cloud APIs, and the time of the request. `None` if these were not looked up, because
    /// no statement was expected to apply.
    statement_context: Option<(Arc<CloudApis>, u64)>,
}

impl From<Acl> for Caller {
    fn from(acl: Acl) -> Self {
        Self::of_acl(Arc::new(acl))
    }
}

impl Caller {
    /// Creates a caller from an ACL alone, without any lookup. Such a caller is denied every request for which
    /// statements would have to be evaluated.
    pub fn of_acl(acl: Arc<Acl>) -> Self {
        Self { acl, profile: Profile::default(), statement_context: None }
    }

    pub fn new(acl: Arc<Acl>, profile: Profile, settings: Arc<CloudApis>, now_ms: u64) -> Self {
        Self { acl, profile, statement_context: Some((settings, now_ms)) }
    }

    pub fn acl(&self) -> &Acl {
        &self.acl
    }

    pub(crate) fn profile(&self) -> &Profile {
        &self.profile
    }

    pub fn is_root(&self) -> bool {
        self.acl.is_root()
    }

    /// Whether statements must be evaluated for a secret or a mount, because the caller has some or because
    /// there is a resource policy.
    pub fn is_judged(&self, has_resource_policy: bool) -> bool {
        !self.is_root() && (has_resource_policy || self.acl.has_statements())
    }

    pub fn settings(&self) -> Option<&CloudApis> {
        self.statement_context.as_ref().map(|(settings, _)| &**settings)
    }

    pub(super) fn asker(&self) -> Option<Asker<'_>> {
        self.statement_context.as_ref().map(|(_, now_ms)| (&self.profile, *now_ms))
    }

    /// Decides whether the caller is allowed `access`. `scope` must be the scope of the access's path.
    pub fn decide<'a>(&'a self, access: &Access<'a>, scope: &'a Scope) -> Verdict<'a> {
        verdict::decide(&self.acl, self.asker(), access, scope)
    }

    /// Requires that the caller has a right without conditions. The error names the right.
    pub fn require(&self, right: &Right, scope: &Scope) -> Result<(), Error> {
        right.require(&self.decide(&right.access(), scope), scope)
    }

    /// Returns the result of [`Acl::capabilities`], with the capabilities that statements add or take away. As
    /// in Vault, a capability is listed even if its rule has conditions.
    pub fn capabilities(
        &self,
        path: &ResolvedPath<'_>,
        own_route: Option<&OwnRoute>,
        scope: impl Fn(&Access<'_>) -> Result<Scope, Error>,
    ) -> Result<Vec<&'static str>, Error> {
        let mut names = self.acl.capabilities(path.present());
        let is_folder = path.present().ends_with('/');
        for (operation, creates) in [
            (Read, false),
            (Write, true),
            (Write, false),
            (Patch, false),
            (Delete, false),
            (List, false),
            (Scan, false),
        ] {
            let access = Access { creates, own_route, ..Access::at(operation, path) };
            let name = access.needed().name();
            let scope = scope(&access)?;
            let verdict = self.decide(&access, &scope);

            if verdict.is_allowed() && self.acl.read_that_grants_use(&access).is_some() {
                names.push(name);
                continue;
            }

            let grant = self.acl.find(access.path, operation);
            let restriction = grant.and_then(|grant| self.acl.restriction(&access, grant));
            if restriction.is_some_and(|rule| rule.capabilities.denies()) {
                return Ok(vec![Capability::Deny.name()]);
            }
            if verdict.is_denied() || restriction.is_some() {
                names.retain(|other| *other != name);
            } else if verdict.by_statements() == Truth::Yes && is_folder == matches!(operation, List | Scan) {
                names.push(name);
            }
        }

        // `deny` is listed only alone, where nothing is granted.
        let deny = Capability::Deny.name();
        names.retain(|name| *name != deny);
        names.sort_unstable();
        names.dedup();
        Ok(if names.is_empty() { vec![deny] } else { names })
    }
}
