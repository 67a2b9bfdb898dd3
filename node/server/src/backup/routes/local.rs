//! Lists and fetches the [local backups](crate::backup::local) of all members, and has them make one.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_api::cluster::backup::{LocalBackupList, LocalBackupRow};
use conclave_kernel::restore::{undo_key, unsaved_state_key};
use conclave_kernel::time::time_text;
use conclave_proto::log::Txn;
use conclave_runtime::blocking::run_blocking;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::backup::Contents;
use crate::backup::local::{LocalBackup, Reason};
use crate::backup::store::on_own_thread;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::{BackupQuestion, Question, ask_peer};
use crate::pipeline::{Answer, Service};
use crate::routes::questions::ask_members;

/// How long a member may take to list its backups or to send a piece of one, and to make one.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(10);
const SAVE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const PIECE_BYTES: u64 = 512 * 1024;

/// Answers another member, or this node itself.
pub async fn answer(
    service: &Service,
    cluster: Arc<Cluster>,
    question: BackupQuestion,
) -> Result<Value, String> {
    if matches!(question, BackupQuestion::SavePresent(_) | BackupQuestion::SaveReplaced { .. }) {
        service.read_index(&cluster).await.map_err(|failure| failure.messages().concat())?;
    }
    let work = move || {
        Ok(match question {
            BackupQuestion::List => json!(cluster.local_backups()?.all()?),
            BackupQuestion::Piece { name, offset } => {
                let mut file = open_here(&cluster, &name)?;
                file.seek(SeekFrom::Start(offset))?;
                let mut piece = Vec::new();
                file.take(PIECE_BYTES).read_to_end(&mut piece)?;
                STANDARD.encode(piece).into()
            }
            BackupQuestion::SavePresent(reason) => cluster.save_present(reason)?.into(),
            BackupQuestion::SaveReplaced { restored_at } => cluster.save_replaced(restored_at)?.into(),
        })
    };
    on_own_thread(work).await.map_err(|error| error.to_string())
}

/// Opens a backup of this node. Only a name that the folder lists becomes a path.
fn open_here(cluster: &Cluster, name: &str) -> io::Result<File> {
    let local = cluster.local_backups()?;
    let backup =
        local.all()?.into_iter().find(|backup| backup.name == name).ok_or(io::ErrorKind::NotFound)?;
    File::open(local.folder.join(backup.name))
}

/// The backups of all members, each with the name of its node.
#[derive(Default)]
pub(super) struct Survey {
    pub found: Vec<(String, LocalBackup)>,
    /// The members that did not answer, each with the reason.
    pub unanswered: Vec<String>,
}

impl Survey {
    pub async fn take(service: &Arc<Service>, cluster: &Cluster) -> Self {
        let mut survey = Self::default();
        for (node, answer) in
            ask_members(service, cluster, &Question::Backups(BackupQuestion::List), READ_TIMEOUT).await
        {
            let parse =
                |list| serde_json::from_value::<Vec<LocalBackup>>(list).map_err(|error| error.to_string());
            match answer.and_then(parse) {
                Ok(backups) => survey.found.extend(backups.into_iter().map(|backup| (node.clone(), backup))),
                Err(why) => survey.unanswered.push(format!("{node} was not asked: {why}")),
            }
        }
        survey
    }
}

pub async fn list(service: &Arc<Service>, cluster: &Cluster) -> Result<Answer<LocalBackupList>, Failure> {
    let Survey { mut found, unanswered } = Survey::take(service, cluster).await;
    found.sort_by(|(_, one), (_, other)| other.name.cmp(&one.name));

    let mut backups: Vec<LocalBackupRow> = Vec::new();
    for (node, LocalBackup { name, at_ms, bytes, .. }) in found {
        match backups.last_mut().filter(|row| row.name == name) {
            Some(row) => row.nodes.push(node),
            None => {
                backups.push(LocalBackupRow { name, time: time_text(at_ms), size: bytes, nodes: vec![node] })
            }
        }
    }
    Ok(Answer::data(&LocalBackupList { backups, unanswered }, Shape::Envelope))
}

pub async fn download(service: &Arc<Service>, cluster: &Cluster, name: &str) -> Result<Answer, Failure> {
    let (mut file, _) = fetch(service, cluster, "backup of that name", |backup| backup.name == name).await?;
    Ok(super::save::stream(move |out| io::copy(&mut file, out).map(drop)))
}

