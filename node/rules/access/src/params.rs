//! The token settings that all login methods share (`token_ttl` and so on).

use std::collections::BTreeMap;
use std::net::IpAddr;

use conclave_api::token::TokenKindSetting;
use conclave_kernel::{Error, Mount};
use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::identity::login::check_metadata;
use crate::policy::name::{self, Spellings};

/// Maximum number of policies of a login.
const POLICIES_MAX: usize = 256;
/// Maximum number of networks in one list.
const CIDRS_MAX: usize = 256;
/// Longest lifetime, in seconds: a century, so that no sum of times overflows.
const DURATION_S_MAX: i64 = 100 * 366 * 24 * 3_600;

/// The token settings of a user or role. Times are in seconds; 0: the mount's setting applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenParams {
    /// The custom metadata of the aliases that logins of this user or role create.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub alias_metadata: BTreeMap<String, String>,
    pub bound_cidrs: Vec<IpNet>,
    pub explicit_max_ttl_s: u64,
    pub max_ttl_s: u64,
    pub no_default_policy: bool,
    pub num_uses: u64,
    pub period_s: u64,
    pub policies: Vec<String>,
    #[serde(skip_serializing_if = "Spellings::is_empty")]
    pub spellings: Spellings,
    pub strictly_bind_ip: bool,
    pub ttl_s: u64,
    #[serde(rename = "token_type")]
    pub kind: ConfiguredTokenKind,
}

/// [`TokenParams`] in a request.
#[derive(Request)]
pub struct TokenRequest {
    /// Policies of the tokens.
    #[api(drop_blanks)]
    token_policies: Option<Vec<String>>,
    /// The initial lifetime of a token. Default: the mount's.
    #[api(duration)]
    token_ttl: Option<i64>,
    /// The maximum lifetime of a token, including renewals. Default: the mount's.
    #[api(duration)]
    token_max_ttl: Option<i64>,
    /// A maximum lifetime that is fixed at the login. It applies to periodic tokens too.
    #[api(duration)]
    token_explicit_max_ttl: Option<i64>,
    /// Makes tokens periodic: each renewal gives this lifetime. Only `token_explicit_max_ttl` ends them.
    #[api(duration)]
    token_period: Option<i64>,
    /// How many requests a token is good for. Default: any number.
    token_num_uses: Option<i64>,
    /// Type of the tokens. Default: the mount decides.
    token_type: Option<OneOf<ConfiguredTokenKind>>,
    /// Leave out the policy `default`.
    token_no_default_policy: Option<bool>,
    /// Networks from which clients may log in and use their tokens.
    token_bound_cidrs: Option<Vec<String>>,
    /// Whether a token works only from the address that has logged in.
    token_strictly_bind_ip: Option<bool>,
    /// Older name of `token_policies`.
    #[api(drop_blanks)]
    pub(crate) policies: Deferred<Vec<String>>,
    /// The custom metadata of an alias that a login creates.
    alias_metadata: Option<BTreeMap<String, String>>,
}

/// [`TokenParams`] in a response.
#[derive(Default, Response)]
pub struct TokenSettings {
    #[api(omit_empty)]
    pub alias_metadata: BTreeMap<String, String>,
    pub token_bound_cidrs: Vec<String>,
    /// In seconds. 0: none.
    pub token_explicit_max_ttl: u64,
    /// In seconds. 0: the mount's.
    pub token_max_ttl: u64,
    pub token_no_default_policy: bool,
    /// 0: any number.
    pub token_num_uses: u64,
    /// In seconds. 0: tokens are not periodic.
    pub token_period: u64,
    pub token_policies: Vec<String>,
    pub token_strictly_bind_ip: bool,
    /// In seconds. 0: the mount's.
    pub token_ttl: u64,
    pub token_type: OneOf<ConfiguredTokenKind>,
    /// `token_policies`, if it was written under this name.
    #[api(omit_empty)]
    pub policies: Vec<String>,
    /// `token_bound_cidrs`, if it was written under this name.
    #[api(omit_empty)]
    pub bound_cidrs: Vec<String>,
    /// `token_num_uses`, if it was written under this name.
    #[api(omit_empty)]
    pub num_uses: u64,
    /// `token_ttl`, if it was written under this name.
    #[api(omit_empty)]
    pub ttl: u64,
    /// `token_max_ttl`, if it was written under this name.
    #[api(omit_empty)]
    pub max_ttl: u64,
    /// `token_period`, if it was written under this name.
    #[api(omit_empty)]
    pub period: u64,
}

