//! Roles: which users can log in, which claims become metadata, and the settings of their tokens.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::old_names::OldNames;
use conclave_access::params::{TokenParams, lifetime_s};
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::URL_BYTES_MAX;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, fields};
use conclave_keys::jose::{CLOCK_SKEW_S_MAX, LEEWAY_S_MAX, Leeways};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::claims::{Comparison, listed};
use super::github_actions::{GithubActions, keep_ids};
use crate::named::{self, Named};

/// Maximum number of entries in a list or map.
const ENTRIES_MAX: usize = 256;
/// Longest text, in bytes.
const TEXT_BYTES_MAX: usize = 2_048;
/// The metadata key that every token has.
const RESERVED_METADATA: &str = "role";

/// Unsupported fields, which are accepted only with the value that describes the behaviour here.
const FIXED: [(&str, &[&str]); 3] = [
    ("oauth2_metadata", &[]),
    ("oidc_disable_confirmation", &["false"]),
    ("token_policies_template_claims", &["false"]),
];

/// How the users of a role log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RoleType {
    /// With a token.
    Jwt,
    /// At the OpenID Connect provider.
    Oidc,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    pub role_type: RoleType,
    pub leeways: Leeways,
    pub bound_audiences: Option<Vec<String>>,
    pub bound_subject: String,
    pub comparison: Comparison,
    pub bound_claims: Option<BTreeMap<String, Value>>,
    pub claim_mappings: Option<BTreeMap<String, String>>,
    pub user_claim: String,
    pub user_claim_is_pointer: bool,
    pub groups_claim: String,
    pub scopes: Option<Vec<String>>,
    pub redirect_uris: Option<Vec<String>>,
    /// Maximum time since the user's login at the provider, in seconds; 0: unlimited.
    pub max_age_s: u64,
    /// Its users log in by the device flow.
    #[serde(default)]
    pub is_device: bool,
    /// 0: the provider's.
    #[serde(default)]
    pub poll_interval_s: u64,
    /// Only stored, to be read back: claims are never logged.
    #[serde(default)]
    verbose_oidc_logging: bool,
    /// Only projects set it, for their services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub github_actions: Option<GithubActions>,
    pub params: TokenParams,
    /// The deprecated field names that a client used; responses have them too.
    #[serde(default)]
    old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::JwtRole;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

/// Creates or updates a role.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let found = named::load::<Role>(ctx, mount.uuid(), name)?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    update(ctx, mount, name, (revision, found.map_or_else(Role::new, |found| found.value)), body)
}

pub fn update(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    (revision, before): (u64, Role),
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let mut role = before.clone();
    role.apply(body)?;
    role.keep_github_checks(&before);
    role.check()?;
    let txn = named::put(ctx, mount, name, revision, &role)?;
    let mut warnings = Vec::new();
    if role.params.max_ttl_s > mount.effective_max_lease_s() {
        let message = "token max ttl is greater than the system or backend mount's maximum TTL value; \
                       issued tokens' max TTL value will be truncated";
        warnings.push(message.to_owned());
    }
    let status = if warnings.is_empty() { 204 } else { 200 };
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::empty(status) } })
}

impl Role {
    pub fn new() -> Self {
        Self {
            version: Role::VERSION,
            role_type: RoleType::Oidc,
            leeways: Leeways::default(),
            bound_audiences: None,
            bound_subject: String::new(),
            comparison: Comparison::String,
            bound_claims: None,
            claim_mappings: None,
            user_claim: String::new(),
            user_claim_is_pointer: false,
            groups_claim: String::new(),
            scopes: None,
            redirect_uris: None,
            max_age_s: 0,
            is_device: false,
            poll_interval_s: 0,
            verbose_oidc_logging: false,
            github_actions: None,
            params: TokenParams::default(),
            old_names: OldNames::default(),
        }
    }

