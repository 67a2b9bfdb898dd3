//! The platforms to which syncs send keys. Each has a module with the same few calls.
//!
//! A list that is incomplete or has another form than expected is an error, because a key that is missing from it
//! would be overwritten. No call is repeated here: the sync's next run begins with a new list.

mod api;
mod cloudflare;
mod github;
mod heroku;
mod render;
mod sealed_box;
mod vercel;

use conclave_kernel::outbound::Outbound;
use conclave_kernel::platform::{
    Deploy, Deployments, Destination, KeyChange, Listing, PlatformError, Target,
};

use self::api::Api;

/// A connection to one destination.
pub struct Platform<'a> {
    destination: &'a Destination,
    outbound: &'a Outbound,
    api: Api<'a>,
    /// GitHub's key for the values, once it was fetched.
    public_key: Option<github::PublicKey>,
}

impl<'a> Platform<'a> {
    pub async fn new(destination: &'a Destination, outbound: &'a Outbound) -> Result<Self, PlatformError> {
        Ok(Self { destination, outbound, api: Api::new(destination, outbound).await?, public_key: None })
    }

    /// Returns all keys that the destination has.
    pub async fn list(&self) -> Result<Listing, PlatformError> {
        let api = &self.api;
        match &self.destination.target {
            Target::GitHub { .. } => github::list(api).await,
            Target::Vercel { project, environment, .. } => vercel::list(api, project, environment).await,
            Target::Cloudflare { .. } => cloudflare::list(api).await,
            Target::Render { .. } => render::list(api).await,
            Target::Heroku { .. } => heroku::list(api).await,
        }
    }

    /// Divides changes into the batches that [`Platform::change`] takes, in the same order. Writes and deletions share a
    /// batch only where the platform applies it as a whole.
    pub fn batches<'c>(&self, changes: &'c [KeyChange]) -> Vec<&'c [KeyChange]> {
        let (size, is_atomic) = match self.destination.target {
            Target::GitHub { .. } | Target::Render { .. } => (1, false),
            Target::Vercel { .. } => (vercel::BATCH_MAX, false),
            Target::Cloudflare { .. } => (cloudflare::BATCH_MAX, true),
            Target::Heroku { .. } => (usize::MAX, true),
        };
        let alike = changes.chunk_by(|one, next| is_atomic || one.value.is_some() == next.value.is_some());
        alike.flat_map(|alike| alike.chunks(size)).collect()
    }

    /// Makes one batch of changes. `listing` is what [`Platform::list`] has returned before.
    pub async fn change(&mut self, batch: &[KeyChange], listing: &Listing) -> Result<(), PlatformError> {
        let api = &self.api;
        match &self.destination.target {
            Target::GitHub { .. } => github::change(api, &mut self.public_key, batch).await,
            Target::Vercel { project, environment, .. } => {
                vercel::change(api, (project, environment), batch, listing).await
            }
            Target::Cloudflare { .. } => cloudflare::change(api, batch).await,
            Target::Render { .. } => render::change(api, batch).await,
            Target::Heroku { .. } => heroku::change(api, batch).await,
        }
    }

    /// Returns the destination's recent deployments, or `None` if it does not tell which one is live.
    pub async fn deployments(&self) -> Result<Option<Deployments>, PlatformError> {
        match &self.destination.target {
            target if !target.has_live_deployment() => Ok(None),
            Target::Vercel { project, .. } => vercel::deployments(&self.api, project).await,
            Target::Render { .. } => render::deployments(&self.api).await,
            Target::GitHub { .. } | Target::Cloudflare { .. } | Target::Heroku { .. } => Ok(None),
        }
    }

    /// Starts a deployment, if the destination says how.
    pub async fn deploy(&self) -> Result<(), PlatformError> {
        match &self.destination.deploy {
            None => Ok(()),
            Some(Deploy::Api) => render::deploy(&self.api).await,
            Some(Deploy::Hook(url)) => api::call_hook(url, self.outbound).await,
        }
    }
}
