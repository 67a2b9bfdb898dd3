//! The environment of a command, which the server resolves in one request.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::SystemTime;

use conclave_api::teams::ENVIRONMENT_PATH;
use conclave_client::Client;
use conclave_proto::key_name::visible;
use conclave_toolkit::environment::{Resolved, Selection, describe_secrets};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::overrides::Templates;
use crate::cache::{Answer, CacheHit, Cause, Fault, Refresh};
use crate::guarded::Key;

/// An environment that a command follows for as long as it runs, also through renames and new credentials.
pub struct Environment {
    /// Identifies the environment in the cache, by the names that the command was started with.
    pub name: String,
    /// The environment's name for messages.
    pub shown: String,
    /// What to say after the names of the secrets.
    remark: String,
    state: Mutex<State>,
}

struct State {
    selection: Selection,
    /// The paths that the last result depended on. A change of one may also end a failure.
    watched_paths: Vec<String>,
    /// The secrets that the user was last told of.
    announced: Option<String>,
}

/// The fields of one secret.
#[derive(Serialize, Deserialize)]
pub struct SecretFields {
    pub fields: Map<String, Value>,
    /// `None` if the secret has references whose templates are not known.
    pub templates: Option<Templates>,
    #[serde(default)]
    pub guarded: Vec<Key>,
}

/// The cached body.
#[derive(Serialize, Deserialize)]
struct Body {
    shown: String,
    notice: String,
    secrets: Vec<SecretFields>,
    #[serde(default)]
    reported_versions: BTreeMap<String, u64>,
}

impl Environment {
    pub fn new(selection: Selection, remark: String) -> Self {
        let shown = match selection.project_name() {
            Some(project) => format!("the environment of {project}"),
            None => "the service's environment".to_owned(),
        };
        let name = json!(selection).to_string();
        let state = Mutex::new(State { selection, watched_paths: Vec::new(), announced: None });
        Self { name, shown, remark, state }
    }

    pub async fn fetch(
        &self,
        client: &Client,
        needs_templates: bool,
        refresh: Refresh,
    ) -> Result<Answer, Fault> {
        let at = SystemTime::now();
        let selection = self.state.lock().selection.clone();
        let resolved = selection.values(client, None, needs_templates).await;

        let mut state = self.state.lock();
        let Resolved { environment, response, .. } =
            resolved.map_err(|failure| Fault { paths: state.watched_paths.clone(), ..failure.into() })?;
        state.selection.follow_renames(&environment);
        state.watched_paths.clone_from(&environment.watched_paths);

        let shown = describe_secrets(&environment);
        let secrets = environment.secrets.into_iter().map(|secret| SecretFields {
            fields: secret.values.unwrap_or_default(),
            templates: secret.templates,
            guarded: Key::from_listed(secret.guarded),
        });
        let reported_versions = environment.reported_versions;
        let body = Body { shown, notice: environment.notice, secrets: secrets.collect(), reported_versions };
        Ok(Answer::new(ENVIRONMENT_PATH, json!(body).to_string().into(), &response, at, refresh))
    }

    /// Returns the versions of the secrets with rotated keys in a cached answer, by their report paths.
    pub fn reported_versions(hit: &CacheHit) -> BTreeMap<String, u64> {
        serde_json::from_slice::<Body>(&hit.body).map(|body| body.reported_versions).unwrap_or_default()
    }

    /// Returns the secrets of a cached answer. Prints their names if they are new to the user, because a `git pull` or
    /// a colleague can change them.
    pub fn secrets(&self, hit: &CacheHit) -> Result<Vec<SecretFields>, Fault> {
        let Body { shown, notice, secrets, .. } = serde_json::from_slice(&hit.body).map_err(|_| {
            Fault::new(Cause::Local, "the cached values cannot be read: delete ~/.cache/conclave")
        })?;

        let earlier = self.state.lock().announced.replace(shown.clone());
        match earlier {
            None => eprintln!("Using {}", visible(&(shown + &self.remark))),
            Some(earlier) if earlier != shown => eprintln!("Now using {}", visible(&shown)),
            Some(_) => return Ok(secrets),
        }
        if !notice.is_empty() {
            eprintln!("Warning: {}", visible(&notice));
        }
        Ok(secrets)
    }
}

impl Ord for Environment {
    fn cmp(&self, other: &Self) -> Ordering {
        self.name.cmp(&other.name)
    }
}

impl PartialOrd for Environment {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Environment {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Environment {}
