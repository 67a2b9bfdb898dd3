//! Snapshots on their way between two nodes: a header, then the files in chunks. The sender asks first what an earlier
//! attempt has left at the receiver, and sends only the rest.
//!
//! The disk is read and written on threads that may block, a few chunks ahead of the network and no more.
//! Arriving chunks are checked by the storage's writer before Raft hears of the snapshot.
//!
//! A link carries at most 4 MiB in each round trip. It needs 10 Mbit/s, because messages have up to 2 MiB, and a
//! connection that answers nothing for 2.5 s counts as dead. A receiver without room refuses the snapshot, and both
//! nodes log that. A new node is sealed, and counts as not answering, until it has the snapshot.
//!
//! Files that have changed are sent again if nothing arrives for 15 minutes, or if the leader's log outgrows 512 MiB
//! and twice the state. A new leader usually sends everything again.

use std::time::Duration;

use conclave_proto::log;
use conclave_proto::peer::{
    FileChunk, SnapshotFile, SnapshotHeader, SnapshotPart, SnapshotProgressResponse, snapshot_part::Part,
};
use conclave_storage::convert::{snapshot_meta_to_proto, vote_to_proto};
use conclave_storage::types::{SnapshotResponse, Vote};
use conclave_storage::{Raft, SnapshotData, SnapshotInbox, SnapshotWriter, StorageError, snapshot_file_id};
use futures::{Stream, StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::options::SNAPSHOT_TRANSFER_MS_MAX;
use crate::transport::catch_up::CatchUps;
use crate::transport::wire;

/// The status code by which the receiver says that it could not store the snapshot.
pub const NOT_STORED: Code = Code::FailedPrecondition;
/// The most bytes of a file in one message. On a narrow link, a chunk must arrive before the receiver takes the
/// connection for dead.
const CHUNK_BYTES: usize = 128 * 1024;
/// The most chunks in memory between the disk and the network.
const CHUNKS_AHEAD: usize = 16;
/// How long a sender may pause between two parts before the receiver gives up, so that another snapshot can
/// be received.
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the receiver waits for the header. The sender first reads all of its state to compute the
/// checksums.
const HEADER_TIMEOUT: Duration = Duration::from_millis(SNAPSHOT_TRANSFER_MS_MAX);

/// Returns the parts of the snapshot that the receiver lacks, as a stream of messages. If the disk fails, the
/// stream ends without its last chunks, and the receiver refuses the snapshot.
///
/// Nothing is read until the first message is polled, which needs a connection. This matters because Raft
/// tries again and again to send to a member that is away.
pub fn parts(
    vote: &Vote,
    snapshot: SnapshotData,
    progress: SnapshotProgressResponse,
    catch_ups: CatchUps,
    member: u64,
) -> impl Stream<Item = SnapshotPart> + Send + use<> {
    let vote = vote_to_proto(vote);
    stream::once(async move { spawn_reader(vote, snapshot, progress) }).flatten().map(move |part| {
        catch_ups.note_sent(member, &part);
        part
    })
}

/// Spawns a task that reads the snapshot from disk, and returns the stream of its header and chunks.
fn spawn_reader(
    vote: log::Vote,
    snapshot: SnapshotData,
    progress: SnapshotProgressResponse,
) -> ReceiverStream<SnapshotPart> {
    let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
    tokio::spawn(async move {
        let listed = snapshot.clone();
        let files = conclave_storage::blocking(move || listed.files().map(<[_]>::to_vec)).await;
        let files = match files {
            Ok(Ok(files)) => files,
            Ok(Err(error)) => {
                tracing::error!(%error, snapshot = snapshot.id(), "a snapshot cannot be read");
                return;
            }
            Err(_) => return,
        };

        // Each file resumes where an earlier attempt has left it.
        let meta = snapshot_meta_to_proto(snapshot.meta(), snapshot.id());
        let offset = |file: &SnapshotFile| {
            let received = progress.received.get(&snapshot_file_id(file)).copied();
            received.filter(|bytes| *bytes <= file.bytes).unwrap_or(0)
        };
        let offsets: Vec<u64> = files.iter().map(offset).collect();
        let header = SnapshotHeader { vote: Some(vote), meta: Some(meta), files, offsets: offsets.clone() };
        if sender.send(SnapshotPart { part: Some(Part::Header(header)) }).await.is_err() {
            return;
        }

        let mut chunks = snapshot.chunks_from(offsets, CHUNK_BYTES);
        loop {
            let read = conclave_storage::blocking(move || (chunks.next(), chunks)).await;
            let Ok((chunk, rest)) = read else { return };
            chunks = rest;
            let chunk = match chunk {
                Some(Ok(chunk)) => chunk,
                Some(Err(error)) => {
                    tracing::error!(%error, snapshot = snapshot.id(), "a snapshot file cannot be read");
                    return;
                }
                None => return,
            };

            let part = FileChunk { file: chunk.file, offset: chunk.offset, data: chunk.data };
            if sender.send(SnapshotPart { part: Some(Part::Chunk(part)) }).await.is_err() {
                // The receiver or Raft gave up.
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}

/// Reports how much of each snapshot file has arrived at this node in earlier attempts.
pub async fn progress(inbox: SnapshotInbox) -> Result<SnapshotProgressResponse, Status> {
    // The inbox may refuse because the previous attempt has not ended here yet. That is no storage fault, so
    // it is not reported as `NOT_STORED`.
    let received = blocking(move || Ok(inbox.received())).await?;
    Ok(SnapshotProgressResponse { received: received.map_err(|error| Status::aborted(error.to_string()))? })
}

/// Receives a snapshot from the stream `parts` and installs it.
///
/// `check_sender` is called with the leader's vote, and again before each further part, so that a sender that is
/// removed meanwhile is cut off.
pub async fn receive(
    mut parts: Streaming<SnapshotPart>,
    check_sender: impl Fn(Option<&log::Vote>) -> Result<(), Status>,
    inbox: SnapshotInbox,
    raft: Raft,
) -> Result<SnapshotResponse, Status> {
    let Some(SnapshotPart { part: Some(Part::Header(header)) }) =
        next_part(&mut parts, HEADER_TIMEOUT).await?
    else {
        return Err(Status::invalid_argument("a snapshot starts with its header"));
    };
    let vote = wire::required_vote(header.vote.as_ref(), "snapshot.vote").map_err(invalid_status)?;
    check_sender(header.vote.as_ref())?;

    let meta = header.meta.ok_or_else(|| Status::invalid_argument("the snapshot has no metadata"))?;
    let bytes = header.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add);
    let bytes_present = header.offsets.iter().copied().fold(0, u64::saturating_add);
    let writer = blocking(move || inbox.resume(meta, header.files, header.offsets)).await?;
    tracing::info!(bytes, bytes_present, "receiving a snapshot");

    // A task of its own writes the chunks, while this one goes on receiving.
    let (pieces, queue) = mpsc::channel(CHUNKS_AHEAD);
    let writing = tokio::spawn(write_all(writer, queue));
    let feeding = async {
        while let Some(part) = next_part(&mut parts, PART_TIMEOUT).await? {
            check_sender(None)?;
            let Some(Part::Chunk(chunk)) = part.part else {
                return Err(Status::invalid_argument("after the header there are only chunks"));
            };
            if pieces.send(Piece::Chunk(chunk)).await.is_err() {
                // The writer refused a chunk; its own error says why.
                break;
            }
        }
        Ok(())
    };

    // Wait for the writer before any error is reported, so that the inbox is free for the next attempt.
    let fed = feeding.await;
    if fed.is_ok() {
        let _writer_refused_before = pieces.send(Piece::End).await;
    }
    drop(pieces);
    let written = writing.await.map_err(|_| Status::internal("writing the snapshot failed"))?;
    fed?;
    let snapshot = written?.ok_or_else(|| Status::cancelled("the snapshot ended early"))?;

    // Check the sender once more. Verifying the data of earlier attempts can take minutes, and there may have
    // been no further part, and so no check, since then.
    check_sender(None)?;
    raft.install_full_snapshot(vote, snapshot.into_snapshot())
        .await
        .map_err(|error| Status::unavailable(format!("raft has stopped: {error}")))
}

enum Piece {
    Chunk(FileChunk),
    /// The sender closed the stream normally.
    End,
}

/// Writes the queued chunks, and returns the finished snapshot. Returns `None` if the sender went away before
/// the end; the written part then stays for its next attempt.
async fn write_all(
    mut writer: SnapshotWriter,
    mut queue: mpsc::Receiver<Piece>,
) -> Result<Option<SnapshotData>, Status> {
    while let Some(piece) = queue.recv().await {
        match piece {
            Piece::Chunk(chunk) => {
                let write = move || writer.write(chunk.file, chunk.offset, &chunk.data).map(|()| writer);
                writer = blocking(write).await?;
            }
            Piece::End => return blocking(move || writer.finish()).await.map(Some),
        }
    }
    Ok(None)
}

async fn next_part(
    parts: &mut Streaming<SnapshotPart>,
    wait: Duration,
) -> Result<Option<SnapshotPart>, Status> {
    tokio::time::timeout(wait, parts.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the sender of the snapshot stopped sending"))?
}

/// Runs work on the inbox on a thread that may block. A storage error becomes the status [`NOT_STORED`].
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Status> {
    conclave_storage::blocking(work)
        .await
        .map_err(|_| Status::internal("receiving the snapshot failed"))?
        .map_err(not_stored_status)
}

fn not_stored_status(error: StorageError) -> Status {
    tracing::warn!(%error, "a snapshot from the leader cannot be stored");
    Status::new(NOT_STORED, error.to_string())
}

fn invalid_status(error: impl std::error::Error) -> Status {
    Status::invalid_argument(error.to_string())
}
