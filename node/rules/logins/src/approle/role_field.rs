//! `role/NAME/FIELD`: one setting of a role.

use conclave_access::params::TokenParams;
use conclave_kernel::backend::schema::{Field, choice, duration, integer, texts};
use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply, Request, known_fields};
use conclave_schema::Response;
use serde_json::{Map, Value};

use super::role::{self, Role, RoleRequest};
use crate::named;
use crate::setting::{null_if_empty, update};

/// The fields of the token settings that have a path of their own. They are parsed as in a write of the whole
/// role.
pub const SETTING: &[Field] = &[
    texts("token_policies", "At `policies`: the policies of the tokens."),
    texts("policies", "Older name of `token_policies`."),
    duration("token_period", "At `period`: how long each renewal of a token gives."),
    duration("token_ttl", "At `token-ttl`: the lifetime of a token at first."),
    duration("token_max_ttl", "At `token-max-ttl`: the limit of a token's lifetime."),
    integer("token_num_uses", "At `token-num-uses`: how many requests a token is good for."),
    texts("token_bound_cidrs", "At `token-bound-cidrs`: networks from which tokens work."),
];

pub const SETTING_IN_PATH: &[Field] =
    &[choice("field", SETTINGS, "The setting. A write has only the field for this one.")];

const SETTINGS: &str = "role-id policies period bind-secret-id secret-id-bound-cidrs secret-id-num-uses \
    secret-id-ttl token-bound-cidrs token-num-uses token-ttl token-max-ttl bound-cidr-list local-secret-ids";

/// Has only the setting that the path names. An empty list of networks is `null`.
#[derive(Default, Response)]
pub struct RoleSetting {
    #[api(omit_empty)]
    token_policies: Option<Vec<String>>,
    #[api(omit_empty)]
    policies: Vec<String>,
    #[api(omit_empty)]
    local_secret_ids: Option<bool>,
    #[api(omit_empty)]
    secret_id_bound_cidrs: Option<Option<Vec<String>>>,
    #[api(omit_empty)]
    bound_cidr_list: Option<Option<Vec<String>>>,
    #[api(omit_empty)]
    token_bound_cidrs: Option<Option<Vec<String>>>,
    #[api(omit_empty)]
    bind_secret_id: Option<bool>,
    #[api(omit_empty)]
    secret_id_num_uses: Option<u64>,
    /// In seconds.
    #[api(omit_empty)]
    secret_id_ttl: Option<u64>,
    /// In seconds.
    #[api(omit_empty)]
    token_period: Option<u64>,
    /// In seconds.
    #[api(omit_empty)]
    period: u64,
    #[api(omit_empty)]
    token_num_uses: Option<u64>,
    /// In seconds.
    #[api(omit_empty)]
    token_ttl: Option<u64>,
    /// In seconds.
    #[api(omit_empty)]
    token_max_ttl: Option<u64>,
    #[api(omit_empty)]
    role_id: Option<String>,
}

/// A setting with a path of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleField {
    Policies,
    LocalSecretIds,
    SecretIdBoundCidrs,
    /// The deprecated name of `secret-id-bound-cidrs`.
    BoundCidrList,
    TokenBoundCidrs,
    BindSecretId,
    SecretIdNumUses,
    SecretIdTtl,
    Period,
    TokenNumUses,
    TokenTtl,
    TokenMaxTtl,
    RoleId,
}

impl RoleField {
    const ALL: [Self; 13] = [
        Self::Policies,
        Self::LocalSecretIds,
        Self::SecretIdBoundCidrs,
        Self::BoundCidrList,
        Self::TokenBoundCidrs,
        Self::BindSecretId,
        Self::SecretIdNumUses,
        Self::SecretIdTtl,
        Self::Period,
        Self::TokenNumUses,
        Self::TokenTtl,
        Self::TokenMaxTtl,
        Self::RoleId,
    ];

