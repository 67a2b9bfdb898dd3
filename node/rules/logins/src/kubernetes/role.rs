//! Roles: which service accounts can log in, and the settings of their tokens.

use conclave_access::old_names::{AllOldFields, OldNames};
use conclave_access::params::{TokenParams, TokenRequest, TokenSettings};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_schema::{Choice, OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};

use crate::named::{self, Named, Shown};
use crate::setting::update;

/// Maximum number of entries in a list.
const ENTRIES_MAX: usize = 256;
/// Longest text, in bytes.
const TEXT_BYTES_MAX: usize = 2_048;
/// Matches all names, and must be the only entry of its list.
const ANY: &str = "*";

const NAMES: &str = "bound_service_account_names";
const NAMESPACES: &str = "bound_service_account_namespaces";
const SELECTOR: &str = "bound_service_account_namespace_selector";

/// The property of an account that becomes the alias of its entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Choice)]
pub enum AliasSource {
    /// The account's UID: an account that is deleted and created again has another one.
    #[serde(rename = "serviceaccount_uid")]
    #[api(rename = "serviceaccount_uid")]
    Uid,
    /// The account's namespace and name.
    #[serde(rename = "serviceaccount_name")]
    #[api(rename = "serviceaccount_name")]
    Name,
}

/// The body of a write to a role.
type RoleBody = (RoleRequest, TokenRequest, AllOldFields);

#[derive(Request)]
#[api(ignored = "name")]
pub struct RoleRequest {
    /// Accounts that may log in, or `*`. A new role needs it.
    bound_service_account_names: Option<Vec<String>>,
    /// The namespaces whose accounts may log in, or `*`. A new role needs it.
    bound_service_account_namespaces: Option<Vec<String>>,
    /// The audience that tokens must have. Default: any.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    audience: Option<String>,
    /// The property of an account that becomes the name of its alias. Default: `serviceaccount_uid`.
    alias_name_source: OneOf<AliasSource>,
    #[api(hidden, bytes_max = TEXT_BYTES_MAX)]
    bound_service_account_namespace_selector: String,
}

#[derive(Response)]
pub struct RoleResponse {
    #[api(flatten)]
    token: TokenSettings,
    alias_name_source: OneOf<AliasSource>,
    #[api(omit_empty)]
    audience: String,
    bound_service_account_names: Vec<String>,
    bound_service_account_namespaces: Vec<String>,
    bound_service_account_namespace_selector: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    pub names: Vec<String>,
    pub namespaces: Vec<String>,
    /// The audience that tokens must have; empty: any.
    pub audience: String,
    pub alias_source: AliasSource,
    pub params: TokenParams,
    /// The deprecated field names that a client used; responses have them too.
    #[serde(default)]
    old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::KubernetesRole;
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
            alias_name_source: self.alias_source.into(),
            audience: self.audience.clone(),
            bound_service_account_names: self.names.clone(),
            bound_service_account_namespaces: self.namespaces.clone(),
            bound_service_account_namespace_selector: String::new(),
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
    let (mut role, revision) = named::load_or(ctx, mount.uuid(), name, Role::new)?;
    role.apply(payload)?;
    let txn = named::put(ctx, mount, name, revision, &role)?;

    if role.params.max_ttl_s <= mount.effective_max_lease_s() {
        return Ok(Plan { txn, reply: Reply::no_content() });
    }
    let message = "max_ttl is greater than the system or backend mount's maximum TTL value; issued tokens' \
                   max TTL value will be truncated";
    Ok(Plan { txn, reply: Reply { warnings: vec![message.to_owned()], ..Reply::empty(200) } })
}

impl Role {
    fn new() -> Self {
        Self {
            version: Role::VERSION,
            names: Vec::new(),
            namespaces: Vec::new(),
            audience: String::new(),
            alias_source: AliasSource::Uid,
            params: TokenParams::default(),
            old_names: OldNames::default(),
        }
    }

    fn apply(&mut self, payload: Payload<'_, RoleBody>) -> Result<(), Error> {
        let (role_fields, ..) = payload.split();
        let given = role_fields.parse()?;
        self.old_names.apply(&mut self.params, payload.json(), &OldNames::ALL)?;

        update(&mut self.names, given.bound_service_account_names);
        if self.names.is_empty() {
            return Err(Error::invalid(format!("{NAMES:?} can not be empty")));
        }
        check_names(&self.names)?;

        update(&mut self.namespaces, given.bound_service_account_namespaces);
        if !given.bound_service_account_namespace_selector.is_empty() {
            return Err(Error::invalid(format!("{SELECTOR} is not supported")));
        }
        if self.namespaces.is_empty() {
            return Err(Error::invalid(format!(
                "{NAMESPACES:?} can not be empty if {SELECTOR:?} is not set"
            )));
        }
        check_names(&self.namespaces)?;

        update(&mut self.audience, given.audience);
        self.alias_source = given.alias_name_source.known_or(self.alias_source).ok_or_else(|| {
            Error::invalid(
                "invalid alias_name_source, must be one of: serviceaccount_uid, serviceaccount_name",
            )
        })?;
        Ok(())
    }
}

/// Checks the size of a list of names, and that `*` is not mixed with other entries.
fn check_names(list: &[String]) -> Result<(), Error> {
    if list.len() > ENTRIES_MAX || list.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(Error::invalid(format!("a role is bound to at most {ENTRIES_MAX} names or namespaces")));
    }
    if list.len() > 1 && list.iter().any(|text| text == ANY) {
        return Err(Error::invalid("can not mix \"*\" with values"));
    }
    Ok(())
}
