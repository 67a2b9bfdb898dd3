//! The secrets that templates use: read once for all of them, and again when they change or end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_client::{Client, OfflineCache};
use conclave_toolkit::failure::Failure;
use gotmpl::Value;
use tokio::sync::watch;

use crate::cache::{Access, Cache, Link, Refresh, Settings};
use crate::fetch::{self, Fetched};
use crate::template::{Known, Question};
use crate::usage::Reports;

/// How long deliveries wait for the cluster if there are earlier answers.
pub const PATIENCE: Duration = Duration::from_secs(2);

/// What a known secret was made from.
struct Origin {
    body: Bytes,
    /// The version of a rotated secret, and who is told that it is in use.
    version: Option<(String, u64)>,
}

pub struct Secrets {
    link: Link,
    cache: Cache<Question>,
    updates: watch::Receiver<()>,
    /// Answers from the disk alone, as earlier releases have written it.
    earlier: Option<Client>,
    refresh: Refresh,
    known: Arc<Known>,
    origins: BTreeMap<Question, Origin>,
}

impl Secrets {
    pub fn new(link: Link, disk: Option<OfflineCache>, settings: Settings) -> Self {
        let earlier = disk
            .as_ref()
            .map(|disk| link.client.with_offline_cache(disk.with_age_max(Duration::MAX)).offline());
        let refresh = settings.refresh;
        let cache = Cache::open(link.clone(), disk, settings, false);
        let updates = cache.updates();
        Self { link, cache, updates, earlier, refresh, known: Arc::default(), origins: BTreeMap::new() }
    }

    /// Waits until there is a token, or the answers of before have to do.
    pub async fn ready(&self) {
        let Link { contact, token, .. } = &self.link;
        let mut access = token.access.subscribe();
        let logged_in = async {
            access.wait_for(|access| matches!(access, Access::Token(_) | Access::Offline)).await.is_ok()
        };
        let is_slow = async {
            tokio::time::sleep(PATIENCE).await;
            self.earlier.is_some() && matches!(*token.access.borrow(), Access::Pending)
        };
        tokio::select! {
            _ = logged_in => {}
            () = contact.lost(), if self.earlier.is_some() => {}
            true = is_slow => contact.timed_out(),
        }
    }

    pub fn known(&self) -> &Arc<Known> {
        &self.known
    }

    /// Makes these known, and keeps them current from now on.
    ///
    /// # Errors
    /// The first that cannot be read.
    pub async fn read(&mut self, questions: &BTreeSet<Question>) -> Result<(), Failure> {
        if let Some(earlier) = &self.earlier {
            for question in questions {
                if let Some(answer) = fetch::take_earlier(earlier, question, self.refresh).await {
                    self.cache.adopt(question, answer);
                }
            }
        }
        let asked = questions.iter().map(|question| self.cache.get(question, PATIENCE));
        let answers = futures::future::join_all(asked).await;
        let mut failure = None;
        for (question, answer) in questions.iter().zip(answers) {
            match answer {
                Ok(served) => self.learn(question, served.body),
                Err(fault) => failure = failure.or(Some(fault)),
            }
        }
        failure.map_or(Ok(()), |fault| Err(fault.into()))
    }

    fn learn(&mut self, question: &Question, body: Bytes) {
        if self.origins.get(question).is_some_and(|origin| origin.body == body) {
            return;
        }
        let fetched = Fetched::decode(&body);
        Arc::make_mut(&mut self.known).insert(question.clone(), Some(fetched.found(question)));
        self.origins.insert(question.clone(), Origin { body, version: fetched.version(question) });
    }

    /// Brings what is known up to date. What may not be used any more is unknown again.
    pub fn update(&mut self) {
        self.updates.mark_unchanged();
        for question in self.origins.keys().cloned().collect::<Vec<_>>() {
            match self.cache.current(&question) {
                Ok(served) => self.learn(&question, served.body),
                Err(_) => {
                    Arc::make_mut(&mut self.known).remove(&question);
                    self.origins.remove(&question);
                }
            }
        }
    }

    /// Waits until some of the secrets may have changed.
    pub async fn changed(&self) {
        // The cache has the sender.
        let _is_open = self.updates.clone().changed().await;
    }

    /// All fields of a secret, as texts. It is read if it is not known yet.
    pub async fn fields(&mut self, path: &str) -> Result<BTreeMap<String, String>, Failure> {
        let question = Question::Read { path: path.to_owned() };
        if !self.known.contains_key(&question) {
            self.read(&BTreeSet::from([question.clone()])).await?;
        }
        let found = self.known.get(&question).cloned().flatten().unwrap_or_default();
        let data = |value: &Value, name: &str| match value {
            Value::Map(fields) => fields.get(name).cloned(),
            _ => None,
        };
        let outer = data(&found.value, "Data").unwrap_or(Value::Nil);
        // Where a secret has versions, its fields are one further in.
        let inner = data(&outer, "data").filter(|_| data(&outer, "metadata").is_some());
        let Value::Map(fields) = inner.unwrap_or(outer) else {
            return Err(Failure::refused(format!("{path} has no fields")));
        };
        Ok(fields.iter().map(|(name, value)| (name.to_string(), found.text(value))).collect())
    }

    /// Those that have versions are in use now. That is told again after an outage, with the next read.
    pub async fn report(&self, reports: &Reports) {
        let Some(Ok(client)) = self.link.token.token().map(|token| self.link.client.with_token(&token))
        else {
            return;
        };
        let used = self.origins.values().filter_map(|origin| origin.version.clone()).collect();
        tokio::select! {
            biased;
            () = self.link.contact.lost() => {}
            () = reports.tell(&client, used) => {}
        }
    }
}
