//! One-time passwords, which a helper on the host has verified here.

use std::net::IpAddr;

use conclave_kernel::context::new_uuid;
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::crypto::Kind;
use conclave_kernel::lease::secret::{self, NewSecret, SecretLease};
use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply, Request, fields, stored};
use conclave_proto::log::Txn;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

use crate::records::{self, ENGINE, items, text};
use crate::role::{self, OtpRole, Role};

const OTP: &str = "otp";
pub const ZERO_ADDRESS: &str = "zeroaddress";

pub const PASSWORD: CredentialType = CredentialType {
    name: "ssh-otp",
    issued_at: &[(Operation::Write, "creds/{role}")],
    tracking: Tracking::Leased,
};

/// What a password is for.
#[derive(Serialize, Deserialize)]
struct Grant {
    username: String,
    ip: IpAddr,
    role_name: String,
}

#[derive(Serialize)]
struct Created<'a> {
    key: &'a str,
    key_type: &'a str,
    username: &'a str,
    ip: IpAddr,
    port: u16,
}

/// The password is only in the record's key, as a keyed hash.
fn record_key(ctx: &Context<'_>, mount: &Mount, password: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::EngineMoment, [mount.uuid(), OTP, password])
}

/// The roles that are for any address, which `txn` then requires.
fn unbound_roles(ctx: &Context<'_>, txn: &mut Txn, mount: &Mount) -> Result<Vec<String>, Error> {
    let key = records::key(ctx, mount.uuid(), &[ZERO_ADDRESS]);
    let (revision, names) = stored::load(ctx.view, ctx.barrier, &key, 0)?
        .map(|found| (found.revision, found.value))
        .unwrap_or_default();
    txn.require(key, revision);
    Ok(names)
}

fn put_unbound_roles(
    ctx: &mut Context<'_>,
    mut txn: Txn,
    mount: &Mount,
    names: &[String],
) -> Result<Plan, Error> {
    let key = records::key(ctx, mount.uuid(), &[ZERO_ADDRESS]);
    stored::put(ctx, &mut txn, &key, ZERO_ADDRESS, &names, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn read_zero_address(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    let names = Some(unbound_roles(ctx, &mut Txn::default(), mount)?).filter(|names| !names.is_empty());
    Ok(Reply::json(&json!({ "roles": names.ok_or(Error::NotFound)? })).into())
}

pub fn write_zero_address(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let names = fields::texts(request.body, "roles")?
        .filter(|names| !names.is_empty())
        .ok_or_else(|| Error::invalid("Missing roles"))?;
    for name in &names {
        role::find(ctx, mount, name)?.ok_or_else(|| Error::invalid("a role in roles does not exist"))?;
    }
    let txn = mount.guarded_txn(ctx);
    put_unbound_roles(ctx, txn, mount, &names)
}

pub fn delete_zero_address(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    let txn = mount.guarded_txn(ctx);
    put_unbound_roles(ctx, txn, mount, &[])
}

/// A later role of the same name must not inherit all addresses.
pub fn delete_role(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (name, mut txn) = (request.param("role"), mount.guarded_txn(ctx));
    role::delete(ctx, &mut txn, mount, name);
    let mut names = unbound_roles(ctx, &mut txn, mount)?;
    names.retain(|other| other != name);
    put_unbound_roles(ctx, txn, mount, &names)
}

fn address_of(request: &Request<'_>) -> Result<IpAddr, Error> {
    text(request, "ip")?
        .parse::<IpAddr>()
        .map(|address| address.to_canonical())
        .map_err(|_| Error::invalid("ip must be the IP address of the host"))
}

fn covers(role: &OtpRole, address: IpAddr) -> bool {
    let is_in = |ranges: &str| {
        items(ranges).any(|range| range.parse::<IpNet>().is_ok_and(|range| range.contains(&address)))
    };
    is_in(&role.cidr_list) && !is_in(&role.exclude_cidr_list)
}

pub fn lookup(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (address, unbound, mut names) =
        (address_of(request)?, unbound_roles(ctx, &mut Txn::default(), mount)?, Vec::new());
    for name in role::names(ctx, mount)? {
        let is_covered = role::find(ctx, mount, &name)?
            .is_some_and(|found| matches!(&*found.value, Role::Otp(role) if covers(role, address)));
        if is_covered || unbound.contains(&name) {
            names.push(name);
        }
    }
    Ok(Reply::json(&json!({ "roles": Some(names).filter(|names| !names.is_empty()) })).into())
}

pub fn create(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (role_name, ip, mut txn) =
        (request.param("role").to_owned(), address_of(request)?, mount.guarded_txn(ctx));
    let role = role::of_request(ctx, &mut txn, mount, request)?;
    let Role::Otp(role) = &*role else {
        return Err(Error::invalid("this role is for certificates: use sign or issue"));
    };
    let username = Some(text(request, "username")?)
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| role.default_user.clone());
    if username != role.default_user
        && role.allowed_users != "*"
        && !items(&role.allowed_users).any(|allowed| allowed == username)
    {
        return Err(Error::invalid(
            "Username has to be either in allowed users list or has to be a default username",
        ));
    }
    if !covers(role, ip) && !unbound_roles(ctx, &mut txn, mount)?.contains(&role_name) {
        return Err(Error::invalid("Error validating IP: IP does not belong to role"));
    }
    let password = Zeroizing::new(new_uuid(ctx));
    let key = record_key(ctx, mount, &password);
    let new = NewSecret {
        engine: ENGINE,
        path: request.full_path.to_owned(),
        group: &role_name,
        ttl_s: 0,
        max_ttl_s: 0,
        data: hex::encode(&key).into(),
    };
    let lease = secret::grant(ctx, &mut txn, mount, &request.requester, new)?;
    let reply =
        Reply::json(&Created { key: &password, key_type: OTP, username: &username, ip, port: role.port });
    let expires_at_ms = ctx.now_ms + lease.duration_s * 1_000;
    stored::put(ctx, &mut txn, &key, OTP, &Grant { username, ip, role_name }, expires_at_ms)?;
    Ok(Plan { txn, reply: Reply { lease, ..reply } })
}

/// It needs no token. A wrong password writes nothing.
pub fn verify(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let password = Zeroizing::new(text(request, OTP)?);
    if password.as_str() == "verify-echo-request" {
        return Ok(Reply::json(&json!({ "message": "verify-echo-response" })).into());
    }
    let (key, mut txn) = (record_key(ctx, mount, &password), mount.guarded_txn(ctx));
    let found = stored::load::<Grant>(ctx.view, ctx.barrier, &key, ctx.now_ms)?
        .filter(|found| !ctx.is_overdue(found.revision, found.expires_at_ms))
        .ok_or_else(|| Error::invalid("OTP not found"))?;
    txn.require(key.clone(), found.revision);
    txn.delete(key);
    Ok(Plan { txn, reply: Reply::json(&found.value) })
}

pub fn revoke(txn: &mut Txn, lease: &SecretLease) -> Result<(), Error> {
    txn.delete(lease.data.as_str().and_then(|key| hex::decode(key).ok()).ok_or_else(stored::unknown)?);
    Ok(())
}