/// Returns a verified backup that `is_wanted`, from this node if it has a whole one, and else from another member. `what` names it in
/// an error.
pub(super) async fn fetch(
    service: &Arc<Service>,
    cluster: &Cluster,
    what: &str,
    is_wanted: impl Fn(&LocalBackup) -> bool,
) -> Result<(File, Contents), Failure> {
    let Survey { mut found, unanswered: mut reasons } = Survey::take(service, cluster).await;
    found.retain(|(_, backup)| is_wanted(backup));
    found.sort_by_key(|(node, _)| *node != service.node().config.node_name);

    for (node, backup) in found {
        let Some(member) = cluster.find_member(&node) else { continue };
        let file = if member.node_id == cluster.node_id {
            run_blocking(|| open_here(cluster, &backup.name))
        } else {
            copy_from(cluster, member.node_id, &backup.name).await
        };
        let verified = async { super::upload::verified(file.map_err(Failure::internal)?).await };
        match verified.await {
            Ok(verified) => return Ok(verified),
            Err(failure) => reasons.push(format!("The file at {node}: {}", failure.messages().concat())),
        }
    }
    reasons.push("'conclave operator snapshot list' shows the backups".to_owned());
    Err(Failure::invalid(format!("no node has a usable {what}. {}", reasons.join(". "))))
}

/// Copies a member's backup into a file without a name.
async fn copy_from(cluster: &Cluster, node_id: u64, name: &str) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(&cluster.local_backups()?.data_dir)?;
    loop {
        let question = Question::Backups(BackupQuestion::Piece {
            name: name.to_owned(),
            offset: file.stream_position()?,
        });
        let piece = ask_peer(cluster, node_id, &question, Instant::now() + READ_TIMEOUT)
            .await
            .map_err(io::Error::other)?;
        let piece = STANDARD.decode(piece.as_str().unwrap_or_default()).map_err(io::Error::other)?;
        if piece.is_empty() {
            return file.rewind().map(|()| file);
        }
        run_blocking(|| file.write_all(&piece))?;
    }
}

/// Has all members save the present state. Returns the name of a backup, or fails if none has made one.
pub async fn save_present(
    service: &Arc<Service>,
    cluster: &Cluster,
    reason: Reason,
) -> Result<String, Failure> {
    save(service, cluster, BackupQuestion::SavePresent(reason))
        .await
        .map_err(|reasons| Failure::invalid(format!("no node could back up the present state ({reasons})")))
}

/// Has all members save the state that the last restore replaced, unless that is done. The spare slot is free once one
/// of them has.
pub async fn save_replaced(service: &Arc<Service>, cluster: &Cluster) -> Result<(), Failure> {
    let unsaved = || cluster.view(|view| view.get(&unsaved_state_key()));
    let restored_at = cluster.marker()?.revision;
    let Some(record) = unsaved()? else { return Ok(()) };

    if let Err(reasons) = save(service, cluster, BackupQuestion::SaveReplaced { restored_at }).await {
        // Another node may have seen to it meanwhile.
        service.read_index(cluster).await?;
        return match unsaved()?.filter(|still| still.revision == record.revision) {
            None => Ok(()),
            Some(_) => Err(Failure::invalid(format!(
                "no node could back up the state that the last restore replaced ({reasons}). Remove the cause, or give \
                 that state up: conclave operator snapshot undo -drop"
            ))),
        };
    }

    // A conflict means that another node has done the same.
    let mut txn = Txn::default();
    txn.require(unsaved_state_key(), record.revision);
    txn.delete(unsaved_state_key());
    txn.put_until(undo_key(), record.sealed, record.expires_at_ms);
    cluster.propose_stored(txn).await.map(drop)
}

/// Returns the name of the first backup that a member has made, or else why each has not.
async fn save(service: &Arc<Service>, cluster: &Cluster, question: BackupQuestion) -> Result<String, String> {
    let mut reasons = Vec::new();
    for (node, answer) in ask_members(service, cluster, &Question::Backups(question), SAVE_TIMEOUT).await {
        match answer {
            Ok(name) => return Ok(name.as_str().unwrap_or_default().to_owned()),
            Err(why) => reasons.push(format!("{node}: {why}")),
        }
    }
    Err(reasons.join("; "))
}
