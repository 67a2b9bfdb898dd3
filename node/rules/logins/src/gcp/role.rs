//! Roles: which service accounts or instances can log in, and the settings of their tokens.

use conclave_access::old_names::{AllOldFields, OldNames};
use conclave_access::params::{TokenParams, TokenRequest, TokenSettings};
use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_schema::{Choice, OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::caller::Caller;
use crate::named::{self, Named, Shown};
use crate::platform::{self, allows, restricts};

/// Upper limit for the lifetime of a JWT, in seconds. The tokens of instances last this long.
pub const JWT_LIFETIME_S_MAX: u64 = 3_600;
const JWT_LIFETIME_S_DEFAULT: u64 = 900;
const ACCOUNTS: &str = "bound_service_accounts";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Choice)]
#[serde(rename_all = "lowercase")]
pub enum RoleType {
    /// Service accounts log in.
    Iam,
    /// Instances of Compute Engine log in.
    Gce,
}

/// The body of a write to a role.
type RoleBody = (RoleRequest, TokenRequest, AllOldFields);

#[derive(Request)]
#[api(ignored = "name bound_instance_groups bound_instance_group bound_labels")]
pub struct RoleRequest {
    /// Whether service accounts (`iam`) or instances (`gce`) log in. A new role needs it, and it cannot be changed.
    #[api(rename = "type")]
    role_type: Option<OneOf<RoleType>>,
    /// Service accounts that may log in, or `*`.
    bound_service_accounts: Option<Vec<String>>,
    /// The caller must be in one of these projects.
    bound_projects: Option<Vec<String>>,
    /// An instance must be in one of these zones.
    bound_zones: Option<Vec<String>>,
    /// An instance must be in one of these regions.
    bound_regions: Option<Vec<String>>,
    /// How long a token that an account signs may last, up to 1h. Default: 15m.
    #[api(duration)]
    max_jwt_exp: Option<u64>,
    /// Whether a role of the type `iam` accepts the tokens of instances too. Default: true.
    allow_gce_inference: Option<bool>,
    /// Older name of `bound_service_accounts`.
    service_accounts: Option<Vec<String>>,
    /// Older name of `bound_projects`.
    #[api(kind = Text)]
    project_id: Option<Vec<String>>,
    /// Older name of `bound_zones`.
    #[api(kind = Text)]
    bound_zone: Option<Vec<String>>,
    /// Older name of `bound_regions`.
    #[api(kind = Text)]
    bound_region: Option<Vec<String>>,
    #[api(hidden)]
    add_group_aliases: bool,
}

#[derive(Request)]
#[api(ignored = "name")]
pub struct AccountsRequest {
    /// Service accounts that may log in from now on.
    #[api(drop_blanks)]
    add: Vec<String>,
    /// Service accounts that may no longer log in.
    #[api(drop_blanks)]
    remove: Vec<String>,
}

#[derive(Response)]
pub struct RoleResponse {
    #[api(flatten)]
    token: TokenSettings,
    role_id: String,
    #[api(rename = "type")]
    role_type: OneOf<RoleType>,
    add_group_aliases: bool,
    /// In seconds.
    #[api(omit_empty)]
    max_jwt_exp: Option<u64>,
    #[api(omit_empty)]
    allow_gce_inference: Option<bool>,
    #[api(omit_empty)]
    bound_projects: Vec<String>,
    #[api(omit_empty)]
    bound_service_accounts: Vec<String>,
    #[api(omit_empty)]
    bound_zones: Vec<String>,
    #[api(omit_empty)]
    bound_regions: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    pub role_id: String,
    pub role_type: RoleType,
    projects: Vec<String>,
    accounts: Vec<String>,
    zones: Vec<String>,
    regions: Vec<String>,
    pub jwt_lifetime_s_max: u64,
    /// Whether a role of the type `iam` accepts an instance's token as proof of the instance's service account.
    allow_gce_inference: bool,
    pub params: TokenParams,
    old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::GcpRole;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

impl Shown for Role {
    type Response = RoleResponse;

