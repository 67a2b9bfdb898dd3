//! Syncs, which keep the keys of an environment at a platform where it is deployed.

use conclave_schema::{Choice, OneOf, Request, Response};

use super::ShareGrounds;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum SyncPlatform {
    #[api(rename = "github")]
    GitHub,
    Vercel,
    Cloudflare,
    Render,
    Heroku,
}

#[derive(Request)]
#[api(client)]
pub struct SyncRequest {
    /// `github`, `vercel`, `cloudflare`, `render` or `heroku`.
    #[api(required)]
    pub platform: OneOf<SyncPlatform>,
    /// The place at the platform. GitHub: `OWNER/REPO[/ENVIRONMENT]`. Vercel: `TEAM/PROJECT/ENVIRONMENT`. Cloudflare:
    /// `ACCOUNT_ID/WORKER`. Render: the service's ID. Heroku: the app.
    #[api(required)]
    pub target: String,
    /// The platform's token. It is never returned.
    #[api(required, secret)]
    pub token: String,
    /// Another address of the platform's API, such as that of GitHub Enterprise.
    pub api_url: String,
    /// For Vercel: the URL of a deploy hook, which is called after each change. It is never returned.
    #[api(secret)]
    pub deploy_hook: String,
    /// For Render: do not deploy the last build again after each change.
    pub no_deploy: bool,
    /// Keys that are not sent, and are left alone at the platform.
    pub skip: Vec<String>,
    /// Keys that the platform already has, and that the sync may overwrite and later delete.
    pub take_over: Vec<String>,
    #[api(flatten)]
    pub grounds: ShareGrounds,
}

#[derive(Request)]
#[api(client)]
pub struct SyncRunRequest {
    /// Keys that the platform already has, and that the sync may overwrite and later delete.
    pub take_over: Vec<String>,
    /// Accept the harms of the change, as the header `X-Conclave-Force` does.
    pub force: bool,
}

#[derive(Response)]
pub struct AddedSync {
    /// The ID of the request for approval, if the sync waits for one.
    pub request_id: Option<String>,
}

/// What a sync would do at its platform.
#[derive(Default, Response)]
pub struct SyncPlan {
    pub destination: String,
    pub create: Vec<String>,
    pub update: Vec<String>,
    pub delete: Vec<String>,
    pub unchanged_count: usize,
    /// The number of other keys at the platform, which the sync never touches.
    pub foreign_count: usize,
    /// The guarded keys, which are left out.
    pub guarded: Vec<String>,
}

#[derive(Response)]
pub struct SyncList {
    pub syncs: Vec<SyncStatus>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum SyncState {
    Synced,
    /// A run is due or under way, or waits for the platform's rate limit.
    Pending,
    /// The keys are written, but no deployment with their values is live yet.
    Undeployed,
    /// Somebody has changed keys of the sync at the platform.
    Drifted,
    Failing,
    /// The cluster may be a copy, and syncs nothing until it is activated.
    Held,
}

#[derive(Response)]
pub struct SyncStatus {
    pub environment: String,
    /// The environment's former names, which still lead to it.
    #[api(omit_empty)]
    pub former_names: Vec<String>,
    pub name: String,
    pub platform: OneOf<SyncPlatform>,
    pub target: String,
    /// The platform and the target, for people.
    pub destination: String,
    pub api_url: String,
    /// `synced`, `pending`, `undeployed`, `drifted`, `failing` or `held`.
    pub state: OneOf<SyncState>,
    /// Why the last run has failed.
    pub failure: Option<String>,
    pub last_success_time: Option<String>,
    /// When a run that has failed is repeated.
    pub next_attempt_time: Option<String>,
    /// The number of keys that the sync owns at the platform.
    pub key_count: usize,
    /// The keys that somebody else has changed at the platform. A requested run overwrites them.
    pub drifted: Vec<String>,
    /// The guarded keys, which are left out.
    pub guarded: Vec<String>,
    /// The keys that the sync was told to leave out.
    pub skipped: Vec<String>,
    pub starts_deployments: bool,
    pub created_by: String,
}
