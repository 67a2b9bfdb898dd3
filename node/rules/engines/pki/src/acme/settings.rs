//! `config/acme`. The fields have the names and types that Vault's API has.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use conclave_kernel::external_call::challenge::{ChallengeType, Probe};
use conclave_kernel::{Context, Error, stored};
use conclave_schema::{Choice, OneOf, Request, Response};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::record_types::SETTINGS;
use super::store::Store;
use crate::catalog::Authority;
use crate::records::DAY_S;
use crate::role::{self, Role};

pub const SIGN_VERBATIM: &str = "sign-verbatim";
pub const FORBID: &str = "forbid";
pub const ALL: &str = "*";
/// Maximum number of entries in each list.
const LISTED_MAX: usize = 256;

/// Which accounts need a key for external account binding.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum EabPolicy {
    #[api(rename = "not-required")]
    Never,
    /// New accounts need a binding, and existing accounts without one keep working.
    #[api(rename = "new-account-required")]
    NewAccounts,
    #[api(rename = "always-required")]
    Always,
}

#[derive(Clone, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings)]
pub struct Settings {
    /// Whether to answer ACME clients. Needs `path` in `config/cluster`.
    pub enabled: bool,
    /// Issuers that may sign. Default: `*`.
    pub allowed_issuers: Vec<String>,
    /// Roles that have a directory. Default: `*`.
    pub allowed_roles: Vec<String>,
    /// Whether to use the role's extended key usages. If not, certificates are only for TLS servers.
    pub allow_role_ext_key_usage: bool,
    /// What a directory without a role does: `sign-verbatim` (default), `forbid` or `role:NAME`.
    pub default_directory_policy: String,
    /// Which accounts need a key from `new-eab`. Default: `not-required`.
    pub eab_policy: OneOf<EabPolicy>,
    /// Limit of a certificate's lifetime. Default: 90 days.
    #[api(duration)]
    pub max_ttl: u64,
    /// `IP:PORT` of the resolver for challenges. Default: the system's.
    pub dns_resolver: String,
    /// The only networks that challenges may connect to. A loopback, link-local or metadata address must be
    /// named itself: a wider range does not count.
    pub challenge_permitted_ip_ranges: Vec<String>,
    /// Networks that challenges must not connect to.
    pub challenge_excluded_ip_ranges: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enabled: false,
            allowed_issuers: vec![ALL.to_owned()],
            allowed_roles: vec![ALL.to_owned()],
            allow_role_ext_key_usage: false,
            default_directory_policy: SIGN_VERBATIM.to_owned(),
            dns_resolver: String::new(),
            eab_policy: EabPolicy::Never.into(),
            max_ttl: 90 * DAY_S.cast_unsigned(),
            challenge_permitted_ip_ranges: Vec::new(),
            challenge_excluded_ip_ranges: Vec::new(),
        }
    }
}

/// Parses a list of networks, in which a single address counts as a network too.
fn parse_networks(texts: &[String]) -> Result<Vec<IpNet>, Error> {
    let network = |text: &str| text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    texts.iter().map(|text| network(text.trim())).collect::<Option<_>>().ok_or_else(|| {
        Error::invalid(
            "challenge_permitted_ip_ranges and challenge_excluded_ip_ranges must have addresses or networks, such as 10.0.0.0/8",
        )
    })
}

impl Settings {
    pub fn load(ctx: &Context<'_>, store: &mut Store<'_>) -> Result<Arc<Self>, Error> {
        let key = store.key(ctx, &SETTINGS, &[]);
        let found = stored::load_shared(ctx.view, ctx.barrier, &key)?;
        let (revision, settings) = found.map(|found| (found.revision, found.value)).unwrap_or_default();
        store.txn.require(key, revision);
        Ok(settings)
    }

    /// Returns the role for directories whose path names none, if the settings give one.
    pub fn default_role(&self) -> Option<&str> {
        self.default_directory_policy.strip_prefix("role:")
    }

