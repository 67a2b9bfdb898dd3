//! Roles: which identities of the tenant can log in, and the settings of their tokens.

use conclave_access::old_names::OldNames;
use conclave_access::params::TokenParams;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, Plan, Reply};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::caller::{Caller, ResourceId};
use crate::named::{self, Named};
use crate::platform::{self, allows, restricts};

const PRINCIPALS: &str = "bound_service_principal_ids";
const GROUPS: &str = "bound_group_ids";
const SUBSCRIPTIONS: &str = "bound_subscription_ids";
const RESOURCE_GROUPS: &str = "bound_resource_groups";
const SCALE_SETS: &str = "bound_scale_sets";
const LOCATIONS: &str = "bound_locations";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    principals: Vec<String>,
    pub groups: Vec<String>,
    subscriptions: Vec<String>,
    resource_groups: Vec<String>,
    scale_sets: Vec<String>,
    pub params: TokenParams,
    old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::AzureRole;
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
    let (mut role, revision) = found.map(|found| (found.value, found.revision)).unwrap_or_default();
    role.version = Role::VERSION;
    role.old_names.apply(&mut role.params, body, &OldNames::ALL)?;
    platform::refuse_unchecked(body, LOCATIONS, RESOURCE_GROUPS)?;
    for (name, list) in [
        (PRINCIPALS, &mut role.principals),
        (GROUPS, &mut role.groups),
        (SUBSCRIPTIONS, &mut role.subscriptions),
        (RESOURCE_GROUPS, &mut role.resource_groups),
        (SCALE_SETS, &mut role.scale_sets),
    ] {
        platform::update(list, body, name)?;
    }
    // Any subscription of the tenant can have a resource group or scale set of the same name.
    if ![&role.principals, &role.groups, &role.subscriptions].iter().any(|list| restricts(list)) {
        return Err(Error::invalid(format!(
            "name {PRINCIPALS}, {GROUPS} or {SUBSCRIPTIONS}: else everybody in the tenant could log in"
        )));
    }
    Ok(Plan { txn: named::put(ctx, mount, name, revision, &role)?, reply: Reply::no_content() })
}

impl Role {
    /// Checks the caller against the bindings. Its machine must meet them all, or its managed identity.
    pub fn admit(&self, caller: &Caller) -> Result<(), Error> {
        let [machine, identity] = caller.resources();
        self.admit_at(caller, identity).or_else(|_| self.admit_at(caller, machine))
    }

    /// Of an imported token, only the object ID is proven. Vault checks no binding at a renewal.
    pub fn admit_imported(&self, object_id: &str) -> Result<(), Error> {
        if allows(&self.principals, [&object_id.to_owned()]) {
            return Ok(());
        }
        Err(Error::invalid(format!("the token shows none of the role's {PRINCIPALS}")))
    }

    fn admit_at(&self, caller: &Caller, resource: &ResourceId) -> Result<(), Error> {
        let verdicts = [
            (PRINCIPALS, allows(&self.principals, [&caller.object_id])),
            (GROUPS, allows(&self.groups, &caller.groups)),
            (SUBSCRIPTIONS, allows(&self.subscriptions, &resource.subscription())),
            (RESOURCE_GROUPS, allows(&self.resource_groups, &resource.resource_group())),
            (SCALE_SETS, allows(&self.scale_sets, &resource.scale_set())),
        ];
        match verdicts.iter().find(|(_, is_allowed)| !is_allowed) {
            Some((name, _)) => Err(Error::invalid(format!("the token shows none of the role's {name}"))),
            None => Ok(()),
        }
    }

    pub fn show(&self) -> Map<String, Value> {
        let mut shown = Map::new();
        self.params.show(&mut shown);
        self.old_names.show(&mut shown);
        let lists = [
            (PRINCIPALS, &self.principals),
            (GROUPS, &self.groups),
            (SUBSCRIPTIONS, &self.subscriptions),
            (RESOURCE_GROUPS, &self.resource_groups),
            (SCALE_SETS, &self.scale_sets),
            (LOCATIONS, &Vec::new()),
        ];
        shown.extend(lists.map(|(name, list)| (name.to_owned(), json!(list))));
        shown
    }
}
