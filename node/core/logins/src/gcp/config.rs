//! The settings of a mount. It works without any.

use std::collections::BTreeMap;

use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, fields};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::named::{self, Named};
use crate::platform::{self, CONFIG};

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

#[derive(Clone, Serialize, Deserialize)]
pub struct Config {
    version: u32,
    /// Only `api` is used: Vault's other services are never asked.
    endpoints: BTreeMap<String, String>,
    /// Each instance is an entity of its own. Else each role is one.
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
    /// The server of Google's public keys.
    pub fn api(&self) -> &str {
        self.endpoints.get("api").map_or(API, String::as_str)
    }
}

/// The settings and their revision.
pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<(Config, u64), Error> {
    let default = || Config {
        version: Config::VERSION,
        endpoints: BTreeMap::new(),
        alias_by_instance: false,
        iam_metadata: owned(IAM_METADATA),
        gce_metadata: owned(GCE_METADATA),
    };
    let found = named::load::<Config>(ctx, mount.uuid(), CONFIG)?;
    Ok(found.map_or_else(|| (default(), 0), |found| (found.value, found.revision)))
}

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config"],
    read: |_, source| {
        let config: Config = source.parse()?;
        Ok(vec![crate::objects::settings("config", &config, show(&config))])
    },
    put_back: object::put_unchanged,
};

pub fn read(ctx: &Context<'_>, mount: &Mount) -> Result<Plan, Error> {
    let (config, _) = load(ctx, mount)?;
    Ok(Reply::json(&show(&config)).into())
}

fn show(config: &Config) -> Value {
    let mut shown = json!({ "iam_metadata": config.iam_metadata, "gce_metadata": config.gce_metadata });
    if config.alias_by_instance {
        shown["gce_alias"] = "instance_id".into();
    }
    if !config.endpoints.is_empty() {
        shown["custom_endpoint"] = json!(config.endpoints);
    }
    shown
}

pub fn write(ctx: &mut Context<'_>, mount: &Mount, body: &Map<String, Value>) -> Result<Plan, Error> {
    let (mut config, revision) = load(ctx, mount)?;
    if !matches!(fields::text(body, "iam_alias")?.as_deref(), None | Some("" | "role_id")) {
        return Err(Error::invalid(
            "iam_alias must be role_id: a token of a service account does not prove its unique ID. Give each account a role",
        ));
    }
    match fields::text(body, "gce_alias")?.as_deref() {
        None => {}
        Some("" | "role_id") => config.alias_by_instance = false,
        Some("instance_id") => config.alias_by_instance = true,
        Some(_) => return Err(Error::invalid("gce_alias must be role_id or instance_id")),
    }
    for (service, url) in fields::pairs(body, "custom_endpoint")?.unwrap_or_default() {
        if !["api", "iam", "crm", "compute"].contains(&service.as_str()) {
            return Err(Error::invalid("the keys of custom_endpoint are api, iam, crm and compute"));
        }
        match platform::endpoint("custom_endpoint", &url)? {
            url if url.is_empty() => config.endpoints.remove(&service),
            url => config.endpoints.insert(service, url),
        };
    }
    choose(&mut config.iam_metadata, body, "iam_metadata", IAM_METADATA)?;
    choose(&mut config.gce_metadata, body, "gce_metadata", GCE_METADATA)?;
    let txn = named::put(ctx, mount, CONFIG, revision, &config)?;
    Ok(Plan { txn, reply: platform::done(platform::unused_credentials(body, &["credentials"])) })
}

/// Replaces a choice among `all`, for which `default` stands.
fn choose(
    chosen: &mut Vec<String>,
    body: &Map<String, Value>,
    name: &str,
    all: &[&str],
) -> Result<(), Error> {
    let Some(given) = fields::texts(body, name)? else { return Ok(()) };
    if given.iter().any(|one| one != "default" && !all.contains(&one.as_str())) {
        return Err(Error::invalid(format!("{name} takes default, or some of {}", all.join(", "))));
    }
    *chosen = owned(all);
    chosen.retain(|field| given.iter().any(|one| one == field || one == "default"));
    Ok(())
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}