    /// Sets the fields that `body` has. `role_type`, `callback_mode` and `bound_claims_type` are reset to their
    /// defaults if `body` does not have them. A service's role keeps both types, which its project has chosen.
    fn apply(&mut self, body: &Map<String, Value>) -> Result<(), Error> {
        self.role_type = match fields::text(body, "role_type")?.as_deref() {
            None if self.github_actions.is_some() => self.role_type,
            None | Some("" | "oidc") => RoleType::Oidc,
            Some("jwt") => RoleType::Jwt,
            Some(_) => return Err(Error::invalid("invalid 'role_type': it must be jwt or oidc")),
        };
        self.old_names.apply(&mut self.params, body, &OldNames::ALL)?;
        for (name, seconds, max_s) in [
            ("expiration_leeway", &mut self.leeways.expiration_s, LEEWAY_S_MAX),
            ("not_before_leeway", &mut self.leeways.not_before_s, LEEWAY_S_MAX),
            ("clock_skew_leeway", &mut self.leeways.clock_skew_s, CLOCK_SKEW_S_MAX),
        ] {
            match fields::duration_s(body, name)? {
                Some(given) if given > max_s => {
                    return Err(Error::invalid(format!("{name} is at most {max_s} seconds")));
                }
                Some(given) => *seconds = given,
                None => {}
            }
        }
        for (name, list) in [
            ("bound_audiences", &mut self.bound_audiences),
            ("oidc_scopes", &mut self.scopes),
            ("allowed_redirect_uris", &mut self.redirect_uris),
        ] {
            if let Some(given) = fields::texts(body, name)? {
                if given.len() > ENTRIES_MAX || given.iter().any(|text| text.len() > URL_BYTES_MAX) {
                    return Err(Error::invalid(format!("{name} has too many or too long entries")));
                }
                *list = Some(given);
            }
        }
        for (name, text) in [
            ("bound_subject", &mut self.bound_subject),
            ("user_claim", &mut self.user_claim),
            ("groups_claim", &mut self.groups_claim),
        ] {
            if body.contains_key(name) {
                *text = fields::bounded_text(body, name, TEXT_BYTES_MAX)?;
            }
        }
        if let Some(is_pointer) = fields::boolean(body, "user_claim_json_pointer")? {
            self.user_claim_is_pointer = is_pointer;
        }
        if let Some(verbose) = fields::boolean(body, "verbose_oidc_logging")? {
            self.verbose_oidc_logging = verbose;
        }
        if let Some(max_age_s) = fields::duration_s(body, "max_age")? {
            self.max_age_s = lifetime_s(max_age_s, "max_age")?;
        }
        self.is_device = match fields::text(body, "callback_mode")?.as_deref() {
            None | Some("" | "client") => false,
            Some("device") => true,
            Some(_) => return Err(Error::invalid("callback_mode can only be client or device")),
        };
        self.poll_interval_s = fields::seconds(body, "poll_interval")?.unwrap_or(self.poll_interval_s);
        self.apply_claims(body)?;
        FIXED.iter().try_for_each(|(name, values)| fixed(body, name, values))
    }

    fn apply_claims(&mut self, body: &Map<String, Value>) -> Result<(), Error> {
        self.comparison = match fields::text(body, "bound_claims_type")?.as_deref() {
            None if self.github_actions.is_some() => self.comparison,
            None | Some("string") => Comparison::String,
            Some("glob") => Comparison::Glob,
            Some(_) => return Err(Error::invalid("invalid 'bound_claims_type': it must be string or glob")),
        };
        if let Some(bound) = fields::object(body, "bound_claims")? {
            if bound.len() > ENTRIES_MAX {
                return Err(Error::invalid(format!("bound_claims has at most {ENTRIES_MAX} entries")));
            }
            let is_text = |value: &Value| listed(value).is_some_and(|list| list.iter().all(Value::is_string));
            if self.comparison == Comparison::Glob && !bound.values().all(is_text) {
                return Err(Error::invalid("claim is not a string or list of strings"));
            }
            self.bound_claims =
                Some(bound.iter().map(|(name, value)| (name.clone(), value.clone())).collect());
        }
        if let Some(mappings) = fields::pairs(body, "claim_mappings")? {
            let mut targets = BTreeSet::new();
            for target in mappings.values() {
                if target == RESERVED_METADATA {
                    let message = "metadata key \"role\" is reserved and may not be a mapping destination";
                    return Err(Error::invalid(message));
                }
                if !targets.insert(target) {
                    return Err(Error::invalid(format!(
                        "multiple keys are mapped to metadata key {target:?}"
                    )));
                }
            }
            if targets.len() > ENTRIES_MAX {
                return Err(Error::invalid(format!("claim_mappings has at most {ENTRIES_MAX} entries")));
            }
            self.claim_mappings = Some(mappings);
        }
        Ok(())
    }

