//! Decides whether this release may take over a data directory of an earlier storage format.
//!
//! A running node has at least the format [`OLDEST_LIVE`], and cannot work beside a member that reads only older ones.
//! So the members are asked before any file is changed: after a refusal, the earlier release can be started again.
//! A member that does not answer now is refused when it calls (`raft::roster::incarnation`).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::StatusResponse;
use conclave_storage::format::{self, OLDEST_LIVE};
use futures::future::join_all;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::certificates::{IdentityStore, LiveTls};
use crate::config::Config;
use crate::failure::StartError;
use crate::raft::roster::epoch;
use crate::raft::roster::peer_book::PeerBook;
use crate::raft::transport::dial::Dialer;
use crate::raft::{Fence, PeerError, Peers, RaftError, Roster};

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a member that has refused is asked again. A member refuses while it starts.
const PAUSE: Duration = Duration::from_millis(100);

/// Refuses to start if the data directory would have to be converted while the cluster must stay at its format.
/// Changes no file.
pub async fn check(config: &Config) -> Result<(), StartError> {
    check_setting(config)?;
    if !is_before_live_format(&config.data_dir) {
        return Ok(());
    }

    let outdated = outdated_members(&config.data_dir).await?;
    if outdated.is_empty() { Ok(()) } else { Err(StartError::OutdatedMembers(outdated.join(", "))) }
}

/// The part of [`check`] that asks no member.
pub fn check_setting(config: &Config) -> Result<(), StartError> {
    match config.max_storage_format {
        Some(max) if max < OLDEST_LIVE && is_before_live_format(&config.data_dir) => {
            Err(StartError::FormatKept { max })
        }
        _ => Ok(()),
    }
}

/// Whether the data directory is new, or has a format before [`OLDEST_LIVE`].
fn is_before_live_format(data_dir: &Path) -> bool {
    // A file `FORMAT` that cannot be read is reported when the storage is opened.
    format::of(data_dir).is_ok_and(|stored| stored.is_none_or(|stored| stored < OLDEST_LIVE))
}

/// Describes each running member that cannot use the format [`OLDEST_LIVE`].
async fn outdated_members(data_dir: &Path) -> Result<Vec<String>, StartError> {
    let Some(identity) = IdentityStore::peek(data_dir)? else { return Ok(Vec::new()) };
    let Some(own) = identity.peer() else { return Ok(Vec::new()) };
    let mut members = PeerBook::members_at(data_dir).map_err(StartError::Members)?;
    members.remove(&own.node_id);

    let epoch = epoch::record_at(data_dir).map_err(StartError::Members)?.last_committed();
    let roster = Roster::without_data(epoch);
    for (node_id, member) in &members {
        roster.hint(*node_id, member);
    }
    let names = PeerBook::names_at(data_dir).map_err(StartError::Members)?;
    let dialer = Dialer::new(LiveTls::new(identity)?, names, roster, Handle::current(), Handle::current());
    let fence = Fence::open(data_dir, own.node_id).map_err(RaftError::from)?;
    let peers = Peers::new(dialer.clone(), Arc::new(fence));

    let statuses = join_all(members.keys().map(|node_id| ask_status(&peers, *node_id))).await;
    dialer.close();

    let mut outdated = Vec::new();
    for (member, status) in members.values().zip(statuses) {
        if let Some(status) = status
            && status.storage_format < OLDEST_LIVE
        {
            outdated.push(format!("{} (version {})", member.name, status.version));
        }
    }
    Ok(outdated)
}

async fn ask_status(peers: &Peers, node_id: u64) -> Option<StatusResponse> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match peers.status(node_id, deadline).await {
            Err(PeerError::Refused(_)) if Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
            answer => return answer.ok(),
        }
    }
}
