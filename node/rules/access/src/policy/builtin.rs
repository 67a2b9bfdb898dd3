//! The policies that every cluster has.

use std::sync::{Arc, LazyLock};

use super::acl::Named;
use super::name;
use super::parse::Policy;

/// The rights of a token about itself. Written at `init`; an administrator may change it.
pub const DEFAULT_TEXT: &str = r#"# The default policy. Every token has it, unless it is created without it.

# Allow tokens to look up, renew and revoke themselves.
path "auth/token/lookup-self" { capabilities = ["read"] }
path "auth/token/renew-self"  { capabilities = ["update"] }
path "auth/token/revoke-self" { capabilities = ["update"] }

# Allow tokens to look up their own capabilities, and why a request of theirs was refused.
path "sys/capabilities-self"         { capabilities = ["update"] }
path "sys/policies/explain"          { capabilities = ["update"] }
path "sys/internal/ui/resultant-acl" { capabilities = ["read"] }

# Allow tokens to read the entity that they belong to.
path "identity/entity/id/{{identity.entity.id}}"     { capabilities = ["read"] }
path "identity/entity/name/{{identity.entity.name}}" { capabilities = ["read"] }

# Allow tokens to renew and look up leases whose ID they know.
path "sys/renew"         { capabilities = ["update"] }
path "sys/leases/renew"  { capabilities = ["update"] }
path "sys/leases/lookup" { capabilities = ["update"] }

# Allow tokens to use their own cubbyhole.
path "cubbyhole/*" { capabilities = ["create", "read", "update", "delete", "list"] }

# Allow tokens to wrap responses, and to look up and unwrap wrapping tokens.
path "sys/wrapping/wrap"   { capabilities = ["update"] }
path "sys/wrapping/lookup" { capabilities = ["update"] }
path "sys/wrapping/unwrap" { capabilities = ["update"] }

# Allow tokens to hash data. Nothing is stored.
path "sys/tools/hash"   { capabilities = ["update"] }
path "sys/tools/hash/*" { capabilities = ["update"] }

# Allow tokens to search, compare, copy and move secrets, as far as their other rules let them.
path "sys/secrets/search" { capabilities = ["read"] }
path "sys/secrets/report" { capabilities = ["read"] }
path "sys/secrets/diff/*" { capabilities = ["read"] }
path "sys/secrets/copy/*" { capabilities = ["update"] }
path "sys/secrets/move/*" { capabilities = ["update"] }
path "sys/secrets/references/*" { capabilities = ["read"] }

# Allow users to change their own password and second factor, if they know the current ones.
path "auth/+/change-password" { capabilities = ["update"] }
path "auth/+/second-factor"   { capabilities = ["read", "update"] }

# Allow tokens to log in to other services through this cluster's OpenID providers.
path "identity/oidc/provider/+/authorize" { capabilities = ["read", "update"] }
"#;

/// The rights of a wrapping token: to unwrap its response.
pub const RESPONSE_WRAPPING_TEXT: &str = r#"path "cubbyhole/response"   { capabilities = ["create", "read"] }
path "sys/wrapping/unwrap" { capabilities = ["update"] }
"#;

/// The policy `root`, which has no text.
pub fn root() -> Named {
    Named::new(name::ROOT, Policy::default())
}

/// The policy `response-wrapping`, which cannot be changed.
pub fn response_wrapping() -> Named {
    static PARSED: LazyLock<Arc<Policy>> =
        LazyLock::new(|| Arc::new(Policy::parse(RESPONSE_WRAPPING_TEXT).expect("our own text is a policy")));
    Named::new(name::RESPONSE_WRAPPING, Arc::clone(&PARSED))
}
