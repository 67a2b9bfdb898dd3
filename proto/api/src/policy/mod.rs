//! Policies.

mod acl;
mod explain;
mod principal;
mod rights;

pub use self::acl::{AclPolicy, AclPolicyInfo, AclPolicyRequest, PolicyVersionQuery};
pub use self::explain::{ExplainRequest, ExplainedGrant, ExplainedRule, Explanation};
pub use self::principal::{PrincipalKind, PrincipalName};
pub use self::rights::{
    AccessorCapabilitiesRequest, CapabilitiesByPath, CapabilitiesRequest, ResultantAcl, ResultantRule,
    TokenCapabilitiesRequest,
};
