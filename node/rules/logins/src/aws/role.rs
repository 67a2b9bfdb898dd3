//! `role/NAME`: which IAM principals can log in, and the settings of their tokens.

use conclave_access::old_names::{OldNames, OldPeriod, OldTtls};
use conclave_access::params::{TokenParams, TokenRequest, TokenSettings};
use conclave_access::token::Method;
use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::Halt;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, PlanOutcome, Reply, Request};
use conclave_schema::{AnyFields, Choice, Invalid, OneOf, Payload, Request, Response, lenient};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::bound::{Bound, BoundRequest};
use super::client::{self, refuse_unless_default};
use super::iam::Entry;
use crate::named::{self, Named, Shown};

/// Restrictions of Vault's `ec2` type, which would need lookups in EC2.
const EC2_LISTS: [&str; 8] = [
    "bound_account_id",
    "bound_ami_id",
    "bound_ec2_instance_id",
    "bound_iam_instance_profile_arn",
    "bound_iam_role_arn",
    "bound_region",
    "bound_subnet_id",
    "bound_vpc_id",
];
/// The other settings of Vault's `ec2` type.
const EC2_OTHERS: [&str; 5] = [
    "allow_instance_migration",
    "disallow_reauthentication",
    "inferred_aws_region",
    "inferred_entity_type",
    "role_tag",
];
const OLD_NAMES: [&str; 4] = ["policies", "period", "ttl", "max_ttl"];

/// The supported types of logins.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum AuthType {
    /// A login with a signed request.
    Iam,
}

/// The body of a write to a role.
type RoleBody = (RoleRequest, TokenRequest, OldTtls, OldPeriod);

#[derive(Request)]
#[api(ignored = "role allow_instance_migration bound_account_id bound_ami_id bound_ec2_instance_id \
    bound_iam_instance_profile_arn bound_iam_role_arn bound_region bound_subnet_id \
    bound_vpc_id disallow_reauthentication inferred_aws_region inferred_entity_type role_tag")]
pub struct RoleRequest {
    #[api(flatten)]
    bound: BoundRequest,
    /// The type of logins.
    auth_type: Option<OneOf<AuthType>>,
}

/// The fields that only an import can set.
#[derive(Request)]
struct ImportedIds {
    #[api(with = optional_id)]
    role_id: Option<String>,
    bound_iam_principal_id: Vec<String>,
}

fn optional_id(body: &Map<String, Value>, name: &str) -> Result<Option<String>, Invalid> {
    if !body.contains_key(name) {
        return Ok(None);
    }
    lenient::required_id(body, name).map(Some)
}

/// The settings of logins of the type `ec2`. They are always empty, but Vault's clients expect them.
#[derive(Default, Response)]
struct Ec2Settings {
    bound_account_id: Vec<String>,
    bound_ami_id: Vec<String>,
    bound_ec2_instance_id: Vec<String>,
    bound_iam_instance_profile_arn: Vec<String>,
    bound_iam_role_arn: Vec<String>,
    bound_region: Vec<String>,
    bound_subnet_id: Vec<String>,
    bound_vpc_id: Vec<String>,
    allow_instance_migration: bool,
    disallow_reauthentication: bool,
    inferred_aws_region: String,
    inferred_entity_type: String,
    role_tag: String,
}

#[derive(Response)]
pub struct RoleResponse {
    #[api(flatten)]
    token: TokenSettings,
    #[api(flatten)]
    ec2: Ec2Settings,
    auth_type: OneOf<AuthType>,
    bound_iam_principal_arn: Vec<String>,
    bound_iam_principal_id: Vec<String>,
    resolve_aws_unique_ids: bool,
    role_id: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    /// A random ID. A role that is deleted and created again gets a new one.
    pub role_id: String,
    #[serde(flatten)]
    pub bound: Bound,
    pub params: TokenParams,
    #[serde(default)]
    old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::AwsRole;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

impl Shown for Role {
    type Response = RoleResponse;

