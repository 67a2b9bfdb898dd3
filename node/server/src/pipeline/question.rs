//! Questions that a node puts to all members, itself included, about what only each of them knows.
//!
//! The node that asks has checked the client's rights. A member that does not answer is listed with the
//! reason, and never fails the whole request.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::AskRequest;
use conclave_storage::Proposal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Service, remote_view, sys};
use crate::audit::search::{Folder, Query};
use crate::auto_seal;
use crate::cluster::Cluster;
use crate::failure::Failure;

/// How often a member is checked while it works on an answer, and how long it may take to respond to that check.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the leader may take to answer a node that is behind.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// A question to a member, sent as JSON. A member that does not know the kind says that it runs an earlier
/// release.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "kind", content = "question", rename_all = "snake_case")]
pub enum Question {
    /// Asks for the entities and tokens that a name stands for in the member's audit files. `time` limits the
    /// search.
    AuditIdentities {
        name: String,
        time: Duration,
    },
    /// Asks for the requests in the member's audit files that match `query`.
    AuditQuery {
        query: Box<Query>,
        time: Duration,
    },
    /// Asks what descends from some credentials or objects, according to the member's audit files.
    AuditProvenance {
        leads: Box<crate::audit::search::Leads>,
        time: Duration,
    },
    Doctor,
    /// Asks for the member's periodic jobs that are not known to work.
    Jobs,
    /// Passes a node's request to join on to the leader. The member that asks has checked its proof.
    Admit(Value),
    /// Asks whether the member can open the slots of a seal configuration, or just the slot `only`. `config`
    /// is in its stored form.
    ProveSeals {
        config: String,
        only: Option<String>,
    },
    /// Announces the next root key, wrapped by the present one. The member answers which of its seals would
    /// stop working with `config`.
    NextRootKey {
        config: String,
        wrapped: Vec<u8>,
    },
    /// Asks for the first term of the root key that the member uses, once it has caught up.
    RootKeyTerm,
    /// Asks the leader to pin the key of a member's new certificate.
    PinKey {
        certificate_pem: String,
    },
    /// Asks the member to refresh its key. It answers once its keys are as the state demands, and pinned.
    RefreshKey,
    /// Asks whether an automatic seal can unseal the member.
    UnsealsItself,
    /// Asks for the data folders that the member has set aside.
    SupersededFolders,
    DeleteSuperseded {
        folder: String,
    },
    /// Asks the leader how far it has applied the log.
    AppliedIndex,
    /// Asks the leader for the outcome of a proposed transaction.
    Outcome(Proposal),
    /// Asks the leader for the current records at these keys, still encrypted.
    Records(Vec<Vec<u8>>),
}

impl Service {
    /// Asks all members, and returns each member's name with its answer, or with the reason why none came
    /// within `wait`. The result is sorted by name.
    pub(super) async fn ask_members(
        self: &Arc<Self>,
        cluster: &Cluster,
        question: &Question,
        wait: Duration,
    ) -> Vec<(String, Result<Value, String>)> {
        let deadline = Instant::now() + wait;
        let asked = cluster.members().into_iter().map(|member| async move {
            let answer = if member.node_id == cluster.node_id {
                let answer = timeout_at(deadline, self.answer_question(question.clone())).await;
                answer.unwrap_or_else(|_| Err("the node did not answer in time".to_owned()))
            } else {
                tokio::select! {
                    answer = ask_peer(cluster, member.node_id, question, deadline) => answer,
                    () = silence(cluster, member.node_id) => Err("the node does not respond".to_owned()),
                }
            };
            (member.node.name, answer)
        });

        let mut answers = futures::future::join_all(asked).await;
        answers.sort_by(|one, other| one.0.cmp(&other.0));
        answers
    }