    fn show(&self) -> RoleResponse {
        let is_iam = self.role_type == RoleType::Iam;
        RoleResponse {
            token: self.old_names.show(&self.params),
            role_id: self.role_id.clone(),
            role_type: self.role_type.into(),
            add_group_aliases: false,
            max_jwt_exp: is_iam.then_some(self.jwt_lifetime_s_max),
            allow_gce_inference: is_iam.then_some(self.allow_gce_inference),
            bound_projects: self.projects.clone(),
            bound_service_accounts: self.accounts.clone(),
            bound_zones: self.zones.clone(),
            bound_regions: self.regions.clone(),
        }
    }
}

/// Creates or updates a role.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RoleBody>,
) -> Result<Plan, Error> {
    let name = &named::name_in_path(request)?;
    let (role_fields, ..) = payload.split();
    let given = role_fields.parse()?;
    let role_type = match given.role_type {
        None => None,
        Some(OneOf::Known(role_type)) => Some(role_type),
        Some(OneOf::Other(_)) => return Err(Error::invalid("type must be iam or gce")),
    };

    let (mut role, revision) = match (named::load::<Role>(ctx, mount.uuid(), name)?, role_type) {
        (Some(found), Some(given)) if given != found.value.role_type => {
            return Err(Error::invalid("role type cannot be changed for an existing role"));
        }
        (Some(found), _) => (found.value, found.revision),
        (None, Some(given)) => (Role::new(new_uuid(ctx), given), 0),
        (None, None) => return Err(Error::invalid("role type cannot be empty: it is iam or gce")),
    };

    role.apply(given, payload.json())?;
    role.check()?;
    Ok(Plan { txn: named::put(ctx, mount, name, revision, &role)?, reply: role.reply() })
}