    fn show(&self) -> RoleResponse {
        RoleResponse {
            token: self.old_names.show(&self.params),
            ec2: Ec2Settings::default(),
            auth_type: AuthType::Iam.into(),
            bound_iam_principal_arn: self.bound.arns.clone(),
            bound_iam_principal_id: self.bound.ids.clone(),
            resolve_aws_unique_ids: self.bound.resolves,
            role_id: self.role_id.clone(),
        }
    }
}

/// Creates or updates a role.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RoleBody>,
) -> Result<PlanOutcome, Error> {
    PlanOutcome::of(plan_write(ctx, mount, request, payload))
}

fn plan_write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RoleBody>,
) -> Result<Plan, Halt> {
    let name = &named::name_in_path(request)?;
    let found = named::load::<Role>(ctx, mount.uuid(), name)?;
    let (role_fields, ..) = payload.split();
    let given = role_fields.parse()?;
    refuse_ec2(&given, payload.json())?;

    let is_new = found.is_none();
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut role = match found {
        Some(found) => found.value,
        None => Role {
            version: Role::VERSION,
            role_id: new_uuid(ctx),
            bound: Bound::default(),
            params: TokenParams::default(),
            old_names: OldNames::default(),
        },
    };

    // Resolving the bound ARNs may need lookups in IAM, which use the mount's client settings.
    let config = client::load(ctx, mount)?;
    let (config_revision, config) =
        config.map_or_else(Default::default, |found| (found.revision, found.value));
    let now_ms = ctx.agreed_ms;
    role.bound.apply(given.bound, is_new, |principal| {
        Entry::look_up(principal, &config, request.responses(), now_ms)
    })?;
    role.old_names.apply(&mut role.params, payload.json(), &OLD_NAMES)?;

    let warnings = role.params.warnings(mount);
    let mut txn = named::put(ctx, mount, name, revision, &role)?;
    txn.require(client::key(ctx.barrier, mount.uuid()), config_revision);
    Ok(Plan { txn, reply: named::write_reply(warnings) })
}

/// Refuses the settings of the login type `ec2`, unless they have their default values.
fn refuse_ec2(given: &RoleRequest, body: &Map<String, Value>) -> Result<(), Error> {
    if given.auth_type.as_ref().is_some_and(|kind| *kind != AuthType::Iam) {
        return Err(Error::invalid("auth_type must be \"iam\": other types are not supported"));
    }
    refuse_unless_default(body, &EC2_LISTS, "it restricts logins of the type ec2")?;
    refuse_unless_default(body, &EC2_OTHERS, "it is for logins of the type ec2")
}

/// `POST sys/import/aws-role/PATH`: creates or replaces a role without asking IAM.
pub fn import(
    ctx: &mut Context<'_>,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, AnyFields>,
) -> Result<Plan, Error> {
    let (mount, name) = crate::import::resolve(table, path, Method::Aws, "role/")?;
    let given = RoleRequest::parse(payload.json())?;
    refuse_ec2(&given, payload.json())?;

    // An imported role ID replaces the present one. No other role of the mount may have it.
    let found = named::load::<Role>(ctx, mount.uuid(), &name)?;
    let ids = ImportedIds::parse(payload.json())?;
    let present_id = found.as_ref().map(|found| found.value.role_id.clone());
    let role_id = ids.role_id.or(present_id).unwrap_or_else(|| new_uuid(ctx));
    named::each(ctx, mount, |other, role: Role| {
        if other != name && role.role_id == role_id {
            Err(Error::invalid("role_id is already in use"))
        } else {
            Ok(())
        }
    })?;

    let mut params = TokenParams::default();
    let mut old_names = OldNames::default();
    old_names.apply(&mut params, payload.json(), &OLD_NAMES)?;
    let bound = Bound::from_import(given.bound, ids.bound_iam_principal_id)?;
    let role = Role { version: Role::VERSION, role_id, bound, params, old_names };
    let txn = named::put(ctx, mount, &name, found.map_or(0, |found| found.revision), &role)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
