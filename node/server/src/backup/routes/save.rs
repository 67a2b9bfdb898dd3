//! Sending a backup to the client that asked for it.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::backup::{Draft, DraftError};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::answer::Body;
use crate::pipeline::{Answer, Service};

/// The maximum number of pieces of the answer that may wait for a slow client.
const PIECES_WAITING_MAX: usize = 8;
/// Bytes of one piece.
const PIECE_BYTES: usize = 64 * 1024;

pub async fn save(service: &Service, cluster: &Arc<Cluster>) -> Result<Answer, Failure> {
    let cluster = Arc::clone(cluster);
    let scratch = service.node().config.data_dir.clone();
    let draft = tokio::task::spawn_blocking(move || cluster.draft_backup(&scratch)).await;
    answer_with(draft.map_err(Failure::internal)?)
}

/// Returns an answer that streams the backup, or the failure that corresponds to the draft's error.
pub fn answer_with(draft: Result<Draft, DraftError>) -> Result<Answer, Failure> {
    let draft = draft.map_err(|error| match error {
        DraftError::Sealed => Failure::Sealed,
        DraftError::Restoring => Failure::Restoring,
        error => Failure::Internal(format!("the backup could not be created: {error}")),
    })?;

    let index = Some(draft.meta().index);
    Ok(Answer { index, ..stream(move |out| draft.write_to(out)) })
}

/// Returns an answer that streams the file that `write` writes, on a thread that may block.
pub(super) fn stream(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Answer {
    let (sender, pieces) = mpsc::channel(PIECES_WAITING_MAX);
    tokio::task::spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(PIECE_BYTES, Pieces(sender));
        if let Err(error) = write(&mut out).and_then(|()| out.flush()) {
            // Send the error on, so that the client sees a body that breaks off, and not a shorter one that looks
            // complete.
            tracing::warn!(%error, "a backup was not sent completely");
            drop(out.get_ref().0.blocking_send(Err(error)));
        }
    });

    let mut answer = Answer::new(200, Bytes::new());
    answer.body = Body::Stream(pieces);
    answer.content_type = "application/gzip".into();
    answer.attachment = Some("conclave.snap");
    answer
}

/// A writer that passes its bytes to the answer's body, and blocks while the client is behind.
struct Pieces(mpsc::Sender<Result<Bytes, io::Error>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(bytes);
        self.0.blocking_send(Ok(piece)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
