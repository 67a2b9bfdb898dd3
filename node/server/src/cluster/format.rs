//! Which storage formats all members can read: during an upgrade, nothing is written that one of them does not know.
//!
//! A request that needs a newer format than [`format::OLDEST_LIVE`] says so in its reply, and
//! [`Cluster::require_newest_format`] is called before it is committed. So a format
//! can refuse a request, but never changes what the request does: the rules cannot see it.
//!
//! The first member to adopt a format makes a backup before, because the earlier release refuses the data from then on.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use conclave_proto::peer::StatusResponse;
use conclave_runtime::blocking::run_blocking;
use conclave_storage::{blocking, format};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Cluster;
use crate::backup::local::Reason;
use crate::failure::Failure;

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
const OLDEST: u32 = format::OLDEST_LIVE;
const NEWEST: u32 = *format::READ.end();

/// The format that this node's data directory is marked with. Every member can read that format.
pub(super) struct AdoptedFormat {
    number: AtomicU32,
    /// The newest format that the configuration allows.
    allowed: u32,
    /// The data directory. The lock is held while the directory is being marked.
    directory: Mutex<PathBuf>,
    /// Whether the node has data from before this start, which it has not backed up yet. Locked during that backup.
    needs_backup: Mutex<bool>,
    /// Why the last attempt to mark the directory has failed.
    error: parking_lot::Mutex<Option<String>>,
}

impl AdoptedFormat {
    pub fn load(directory: &Path, allowed: Option<u32>, has_earlier_data: bool) -> Self {
        // Storage has just opened the directory, and has refused it if its format cannot be read.
        let number = format::of(directory).ok().flatten().unwrap_or(OLDEST);
        Self {
            number: number.into(),
            allowed: allowed.unwrap_or(NEWEST).min(NEWEST),
            directory: directory.to_owned().into(),
            needs_backup: has_earlier_data.into(),
            error: parking_lot::Mutex::default(),
        }
    }

    pub fn get(&self) -> u32 {
        self.number.load(Ordering::Acquire)
    }

    /// Returns the newest format that this node claims to read. So one node's `max_storage_format` keeps all
    /// members at an older format.
    pub fn target(&self) -> u32 {
        self.allowed.max(self.get())
    }

    /// Marks the data directory with the format `number`. A failure is kept for [`Cluster::format_error`].
    async fn adopt(&self, number: u32) {
        let locked = self.directory.lock().await;
        let directory = locked.clone();
        match blocking(move || format::adopt(&directory, number)).await {
            Ok(Ok(was_older)) => {
                *self.error.lock() = None;
                self.number.fetch_max(number, Ordering::Release);
                if was_older && number == NEWEST {
                    tracing::info!(
                        format = number,
                        "all members run this release: from now on, earlier releases refuse this data"
                    );
                }
            }
            Ok(Err(error)) => *self.error.lock() = Some(error.to_string()),
            // The node is stopping.
            Err(_) => {}
        }
    }
}

impl Cluster {
    /// Whether all members support the format `since`. Asks them, unless the data directory's mark already
    /// shows it.
    async fn all_support_format(&self, since: u32) -> bool {
        self.format.get() >= since || self.inquire_format().await >= since
    }

    /// Whether all members are known to support the newest format.
    pub fn has_newest_format(&self) -> bool {
        self.format.get() == NEWEST
    }

    /// Fails unless all members support the newest format.
    pub async fn require_newest_format(&self) -> Result<(), Failure> {
        if self.all_support_format(NEWEST).await {
            return Ok(());
        }
        Err(Failure::invalid(
            "a member of the cluster runs an earlier release, which does not support this, or cannot be \
             reached, or has max_storage_format set, or no member has room for a backup: upgrade or start all nodes first",
        ))
    }

    /// Marks the data directory with the newest allowed format, if all members read it. Returns whether it is marked so.
    pub async fn adopt_newest_format(&self) -> bool {
        let target = self.format.target();
        self.all_support_format(target).await && self.format.get() >= target
    }

    /// Returns why the data directory could not be marked with a newer format, if the last attempt has failed.
    pub fn format_error(&self) -> Option<String> {
        self.format.error.lock().clone()
    }

    pub fn storage_format(&self) -> u32 {
        self.format.get()
    }

    /// Whether the member with this `status` has not yet learnt that all members read the newest format. If
    /// the members that know this were lost, it could never learn it.
    pub fn lags_in_format(&self, status: &StatusResponse) -> bool {
        self.has_newest_format() && status.adopted_format < NEWEST
    }

    /// Asks the members, and returns the newest format that all of them read. Marks the data directory with
    /// that format if it is at least the target, or else with a newer format that another member has adopted.
    async fn inquire_format(&self) -> u32 {
        // Ask the leader first.
        let mut members = self.members();
        members.sort_by_cached_key(|member| Some(member.node_id) != self.leader());

        // A joining node first sees memberships from before it was added, which may lack a node of an earlier
        // release.
        let is_current = members.iter().any(|member| member.node_id == self.node_id);
        let mut common = if is_current { NEWEST } else { OLDEST };

        let mut is_first = true;
        for member in &members {
            let status = self.ask_status(member.node_id, Instant::now() + TIMEOUT).await.unwrap_or_default();
            // This member has already heard from all members, so the others need not be asked.
            if status.adopted_format >= NEWEST {
                common = NEWEST;
                is_first = false;
                break;
            }

            // Adopt the format that this member has. During an upgrade, a new node gets its vote only once it
            // has the same format as the others.
            if status.adopted_format > self.format.get() && !self.fence.is_fenced() {
                self.format.adopt(status.adopted_format).await;
            }

            // A member that does not answer is assumed to read only the oldest.
            common = common.min(status.storage_format.max(OLDEST));
        }

        if is_first && common > self.format.get() && !self.back_up_before_upgrade().await {
            return self.format.get();
        }
        if common >= self.format.target() && !self.fence.is_fenced() {
            self.format.adopt(common).await;
        }
        common.max(self.format.get())
    }

    /// Returns whether the data of the earlier release is in a backup. A sealed node cannot make one.
    async fn back_up_before_upgrade(&self) -> bool {
        let mut needs_backup = self.format.needs_backup.lock().await;
        if *needs_backup
            && !self.seal.is_sealed()
            && self.read_index.catch_up(Instant::now() + TIMEOUT).await.is_ok()
        {
            let saved = run_blocking(|| self.save_present(Reason::BeforeUpgrade));
            *needs_backup = saved.is_err();
            *self.format.error.lock() =
                saved.err().map(|error| format!("the backup before the upgrade failed: {error}"));
        }
        !*needs_backup
    }
}
