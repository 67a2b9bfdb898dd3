//! Questions that a node puts to other members, about what only each of them knows. `routes/questions.rs`
//! answers them.

use std::time::Duration;

use conclave_proto::peer::AskRequest;
use conclave_storage::Proposal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use crate::audit::search::Query;
use crate::backup::local::Reason;
use crate::cluster::Cluster;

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
    Backups(BackupQuestion),
    /// Asks what the member knows about its own start. A sealed member answers too.
    ColdStart,
    Doctor,
    /// Asks for the files that the member sees in the folders of the backup schedules.
    ScheduledBackups,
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
    /// Passes a replica's report on to the leader. The member that asks has checked its token.
    Restart(crate::cluster::restarts::Report),
    /// Asks the leader for the services whose restarts are halted.
    HaltedRestarts,
}

/// A question about the backups in a member's data directory.
#[derive(Clone, Serialize, Deserialize)]
pub enum BackupQuestion {
    List,
    /// Asks for the next bytes of a file, in Base64. There are none at its end.
    Piece {
        name: String,
        offset: u64,
    },
    /// Asks the member to make a backup. It answers with the name.
    SavePresent(Reason),
    /// The same for the state that the restore at this log index has replaced.
    SaveReplaced {
        restored_at: u64,
    },
}

/// Asks the leader. Returns `None` if no other node leads, or if the leader does not answer.
pub async fn ask_leader<T: DeserializeOwned>(cluster: &Cluster, question: &Question) -> Option<T> {
    let leader = cluster.leader().filter(|leader| *leader != cluster.node_id)?;
    let answer = ask_peer(cluster, leader, question, Instant::now() + LEADER_TIMEOUT).await.ok()?;
    serde_json::from_value(answer).ok()
}

pub async fn ask_peer(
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
