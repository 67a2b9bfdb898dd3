//! The settings of a mount: the organization whose members may log in.

use conclave_access::old_names::{OldNames, OldTtls};
use conclave_access::params::{TokenParams, TokenRequest, TokenSettings};
use conclave_access::token::Method;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::Halt;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request};
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};

use super::api::{Account, Api};
use crate::mapping::Rules;
use crate::named::{self, CONFIG, Named, Shown};
use crate::platform::{self, TEXT_BYTES_MAX};

/// The body of a write to the settings.
type ConfigBody = (ConfigRequest, TokenRequest, OldTtls);

#[derive(Request)]
pub struct ConfigRequest {
    /// The organization whose members may log in. The first write needs it.
    organization: Option<String>,
    /// The ID of the organization. By default, GitHub is asked for it.
    organization_id: Option<u64>,
    /// The API of GitHub Enterprise, such as `https://git.example.com/api/v3/`.
    base_url: Option<String>,
}

#[derive(Response)]
pub struct ConfigResponse {
    #[api(flatten)]
    token: TokenSettings,
    organization: String,
    organization_id: u64,
    base_url: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Config {
    version: u32,
    pub organization: String,
    /// Membership is checked by this ID, because anybody can take a name that an organization has given up.
    pub organization_id: u64,
    pub base_url: String,
    pub params: TokenParams,
    old_names: OldNames,
}

impl Named for Config {
    const KIND: Kind = Kind::GithubConfig;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

impl Shown for Config {
    type Response = ConfigResponse;

    fn show(&self) -> ConfigResponse {
        ConfigResponse {
            token: self.old_names.show(&self.params),
            organization: self.organization.clone(),
            organization_id: self.organization_id,
            base_url: self.base_url.clone(),
        }
    }
}

impl Config {
    pub fn rules(&self) -> Rules<'_> {
        Rules {
            method: Method::Github,
            params: &self.params,
            is_case_sensitive: false,
            default_name: Some("default"),
        }
    }
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<ConfigResponse>, Error> {
    let found = named::load::<Config>(ctx, mount.uuid(), CONFIG)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&found.value.show()))
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConfigBody>,
) -> Result<PlanOutcome, Error> {
    PlanOutcome::of(plan_write(ctx, mount, request, payload))
}

fn plan_write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConfigBody>,
) -> Result<Plan, Halt> {
    let (mut config, revision) = named::load_or(ctx, mount.uuid(), CONFIG, Config::default)?;
    let (config_fields, ..) = payload.split();
    let given = config_fields.parse()?;
    config.version = Config::VERSION;

    let target_before = (config.organization.to_lowercase(), config.base_url.clone());
    config.organization = given.organization.unwrap_or(config.organization);
    let is_plain =
        config.organization.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_plain || !(1..=TEXT_BYTES_MAX).contains(&config.organization.len()) {
        return Err(
            Error::invalid("organization is a required parameter: its name, as in GitHub's URLs").into()
        );
    }

    if let Some(url) = given.base_url {
        config.base_url = if url.is_empty() { url } else { platform::service_url("base_url", &url)? + "/" };
    }
    config.old_names.apply(&mut config.params, payload.json(), &["policies", "ttl", "max_ttl"])?;

    // Without a given ID, ask GitHub for it, unless the organization and the server are unchanged.
    match given.organization_id.filter(|id| *id != 0) {
        Some(id) => config.organization_id = id,
        None if target_before == (config.organization.to_lowercase(), config.base_url.clone()) => {}
        None => {
            let api = Api { base_url: &config.base_url, token: "", responses: request.responses() };
            config.organization_id = api.get::<Account>(&format!("orgs/{}", config.organization))?.id;
        }
    }

    let txn = named::put(ctx, mount, CONFIG, revision, &config)?;
    Ok(Plan { txn, reply: named::write_reply(config.params.warnings(mount)) })
}
