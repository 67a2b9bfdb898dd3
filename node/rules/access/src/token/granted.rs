//! Determines the policies of a new token, which are a subset of its creator's or those that a role allows, and its limits.

use std::collections::BTreeSet;

use conclave_faults::{Bug, planted};
use conclave_kernel::{Context, Error, MountTable};

use super::account::mirrors_account;
use super::identify::Identified;
use super::limits::{Breadth, Limits};
use super::profile::load_caller;
use super::role::{Role, is_listed};
use crate::policy::iam::Origin;
use crate::policy::name;

const TEMPLATED_DENIAL: &str = "a policy denies you a path by your identity, and a token without that identity would \
    lose the denial: create a child token, without an entity alias";
const OF_ENTITY: &str = ", and those of your entity or groups do not count: ask an administrator for a token role that \
    allows them";

/// Whose entity a new token has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    Nobody,
    Maker,
    /// The request names an alias, and so asks for that entity's policies.
    Alias,
}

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

    /// Returns the limits of a token with these `policies`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the token could not keep a denial of its maker.
    pub fn limits(
        &self,
        ctx: &Context<'_>,
        policies: &[String],
        owner: Owner,
        is_orphan: bool,
    ) -> Result<Limits, Error> {
        let maker = self.maker;
        let is_named = !self.asked.is_empty() || self.role.is_some_and(Role::has_allowed_policies);
        let role_decides = self.role.is_some_and(Role::decides_policies);
        let mirrors_login = maker.account.is_some()
            && mirrors_account(&maker.entry)
            && !role_decides
            && *policies == maker.entry.policies;
        let breadth = match owner {
            Owner::Nobody => None,
            Owner::Maker if is_named || maker.entry.limits.has_ceiling() => Some(Breadth::Ceiling),
            Owner::Maker if mirrors_login => Some(Breadth::Login),
            Owner::Maker | Owner::Alias => Some(Breadth::Entity),
        };
        let standing = maker.standing().filter(|_| !is_orphan);
        let later_policies = standing.map(|standing| standing.later_policies(policies)).unwrap_or_default();
        let mut limits = Limits { breadth, later_policies, ..Limits::default() };

        // `sudo` and a token role are an administrator's word on which policies the token has, so its maker's denials end here.
        let is_decided = self.may_sudo || role_decides;
        if (is_decided && is_named) || planted::is(Bug::DenialShed) {
            return Ok(limits);
        }

        limits.denied_names.clone_from(&maker.entry.limits.denied_names);
        let mut held = BTreeSet::from_iter(maker.entry.policies.iter().chain(&maker.entry.limits.denying));
        if !is_decided && (owner != Owner::Maker || is_orphan) {
            held.extend(
                maker
                    .resolved
                    .iter()
                    .flat_map(|entity| &entity.policies)
                    .filter(|name| !name::is_generated(name)),
            );
            limits.denied_names = self.names_of_maker(ctx)?;
        }
        limits.denying = held
            .into_iter()
            .filter(|name| !policies.contains(name) && *name != name::ROOT)
            .cloned()
            .collect();
        Ok(limits)
    }

    /// Returns the names by which resource policies can deny the maker, for a token that lacks the maker's identity.
    fn names_of_maker(&self, ctx: &Context<'_>) -> Result<Vec<String>, Error> {
        let mut denials = self.maker.identity.acl().denials().flat_map(|denial| &denial.sources);
        if denials.any(|source| source.capabilities.denies() && source.path.contains("{{")) {
            return Err(Error::invalid(TEMPLATED_DENIAL));
        }

        let caller = load_caller(
            ctx,
            self.maker,
            &*MountTable::load_shared(ctx.view, ctx.barrier)?,
            Origin::default(),
        )?;
        Ok(Vec::from_iter(BTreeSet::from_iter(caller.profile().names().cloned())))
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
        if !may_grant_any && let Some(other) = policies.iter().find(|policy| !own.contains(policy.as_str())) {
            let is_of_entity = self.maker.identity_policies().contains(other);
            let advice = if is_of_entity { OF_ENTITY } else { "" };
            return Err(Error::invalid(format!("child policies must be subset of parent{advice}")));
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
