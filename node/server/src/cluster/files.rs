//! The condition of a member's data directory, as the last periodic check of its files has found it. Requests
//! read the condition from here, so that they never wait for the disk.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_storage::error::UpkeepError;
use conclave_storage::{StateReader, Upkeep};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::disk::Space;
use crate::raft::roster::fence::FENCE_FILE;
use crate::raft::roster::peer_book::PEER_BOOK_FILE;

/// How long a file that had to be restored is reported.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3_600);
/// How many rounds must fail in a row before that is reported. A single failure means little, because RocksDB
/// may remove a file in the middle of a round.
const FAILURES_REPORTED: u32 = 3;

/// How many rounds have failed in a row, and the last error.
#[derive(Default)]
struct Failures {
    rounds: u32,
    error: String,
}

impl Failures {
    /// Counts a failed round, or resets the count if `error` is `None`. Returns whether the count has just
    /// reached `FAILURES_REPORTED`.
    fn note(&mut self, error: Option<&io::Error>) -> bool {
        *self = match error {
            Some(error) => Self { rounds: self.rounds.saturating_add(1), error: error.to_string() },
            None => Self::default(),
        };
        self.rounds == FAILURES_REPORTED
    }

    /// Returns the last error, if enough rounds in a row have failed for it to be reported.
    fn persistent_error(&self) -> Option<String> {
        (self.rounds >= FAILURES_REPORTED).then(|| self.error.clone())
    }
}

pub struct DataFiles {
    data_dir: PathBuf,
    /// `None` once the node has stopped.
    upkeep: Mutex<Option<Upkeep>>,
    /// The last file that had to be restored, and when that was.
    restored: Mutex<Option<(Instant, PathBuf)>>,
    /// Rounds that could not restore a lost file.
    losses: Mutex<Failures>,
    /// Rounds that failed for any other reason.
    hindrances: Mutex<Failures>,
    /// The folders with data that was set aside.
    pub set_aside: Mutex<Vec<String>>,
    /// The set-aside folders that may contain writes which the cluster lacks.
    pub with_lost_writes: Mutex<BTreeSet<String>>,
}

impl DataFiles {
    pub fn new(reader: StateReader, data_dir: &Path) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            upkeep: Mutex::new(Some(Upkeep::new(reader, data_dir, &[FENCE_FILE, PEER_BOOK_FILE]))),
            restored: Mutex::default(),
            losses: Mutex::default(),
            hindrances: Mutex::default(),
            set_aside: Mutex::default(),
            with_lost_writes: Mutex::default(),
        }
    }

    /// Runs [`Upkeep::round`] and records its outcome.
    pub fn round(&self) {
        if let Some(upkeep) = &mut *self.upkeep.lock() {
            self.report(upkeep.round(self.has_room()));
        }
    }

    /// Runs [`Upkeep::close`] and records its outcome.
    pub fn close(&self) {
        let Some(upkeep) = self.upkeep.lock().take() else { return };
        match upkeep.close(self.has_room()) {
            Ok(restored) => self.report(Ok(restored)),
            Err(error) => {
                tracing::error!(%error, "the data could not be flushed: do not touch the data directory")
            }
        }
    }

    fn has_room(&self) -> bool {
        Space::measure(&self.data_dir).ok().flatten().is_none_or(Space::allows_flush)
    }

    /// Records and logs the outcome of a round: the files that it has restored, or its error.
    pub fn report(&self, outcome: Result<Vec<PathBuf>, UpkeepError>) {
        let (loss, hindrance) = match &outcome {
            Ok(_) => (None, None),
            Err(UpkeepError::Lost(error)) => (Some(error), None),
            Err(UpkeepError::Hindered(error)) => (None, Some(error)),
        };

        if self.losses.lock().note(loss) {
            tracing::error!(
                error = self.loss(),
                "a file of the data directory is lost: save a backup before this node stops"
            );
        }
        if self.hindrances.lock().note(hindrance) {
            tracing::warn!(
                error = self.hindrance(),
                "the data directory cannot be checked or flushed for now"
            );
        }

        for file in outcome.unwrap_or_default() {
            tracing::error!(file = %file.display(), "a file of the data directory was deleted or emptied; its data is saved again");
            *self.restored.lock() = Some((Instant::now(), file));
        }
    }

    /// Returns the last file that had to be restored, if that happened within `REPORTED_FOR`.
    pub fn restored(&self) -> Option<PathBuf> {
        self.restored.lock().clone().filter(|(at, _)| at.elapsed() < REPORTED_FOR).map(|(_, file)| file)
    }

    /// Returns why a file cannot be restored, once several rounds in a row have failed.
    pub fn loss(&self) -> Option<String> {
        self.losses.lock().persistent_error()
    }

    /// Returns why the files cannot be checked or flushed, once several rounds in a row have failed.
    pub fn hindrance(&self) -> Option<String> {
        self.hindrances.lock().persistent_error()
    }
}