/// Adds service accounts to a role of the type `iam`, or removes them.
pub fn edit_accounts(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, AccountsRequest>,
) -> Result<Plan, Error> {
    let name = &named::name_in_path(request)?;
    let found = named::load::<Role>(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?;
    let AccountsRequest { add, remove } = payload.parse()?;
    platform::check_bindings(&remove, "remove")?;

    let mut role = found.value;
    // Roles of the type `gce` are refused, because removing their last account would allow all accounts.
    if role.role_type != RoleType::Iam || (add.is_empty() && remove.is_empty()) {
        return Err(Error::invalid("give add or remove, for a role of the type iam"));
    }

    role.accounts.extend(add);
    role.accounts.retain(|account| !remove.iter().any(|removed| removed.eq_ignore_ascii_case(account)));
    role.accounts.sort();
    role.accounts.dedup();

    platform::check_bindings(&role.accounts, ACCOUNTS)?;
    role.check()?;
    Ok(Plan { txn: named::put(ctx, mount, name, found.revision, &role)?, reply: role.reply() })
}

impl Role {
    fn new(role_id: String, role_type: RoleType) -> Self {
        Self {
            version: Self::VERSION,
            role_id,
            role_type,
            projects: Vec::new(),
            accounts: Vec::new(),
            zones: Vec::new(),
            regions: Vec::new(),
            jwt_lifetime_s_max: JWT_LIFETIME_S_DEFAULT,
            allow_gce_inference: true,
            params: TokenParams::default(),
            old_names: OldNames::default(),
        }
    }

    fn apply(&mut self, given: RoleRequest, body: &Map<String, Value>) -> Result<(), Error> {
        self.old_names.apply(&mut self.params, body, &OldNames::ALL)?;

        for name in ["bound_labels", "bound_instance_groups", "bound_instance_group"] {
            platform::refuse_unchecked(body, name, "a service account of their own for these instances")?;
        }
        if given.add_group_aliases {
            platform::refuse_unchecked(body, "add_group_aliases", "a role for each project")?;
        }

        update_list(
            &mut self.projects,
            ("bound_projects", given.bound_projects),
            ("project_id", given.project_id),
        )?;
        update_list(
            &mut self.accounts,
            (ACCOUNTS, given.bound_service_accounts),
            ("service_accounts", given.service_accounts),
        )?;
        update_list(&mut self.zones, ("bound_zones", given.bound_zones), ("bound_zone", given.bound_zone))?;
        update_list(
            &mut self.regions,
            ("bound_regions", given.bound_regions),
            ("bound_region", given.bound_region),
        )?;

        // Zones and regions may be given as URLs, whose last segment is the name.
        for place in self.zones.iter_mut().chain(&mut self.regions) {
            *place = place.rsplit('/').next().unwrap_or_default().to_owned();
        }

        if let Some(seconds) = given.max_jwt_exp.filter(|seconds| *seconds > 0) {
            self.jwt_lifetime_s_max = seconds;
        }
        self.allow_gce_inference = given.allow_gce_inference.unwrap_or(self.allow_gce_inference);
        Ok(())
    }

    /// Checks that the bindings suit the role's type, and that they do not admit everybody.
    fn check(&self) -> Result<(), Error> {
        let is_iam = self.role_type == RoleType::Iam;
        let problem = if is_iam && self.accounts.is_empty() {
            "IAM role type must have at least one service account"
        } else if is_iam && !(self.zones.is_empty() && self.regions.is_empty()) {
            "bound_zones and bound_regions are for roles of the type gce"
        } else if !restricts(&self.projects) && !restricts(&self.accounts) {
            "name bound_projects or bound_service_accounts: otherwise every customer of Google could log in"
        } else if self.jwt_lifetime_s_max > JWT_LIFETIME_S_MAX {
            "max_jwt_exp cannot be more than 60 minutes"
        } else {
            return Ok(());
        };
        Err(Error::invalid(problem))
    }

    /// Returns the reply to a write. It has a warning if `bound_projects` restricts the logins of a default
    /// compute account.
    fn reply(&self) -> Reply {
        let mut reply = Reply::no_content();
        let is_default = |account: &String| account.ends_with("@developer.gserviceaccount.com");
        if self.role_type == RoleType::Iam
            && restricts(&self.projects)
            && self.accounts.iter().any(is_default)
        {
            let warning = "the address of a default compute account does not show its project, so with bound_projects \
                           it can log in only from an instance: for Cloud Run, leave bound_projects out";
            reply.warnings.push(warning.to_owned());
            reply.show_warnings();
        }
        reply
    }

    /// Checks the caller against the role's bindings.
    pub fn admit(&self, caller: &Caller) -> Result<(), Error> {
        let refuse = |message: &str| Err(Error::invalid(message));

        // An `iam` role binds the project of the service account, and a `gce` role that of the instance.
        let project = match (self.role_type, &caller.instance) {
            (RoleType::Iam, Some(_)) if !self.allow_gce_inference => {
                return refuse(
                    "the token is that of an instance, and the role has allow_gce_inference=false",
                );
            }
            (RoleType::Iam, _) => caller.account_project(),
            (RoleType::Gce, None) => {
                return refuse("a role of the type gce needs an instance's identity token, with format=full");
            }
            (RoleType::Gce, Some(instance)) => {
                let region = instance.zone.rsplit_once('-').map(|(region, _)| region.to_owned());
                // As in Vault, the regions are ignored if the role has zones.
                let is_in_place = if self.zones.is_empty() {
                    allows(&self.regions, &region)
                } else {
                    allows(&self.zones, [&instance.zone])
                };
                if !is_in_place {
                    return refuse("the instance is not in the role's bound_zones or bound_regions");
                }
                Some(instance.project_id.clone())
            }
        };

        if !allows(&self.projects, &project) {
            return refuse("the token does not show a project among the role's bound_projects");
        }
        if !allows(&self.accounts, [&caller.email, &caller.unique_id]) {
            return refuse("the service account is not among the role's bound_service_accounts");
        }
        Ok(())
    }
}

/// Replaces a list of bindings that has a current and a deprecated name.
fn update_list(
    list: &mut Vec<String>,
    (name, given): (&str, Option<Vec<String>>),
    (old_name, old_given): (&str, Option<Vec<String>>),
) -> Result<(), Error> {
    match (given, old_given) {
        (Some(_), Some(_)) => Err(Error::invalid(format!("only one of {name} and {old_name} can be given"))),
        (given, None) => platform::update_bindings(list, given, name),
        (None, given) => platform::update_bindings(list, given, old_name),
    }
}
