//! The settings of a mount. All have defaults, so a mount works without being configured.

use std::collections::BTreeMap;

use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_schema::{Choice, OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};

use crate::named::{self, CONFIG, Named};
use crate::platform;

const API: &str = "https://www.googleapis.com";
const IAM_METADATA: &[&str] = &["project_id", "role", "service_account_id", "service_account_email"];
const GCE_METADATA: &[&str] = &[
    "instance_creation_timestamp",
    "instance_id",
    "instance_name",
    "project_id",
    "project_number",
    "role",
    "service_account_id",
    "service_account_email",
    "zone",
];

/// The property that names the alias of a service account's login.
#[derive(Clone, Copy, Choice)]
enum IamAlias {
    RoleId,
}

/// The property that names the alias of an instance's login.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
enum GceAlias {
    RoleId,
    InstanceId,
}

#[derive(Request)]
#[api(ignored = "credentials")]
pub struct ConfigRequest {
    /// A map whose key `api` gives the URL to use in place of `https://www.googleapis.com`.
    custom_endpoint: BTreeMap<String, String>,
    /// The property that names the alias of a service account's login. Only `role_id` is supported.
    iam_alias: OneOf<IamAlias>,
    /// The property that names the alias of an instance's login. Default: `role_id`.
    gce_alias: Option<OneOf<GceAlias>>,
    /// Metadata of service accounts' tokens, such as `project_id`. Default: all.
    iam_metadata: Option<Vec<String>>,
    /// Metadata of instances' tokens, such as `zone`. Default: all.
    gce_metadata: Option<Vec<String>>,
}

#[derive(Response)]
pub struct ConfigResponse {
    iam_metadata: Vec<String>,
    gce_metadata: Vec<String>,
    #[api(omit_empty)]
    gce_alias: Option<OneOf<GceAlias>>,
    #[api(omit_empty)]
    custom_endpoint: BTreeMap<String, String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Config {
    version: u32,
    /// Custom URLs of Google's services. Only `api` is used, because this server never calls the other services
    /// that Vault calls.
    endpoints: BTreeMap<String, String>,
    /// Whether each instance is an entity of its own. Otherwise all logins of a role share one entity.
    pub alias_by_instance: bool,
    pub iam_metadata: Vec<String>,
    pub gce_metadata: Vec<String>,
}

impl Named for Config {
    const KIND: Kind = Kind::GcpConfig;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

impl Config {
    /// Returns the base URL of the server that publishes Google's public keys.
    pub fn api(&self) -> &str {
        self.endpoints.get("api").map_or(API, String::as_str)
    }
}

/// Returns a mount's settings and their revision, or the defaults and 0 if there are none.
pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<(Config, u64), Error> {
    let default = || Config {
        version: Config::VERSION,
        endpoints: BTreeMap::new(),
        alias_by_instance: false,
        iam_metadata: to_strings(IAM_METADATA),
        gce_metadata: to_strings(GCE_METADATA),
    };
    named::load_or(ctx, mount.uuid(), CONFIG, default)
}

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config"],
    read: |_, source| {
        let config: Config = source.parse()?;
        Ok(vec![crate::objects::settings("config", &config, show(&config))])
    },
    put_back: object::put_unchanged,
};

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<ConfigResponse>, Error> {
    let (config, _) = load(ctx, mount)?;
    Ok(Reply::of(&show(&config)))
}

fn show(config: &Config) -> ConfigResponse {
    ConfigResponse {
        iam_metadata: config.iam_metadata.clone(),
        gce_metadata: config.gce_metadata.clone(),
        gce_alias: config.alias_by_instance.then(|| GceAlias::InstanceId.into()),
        custom_endpoint: config.endpoints.clone(),
    }
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, ConfigRequest>,
) -> Result<Plan, Error> {
    let (mut config, revision) = load(ctx, mount)?;
    let given = payload.parse()?;

    if given.iam_alias.known_or(IamAlias::RoleId).is_none() {
        return Err(Error::invalid(
            "iam_alias must be role_id: a token of a service account does not prove its unique ID. Give each account a role",
        ));
    }
    if let Some(alias) = given.gce_alias {
        let alias = alias
            .known_or(GceAlias::RoleId)
            .ok_or_else(|| Error::invalid("gce_alias must be role_id or instance_id"))?;
        config.alias_by_instance = alias == GceAlias::InstanceId;
    }

    for (service, url) in given.custom_endpoint {
        if !["api", "iam", "crm", "compute"].contains(&service.as_str()) {
            return Err(Error::invalid("the keys of custom_endpoint are api, iam, crm and compute"));
        }
        let url = platform::service_url("custom_endpoint", &url)?;
        if url.is_empty() {
            config.endpoints.remove(&service);
        } else {
            config.endpoints.insert(service, url);
        }
    }

    select_metadata(&mut config.iam_metadata, given.iam_metadata, "iam_metadata", IAM_METADATA)?;
    select_metadata(&mut config.gce_metadata, given.gce_metadata, "gce_metadata", GCE_METADATA)?;

    let txn = named::put(ctx, mount, CONFIG, revision, &config)?;
    Ok(Plan {
        txn,
        reply: named::write_reply(platform::unused_credential_warnings(payload.json(), &["credentials"])),
    })
}

/// Replaces `chosen` with the fields of `all` that the request names. The name `default` selects all of them.
fn select_metadata(
    chosen: &mut Vec<String>,
    given: Option<Vec<String>>,
    name: &str,
    all: &[&str],
) -> Result<(), Error> {
    let Some(given) = given else { return Ok(()) };
    if given.iter().any(|entry| entry != "default" && !all.contains(&entry.as_str())) {
        return Err(Error::invalid(format!("{name} takes default, or some of {}", all.join(", "))));
    }

    *chosen = to_strings(all);
    chosen.retain(|field| given.iter().any(|entry| entry == field || entry == "default"));
    Ok(())
}

fn to_strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}
