//! Receives a backup and verifies it.

use std::fs::File;
use std::io::{BufReader, Seek as _};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use tokio::io::{AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::backup::{self, Contents, FormatError};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::Unread;
use crate::pipeline::{Call, Service};
use crate::seal::Unsealed;

/// The size of the largest file that is accepted.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;
/// The longest time for which an upload may send nothing.
const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How much is written to the disk at a time.
const WRITE_BYTES: usize = 256 * 1024;

/// Receives the request's body as a file and verifies it.
pub(super) async fn take(service: &Service, call: &Call) -> Result<(File, Contents), Failure> {
    let upload =
        call.take_unread().ok_or_else(|| Failure::invalid("the request has no body: send a backup file"))?;
    verified(receive(service, upload).await?).await
}

/// Verifies a backup. The file is returned rewound to its beginning.
pub(super) async fn verified(mut file: File) -> Result<(File, Contents), Failure> {
    let read = tokio::task::spawn_blocking(move || {
        let contents = backup::verify(BufReader::new(&file))?;
        file.rewind()?;
        Ok::<_, FormatError>((file, contents))
    });
    read.await.map_err(Failure::internal)?.map_err(|error| Failure::invalid(error.to_string()))
}

/// Writes the upload to a file that has no name, so that nothing of it stays behind.
async fn receive(service: &Service, mut upload: Unread) -> Result<File, Failure> {
    let disk = |error: std::io::Error| Failure::Internal(format!("the backup could not be stored: {error}"));
    let file = tempfile::tempfile_in(&service.node().config.data_dir).map_err(disk)?;
    let mut file = tokio::io::BufWriter::with_capacity(WRITE_BYTES, tokio::fs::File::from_std(file));

    let mut received = 0_u64;
    let too_slow = |_| Failure::TooSlow { waited: UPLOAD_PAUSE_MAX };
    while let Some(frame) = timeout(UPLOAD_PAUSE_MAX, upload.frame()).await.map_err(too_slow)? {
        let frame = frame.map_err(|_| Failure::invalid("the backup's upload ended early"))?;
        let Ok(piece) = frame.into_data() else { continue };
        received += piece.len() as u64;
        if received > FILE_BYTES_MAX {
            return Err(Failure::TooLarge("the backup is larger than 64 GiB".to_owned()));
        }
        file.write_all(&piece).await.map_err(disk)?;
    }

    file.flush().await.map_err(disk)?;
    file.rewind().await.map_err(disk)?;
    Ok(file.into_inner().into_std().await)
}

/// Returns this node's keys, including a new key term that another node may just have added.
pub(super) fn newest_keys(cluster: &Cluster) -> Result<Arc<Unsealed>, Failure> {
    cluster.refresh_keys()?;
    cluster.seal.unsealed().ok_or(Failure::Sealed)
}

/// Returns whether this cluster's keys have signed the backup and can decrypt all of it. The two can differ:
/// this cluster may be a restored copy of another one, which has added keys since.
pub(super) fn is_own(contents: &Contents, unsealed: &Unsealed) -> bool {
    unsealed.backup_barrier(contents.keyring.as_deref()).is_some_and(|barrier| contents.is_by(&barrier))
}

/// Returns a warning if the backup was made under a root key that has since been replaced.
pub(super) fn old_root_key_warning(contents: &Contents, unsealed: &Unsealed) -> Option<&'static str> {
    let theirs = unsealed.backup_barrier(contents.keyring.as_deref())?;
    (theirs.keyring().root_key_term() != unsealed.barrier.keyring().root_key_term()).then_some(
        "The backup is from before the root key was replaced. The cluster keeps its present keys and \
         seals, but anybody who has the old root key can decrypt the restored data, and could have forged \
         this file",
    )
}
