//! The settings of a mount: the organization whose members may log in.

use conclave_access::old_names::OldNames;
use conclave_access::params::TokenParams;
use conclave_access::token::Method;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::Halt;
use conclave_kernel::{Context, Error, Mount, Plan, Request, fields};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::api::{Account, Api};
use crate::mapping::Rules;
use crate::named::{self, Named};
use crate::platform::{self, CONFIG, TEXT_BYTES_MAX};

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Config {
    version: u32,
    pub organization: String,
    /// Decides who is a member: a name that an organization gives up can be taken by anybody.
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

impl Config {
    pub fn rules(&self) -> Rules<'_> {
        Rules {
            method: Method::Github,
            params: &self.params,
            is_case_sensitive: false,
            default_name: Some("default"),
        }
    }

    pub fn show(&self) -> Map<String, Value> {
        let mut shown = Map::from_iter([
            ("organization".to_owned(), self.organization.as_str().into()),
            ("organization_id".to_owned(), self.organization_id.into()),
            ("base_url".to_owned(), self.base_url.as_str().into()),
        ]);
        self.params.show(&mut shown);
        self.old_names.show(&mut shown);
        shown
    }
}

pub fn write(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Halt> {
    let (body, found) = (request.body, named::load::<Config>(ctx, mount.uuid(), CONFIG)?);
    let (mut config, revision) = found.map(|found| (found.value, found.revision)).unwrap_or_default();
    config.version = Config::VERSION;
    let before = (config.organization.to_lowercase(), config.base_url.clone());
    config.organization = fields::text(body, "organization")?.unwrap_or(config.organization);
    let is_plain =
        config.organization.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_plain || !(1..=TEXT_BYTES_MAX).contains(&config.organization.len()) {
        return Err(
            Error::invalid("organization is a required parameter: its name, as in GitHub's URLs").into()
        );
    }
    if let Some(url) = fields::text(body, "base_url")? {
        config.base_url = if url.is_empty() { url } else { platform::endpoint("base_url", &url)? + "/" };
    }
    config.old_names.apply(&mut config.params, body, &["policies", "ttl", "max_ttl"])?;
    match fields::integer(body, "organization_id")?.filter(|id| *id != 0) {
        Some(id) => config.organization_id = fields::not_negative("organization_id", id)?,
        None if before == (config.organization.to_lowercase(), config.base_url.clone()) => {}
        None => {
            let api = Api { base_url: &config.base_url, token: "", responses: request.responses() };
            config.organization_id = api.get::<Account>(&format!("orgs/{}", config.organization))?.id;
        }
    }
    let txn = named::put(ctx, mount, CONFIG, revision, &config)?;
    Ok(Plan { txn, reply: platform::done(config.params.warnings(mount)) })
}
