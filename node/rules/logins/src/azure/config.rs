//! The settings of a mount: the tenant whose tokens it trusts, and the audience that they must have.

use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_keys::jose::document::WELL_KNOWN;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};

use crate::named::{self, CONFIG, Named};
use crate::platform::{self, TEXT_BYTES_MAX};
use crate::setting::update;

#[derive(Request)]
#[api(ignored = "client_secret")]
pub struct ConfigRequest {
    /// The ID or domain of the tenant whose tokens are trusted. Required in the first write.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    tenant_id: Option<String>,
    /// The audience that tokens must have. Required in the first write.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    resource: Option<String>,
    /// The cloud of the tenant. Default: `AzurePublicCloud`.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    environment: Option<String>,
    /// URL of the login service, in place of that of the environment.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    authority_host: Option<String>,
    #[api(hidden, bytes_max = TEXT_BYTES_MAX)]
    client_id: Option<String>,
}

#[derive(Response)]
pub struct ConfigResponse {
    tenant_id: String,
    resource: String,
    environment: String,
    client_id: String,
    #[api(omit_empty)]
    authority_host: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Config {
    version: u32,
    tenant_id: String,
    /// The audience of tokens.
    pub resource: String,
    environment: String,
    /// URL of the login service; empty: the environment's default.
    authority_host: String,
    /// Stored only so that reads return it.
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
    /// Returns the URL of the tenant's OpenID discovery document. Fails if the environment is unknown.
    pub fn discovery_url(&self) -> Result<String, Error> {
        let default_authority = match self.environment.to_ascii_lowercase().as_str() {
            "" | "azurepubliccloud" => "https://login.microsoftonline.com",
            "azureusgovernmentcloud" => "https://login.microsoftonline.us",
            "azurechinacloud" => "https://login.chinacloudapi.cn",
            _ => {
                return Err(Error::invalid(
                    "environment must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud",
                ));
            }
        };
        let authority = if self.authority_host.is_empty() { default_authority } else { &self.authority_host };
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

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<ConfigResponse>, Error> {
    let config = named::load::<Config>(ctx, mount.uuid(), CONFIG)?.ok_or(Error::NotFound)?.value;
    Ok(Reply::of(&show(&config)))
}

fn show(config: &Config) -> ConfigResponse {
    ConfigResponse {
        tenant_id: config.tenant_id.clone(),
        resource: config.resource.clone(),
        environment: config.environment.clone(),
        client_id: config.client_id.clone(),
        authority_host: config.authority_host.clone(),
    }
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, ConfigRequest>,
) -> Result<Plan, Error> {
    let (mut config, revision) = named::load_or(ctx, mount.uuid(), CONFIG, Config::default)?;
    let given = payload.parse()?;

    config.version = Config::VERSION;
    for (text, setting) in [
        (given.tenant_id, &mut config.tenant_id),
        (given.resource, &mut config.resource),
        (given.environment, &mut config.environment),
        (given.authority_host, &mut config.authority_host),
        (given.client_id, &mut config.client_id),
    ] {
        update(setting, text.map(|text| text.trim().to_owned()));
    }

    config.authority_host = platform::service_url("authority_host", &config.authority_host)?;
    // This call validates the environment.
    config.discovery_url()?;

    // A tenant's ID has dashes, and its domain has dots. Names without either, such as `common`, are refused
    // because they stand for all tenants.
    let tenant = &config.tenant_id;
    let is_plain = tenant.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    let names_one_tenant = tenant.trim_matches('.').contains(['-', '.']);
    if !is_plain || !names_one_tenant {
        return Err(Error::invalid("tenant_id is required: the ID or the domain of one tenant"));
    }
    if config.resource.is_empty() {
        return Err(Error::invalid(
            "resource is required: the resource for which clients request their tokens",
        ));
    }

    let txn = named::put(ctx, mount, CONFIG, revision, &config)?;
    Ok(Plan {
        txn,
        reply: named::write_reply(platform::unused_credential_warnings(payload.json(), &["client_secret"])),
    })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    named::delete::<Config>(ctx, mount, CONFIG)
}
