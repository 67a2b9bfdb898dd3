//! Caches where a project keeps its secrets, so that `run -project` starts during an outage without a project file.

use std::time::{Duration, SystemTime};

use conclave_client::Client;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::project_file::Project;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::session::{RunSession, first};
use crate::cache::{Answer, Caller, Fault, Purpose, Query, Refresh};

/// Fetches from the cluster the project settings that would otherwise come from a project file.
pub trait ProjectLookup: Clone + Ord + Send + Sync + 'static {
    /// Returns a text that identifies this lookup in the cache.
    fn name(&self) -> String;

    fn fetch<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<Project, Failure>>;
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ProjectQuery<L>(L);

impl<L: ProjectLookup> Query for ProjectQuery<L> {
    fn name(&self) -> Vec<u8> {
        format!("project {}", self.0.name()).into()
    }

    fn path(&self) -> String {
        self.0.name()
    }

    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        _: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>> {
        Box::pin(async move {
            let project = self.0.fetch(&caller.client).await?;
            let body = json!(project).to_string().into();
            Ok(Answer::new(&self.0.name(), body, &Value::Null, SystemTime::now(), refresh))
        })
    }
}

impl RunSession {
    /// Returns the result of `lookup`. The result is not secret, so during an outage a cached result of any
    /// age is used.
    pub async fn project(&self, lookup: impl ProjectLookup) -> Result<Project, Failure> {
        let cache = self.cache_for(Purpose::Once, Duration::MAX, String::new());
        let hit = first(&cache, &ProjectQuery(lookup)).await?;
        serde_json::from_slice(&hit.body).map_err(|_| Failure::local("the cached project cannot be read"))
    }
}
