//! Roles: the conditions for logins, and the settings of their tokens.

use conclave_access::old_names::{OldNames, OldPeriod};
use conclave_access::params::{TokenParams, TokenRequest, TokenSettings, lifetime_s};
use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, Mount, Plan, Reply, Request, Stored, stored};
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Request, Response};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::clear;
use crate::named::{self, Named, Shown};
use crate::setting::{null_if_empty, update};

/// Longest role ID, in bytes.
const ROLE_ID_BYTES_MAX: usize = 4_096;
/// Maximum number of CIDR blocks in a list.
const CIDRS_MAX: usize = 256;

/// The body of a write to a role.
type RoleBody = (RoleRequest, TokenRequest, OldPeriod);

#[derive(Default, Request)]
#[api(ignored = "role_name")]
pub struct RoleRequest {
    /// The ID by which clients name the role when they log in. Default: a random ID.
    pub role_id: Option<String>,
    /// Whether logins need a secret ID. Default: true.
    bind_secret_id: Option<bool>,
    /// Networks from which clients may log in.
    secret_id_bound_cidrs: Option<Vec<String>>,
    /// How many logins a secret ID is good for. Default: any number.
    secret_id_num_uses: Option<i64>,
    /// Lifetime of a secret ID. Default: no expiry.
    #[api(duration)]
    secret_id_ttl: Option<i64>,
    /// Older name of `secret_id_bound_cidrs`.
    bound_cidr_list: Option<Vec<String>>,
    #[api(hidden)]
    local_secret_ids: Option<bool>,
}

#[derive(Response)]
pub struct RoleResponse {
    #[api(flatten)]
    token: TokenSettings,
    bind_secret_id: bool,
    local_secret_ids: bool,
    /// The networks from which clients may log in, or `null` for any network.
    secret_id_bound_cidrs: Option<Vec<String>>,
    /// How many logins a secret ID is good for. 0 means any number.
    secret_id_num_uses: u64,
    /// The lifetime of a secret ID, in seconds. 0 means no expiry.
    secret_id_ttl: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    /// A random ID that is part of the keys of the role's secret IDs. A role that is deleted and created
    /// again gets a new one, so the old secret IDs are not valid for it.
    pub uid: String,
    pub role_id: String,
    pub bind_secret_id: bool,
    /// Networks that logins may come from; empty: any.
    #[serde(default)]
    pub secret_id_bound_cidrs: Vec<IpNet>,
    /// How many logins a secret ID is good for. 0 means any number.
    #[serde(default)]
    pub secret_id_num_uses: u64,
    /// The lifetime of secret IDs. With 0, they do not expire.
    #[serde(default)]
    pub secret_id_ttl_s: u64,
    /// The HMAC key with which another server hashed the secret IDs that were imported from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_key: Option<String>,
    pub params: TokenParams,
    /// The deprecated field names that a client used; responses have them too.
    #[serde(default)]
    pub old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::AppRole;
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
            bind_secret_id: self.bind_secret_id,
            local_secret_ids: false,
            secret_id_bound_cidrs: null_if_empty(&self.secret_id_bound_cidrs),
            secret_id_num_uses: self.secret_id_num_uses,
            secret_id_ttl: self.secret_id_ttl_s,
        }
    }
}

/// Maps a role ID to the role's name.
#[derive(Clone, Serialize, Deserialize)]
pub struct RoleIdMapping {
    pub name: String,
}

/// Returns the key of the record that maps a role ID to its role.
pub fn id_key(barrier: &Barrier, mount_uuid: &str, role_id: &str) -> Vec<u8> {
    barrier.key(Kind::AppRoleId, [mount_uuid, role_id])
}

