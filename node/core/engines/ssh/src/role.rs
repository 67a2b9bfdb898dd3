//! Roles: for certificates, or for one-time passwords.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, fields, paging, stored};
use conclave_proto::log::Txn;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::issuer::DEFAULT;
use crate::records::{self, items, text};

pub const ROLES: &str = "roles";
const KEY_LENGTHS: &str = "allowed_user_key_lengths";

/// The fields have the names and types that the API has: lists are texts with commas, and durations seconds.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Ca(Box<CaRole>),
    Otp(OtpRole),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CaRole {
    pub issuer_ref: String,
    pub algorithm_signer: String,
    pub ttl: u64,
    pub max_ttl: u64,
    pub not_before_duration: u64,
    pub allow_user_certificates: bool,
    pub allow_host_certificates: bool,
    pub default_user: String,
    pub default_user_template: bool,
    pub allowed_users: String,
    pub allowed_users_template: bool,
    pub allowed_domains: String,
    pub allowed_domains_template: bool,
    pub allow_bare_domains: bool,
    pub allow_subdomains: bool,
    pub allow_empty_principals: bool,
    pub allow_commas_in_identity_templates: bool,
    pub allow_wildcards_in_identity_templates: bool,
    pub allowed_critical_options: String,
    pub default_critical_options: BTreeMap<String, String>,
    pub allowed_extensions: String,
    pub default_extensions: BTreeMap<String, String>,
    pub default_extensions_template: bool,
    pub allow_user_key_ids: bool,
    pub key_id_format: String,
    pub allowed_user_key_lengths: BTreeMap<String, Vec<i64>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OtpRole {
    pub default_user: String,
    pub allowed_users: String,
    pub cidr_list: String,
    pub exclude_cidr_list: String,
    pub port: u16,
}

impl Role {
    pub fn described(&self) -> Value {
        let mut data = json!(self)[self.key_type()].take();
        data["key_type"] = self.key_type().into();
        data
    }

    fn key_type(&self) -> &'static str {
        if matches!(self, Self::Ca(_)) { "ca" } else { "otp" }
    }
}

pub fn find(
    ctx: &Context<'_>,
    mount: &Mount,
    name: &str,
) -> Result<Option<stored::Stored<Arc<Role>>>, Error> {
    stored::load_shared(ctx.view, ctx.barrier, &records::key(ctx, mount.uuid(), &[ROLES, name]))
}

/// The role in the request's path, which `txn` then requires.
pub fn of_request(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Arc<Role>, Error> {
    let found = find(ctx, mount, request.param("role"))?.ok_or_else(|| Error::invalid("unknown role"))?;
    txn.require(records::key(ctx, mount.uuid(), &[ROLES, request.param("role")]), found.revision);
    Ok(found.value)
}

pub fn names(ctx: &Context<'_>, mount: &Mount) -> Result<Vec<String>, Error> {
    stored::names_below(ctx.view, ctx.barrier, &records::key(ctx, mount.uuid(), &[ROLES]), 0)
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (page, mut info) = (paging::page(names(ctx, mount)?, request.query)?, BTreeMap::new());
    for name in &page {
        info.extend(find(ctx, mount, name)?.map(|found| match &*found.value {
            Role::Ca(role) => (name, json!({ "key_type": "ca", "issuer_ref": role.issuer_ref })),
            Role::Otp(_) => (name, json!({ "key_type": "otp" })),
        }));
    }
    Ok(Reply::json(&json!({ "key_info": info, "keys": page })).into())
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let role = find(ctx, mount, request.param("role"))?.ok_or(Error::NotFound)?.value;
    Ok(Reply::json(&role.described()).into())
}

fn ca_role(request: &Request<'_>) -> Result<CaRole, Error> {
    let mut body = request.body.clone();
    body.retain(|name, value| name != KEY_LENGTHS && !value.is_null());
    let mut role = fields::merged(&CaRole { not_before_duration: 30, ..CaRole::default() }, &body)?;
    for (key_type, lengths) in fields::object(request.body, KEY_LENGTHS)?.into_iter().flatten() {
        let lengths: Option<Vec<i64>> = match lengths {
            Value::Array(lengths) => lengths.iter().map(fields::integer_of).collect(),
            Value::String(lengths) => items(lengths).map(|length| length.parse().ok()).collect(),
            length => fields::integer_of(length).map(|length| vec![length]),
        };
        let lengths = lengths.ok_or_else(|| {
            Error::invalid(format!("{KEY_LENGTHS} must have a number or a list of numbers for each type"))
        })?;
        role.allowed_user_key_lengths.insert(key_type.clone(), lengths);
    }
    for field in
        [&mut role.issuer_ref, &mut role.algorithm_signer].into_iter().filter(|field| field.is_empty())
    {
        DEFAULT.clone_into(field);
    }
    Err(Error::invalid(match &role {
        CaRole { allow_user_certificates: false, allow_host_certificates: false, .. } => {
            "Either 'allow_user_certificates' or 'allow_host_certificates' must be set to 'true'"
        }
        _ if role.max_ttl > 0 && role.ttl > role.max_ttl => {
            "\"ttl\" value must be less than \"max_ttl\" when both are specified"
        }
        _ if ![DEFAULT, "rsa-sha2-256", "rsa-sha2-512"].contains(&role.algorithm_signer.as_str()) => {
            "algorithm_signer must be default, rsa-sha2-256 or rsa-sha2-512: OpenSSH refuses ssh-rsa since 8.2"
        }
        _ => return Ok(role),
    }))
}

fn otp_role(request: &Request<'_>) -> Result<OtpRole, Error> {
    let mut role = fields::merged(&OtpRole::default(), request.body)?;
    if role.default_user.is_empty() {
        return Err(Error::invalid("missing default user"));
    }
    if !items(&role.cidr_list)
        .chain(items(&role.exclude_cidr_list))
        .all(|range| range.parse::<IpNet>().is_ok())
    {
        return Err(Error::invalid("cidr_list and exclude_cidr_list must have networks, such as 10.0.0.0/8"));
    }
    role.port = if role.port == 0 { 22 } else { role.port };
    Ok(role)
}

pub fn write(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (name, mut txn) = (request.param("role"), mount.guarded_txn(ctx));
    if !fields::is_name(&name.replace('@', "-")) {
        return Err(Error::invalid("the name of a role has letters, digits, '_', '-', '.' and '@'"));
    }
    let role = match text(request, "key_type")?.to_ascii_lowercase().as_str() {
        "ca" => Role::Ca(Box::new(ca_role(request)?)),
        "otp" => Role::Otp(otp_role(request)?),
        _ => return Err(Error::invalid("missing key type: key_type must be ca or otp")),
    };
    let key = records::key(ctx, mount.uuid(), &[ROLES, name]);
    stored::put(ctx, &mut txn, &key, name, &role, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn delete(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, name: &str) {
    txn.delete(records::key(ctx, mount.uuid(), &[ROLES, name]));
}
