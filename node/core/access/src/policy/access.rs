//! A request as policies see it, and the reasons for which a rule refuses one.

use std::sync::LazyLock;

use conclave_kernel::Operation;
use serde_json::{Map, Value};

use super::capability::Capability;
use super::own_routes::OwnRoute;

pub static NO_PARAMETERS: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);

/// The properties of a request that policies depend on.
#[derive(Debug, Clone, Copy)]
pub struct Access<'a> {
    pub operation: Operation,
    /// Decoded, without `/v1/`, from the root of the API. The same text that reaches the engine.
    pub path: &'a str,
    /// The path with its names as they are stored, if they differ: `Admin` is the policy `admin`.
    pub canonical_path: Option<&'a str>,
    /// If the path is below a mount. Built-in paths need no lookup.
    pub own_route: Option<&'a OwnRoute>,
    /// For a write: nothing exists there yet, so that `create` is needed and not `update`. Always false for
    /// endpoints that do not distinguish the two.
    pub creates: bool,
    /// The route is one of those that need `sudo` as well.
    pub root_protected: bool,
    /// The fields of the body; of a read, the query's. Upper and lower case as they came. `None`: they are not known, or not in
    /// Vault's terms. Such a request meets no condition on parameters or wrapping.
    pub parameters: Option<&'a Map<String, Value>>,
    /// For how long the answer is to be wrapped, in seconds; `None`: not at all.
    pub wrap_ttl_s: Option<u64>,
    /// The query's `limit`, of a list.
    pub list_limit: Option<&'a str>,
}

impl<'a> Access<'a> {
    /// A request without parameters, on a route that needs no `sudo`.
    pub fn new(operation: Operation, path: &'a str) -> Self {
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

/// Why not. Names parameters, and never a value of the request.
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
