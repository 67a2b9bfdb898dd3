//! Determines the policies of a new token: a subset of its creator's, or those that a role allows.

use std::collections::BTreeSet;

use conclave_kernel::Error;

use super::identify::Identified;
use super::role::{Role, is_listed};
use crate::policy::name;

/// A request for policies, and the caller who creates the token.
pub struct Grant<'a> {
    pub asked: &'a [String],
    pub no_default_policy: bool,
    pub maker: &'a Identified,
    /// Whether the creator has `sudo` for the request's path.
    pub may_sudo: bool,
    pub role: Option<&'a Role>,
}

impl Grant<'_> {
    /// The token's policies, sorted and without duplicates.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the creator may not grant these policies.
    pub fn policies(&self) -> Result<Vec<String>, Error> {
        let mut policies = match self.role {
            Some(role) if role.decides_policies() => self.by_role(role)?,
            _ => self.by_creator_rights()?,
        };
        if self.no_default_policy {
            policies.remove(name::DEFAULT);
        }

        if let Some(policy) = policies.iter().find(|policy| !name::is_assignable(policy)) {
            return Err(Error::invalid(format!("cannot assign policy {policy:?}")));
        }
        if policies.contains(name::ROOT) {
            if !self.maker.entry.is_root() {
                return Err(Error::invalid("root tokens may not be created without parent token being root"));
            }
            return Ok(vec![name::ROOT.to_owned()]);
        }
        Ok(policies.into_iter().collect())
    }

    fn requested_policies(&self) -> BTreeSet<String> {
        self.asked.iter().cloned().collect()
    }

    /// Grants the creator's policies or a subset of them. A creator with `sudo` may grant any policies.
    fn by_creator_rights(&self) -> Result<BTreeSet<String>, Error> {
        let own: BTreeSet<&str> = self.maker.entry.policies.iter().map(String::as_str).collect();
        let may_grant_any = self.may_sudo || self.maker.entry.is_root();
        let mut policies = self.requested_policies();
        if policies.is_empty() {
            policies = own.iter().map(|policy| (*policy).to_owned()).collect();
        }

        if policies.contains(name::ROOT) && !self.maker.entry.is_root() {
            return Err(Error::invalid("root tokens may not be created without parent token being root"));
        }
        if !may_grant_any && !policies.iter().all(|policy| own.contains(policy.as_str())) {
            return Err(Error::invalid("child policies must be subset of parent"));
        }

        let role_refuses = self.role.is_some_and(|role| role.no_default_policy);
        // A creator without `default` must not be able to grant it by leaving it out of the
        // request.
        if !self.no_default_policy && !role_refuses && (may_grant_any || own.contains(name::DEFAULT)) {
            policies.insert(name::DEFAULT.to_owned());
        }
        Ok(policies)
    }

    /// The policies that the role allows, whether or not the creator has them. If the role only has
    /// a list of disallowed policies, all others are allowed, but `root` only for a creator who has
    /// it.
    fn by_role(&self, role: &Role) -> Result<BTreeSet<String>, Error> {
        let adds_default =
            !self.no_default_policy && !role.no_default_policy && !role.disallows(name::DEFAULT);
        let add_default = |policies: &mut BTreeSet<String>| {
            if adds_default && !policies.contains(name::ROOT) {
                policies.insert(name::DEFAULT.to_owned());
            }
        };

        let mut policies = self.requested_policies();
        if role.has_allowed_policies() {
            let mut allowed: BTreeSet<String> = role.allowed_policies.iter().cloned().collect();
            add_default(&mut allowed);
            if policies.is_empty() {
                policies = allowed;
            } else {
                add_default(&mut policies);
                let allowed: Vec<String> = allowed.into_iter().collect();
                if !policies.iter().all(|policy| is_listed(policy, &allowed, &role.allowed_policies_glob)) {
                    return Err(Error::invalid(format!(
                        "token policies ({}) must be subset of the role's allowed policies ({}) or glob policies ({})",
                        list(&policies),
                        list(&allowed),
                        list(&role.allowed_policies_glob)
                    )));
                }
            }
        } else {
            if policies.is_empty() {
                policies = self.maker.entry.policies.iter().cloned().collect();
            }
            add_default(&mut policies);
        }

        if let Some(policy) = policies.iter().find(|policy| role.disallows(policy)) {
            return Err(Error::invalid(format!("token policy {policy:?} is disallowed by this role")));
        }
        Ok(policies)
    }
}

/// Formats a list of strings as Go does.
fn list<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("{name:?}")).collect();
    format!("[{}]", names.join(" "))
}
