//! Runs the searches of a node's own files: one at a time, and apart from the threads that answer requests.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, timeout_at};

use super::findings::Findings;
use super::folder::Folder;
use super::hashes::{LogSalts, SaltSource};
use super::identities::Identities;
use super::provenance::{Leads, Pass};
use super::query::Query;

#[derive(Default)]
pub struct Searcher {
    /// Held during a search, so that only one runs at a time.
    turn: Arc<Mutex<()>>,
}

impl Searcher {
    /// Searches for the requests that `query` selects, for at most `time`. Returns the pair of `Found` and
    /// `Coverage` as JSON.
    ///
    /// # Errors
    /// The reason why there was no search.
    pub async fn requests(
        &self,
        folder: Folder,
        salts: SaltSource,
        query: Query,
        time: Duration,
    ) -> Result<Value, String> {
        self.run(time, move |must_stop| {
            let mut findings = Findings::new(&query, LogSalts::new(salts));
            let coverage = folder.scan(query.since_ns, must_stop, |log, line| findings.add(log, line));
            (findings.end(), coverage)
        })
        .await
    }

    /// Searches for the entities and tokens that `name` stands for, for at most `time`. Returns the pair of
    /// `Identities` and `Coverage` as JSON.
    ///
    /// # Errors
    /// The reason why there was no search.
    pub async fn identities(&self, folder: Folder, name: String, time: Duration) -> Result<Value, String> {
        self.run(time, move |must_stop| {
            let mut identities = Identities::default();
            let mut learn = identities.learner(&name);
            let coverage = folder.scan(None, must_stop, move |_, line| learn(line));
            (identities, coverage)
        })
        .await
    }

    /// Makes one pass that follows `leads`, for at most `time`. Returns the pair of `Provenance` and
    /// `Coverage` as JSON.
    ///
    /// # Errors
    /// The reason why there was no search.
    pub async fn provenance(
        &self,
        folder: Folder,
        salts: SaltSource,
        leads: Leads,
        time: Duration,
    ) -> Result<Value, String> {
        self.run(time, move |must_stop| {
            let mut pass = Pass::new(leads, salts);
            let coverage = folder.scan(None, must_stop, |log, line| pass.add(log, line));
            (pass.end(), coverage)
        })
        .await
    }

    /// Waits for earlier searches, and then runs `search` on a blocking thread. The function that is passed
    /// to `search` says when it must stop.
    async fn run<T: Serialize>(
        &self,
        time: Duration,
        search: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> Result<Value, String> {
        let deadline = Instant::now() + time;
        let turn = timeout_at(deadline, Arc::clone(&self.turn).lock_owned()).await;
        let turn = turn.map_err(|_| "it is busy with other queries: try again".to_owned())?;

        let (sender, result) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            // The search also stops if its result is no longer awaited: the client has gone, or the node is
            // stopping.
            let found = search(&|| sender.is_closed() || Instant::now() >= deadline);
            let _nobody_waits = sender.send(json!(found));
            drop(turn);
        });
        result.await.map_err(|_| "its search has failed: see its log".to_owned())
    }
}
