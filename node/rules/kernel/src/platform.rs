//! What the rules of syncs and the drivers of platforms tell each other. A platform is a service where teams deploy,
//! and which keeps variables of its own.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// A set of variables at a platform.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    GitHub { owner: String, repository: String, environment: Option<String> },
    Vercel { team: String, project: String, environment: String },
    Cloudflare { account: String, worker: String },
    Render { service: String },
    Heroku { app: String },
}

impl Target {
    pub fn platform_name(&self) -> &'static str {
        match self {
            Self::GitHub { .. } => "GitHub",
            Self::Vercel { .. } => "Vercel",
            Self::Cloudflare { .. } => "Cloudflare",
            Self::Render { .. } => "Render",
            Self::Heroku { .. } => "Heroku",
        }
    }

    /// Returns the address of the hosted platform's API, without the path that all its calls begin with.
    pub fn default_api_url(&self) -> &'static str {
        match self {
            Self::GitHub { .. } => "https://api.github.com",
            Self::Vercel { .. } => "https://api.vercel.com",
            Self::Cloudflare { .. } => "https://api.cloudflare.com",
            Self::Render { .. } => "https://api.render.com",
            Self::Heroku { .. } => "https://api.heroku.com",
        }
    }

    /// Whether one deployment runs at a time, and keeps its old values until another replaces it.
    pub fn has_live_deployment(&self) -> bool {
        match self {
            Self::Vercel { environment, .. } => environment == "production",
            Self::Render { .. } => true,
            Self::GitHub { .. } | Self::Cloudflare { .. } | Self::Heroku { .. } => false,
        }
    }
}

/// Writes the target as people type it.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::GitHub { owner, repository, environment: None } => write!(f, "{owner}/{repository}"),
            Self::GitHub { owner, repository, environment: Some(name) } => {
                write!(f, "{owner}/{repository}/{name}")
            }
            Self::Vercel { team, project, environment } => {
                write!(f, "{team}/{project}/{environment}")
            }
            Self::Cloudflare { account, worker } => write!(f, "{account}/{worker}"),
            Self::Render { service: name } | Self::Heroku { app: name } => f.write_str(name),
        }
    }
}

/// A target, with all that is needed to reach it. It has no `Debug`, because the token is secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Destination {
    pub target: Target,
    pub api_url: String,
    pub token: Zeroizing<String>,
    /// How a deployment is started after a change, if at all.
    pub deploy: Option<Deploy>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Deploy {
    /// By Render's API.
    Api,
    /// By a post to this URL.
    Hook(Zeroizing<String>),
}

impl Destination {
    /// Describes the destination for people. It names an unusual address, because that gets the values.
    pub fn shown(&self) -> String {
        let place = format!("{} {}", self.target.platform_name(), self.target);
        if self.api_url == self.target.default_api_url() {
            place
        } else {
            format!("{place} at {}", self.api_url)
        }
    }
}

/// All keys that a target has, by name.
pub type Listing = BTreeMap<String, RemoteKey>;

/// A key at a platform.
#[derive(Default)]
pub struct RemoteKey {
    pub evidence: Evidence,
    /// Why the key must not be written, not even to take it over.
    pub obstacle: Option<&'static str>,
    /// Whether the name belongs to something that does not count against the limit on variables.
    pub is_uncounted: bool,
    /// The record that has the key, at Vercel.
    pub record: Option<VercelRecord>,
}

/// What a platform shows of a key's value.
#[derive(Default)]
pub enum Evidence {
    #[default]
    Nothing,
    /// A text that changes with each write, such as its time.
    Stamp(String),
    Value(Zeroizing<String>),
}

pub struct VercelRecord {
    pub id: String,
    pub is_sensitive: bool,
    /// If the record serves further environments, the built-in ones among those.
    pub other_environments: Option<Vec<String>>,
}

/// Writes a key, or without a value, deletes it.
pub struct KeyChange {
    pub name: String,
    pub value: Option<Zeroizing<String>>,
}

/// When a target's deployments were created, in Unix milliseconds of the platform's own clock. 0 means none.
#[derive(Clone, Copy, Default)]
pub struct Deployments {
    pub is_empty: bool,
    /// The newest deployment that has not failed.
    pub newest_ms: u64,
    pub live_ms: u64,
}

/// Why a call to a platform has failed.
#[derive(Default)]
pub struct PlatformError {
    /// A clause for people. It has nothing of the response but its status and a short code.
    pub reason: String,
    /// How long the platform's rate limit asks to wait.
    pub retry_after: Option<Duration>,
    /// Whether the call may have taken effect all the same.
    pub is_uncertain: bool,
    /// The keys of the call that were written, although others were not.
    pub written: Vec<String>,
}

impl From<String> for PlatformError {
    fn from(reason: String) -> Self {
        Self { reason, ..Self::default() }
    }
}
