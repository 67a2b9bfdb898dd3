//! The settings of a mount: whose tokens it trusts, and what they must be for.

use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, fields};
use conclave_keys::jose::document::WELL_KNOWN;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::named::{self, Named};
use crate::platform::{self, CONFIG, TEXT_BYTES_MAX};

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Config {
    version: u32,
    tenant_id: String,
    /// The audience of tokens.
    pub resource: String,
    environment: String,
    /// In place of the environment's.
    authority_host: String,
    /// Only shown again.
    client_id: String,
}

impl Named for Config {
    const KIND: Kind = Kind::AzureConfig;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

impl Config {
    pub fn discovery_url(&self) -> Result<String, Error> {
        let of_environment = match self.environment.to_ascii_lowercase().as_str() {
            "" | "azurepubliccloud" => "https://login.microsoftonline.com",
            "azureusgovernmentcloud" => "https://login.microsoftonline.us",
            "azurechinacloud" => "https://login.chinacloudapi.cn",
            _ => {
                return Err(Error::invalid(
                    "environment must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud",
                ));
            }
        };
        let authority = if self.authority_host.is_empty() { of_environment } else { &self.authority_host };
        Ok(format!("{authority}/{}/{WELL_KNOWN}", self.tenant_id))
    }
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
    let config = named::load::<Config>(ctx, mount.uuid(), CONFIG)?.ok_or(Error::NotFound)?.value;
    Ok(Reply::json(&show(&config)).into())
}

fn show(config: &Config) -> Value {
    let mut shown = json!({
        "tenant_id": config.tenant_id,
        "resource": config.resource,
        "environment": config.environment,
        "client_id": config.client_id,
    });
    if !config.authority_host.is_empty() {
        shown["authority_host"] = config.authority_host.as_str().into();
    }
    shown
}

pub fn write(ctx: &mut Context<'_>, mount: &Mount, body: &Map<String, Value>) -> Result<Plan, Error> {
    let found = named::load::<Config>(ctx, mount.uuid(), CONFIG)?;
    let (mut config, revision) = found.map(|found| (found.value, found.revision)).unwrap_or_default();
    config.version = Config::VERSION;
    for (name, setting) in [
        ("tenant_id", &mut config.tenant_id),
        ("resource", &mut config.resource),
        ("environment", &mut config.environment),
        ("authority_host", &mut config.authority_host),
        ("client_id", &mut config.client_id),
    ] {
        if body.contains_key(name) {
            fields::bounded_text(body, name, TEXT_BYTES_MAX)?.trim().clone_into(setting);
        }
    }
    config.authority_host = platform::endpoint("authority_host", &config.authority_host)?;
    config.discovery_url()?;
    // An ID has dashes and a domain has dots. `common` and its like stand for all tenants.
    let tenant = &config.tenant_id;
    let is_plain = tenant.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    if !is_plain || !tenant.trim_matches('.').contains(['-', '.']) {
        return Err(Error::invalid("tenant_id is required: the ID or the domain of one tenant"));
    }
    if config.resource.is_empty() {
        return Err(Error::invalid("resource is required: what clients ask their tokens for"));
    }
    let txn = named::put(ctx, mount, CONFIG, revision, &config)?;
    Ok(Plan { txn, reply: platform::done(platform::unused_credentials(body, &["client_secret"])) })
}