    /// Loads a role, and fails if ACME may not issue with it.
    pub fn role(&self, ctx: &Context<'_>, store: &mut Store<'_>, name: &str) -> Result<Arc<Role>, Error> {
        let is_allowed = self.allowed_roles.iter().any(|allowed| allowed == ALL || allowed == name);
        let found = match Role::load(ctx, store.mount_uuid, name)? {
            Some(found) if is_allowed => found,
            _ => {
                return Err(Error::unknown_item(
                    "the role does not exist, or is not among allowed_roles in config/acme",
                ));
            }
        };

        store.txn.require(role::record_key(ctx, store.mount_uuid, name), found.revision);
        if found.value.no_store {
            return Err(Error::invalid("a role with no_store cannot be used for ACME"));
        }
        Ok(found.value)
    }

    /// Whether `allowed_issuers` names an issuer of this lineage. Comparing lineages keeps an issuer allowed
    /// after it has renewed itself.
    pub fn allows_issuer(&self, authority: &Authority<'_>, lineage: &str) -> bool {
        self.allowed_issuers.iter().any(|name| {
            name == ALL || name == lineage || authority.issuer(name).is_ok_and(|own| own.lineage == lineage)
        })
    }

    /// Builds the description of how a challenge is fetched: with which resolver, and from which networks.
    pub fn probe(&self, challenge_type: ChallengeType, is_for_stranger: bool) -> Result<Probe, Error> {
        let resolver = match self.dns_resolver.as_str() {
            "" => None,
            address => Some(address.parse::<SocketAddr>().map_err(|_| {
                Error::invalid("dns_resolver must be an IP address with a port, such as 10.0.0.2:53")
            })?),
        };
        Ok(Probe {
            challenge_type,
            resolver,
            permitted: parse_networks(&self.challenge_permitted_ip_ranges)?,
            excluded: parse_networks(&self.challenge_excluded_ip_ranges)?,
            is_for_stranger,
        })
    }

    pub fn check(&self, authority: &Authority<'_>) -> Result<(), Error> {
        let name_lists = [&self.allowed_roles, &self.allowed_issuers];
        let range_lists = [&self.challenge_permitted_ip_ranges, &self.challenge_excluded_ip_ranges];
        if name_lists.iter().chain(&range_lists).any(|list| list.len() > LISTED_MAX) {
            return Err(Error::invalid(format!("each list has at most {LISTED_MAX} entries")));
        }
        for names in name_lists {
            let mixes_wildcard = names.len() > 1 && names.iter().any(|name| name == ALL);
            if names.is_empty() || mixes_wildcard {
                return Err(Error::invalid(
                    "allowed_roles and allowed_issuers must have names, or '*' alone",
                ));
            }
        }

        let is_keyword = [SIGN_VERBATIM, FORBID].contains(&self.default_directory_policy.as_str());
        if !is_keyword && self.default_role().is_none() {
            return Err(Error::invalid(
                "default_directory_policy must be sign-verbatim, forbid or role:NAME",
            ));
        }
        if self.eab_policy.known().is_none() {
            return Err(Error::invalid(
                "eab_policy must be not-required, new-account-required or always-required",
            ));
        }
        if self.max_ttl == 0 {
            return Err(Error::invalid("max_ttl must be greater than 0"));
        }
        if self.enabled && authority.cluster.path.is_empty() {
            return Err(Error::invalid(
                "ACME needs the URL at which clients reach this mount: set path in config/cluster first",
            ));
        }

        // Building a probe validates the resolver and the networks.
        self.probe(ChallengeType::Http, false).map(drop)
    }

    /// Checks that the roles and issuers exist.
    pub fn check_references(&self, ctx: &Context<'_>, store: &mut Store<'_>) -> Result<(), Error> {
        let authority = Authority::load(ctx, store.mount_uuid)?;
        if self.allowed_issuers.iter().any(|name| name != ALL && authority.issuer(name).is_err()) {
            return Err(Error::unknown_item("allowed_issuers names an issuer that does not exist"));
        }
        let roles = self.allowed_roles.iter().map(String::as_str).filter(|name| *name != ALL);
        for name in roles.chain(self.default_role()) {
            self.role(ctx, store, name)?;
        }
        Ok(())
    }
}
