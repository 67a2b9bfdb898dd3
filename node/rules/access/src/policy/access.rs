//! A request as policies see it, and the reasons for which a rule refuses one.

use std::sync::LazyLock;

use conclave_kernel::{Operation, ResolvedPath};
use serde_json::{Map, Value};

use super::capability::Capability;
use super::own_routes::OwnRoute;

pub static NO_PARAMETERS: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);

/// The properties of a request that policies depend on.
#[derive(Debug, Clone, Copy)]
pub struct Access<'a> {
    pub operation: Operation,
    /// The full API path, decoded and without `/v1/`. The engine gets the same text.
    pub path: &'a str,
    /// The path with its names as they are stored, if they differ: `Admin` is the policy `admin`.
    pub canonical_path: Option<&'a str>,
    /// The request's route, if it is below a mount and Vault or OpenBao lacks it. The ACL itself looks up such
    /// routes outside mounts.
    pub own_route: Option<&'a OwnRoute>,
    /// Whether this is a write to a path where nothing exists yet, so that `create` is needed and not `update`.
    /// Always false for endpoints that do not distinguish the two.
    pub creates: bool,
    /// Whether the route needs `sudo` as well.
    pub root_protected: bool,
    /// The fields of the body, or of the query for a read, with their names spelled as they were sent. `None`
    /// if they are not known, or belong to a cloud's API. A request with `None` meets no condition on
    /// parameters or wrapping.
    pub parameters: Option<&'a Map<String, Value>>,
    /// The TTL for wrapping the response, in seconds; `None`: the response is not wrapped.
    pub wrap_ttl_s: Option<u64>,
    /// The query parameter `limit` of a list request.
    pub list_limit: Option<&'a str>,
}

impl<'a> Access<'a> {
    /// A request without parameters, on a route that needs no `sudo`.
    pub fn at(operation: Operation, path: &'a ResolvedPath<'_>) -> Self {
        Self::new(operation, path.present())
    }

    /// Like [`Access::at`], for a path that is known to have no former name in it.
    pub(crate) fn new(operation: Operation, path: &'a str) -> Self {
        Self {
            operation,
            path,
            canonical_path: None,
            own_route: None,
            creates: false,
            root_protected: false,
            parameters: Some(&NO_PARAMETERS),
            wrap_ttl_s: None,
            list_limit: None,
        }
    }

    pub fn needed(&self) -> Capability {
        Capability::needed(self.operation, self.creates)
    }
}

/// Why a rule refuses a request. A reason may name a parameter, but never holds a value of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason<'a> {
    NoRule,
    Denied,
    Lacks(Capability),
    /// The rule has conditions, and [`Access::parameters`] are not known.
    ConditionsUnknown,
    MustBeWrapped,
    WrapTooLong {
        max_s: u64,
    },
    WrapTooShort {
        min_s: u64,
    },
    WrapBoundsContradict,
    ParameterMissing(&'a str),
    ParametersDenied,
    ParameterDenied(&'a str),
    ParameterNotAllowed(&'a str),
    ValueNotAllowed(&'a str),
    LimitMissing,
    LimitRefused {
        max: u64,
    },
}