    pub fn named(part: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|field| field.part() == part)
    }

    /// Returns the last segment of the setting's path.
    fn part(self) -> &'static str {
        match self {
            Self::Policies => "policies",
            Self::LocalSecretIds => "local-secret-ids",
            Self::SecretIdBoundCidrs => "secret-id-bound-cidrs",
            Self::BoundCidrList => "bound-cidr-list",
            Self::TokenBoundCidrs => "token-bound-cidrs",
            Self::BindSecretId => "bind-secret-id",
            Self::SecretIdNumUses => "secret-id-num-uses",
            Self::SecretIdTtl => "secret-id-ttl",
            Self::Period => "period",
            Self::TokenNumUses => "token-num-uses",
            Self::TokenTtl => "token-ttl",
            Self::TokenMaxTtl => "token-max-ttl",
            Self::RoleId => "role-id",
        }
    }

    /// Returns the field names that a body may use for the setting, the current name first.
    fn names(self) -> &'static [&'static str] {
        match self {
            Self::Policies => &["token_policies", "policies"],
            Self::LocalSecretIds => &["local_secret_ids"],
            Self::SecretIdBoundCidrs => &["secret_id_bound_cidrs"],
            Self::BoundCidrList => &["bound_cidr_list"],
            Self::TokenBoundCidrs => &["token_bound_cidrs"],
            Self::BindSecretId => &["bind_secret_id"],
            Self::SecretIdNumUses => &["secret_id_num_uses"],
            Self::SecretIdTtl => &["secret_id_ttl"],
            Self::Period => &["token_period", "period"],
            Self::TokenNumUses => &["token_num_uses"],
            Self::TokenTtl => &["token_ttl"],
            Self::TokenMaxTtl => &["token_max_ttl"],
            Self::RoleId => &["role_id"],
        }
    }

    fn show(self, role: &Role) -> RoleSetting {
        let token = role.old_names.show(&role.params);
        let networks = null_if_empty(&role.secret_id_bound_cidrs);
        let mut shown = RoleSetting::default();
        match self {
            Self::Policies => {
                shown.token_policies = Some(token.token_policies);
                shown.policies = token.policies;
            }
            Self::Period => {
                shown.token_period = Some(token.token_period);
                shown.period = token.period;
            }
            Self::LocalSecretIds => shown.local_secret_ids = Some(false),
            Self::SecretIdBoundCidrs => shown.secret_id_bound_cidrs = Some(networks),
            Self::BoundCidrList => shown.bound_cidr_list = Some(networks),
            Self::TokenBoundCidrs => shown.token_bound_cidrs = Some(null_if_empty(&token.token_bound_cidrs)),
            Self::BindSecretId => shown.bind_secret_id = Some(role.bind_secret_id),
            Self::SecretIdNumUses => shown.secret_id_num_uses = Some(role.secret_id_num_uses),
            Self::SecretIdTtl => shown.secret_id_ttl = Some(role.secret_id_ttl_s),
            Self::TokenNumUses => shown.token_num_uses = Some(token.token_num_uses),
            Self::TokenTtl => shown.token_ttl = Some(token.token_ttl),
            Self::TokenMaxTtl => shown.token_max_ttl = Some(token.token_max_ttl),
            Self::RoleId => shown.role_id = Some(role.role_id.clone()),
        }
        shown
    }

    /// Resets the setting to its default.
    fn reset(self, role: &mut Role) {
        let params = TokenParams::default();
        match self {
            Self::Policies => role.params.policies = params.policies,
            Self::SecretIdBoundCidrs | Self::BoundCidrList => role.secret_id_bound_cidrs = Vec::new(),
            Self::TokenBoundCidrs => role.params.bound_cidrs = params.bound_cidrs,
            Self::BindSecretId => role.bind_secret_id = true,
            Self::SecretIdNumUses => role.secret_id_num_uses = 0,
            Self::SecretIdTtl => role.secret_id_ttl_s = 0,
            Self::Period => role.params.period_s = 0,
            Self::TokenNumUses => role.params.num_uses = 0,
            Self::TokenTtl => role.params.ttl_s = 0,
            Self::TokenMaxTtl => role.params.max_ttl_s = 0,
            Self::LocalSecretIds | Self::RoleId => {}
        }
        role.old_names.forget(self.names());
    }

    fn can_be_reset(self) -> bool {
        !matches!(self, Self::LocalSecretIds | Self::RoleId)
    }
}

/// Reads, changes or resets one setting of a role.
pub fn handle(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = &named::in_path(request)?;
    let field = RoleField::named(request.param("field")).ok_or(Error::NotFound)?;
    let found = named::load::<role::Role>(ctx, mount.uuid(), name)?;

    match request.operation {
        Operation::Read => Ok(Reply::legacy(&field.show(&found.ok_or(Error::NotFound)?.value)).into()),
        Operation::Write if field != RoleField::LocalSecretIds => {
            let found = found.ok_or(Error::NotFound)?;
            let body: Map<String, Value> = field
                .names()
                .iter()
                .filter_map(|name| Some(((*name).to_owned(), request.body.get(*name)?.clone())))
                .collect();

            let mut role = found.value.clone();
            let mut given = RoleRequest::parse(&body)?;
            update(&mut role.role_id, given.role_id.take());
            if body.is_empty() || role.role_id.is_empty() {
                return Err(Error::invalid(format!("missing {}", field.names()[0])));
            }
            // As in Vault, a script whose variable is unset does not lift the limit.
            let limits_networks = matches!(field, RoleField::SecretIdBoundCidrs | RoleField::BoundCidrList);
            if limits_networks && body.values().any(|value| value.is_null() || *value == "") {
                let message =
                    format!("missing {}: to allow all networks, delete this path", field.names()[0]);
                return Err(Error::Invalid(message));
            }
            role.apply(given, &body)?;
            // OpenBao does not keep the capitals of policy names that are written at this path.
            if field == RoleField::Policies {
                role.params.spellings = TokenParams::default().spellings;
            }

            let mut plan = change(ctx, mount, name, found.revision, &found.value.role_id, &role)?;
            // The endpoint's row has the fields of all settings, but only those of this one were read.
            let known = [field.names(), &["role_name"]].concat();
            known_fields::warn_of_others(&mut plan.reply, request.body, &known);
            Ok(plan)
        }
        Operation::Delete if field.can_be_reset() => {
            let Some(found) = found else { return Ok(Reply::no_content().into()) };
            let mut role = found.value.clone();
            field.reset(&mut role);
            role.apply(RoleRequest::default(), &Map::new())?;
            change(ctx, mount, name, found.revision, &found.value.role_id, &role)
        }
        _ => Err(Error::Unsupported),
    }
}

fn change(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    revision: u64,
    old_id: &str,
    role: &Role,
) -> Result<Plan, Error> {
    let txn = role::put(ctx, mount, name, revision, Some(old_id), role)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