    /// Returns this node's own answer to a question, or the reason why it has none.
    pub(super) async fn answer_question(self: &Arc<Self>, question: Question) -> Result<Value, String> {
        let reason = |failure: Failure| failure.messages().concat();
        let cluster = self.unsealed_cluster().map_err(reason)?;
        match question {
            // Give no index while the audit log is blocked, so that no node relays requests that this one
            // would refuse.
            Question::AppliedIndex if self.node.audit().is_blocked() => Err(reason(Failure::Unrecorded)),
            Question::AppliedIndex => Ok(cluster.reader.applied_index().into()),
            Question::Outcome(proposal) => Ok(json!(cluster.reader.outcome(&proposal))),
            Question::Records(keys) => {
                self.read_index(&cluster).await.map_err(reason)?;
                remote_view::records(&cluster, &keys).map_err(reason)
            }
            Question::PinKey { certificate_pem } => {
                sys::node_key::pin(&self.node, &cluster, &certificate_pem)
                    .await
                    .map(Value::from)
                    .map_err(reason)
            }
            Question::RefreshKey => {
                sys::node_key::catch_up(&cluster).await.map_err(reason)?;
                sys::node_key::refresh(&self.node, &cluster).await.map(Value::from).map_err(reason)
            }
            Question::UnsealsItself => {
                let config = cluster.seal_config().ok_or("the seal cannot be read")?;
                Ok(auto_seal::open_any(&cluster.seal.configured, &config).await.is_ok().into())
            }
            Question::AuditIdentities { name, time } => {
                self.searcher.identities(self.audit_folder().await, name, time).await
            }
            Question::AuditQuery { query, time } => {
                self.searcher.requests(self.audit_folder().await, self.audit_salts()?, *query, time).await
            }
            Question::AuditProvenance { leads, time } => {
                self.searcher.provenance(self.audit_folder().await, self.audit_salts()?, *leads, time).await
            }
            Question::Admit(request) => sys::seal_admission::decide(&self.node, request).await,
            Question::SupersededFolders => {
                let cluster = self.cluster().map_err(reason)?;
                sys::lost::folders_here(&self.node, &cluster).map_err(reason)
            }
            Question::DeleteSuperseded { folder } => {
                sys::lost::delete_here(&self.node.config.data_dir, &folder)
                    .map(|()| Value::Null)
                    .map_err(reason)
            }
            Question::Doctor => sys::doctor::examine_here(self).await,
            Question::Jobs => Ok(json!(self.node.jobs.statuses(cluster.leader() == Some(cluster.node_id)))),
            Question::NextRootKey { config, wrapped } => {
                sys::root_key::prepare_here(self, &config, &wrapped).await.map_err(reason)
            }
            Question::RootKeyTerm => sys::root_key::term_here(self).await.map_err(reason),
            Question::ProveSeals { config, only } => {
                sys::seals::prove_here(&cluster, &config, only.as_deref()).await
            }
        }
    }

    async fn audit_folder(&self) -> Folder {
        // A node that has had no request since a device was enabled has not opened it yet.
        self.adopt_audit_devices().await;
        self.node.audit().folder()
    }
}

/// Asks the leader. Returns `None` if no other node leads, or if the leader does not answer.
pub async fn ask_leader<T: DeserializeOwned>(cluster: &Cluster, question: &Question) -> Option<T> {
    let leader = cluster.leader().filter(|leader| *leader != cluster.node_id)?;
    let answer = ask_peer(cluster, leader, question, Instant::now() + LEADER_TIMEOUT).await.ok()?;
    serde_json::from_value(answer).ok()
}

pub(super) async fn ask_peer(
    cluster: &Cluster,
    node_id: u64,
    question: &Question,
    deadline: Instant,
) -> Result<Value, String> {
    let question = serde_json::to_vec(question).map_err(|error| error.to_string())?.into();
    let response = cluster.peers.ask(node_id, AskRequest { question }, deadline).await;
    let answer = response.map_err(|error| error.to_string())?.answer;
    // The answer may be megabytes long, so it is parsed on a blocking thread.
    let parsed = conclave_storage::blocking(move || serde_json::from_slice(&answer).ok()).await;
    parsed.ok().flatten().ok_or_else(|| "the node's answer is not JSON".to_owned())
}

/// Returns when a member stops responding. An answer may take long, but a frozen node must not use up the
/// whole wait.
async fn silence(cluster: &Cluster, node_id: u64) {
    loop {
        sleep(CHECK_PERIOD).await;
        if cluster.peers.status(node_id, Instant::now() + CHECK_TIMEOUT).await.is_err() {
            return;
        }
    }
}