/// The type of token that a user or role is configured for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConfiguredTokenKind {
    /// As the mount's settings say.
    #[default]
    Default,
    Service,
    Batch,
}

impl ConfiguredTokenKind {
    /// Parses `token_type`. `default-service`, which is how mounts spell their default, is accepted for `default`.
    fn parse(given: &OneOf<Self>) -> Option<Self> {
        if given.as_str() == TokenKindSetting::DefaultService.name() {
            return Some(Self::Default);
        }
        given.known_or(Self::Default)
    }
}

impl TokenParams {
    /// Sets the fields that are given under their current names.
    pub fn apply(&mut self, given: TokenRequest) -> Result<(), Error> {
        if let Some(metadata) = given.alias_metadata {
            check_metadata(&metadata)?;
            self.alias_metadata = metadata;
        }
        if let Some(cidrs) = given.token_bound_cidrs {
            self.bound_cidrs = nets(&cidrs, "token_bound_cidrs")?;
        }

        for (name, given, seconds) in [
            ("token_explicit_max_ttl", given.token_explicit_max_ttl, &mut self.explicit_max_ttl_s),
            ("token_max_ttl", given.token_max_ttl, &mut self.max_ttl_s),
            ("token_period", given.token_period, &mut self.period_s),
            ("token_ttl", given.token_ttl, &mut self.ttl_s),
        ] {
            if let Some(given) = given {
                *seconds = lifetime_s(given, name)?;
            }
        }

        self.no_default_policy = given.token_no_default_policy.unwrap_or(self.no_default_policy);
        if let Some(uses) = given.token_num_uses {
            self.num_uses =
                u64::try_from(uses).map_err(|_| Error::invalid("'token_num_uses' cannot be negative"))?;
        }
        if let Some(policies) = given.token_policies {
            self.policies = policies_of(&policies)?;
            self.spellings = Spellings::of(&policies);
        }
        self.strictly_bind_ip = given.token_strictly_bind_ip.unwrap_or(self.strictly_bind_ip);
        if let Some(kind) = given.token_type {
            self.kind = ConfiguredTokenKind::parse(&kind).ok_or_else(|| {
                Error::invalid("invalid 'token_type' value: it must be \"service\", \"batch\" or \"default\"")
            })?;
        }

        if self.kind == ConfiguredTokenKind::Batch {
            self.check_batch()?;
        }
        if self.max_ttl_s > 0 && self.ttl_s > self.max_ttl_s {
            return Err(Error::invalid("'token_ttl' cannot be greater than 'token_max_ttl'"));
        }
        Ok(())
    }

    /// Checks the settings for batch tokens. These have no record, so their uses cannot be counted
    /// and they cannot be renewed.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the settings ask for periodic tokens, or for a limited number of uses.
    pub fn check_batch(&self) -> Result<(), Error> {
        let refuse = |what: &str| {
            Err(Error::invalid(format!(
                "'token_type' cannot be 'batch' or 'default_batch' when set to generate {what}"
            )))
        };
        if self.period_s > 0 {
            return refuse("periodic tokens");
        }
        if self.num_uses > 0 {
            return refuse("tokens with limited use count");
        }
        Ok(())
    }

