//! Decides whether a set of policies allows a request, and if not, why.

use std::sync::Arc;

use conclave_kernel::Operation;
use conclave_kernel::event::TypePattern;
use serde_json::{Map, Value};

use super::acl::{Acl, Grant};
use super::capability::Capability;
use super::name;

/// The properties of a request that policies depend on.
#[derive(Debug, Clone, Copy)]
pub struct Access<'a> {
    pub operation: Operation,
    /// Canonical, without `/v1/`, from the root of the API. The same text that reaches the engine.
    pub path: &'a str,
    /// The path with its names as they are stored, if they differ: `Admin` is the policy `admin`.
    pub kept: Option<&'a str>,
    /// For a write: nothing exists there yet, so that `create` is needed and not `update`. Always false for
    /// endpoints that do not distinguish the two.
    pub creates: bool,
    /// The route is one of those that need `sudo` as well.
    pub root_protected: bool,
    /// The fields of the body; of a read, the query's. Upper and lower case as they came.
    pub parameters: &'a Map<String, Value>,
    /// For how long the answer is to be wrapped, in seconds; `None`: not at all.
    pub wrap_ttl_s: Option<u64>,
    /// The query's `limit`, of a list.
    pub list_limit: Option<&'a str>,
}

impl<'a> Access<'a> {
    /// A read of `path` without parameters, on a route that needs no `sudo`.
    #[cfg(any(test, feature = "testing"))]
    pub fn reading(path: &'a str) -> Self {
        super::testing::access(Operation::Read, path)
    }

    pub fn needed(&self) -> Capability {
        Capability::needed(self.operation, self.creates)
    }
}

/// An allowed access, and what policies add to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allowed {
    /// The page size of a list, which replaces that of the request.
    pub page: Option<u64>,
}

/// A refused access. Only the caller or an administrator may see it.
#[derive(Debug, Clone, Copy)]
pub struct Denial<'a> {
    pub reason: Reason<'a>,
    /// The rules that decided; `None` if no rule matches.
    pub grant: Option<&'a Grant>,
}

/// Why not. Names parameters, and never a value of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason<'a> {
    NoRule,
    Denied,
    Lacks(Capability),
    MustBeWrapped,
    WrapTooLong { max_s: u64 },
    WrapTooShort { min_s: u64 },
    WrapBoundsContradict,
    ParameterMissing(&'a str),
    ParametersDenied,
    ParameterDenied(&'a str),
    ParameterNotAllowed(&'a str),
    ValueNotAllowed(&'a str),
    LimitMissing,
    LimitRefused { max: u64 },
}

impl Acl {
    /// Decides all of `access`.
    ///
    /// # Errors
    /// Why it is denied. Everything is denied unless it is explicitly allowed.
    pub fn decide<'a>(&'a self, access: &Access<'a>) -> Result<Allowed, Denial<'a>> {
        let Some(grant) = self.screen(access)? else { return Ok(Allowed { page: None }) };
        let constraints = &grant.constraints;
        let page = constraints.check(access).and_then(|()| match access.operation {
            Operation::List | Operation::Scan => constraints.page(access.list_limit),
            _ => Ok(None),
        });
        page.map(|page| Allowed { page }).map_err(|reason| Denial { reason, grant: Some(grant) })
    }

    /// Whether the caller may receive events of this type about the secret at `path`: a caller who may read it may, and a rule can
    /// grant that alone, as in Vault.
    pub fn may_subscribe(&self, path: &str, event_type: &str) -> bool {
        let Some(grant) = self.find(path, Operation::Read) else { return self.is_root() };
        let has = |capability| grant.capabilities.has(capability);
        let is_told = |pattern: &TypePattern| pattern.matches(event_type);
        let subscribes = has(Capability::List) && has(Capability::Subscribe);
        has(Capability::Read) || (subscribes && grant.constraints.event_types.iter().any(is_told))
    }

    /// The policies whose rules grant what `access` needs, by name; for root itself, `root`.
    pub fn granting(&self, access: &Access<'_>) -> Vec<Arc<str>> {
        if self.is_root() {
            return vec![name::ROOT.into()];
        }
        let sources = self.deciding(access).map_or(&[][..], |grant| &grant.sources);
        let granting = sources.iter().filter(|source| source.capabilities.has(access.needed()));
        let mut policies: Vec<_> = granting.map(|source| Arc::clone(&source.policy)).collect();
        policies.sort_unstable();
        policies.dedup();
        policies
    }

    /// Decides as much as can be before the parameters are known: a request that fails here fails
    /// whatever they are. Returns the rules that decide the rest; `None` for root, for whom there
    /// are none.
    pub fn screen<'a>(&'a self, access: &Access<'_>) -> Result<Option<&'a Grant>, Denial<'a>> {
        if self.is_root() {
            return Ok(None);
        }
        let grant = self.deciding(access);
        let grant = grant.ok_or(Denial { reason: Reason::NoRule, grant: None })?;
        let deny = |reason| Err(Denial { reason, grant: Some(grant) });
        if grant.capabilities.denies() {
            return deny(Reason::Denied);
        }
        let needed = access.needed();
        if !grant.capabilities.has(needed) {
            return deny(Reason::Lacks(needed));
        }
        if access.root_protected && !grant.capabilities.has(Capability::Sudo) {
            return deny(Reason::Lacks(Capability::Sudo));
        }
        Ok(Some(grant))
    }
}
