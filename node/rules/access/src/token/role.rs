//! Token roles: they allow callers to create tokens beyond their own rights, within the role's
//! limits.

use conclave_api::token::TokenKindSetting;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, Stored, View, fields, stored};
use conclave_proto::glob::matches_glob;
use conclave_proto::log::Txn;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::entry::TokenKind;

/// Longest name of a role, in bytes.
pub const ROLE_NAME_BYTES_MAX: usize = 128;
/// Version of the record's form: every field that came later has a default.
const VERSION: u32 = 1;

/// The record of a role.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    pub name: String,
    pub allowed_policies: Vec<String>,
    pub allowed_policies_glob: Vec<String>,
    pub disallowed_policies: Vec<String>,
    pub disallowed_policies_glob: Vec<String>,
    pub allowed_entity_aliases: Vec<String>,
    pub orphan: bool,
    pub renewable: bool,
    pub path_suffix: String,
    pub bound_cidrs: Vec<IpNet>,
    pub explicit_max_ttl_ms: u64,
    pub period_ms: u64,
    pub no_default_policy: bool,
    pub num_uses: u64,
    pub kind: TokenKindSetting,
    /// The limits that were set by their deprecated names; responses have these names too.
    pub old_names: OldNames,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OldNames {
    pub bound_cidrs: bool,
    pub explicit_max_ttl: bool,
    pub period: bool,
}

impl Role {
    pub fn new(name: &str) -> Self {
        Self {
            version: VERSION,
            name: name.to_owned(),
            allowed_policies: Vec::new(),
            allowed_policies_glob: Vec::new(),
            disallowed_policies: Vec::new(),
            disallowed_policies_glob: Vec::new(),
            allowed_entity_aliases: Vec::new(),
            orphan: false,
            renewable: true,
            path_suffix: String::new(),
            bound_cidrs: Vec::new(),
            explicit_max_ttl_ms: 0,
            period_ms: 0,
            no_default_policy: false,
            num_uses: 0,
            kind: TokenKindSetting::default(),
            old_names: OldNames::default(),
        }
    }

    /// Whether the role restricts policies itself. Otherwise the caller's policies are the limit.
    pub fn decides_policies(&self) -> bool {
        self.has_allowed_policies()
            || !self.disallowed_policies.is_empty()
            || !self.disallowed_policies_glob.is_empty()
    }

    /// Whether the role has a list of allowed policies.
    pub fn has_allowed_policies(&self) -> bool {
        !self.allowed_policies.is_empty() || !self.allowed_policies_glob.is_empty()
    }

    pub fn disallows(&self, policy: &str) -> bool {
        is_listed(policy, &self.disallowed_policies, &self.disallowed_policies_glob)
    }

    /// Whether callers may create tokens for the entity with this alias.
    pub fn allows_alias(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        self.allowed_entity_aliases.iter().any(|pattern| matches_glob(pattern, &name))
    }

    pub fn kind_for(&self, asked: Option<TokenKind>) -> TokenKind {
        match self.kind {
            TokenKindSetting::Service => TokenKind::Service,
            TokenKindSetting::Batch => TokenKind::Batch,
            TokenKindSetting::DefaultService => asked.unwrap_or(TokenKind::Service),
            TokenKindSetting::DefaultBatch => asked.unwrap_or(TokenKind::Batch),
        }
    }
}

/// Whether a policy is one of `names`, or matches one of `patterns`.
pub fn is_listed(policy: &str, names: &[String], patterns: &[String]) -> bool {
    names.iter().any(|name| name == policy) || patterns.iter().any(|pattern| matches_glob(pattern, policy))
}

/// Whether this is a valid role name.
pub fn is_name(name: &str) -> bool {
    name.len() <= ROLE_NAME_BYTES_MAX && fields::is_name(name)
}

pub fn key(barrier: &Barrier, name: &str) -> Vec<u8> {
    barrier.key(Kind::TokenRole, [name])
}

pub fn load(view: &dyn View, barrier: &Barrier, name: &str) -> Result<Option<Stored<Role>>, Error> {
    let found = stored::load::<Role>(view, barrier, &key(barrier, name), 0)?;
    match found {
        Some(found) if found.value.version != VERSION => Err(stored::unknown()),
        found => Ok(found),
    }
}

/// The names of all roles, sorted.
pub fn names(view: &dyn View, barrier: &Barrier) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    stored::each::<Role>(view, barrier, Kind::TokenRole, 0, |role| {
        names.push(role.name);
        Ok(())
    })?;
    names.sort_unstable();
    Ok(names)
}

/// Writes a role whose record was at this revision (0: it is new).
pub fn plan_put(ctx: &mut Context<'_>, role: &Role, revision: u64) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    let key = key(ctx.barrier, &role.name);
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, &role.name, role, 0)?;
    Ok(txn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_roles_fit_into_one_segment_of_a_path() {
        for name in ["a", "ci", "Team_1", "a-b.c"] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "-a", "a-", ".", "..", "a/b", "a b", "a*", "\u{e9}", &"x".repeat(129)] {
            assert!(!is_name(name), "{name}");
        }
    }

    #[test]
    fn the_kind_is_the_roles_where_it_insists() {
        use TokenKind::{Batch, Service};
        for (kind, expected) in [
            (TokenKindSetting::Service, [Service, Service, Service]),
            (TokenKindSetting::Batch, [Batch, Batch, Batch]),
            (TokenKindSetting::DefaultService, [Service, Service, Batch]),
            (TokenKindSetting::DefaultBatch, [Batch, Service, Batch]),
        ] {
            let role = Role { kind, ..Role::new("r") };
            assert_eq!([None, Some(Service), Some(Batch)].map(|asked| role.kind_for(asked)), expected);
        }
    }
}