/// Loads a role, or fails with `Error::NotFound`.
pub fn load_existing(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Stored<Role>, Error> {
    named::load::<Role>(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)
}

impl Role {
    fn new(ctx: &mut Context<'_>) -> Self {
        Self {
            version: Role::VERSION,
            uid: new_uuid(ctx),
            role_id: new_uuid(ctx),
            bind_secret_id: true,
            secret_id_bound_cidrs: Vec::new(),
            secret_id_num_uses: 0,
            secret_id_ttl_s: 0,
            imported_key: None,
            params: TokenParams::default(),
            old_names: OldNames::default(),
        }
    }

    /// Applies the fields of `given` except the role ID, and the token settings in `body`.
    pub fn apply(&mut self, given: RoleRequest, body: &Map<String, Value>) -> Result<(), Error> {
        update(&mut self.bind_secret_id, given.bind_secret_id);

        // The current name comes last, so that it wins if a request has both.
        for (name, cidrs) in [
            ("bound_cidr_list", given.bound_cidr_list),
            ("secret_id_bound_cidrs", given.secret_id_bound_cidrs),
        ] {
            if let Some(cidrs) = cidrs {
                self.secret_id_bound_cidrs = cidr_blocks(&cidrs, name)?;
            }
        }

        if let Some(uses) = given.secret_id_num_uses {
            self.secret_id_num_uses =
                u64::try_from(uses).map_err(|_| Error::invalid("secret_id_num_uses cannot be negative"))?;
        }
        if let Some(ttl_s) = given.secret_id_ttl {
            self.secret_id_ttl_s = lifetime_s(ttl_s, "secret_id_ttl")?;
        }
        self.old_names.apply(&mut self.params, body, &["policies", "period"])?;

        // The role ID alone must not be enough to log in from anywhere.
        let is_bound_to_networks =
            !self.secret_id_bound_cidrs.is_empty() || !self.params.bound_cidrs.is_empty();
        if !self.bind_secret_id && !is_bound_to_networks {
            return Err(Error::invalid("at least one constraint should be enabled on the role"));
        }
        Ok(())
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
    let found = named::load::<Role>(ctx, mount.uuid(), name)?;
    let (role_fields, ..) = payload.split();
    let mut given = role_fields.parse()?;

    if let Some(is_local) = given.local_secret_ids {
        if found.is_some() {
            return Err(Error::invalid("local_secret_ids can only be modified during role creation"));
        }
        if is_local {
            return Err(Error::invalid("local_secret_ids is not supported: there is one cluster"));
        }
    }

    let (revision, old_id, mut role) = match found {
        Some(found) => (found.revision, Some(found.value.role_id.clone()), found.value),
        None => (0, None, Role::new(ctx)),
    };
    if let Some(role_id) = given.role_id.take().filter(|role_id| !role_id.is_empty()) {
        role.role_id = role_id;
    }
    role.apply(given, payload.json())?;

    let warnings = role.params.warnings(mount);
    let txn = put(ctx, mount, name, revision, old_id.as_deref(), &role)?;
    Ok(Plan { txn, reply: named::write_reply(warnings) })
}

/// Deletes a role, which invalidates its secret IDs. It is no error if there is no such role.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = &named::name_in_path(request)?;
    let Some(found) = named::load::<Role>(ctx, mount.uuid(), name)? else {
        return Ok(Reply::no_content().into());
    };

    let mut txn = named::remove::<Role>(ctx, mount, name, found.revision)?;
    txn.delete(id_key(ctx.barrier, mount.uuid(), &found.value.role_id));
    clear::queue(ctx, &mut txn, mount.uuid(), &found.value.uid)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Writes a role whose record was at `revision`. If its role ID differs from `old_id`, also replaces the record
/// that maps the role ID to the role.
///
/// # Errors
/// [`Error::Invalid`]: the role ID is too long, or another role has it.
pub fn put(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    revision: u64,
    old_id: Option<&str>,
    role: &Role,
) -> Result<Txn, Error> {
    let mut txn = named::put(ctx, mount, name, revision, role)?;
    if old_id == Some(&role.role_id) {
        return Ok(txn);
    }

    if role.role_id.len() > ROLE_ID_BYTES_MAX {
        return Err(Error::invalid(format!("a role_id has at most {ROLE_ID_BYTES_MAX} bytes")));
    }
    let new_key = id_key(ctx.barrier, mount.uuid(), &role.role_id);
    if ctx.view.stamp(&new_key)?.is_some() {
        return Err(Error::invalid("role_id already in use"));
    }

    txn.require(new_key.clone(), 0);
    let path = format!("{}/{name}", mount.uuid());
    stored::put(ctx, &mut txn, &new_key, &path, &RoleIdMapping { name: name.to_owned() }, 0)?;
    if let Some(old_id) = old_id {
        txn.delete(id_key(ctx.barrier, mount.uuid(), old_id));
    }
    Ok(txn)
}

/// Parses a list of CIDR blocks. `field` names the list in error messages.
///
/// # Errors
/// [`Error::Invalid`]: there are too many, or one is not a CIDR block.
pub fn cidr_blocks(given: &[String], field: &str) -> Result<Vec<IpNet>, Error> {
    if given.len() > CIDRS_MAX {
        return Err(Error::invalid(format!("{field} has at most {CIDRS_MAX} entries")));
    }
    let blocks: Result<Vec<IpNet>, _> = given.iter().map(|text| text.trim().parse()).collect();
    blocks.map_err(|_| {
        Error::invalid(format!("failed to validate CIDR blocks: each entry of {field} must be a CIDR block"))
    })
}