    /// Returns the settings for a response, under their current names only.
    pub fn show(&self) -> TokenSettings {
        TokenSettings {
            alias_metadata: self.alias_metadata.clone(),
            token_bound_cidrs: net_texts(&self.bound_cidrs),
            token_explicit_max_ttl: self.explicit_max_ttl_s,
            token_max_ttl: self.max_ttl_s,
            token_no_default_policy: self.no_default_policy,
            token_num_uses: self.num_uses,
            token_period: self.period_s,
            token_policies: self.spellings.apply(&self.policies),
            token_strictly_bind_ip: self.strictly_bind_ip,
            token_ttl: self.ttl_s,
            token_type: self.kind.into(),
            ..TokenSettings::default()
        }
    }

    /// Warnings for the operator who writes these settings.
    pub fn warnings(&self, mount: &Mount) -> Vec<String> {
        let is_cut = self.max_ttl_s > mount.effective_max_lease_s();
        let message = "token_max_ttl is greater than the backend mount's maximum TTL value; issued tokens' \
                       max TTL value will be truncated";
        if is_cut { vec![message.to_owned()] } else { Vec::new() }
    }
}

/// Returns the given policy names normalized, sorted and without duplicates.
///
/// # Errors
/// [`Error::Invalid`]: there are too many, or one is not a valid name.
pub fn policies_of(given: &[String]) -> Result<Vec<String>, Error> {
    if given.len() > POLICIES_MAX {
        return Err(Error::invalid(format!("a login has at most {POLICIES_MAX} policies")));
    }
    let mut policies: Vec<String> =
        given.iter().map(|policy| name::normalised(policy.trim())).collect::<Result<_, _>>()?;
    if policies.iter().any(|policy| !name::is_assignable(policy)) {
        return Err(Error::invalid("one of these policies cannot be assigned"));
    }
    policies.sort_unstable();
    policies.dedup();
    Ok(policies)
}

/// Parses networks and single addresses.
///
/// # Errors
/// [`Error::Invalid`]: there are too many entries, or an entry is neither a network nor an address.
pub fn nets(given: &[String], field: &str) -> Result<Vec<IpNet>, Error> {
    if given.len() > CIDRS_MAX {
        return Err(Error::invalid(format!("{field} has at most {CIDRS_MAX} entries")));
    }
    let net = |text: &String| {
        let text = text.trim();
        text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
    };
    let nets: Result<Vec<IpNet>, _> = given.iter().map(net).collect();
    nets.map_err(|_| {
        Error::invalid(format!(
            "error parsing {field}: each entry must be a network such as 10.0.0.0/8, or an address"
        ))
    })
}

/// Formats networks. A network with a single address is written as that address.
pub fn net_texts(nets: &[IpNet]) -> Vec<String> {
    let text = |net: &IpNet| {
        if net.prefix_len() == net.max_prefix_len() { net.addr().to_string() } else { net.to_string() }
    };
    nets.iter().map(text).collect()
}

/// Whether `from` is in one of `nets`. An unknown address is in none.
pub fn is_within(nets: &[IpNet], from: Option<IpAddr>) -> bool {
    from.is_some_and(|from| {
        let from = from.to_canonical();
        nets.iter().any(|net| net.contains(&from))
    })
}

/// The intersection of two lists of networks; if `others` is empty, all of `nets`.
pub fn common(nets: &[IpNet], others: &[IpNet]) -> Vec<IpNet> {
    if others.is_empty() {
        return nets.to_vec();
    }
    // Two CIDR blocks either contain one another or are disjoint.
    let of_both = |net: &IpNet, other: &IpNet| match (other.contains(net), net.contains(other)) {
        (true, _) => Some(*net),
        (_, true) => Some(*other),
        _ => None,
    };
    nets.iter().flat_map(|net| others.iter().filter_map(move |other| of_both(net, other))).collect()
}

/// Validates a lifetime in seconds. `field` names it in the error message.
///
/// # Errors
/// [`Error::Invalid`]: the lifetime is negative, or longer than a century.
pub fn lifetime_s(seconds: i64, field: &str) -> Result<u64, Error> {
    if seconds > DURATION_S_MAX {
        return Err(Error::invalid(format!("'{field}' is too long")));
    }
    u64::try_from(seconds).map_err(|_| Error::invalid(format!("'{field}' cannot be negative")))
}
