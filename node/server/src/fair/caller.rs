//! Who counts as one caller, and by what names operators know them.
//!
//! ```text
//! an entity, or a token without one
//! all without a valid token -> address -> names that have logged in from there -> name
//!                                      -> those of them that have just tried   -> name
//!                                      -> connections on which a login has just failed
//!                                      -> all others                           -> name
//! ```
//!
//! Each level divides its parent's share, so making up names gains nothing. Whether a name exists plays no
//! part, because the time in a queue would reveal that.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use conclave_access::token::Identified;
use conclave_faults::{Bug, planted};
use conclave_system::alert::Client;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::flows::PAUSE;

/// The most names or connections that each table of `Logins` remembers.
const REMEMBERED_MAX: usize = 16_384;
const ACCEPTED_FOR: Duration = Duration::from_secs(7 * 86_400);
/// How long a failed login is remembered. This is short, because client ports are reused.
const FAILED_FOR: Duration = Duration::from_secs(10);

fn key(of: impl Hash) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(of)
}

pub struct Caller {
    /// The keys that lead to the caller in the tree above. Never empty.
    pub(super) path: Vec<u64>,
    /// Identifies the caller in all its requests, wherever those are placed in the tree.
    pub(super) key: u64,
    /// Identifies the connection, if the caller has no valid token.
    connection: Option<u64>,
    /// A label for logs and metrics. It contains no name and no accessor.
    pub label: String,
    /// Details of the caller, for operators with `sudo`.
    pub client: Client,
}

impl Caller {
    pub(super) fn new(key: u64, label: String, client: Client) -> Arc<Self> {
        Arc::new(Self { path: vec![key], key, connection: None, label, client })
    }

    /// Returns the caller that stands for the node's own background work.
    pub fn node() -> Arc<Self> {
        Self::new(key("node"), "node".to_owned(), Client::default())
    }

    /// Returns the caller for a valid token: its entity, or the token itself if it has none.
    pub fn of_token(token: &Identified) -> Arc<Self> {
        let entity_id =
            token.resolved.as_ref().map_or(&token.entry.entity_id, |resolved| &resolved.entity.id);
        let client = Client { display_name: token.entry.display_name.clone(), ..Client::default() };
        if entity_id.is_empty() {
            let label = format!("token:{}", &token.hash()[..8]);
            return Self::new(
                key(token.mac),
                label,
                Client { accessor: token.entry.accessor.clone(), ..client },
            );
        }

        Self::new(
            key(entity_id),
            format!("entity:{entity_id}"),
            Client { entity_id: entity_id.clone(), ..client },
        )
    }
}

/// The outcomes of recent password logins at this node.
#[derive(Default)]
pub struct Logins {
    accepted: Remembered,
    just_tried: Remembered,
    failed: Remembered,
}

impl Logins {
    /// Returns the caller for a request without a valid token. `claim` is the path and role of its login, or
    /// the credential that it presents.
    pub fn caller(&self, (network, port): (IpAddr, u16), claim: &str) -> Arc<Caller> {
        let name = key((network, claim));
        let connection = key((network, port));
        let mut client = Client { network: network.to_string(), ..Client::default() };

        let (class, member) = if planted::is(Bug::MadeUpNamesWin) {
            ("new", name)
        } else if self.accepted.has(name) {
            // Only a claim that was once accepted is shown. Any other may be a secret, such as a password in
            // the wrong field.
            claim.clone_into(&mut client.display_name);
            (if self.just_tried.has(name) { "again" } else { "accepted" }, name)
        } else if self.failed.has(connection) {
            ("failed", 0)
        } else {
            ("new", name)
        };

        let path = vec![key("anonymous"), key(network), key(class), member];
        Arc::new(Caller {
            path,
            key: name,
            connection: Some(connection),
            label: format!("address:{network}"),
            client,
        })
    }

    /// Remembers the outcome of a login, which decides where the caller's next logins are queued.
    pub fn remember(&self, caller: &Caller, is_accepted: bool) {
        let Some(connection) = caller.connection else { return };
        if is_accepted {
            self.accepted.add(caller.key, ACCEPTED_FOR);
        } else {
            self.failed.add(connection, FAILED_FOR);
        }
        self.just_tried.add(caller.key, if is_accepted { PAUSE } else { FAILED_FOR });
    }
}

/// A bounded set of keys, each with its expiry.
#[derive(Default)]
struct Remembered(Mutex<BTreeMap<u64, Instant>>);

impl Remembered {
    fn has(&self, key: u64) -> bool {
        self.0.lock().get(&key).is_some_and(|end| Instant::now() < *end)
    }

    fn add(&self, key: u64, time: Duration) {
        let mut ends = self.0.lock();
        // When the set is full, forget the half that expires first.
        if ends.len() == REMEMBERED_MAX {
            let mut sorted: Vec<_> = ends.values().copied().collect();
            let middle = *sorted.select_nth_unstable(REMEMBERED_MAX / 2).1;
            ends.retain(|_, end| *end > middle);
        }
        ends.insert(key, Instant::now() + time);
    }
}
