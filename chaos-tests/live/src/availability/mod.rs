//! Judges availability during faults. At each node, *modest clients* read, write and log in at a low rate and never retry.
//! Each request must succeed within a time limit that depends on the faults that were in effect meanwhile.
//!
//! Each fault declares what it does to nodes and links, and that holds from its start until the cluster has
//! healed. Syncs of the data and of the audit log add up. A throttled node adds what a second's work takes
//! longer there.
//!
//! Slow, hung and frozen disks, long and cut links, throttles and floods kill nothing. They last for at least
//! 10 s, and need no special build.

pub mod stalls;
mod verdict;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_stress::client::{Attempt, Client, Request};
use tokio::task::JoinHandle;

use crate::client::Shared;
pub use verdict::Availability;
use verdict::Seen;

/// The pause between an answer and the next request of the same kind.
const PAUSE: Duration = Duration::from_millis(200);
const LOGIN_PAUSE: Duration = Duration::from_secs(2);

pub struct ModestClients {
    clients: Vec<(usize, JoinHandle<Vec<Attempt>>)>,
    stalls: JoinHandle<anyhow::Result<Vec<stalls::Sample>>>,
    all_answered: Arc<AtomicBool>,
}

impl ModestClients {
    pub fn start(shared: &Arc<Shared>, folder: &Path) -> anyhow::Result<Self> {
        let all_answered = Arc::default();
        let stalls = tokio::spawn(stalls::watch(folder.join("stalls"), Arc::clone(&all_answered)));

        let mut clients = Vec::new();
        for (node, url) in shared.urls.iter().enumerate() {
            for request in Request::ALL {
                let client = Client::new(url, &shared.users.modest)?;
                clients.push((node, tokio::spawn(ask(client, request, node, shared.clone()))));
            }
        }
        Ok(Self { clients, stalls, all_answered })
    }

    /// Waits until [`Shared::stop`] is set and the clients have ended, and returns what they saw.
    pub async fn end(self, shared: &Shared) -> anyhow::Result<Seen> {
        let mut attempts = Vec::new();
        for (node, client) in self.clients {
            attempts.extend(client.await?.into_iter().map(|attempt| (node, attempt)));
        }
        attempts.sort_by_key(|(_, attempt)| attempt.sent);

        self.all_answered.store(true, Ordering::Relaxed);
        Ok(Seen {
            nodes: shared.urls.len(),
            began: shared.recorder.began(),
            attempts,
            stalls: self.stalls.await??,
        })
    }
}

/// Repeats one kind of request at one node until the run stops, and returns all attempts.
async fn ask(client: Client, request: Request, node: usize, shared: Arc<Shared>) -> Vec<Attempt> {
    let mut attempts = Vec::new();
    while !shared.stop.load(Ordering::Relaxed) {
        if let Some(_inside) = shared.gate.enter() {
            attempts.push(client.attempt(request, node).await);
        }

        let pause = if request == Request::Login { LOGIN_PAUSE } else { PAUSE };
        tokio::time::sleep(shared.slower * pause).await;
    }
    attempts
}
