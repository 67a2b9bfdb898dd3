//! `role/NAME`: which IAM principals can log in, and the settings of their tokens.

use conclave_access::old_names::OldNames;
use conclave_access::params::TokenParams;
use conclave_access::token::Method;
use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::Halt;
use conclave_kernel::fields;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::bound::Bound;
use super::client::{self, refuse_unless_default};
use super::iam::Entry;
use crate::named::{self, Named};

/// The only supported type of logins: with a signed request.
pub const IAM: &str = "iam";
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
const EC2_OTHERS: [&str; 5] = [
    "allow_instance_migration",
    "disallow_reauthentication",
    "inferred_aws_region",
    "inferred_entity_type",
    "role_tag",
];
const OLD_NAMES: [&str; 4] = ["policies", "period", "ttl", "max_ttl"];

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    /// A role that is deleted and created again gets another one.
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

pub fn read(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let role = named::load::<Role>(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?;
    Ok(Reply::json(&role.value.show()).into())
}

/// Creates or updates a role.
pub fn write(ctx: &mut Context<'_>, mount: &Mount, name: &str, request: &Request<'_>) -> Result<Plan, Halt> {
    let (body, found) = (request.body, named::load::<Role>(ctx, mount.uuid(), name)?);
    refuse_ec2(body)?;
    let (is_new, revision) = (found.is_none(), found.as_ref().map_or(0, |found| found.revision));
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
    let config = client::load(ctx, mount)?;
    let (config_revision, config) =
        config.map_or_else(Default::default, |found| (found.revision, found.value));
    let now_ms = ctx.agreed_ms;
    role.bound
        .apply(body, is_new, |principal| Entry::look_up(principal, &config, request.responses(), now_ms))?;
    role.old_names.apply(&mut role.params, body, &OLD_NAMES)?;
    let warnings = role.params.warnings(mount);
    let mut txn = named::put(ctx, mount, name, revision, &role)?;
    txn.require(client::key(ctx.barrier, mount.uuid()), config_revision);
    let status = if warnings.is_empty() { 204 } else { 200 };
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::empty(status) } })
}

fn refuse_ec2(body: &Map<String, Value>) -> Result<(), Error> {
    if fields::text(body, "auth_type")?.is_some_and(|kind| kind != IAM) {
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
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let (mount, name) = crate::import::resolve(table, path, Method::Aws, "role/")?;
    refuse_ec2(body)?;
    let found = named::load::<Role>(ctx, mount.uuid(), &name)?;
    let role_id = if body.contains_key("role_id") {
        fields::required_id(body, "role_id")?
    } else {
        found.as_ref().map_or_else(|| new_uuid(ctx), |found| found.value.role_id.clone())
    };
    named::each(ctx, mount, |other, role: Role| {
        if other != name && role.role_id == role_id {
            Err(Error::invalid("role_id is already in use"))
        } else {
            Ok(())
        }
    })?;
    let (mut params, mut old_names) = (TokenParams::default(), OldNames::default());
    old_names.apply(&mut params, body, &OLD_NAMES)?;
    let role = Role { version: Role::VERSION, role_id, bound: Bound::imported(body)?, params, old_names };
    let txn = named::put(ctx, mount, &name, found.map_or(0, |found| found.revision), &role)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

impl Role {
    pub fn show(&self) -> Map<String, Value> {
        let mut shown = Map::new();
        self.params.show(&mut shown);
        self.old_names.show(&mut shown);
        for name in EC2_LISTS {
            shown.insert(name.to_owned(), json!([]));
        }
        for (name, value) in [
            ("allow_instance_migration", json!(false)),
            ("auth_type", json!(IAM)),
            ("bound_iam_principal_arn", json!(self.bound.arns)),
            ("bound_iam_principal_id", json!(self.bound.ids)),
            ("disallow_reauthentication", json!(false)),
            ("inferred_aws_region", json!("")),
            ("inferred_entity_type", json!("")),
            ("resolve_aws_unique_ids", json!(self.bound.resolves)),
            ("role_id", json!(self.role_id)),
            ("role_tag", json!("")),
        ] {
            shown.insert(name.to_owned(), value);
        }
        shown
    }
}