    /// Checks the required fields, and that a role for tokens has at least one restriction.
    fn check(&self) -> Result<(), Error> {
        if self.user_claim.is_empty() {
            return Err(Error::invalid("a user claim must be defined on the role"));
        }
        let is_empty = |list: &Option<Vec<String>>| list.as_ref().is_none_or(Vec::is_empty);
        if self.role_type == RoleType::Oidc && !self.is_device && is_empty(&self.redirect_uris) {
            return Err(Error::invalid(
                "'allowed_redirect_uris' must be set if 'role_type' is 'oidc' or unspecified.",
            ));
        }
        let is_unbound = is_empty(&self.bound_audiences)
            && self.params.bound_cidrs.is_empty()
            && self.bound_subject.is_empty()
            && self.bound_claims.as_ref().is_none_or(BTreeMap::is_empty);
        if self.role_type == RoleType::Jwt && is_unbound {
            let message = "must have at least one bound constraint when creating/updating a role";
            return Err(Error::invalid(message));
        }
        Ok(())
    }

    /// Takes over what another form of this role knows about its repository.
    pub fn keep_github_checks(&mut self, known: &Self) {
        if let (Some(checks), Some(claims)) = (&known.github_actions, &known.bound_claims) {
            self.github_actions = Some(checks.clone());
            keep_ids(self.bound_claims.get_or_insert_default(), claims);
        }
    }

    /// What the provider is asked for.
    pub fn scope(&self) -> String {
        let scopes = self.scopes.iter().flatten().map(String::as_str).filter(|scope| *scope != "openid");
        std::iter::once("openid").chain(scopes).collect::<Vec<_>>().join(" ")
    }

    pub fn show(&self) -> Map<String, Value> {
        let own = json!({
            "allowed_redirect_uris": self.redirect_uris,
            "bound_audiences": self.bound_audiences,
            "bound_claims": self.bound_claims,
            "bound_claims_type": self.comparison,
            "bound_subject": self.bound_subject,
            "callback_mode": if self.is_device { "device" } else { "client" },
            "claim_mappings": self.claim_mappings,
            "clock_skew_leeway": self.leeways.clock_skew_s,
            "expiration_leeway": self.leeways.expiration_s,
            "groups_claim": self.groups_claim,
            "max_age": self.max_age_s,
            "not_before_leeway": self.leeways.not_before_s,
            "oauth2_metadata": Value::Null,
            "oidc_disable_confirmation": false,
            "oidc_scopes": self.scopes,
            "role_type": self.role_type,
            "token_policies_template_claims": false,
            "user_claim": self.user_claim,
            "user_claim_json_pointer": self.user_claim_is_pointer,
            "verbose_oidc_logging": self.verbose_oidc_logging,
        });
        let mut shown = Map::new();
        self.params.show(&mut shown);
        self.old_names.show(&mut shown);
        if self.poll_interval_s > 0 {
            shown.insert("poll_interval".to_owned(), self.poll_interval_s.into());
        }
        if let Some(checks) = &self.github_actions {
            shown.insert("refused_events".to_owned(), json!(checks.refused_events));
        }
        if let Value::Object(own) = own {
            shown.extend(own);
        }
        shown
    }
}

/// Checks that an unsupported field is empty, or has one of the accepted values.
fn fixed(body: &Map<String, Value>, name: &str, values: &[&str]) -> Result<(), Error> {
    let is_accepted = match body.get(name) {
        None | Some(Value::Null | Value::Bool(false)) => true,
        Some(Value::Array(list)) => list.is_empty(),
        Some(Value::String(text)) => text.is_empty() || values.contains(&text.as_str()),
        Some(Value::Number(number)) => values.contains(&number.to_string().as_str()),
        Some(_) => false,
    };
    let only = values.first().copied().unwrap_or("empty");
    if is_accepted { Ok(()) } else { Err(Error::invalid(format!("{name} can only be {only}"))) }
}
