//! The secrets that templates use: read once for all of them, and again when they change or end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_client::{Client, Event, Watch};
use gotmpl::Value;
use tokio::time::Instant;

use super::fetch::{Answered, Place, ask};
use super::lifetime::{Lease, RENEWAL_PART, Refresh};
use super::reports::Reports;
use super::template::{Known, Question};
use crate::failure::Failure;

/// The first pause after a failure; each further one is twice as long.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

struct Entry {
    /// Looked up again after a failure: it may be elsewhere.
    place: Option<Place>,
    /// When it is to be read or renewed again.
    due: Instant,
    lease: Option<Lease>,
    failures: u32,
    /// The version of a rotated secret, and who is told that it is in use.
    version: Option<(String, u64)>,
}

pub struct Secrets {
    client: Client,
    known: Arc<Known>,
    entries: BTreeMap<Question, Entry>,
    watch: Option<Watch>,
    refresh: Refresh,
    /// No node responds, and the answers are those of before.
    is_offline: bool,
}

impl Secrets {
    pub fn new(client: Client, refresh: Refresh) -> Self {
        let watch = Some(client.watch(""));
        Self { client, known: Arc::default(), entries: BTreeMap::new(), watch, refresh, is_offline: false }
    }

    /// Goes on with another token. What has a lease ends with the old one.
    pub fn use_client(&mut self, client: Client) {
        self.watch = Some(client.watch(""));
        self.client = client;
        let now = Instant::now();
        for (question, entry) in &mut self.entries {
            if !matches!(question, Question::Certificate { .. }) || entry.failures > 0 {
                (entry.due, entry.lease) = (now, None);
            }
        }
    }

    pub fn known(&self) -> &Arc<Known> {
        &self.known
    }

    /// Reads these, and remembers what they are.
    ///
    /// # Errors
    /// The first that cannot be read. What was known before stays known.
    pub async fn read(&mut self, questions: &BTreeSet<Question>) -> Result<(), Failure> {
        if let Some(watch) = &mut self.watch {
            // Before they are read, so that no later change is missed. What prevents it is told in `changed`.
            let _failed = watch.begin().await;
        }
        let mut unrenewed = BTreeSet::new();
        for question in questions {
            if !self.renew(question).await {
                unrenewed.insert(question.clone());
            }
        }
        let questions = &unrenewed;
        let place = |question| {
            self.entries
                .get(question)
                .filter(|entry| entry.failures == 0)
                .and_then(|entry| entry.place.clone())
        };
        let asked =
            questions.iter().map(|question| ask(&self.client, question, place(question), self.refresh));
        let answers = futures::future::join_all(asked).await;
        self.tell(answers.iter().flatten().any(|answer| answer.is_old));
        let mut failure = None;
        for (question, answer) in questions.iter().zip(answers) {
            let entry = self.entries.entry(question.clone()).or_insert_with(|| Entry {
                place: None,
                due: Instant::now(),
                lease: None,
                failures: 0,
                version: None,
            });
            match answer {
                Ok(Answered { place, value, lasts, lease, version, .. }) => {
                    *entry = Entry { place, due: Instant::now() + lasts, lease, failures: 0, version };
                    Arc::make_mut(&mut self.known).insert(question.clone(), Some(value));
                }
                Err(error) => {
                    let pause = (RETRY_MIN * 2_u32.saturating_pow(entry.failures)).min(RETRY_MAX);
                    (entry.due, entry.failures) = (Instant::now() + pause, entry.failures + 1);
                    failure.get_or_insert(error);
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Says once that the cluster does not respond, and once that it does again.
    fn tell(&mut self, is_offline: bool) {
        if is_offline != self.is_offline {
            eprintln!(
                "{}",
                match is_offline {
                    true => "No node responds: using the secrets that were read before",
                    false => "The cluster responds again",
                }
            );
        }
        self.is_offline = is_offline;
    }

    /// Has a secret last longer, if it has a lease that allows it.
    async fn renew(&mut self, question: &Question) -> bool {
        let Some(entry) = self.entries.get_mut(question) else { return false };
        let Some(lease) = entry.lease.clone().filter(|lease| lease.is_renewable) else { return false };
        let renewed = lease.renew(&self.client).await;
        if let Some(lasts) = renewed {
            entry.due = Instant::now() + lasts.mul_f64(RENEWAL_PART);
        }
        renewed.is_some()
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

    /// Those that have versions are in use now.
    pub async fn report(&self, reports: &Reports) {
        let used = self.entries.values().filter_map(|entry| entry.version.clone()).collect();
        reports.tell(&self.client, used).await;
    }

    /// Waits until some of the secrets may have changed, and returns them.
    pub async fn changed(&mut self) -> BTreeSet<Question> {
        loop {
            let due = self.entries.values().map(|entry| entry.due).min();
            let timer = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            let event = async {
                match &mut self.watch {
                    Some(watch) => watch.next().await,
                    None => std::future::pending().await,
                }
            };
            let event = tokio::select! {
                () = timer => {
                    let now = Instant::now();
                    return self.those(|entry| entry.due <= now);
                }
                event = event => event,
            };
            let changed = match event {
                Ok(Event::Changed(changed)) => {
                    let is_at = |place: &Place| is_about(&changed.path, &place.path);
                    self.those(|entry| entry.place.as_ref().is_some_and(is_at))
                }
                // Changes may have been missed. What was made for this agent is still good.
                Ok(_) => self.entries.keys().filter(|question| question.only_reads()).cloned().collect(),
                // Its policies do not allow it: changes are noticed when secrets are read again.
                Err(error) if error.status().is_some() => {
                    eprintln!(
                        "Changes are noticed every {} s only: policies do not allow \"read\" at sys/events/subscribe/*",
                        self.refresh.interval.as_secs()
                    );
                    self.watch = None;
                    continue;
                }
                // No node responds at present.
                Err(_) => continue,
            };
            if !changed.is_empty() {
                return changed;
            }
        }
    }

    fn those(&self, wanted: impl Fn(&Entry) -> bool) -> BTreeSet<Question> {
        self.entries.iter().filter(|(_, entry)| wanted(entry)).map(|(question, _)| question.clone()).collect()
    }
}

/// Whether a change of the secret at `changed` may change the answer to a request for `asked`, which may be a folder.
pub fn is_about(changed: &str, asked: &str) -> bool {
    changed == asked
        || (asked.ends_with('/') && changed.replacen("/data/", "/metadata/", 1).starts_with(asked))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_about_the_secret_and_the_lists_that_have_it() {
        assert!(is_about("secret/data/a/b", "secret/data/a/b"));
        assert!(is_about("secret/data/a/b", "secret/metadata/a/"));
        assert!(!is_about("secret/data/ab", "secret/metadata/a/"));
        assert!(!is_about("secret/data/a", "secret/data/a/b"));
    }
}
