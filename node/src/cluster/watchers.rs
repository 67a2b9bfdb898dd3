//! Those who watch secrets at this node, and the task that tells them.
//!
//! ```text
//! applied changes -> one task opens each, once -> the watchers that asked for it -> each judges by the rights of its caller
//! ```
//!
//! The task runs while anybody watches. A watcher that begins in the past catches up by itself, and then joins the others.

use std::sync::{Arc, Weak};

use conclave_core::crypto::Kind;
use conclave_core::event::{self, Event, TypePattern};
use conclave_runtime::yielding::yield_now;
use conclave_storage::{Change, Position};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::Cluster;
use crate::failure::Failure;

/// The kinds of records whose changes watchers are told of. The marker changes when a restored state takes over.
pub const WATCHED_KINDS: &[u8] = &{
    let mut kinds = [Kind::RestoreMarker as u8; event::KINDS.len() + 1];
    let mut at = 0;
    while at < event::KINDS.len() {
        kinds[at] = event::KINDS[at];
        at += 1;
    }
    kinds
};

/// Most watchers at one node.
pub const WATCHERS_MAX: usize = 10_000;
/// Changes that are opened in one go.
const CHANGES_AT_ONCE: usize = 64;
/// Events that wait for one watcher. One that is slower has to resume.
const EVENTS_WAITING: usize = 256;

/// What a watcher has asked for.
#[derive(Clone)]
pub struct Filter {
    pub pattern: TypePattern,
    /// Only of the secret at this path, and of those below it.
    pub path: Option<String>,
}

impl Filter {
    fn wants(&self, happened: &Happened) -> bool {
        let Happened::Event(event) = happened else { return true };
        let is_at = |path: &String| {
            let rest = event.data_path.strip_prefix(path.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || path.ends_with('/'))
        };
        self.pattern.matches(&event.event_type) && self.path.as_ref().is_none_or(is_at)
    }
}

/// What a change means for watchers.
pub enum Happened {
    Event(Event),
    /// Any secret may have changed: a backup was restored.
    All,
}

pub type Message = (Position, Arc<Happened>);

/// Decrypts a change into the event that it stands for; `None`: it concerns no watcher.
pub type Decode = fn(&Cluster, &Change) -> Result<Option<Happened>, Failure>;

struct Watcher {
    filter: Filter,
    /// It has the earlier events already.
    behind: Position,
    sender: mpsc::Sender<Message>,
}

#[derive(Default)]
struct Inner {
    watchers: Vec<Watcher>,
    /// Up to where the task has told; `None`: it does not run.
    told: Option<Position>,
    /// The node stops.
    is_closed: bool,
}

#[derive(Default)]
pub struct Watchers(Mutex<Inner>);

/// The next step of a watcher that begins.
pub enum Step {
    /// These were told before it came; ask again behind that position.
    CatchUp(Vec<Message>, Position),
    /// All later ones come here, until this node cannot tell all of them.
    Follow(mpsc::Receiver<Message>),
    /// Changes behind the position are not kept any more.
    TooOld,
    /// There are too many watchers, or the node stops.
    Refused,
}

impl Watchers {
    /// # Errors
    /// The node is sealed, or its state cannot be read.
    pub fn join(
        cluster: &Arc<Cluster>,
        filter: &Filter,
        position: Position,
        decode: Decode,
    ) -> Result<Step, Failure> {
        let feed = cluster.reader.changes();
        let mut inner = cluster.watchers.0.lock();
        if inner.is_closed {
            return Ok(Step::Refused);
        }
        let told = *inner.told.get_or_insert_with(|| {
            tokio::spawn(tell(Arc::downgrade(cluster), decode));
            feed.end()
        });
        let Ok((changes, end)) = feed.after(position, CHANGES_AT_ONCE) else { return Ok(Step::TooOld) };
        if changes.first().is_some_and(|change| change.at <= told) {
            drop(inner);
            let opened = opened(cluster, &changes, decode)?.into_iter();
            return Ok(Step::CatchUp(opened.filter(|(_, happened)| filter.wants(happened)).collect(), end));
        }
        if inner.watchers.len() >= WATCHERS_MAX {
            inner.watchers.retain(|watcher| !watcher.sender.is_closed());
            if inner.watchers.len() >= WATCHERS_MAX {
                return Ok(Step::Refused);
            }
        }
        let (sender, receiver) = mpsc::channel(EVENTS_WAITING);
        inner.watchers.push(Watcher { filter: filter.clone(), behind: position, sender });
        Ok(Step::Follow(receiver))
    }

    /// Ends all streams, and lets none begin: the node stops.
    pub fn close(&self) {
        *self.0.lock() = Inner { is_closed: true, ..Inner::default() };
    }

    /// Up to where all watchers have been told; `None`: there are none.
    pub fn told(&self) -> Option<Position> {
        self.0.lock().told
    }

    pub fn count(&self) -> usize {
        self.0.lock().watchers.iter().filter(|watcher| !watcher.sender.is_closed()).count()
    }
}

fn opened(cluster: &Cluster, changes: &[Arc<Change>], decode: Decode) -> Result<Vec<Message>, Failure> {
    let mut opened = Vec::new();
    for change in changes {
        if let Some(happened) = decode(cluster, change)? {
            opened.push((change.at, Arc::new(happened)));
        }
    }
    Ok(opened)
}

/// Tells all watchers of new changes, until there are none.
async fn tell(cluster: Weak<Cluster>, decode: Decode) {
    let Some(mut added) = cluster.upgrade().map(|cluster| cluster.reader.changes().added()) else { return };
    loop {
        let Some(has_more) = cluster.upgrade().and_then(|cluster| tell_some(&cluster, decode)) else {
            return;
        };
        if has_more {
            yield_now().await;
        } else if added.changed().await.is_err() {
            return;
        }
    }
}

/// Tells of the next changes, and returns whether there may be more. `None`: nobody watches any longer.
fn tell_some(cluster: &Cluster, decode: Decode) -> Option<bool> {
    let mut inner = cluster.watchers.0.lock();
    let Inner { watchers, told, .. } = &mut *inner;
    watchers.retain(|watcher| !watcher.sender.is_closed());
    let end = told.filter(|_| !watchers.is_empty()).and_then(|position| {
        let (changes, end) = cluster.reader.changes().after(position, CHANGES_AT_ONCE).ok()?;
        let opened = opened(cluster, &changes, decode).ok()?;
        for (at, happened) in opened {
            watchers.retain(|watcher| {
                let is_told = at > watcher.behind && watcher.filter.wants(&happened);
                !is_told || watcher.sender.try_send((at, Arc::clone(&happened))).is_ok()
            });
        }
        Some((end, !changes.is_empty()))
    });
    *told = end.map(|(end, _)| end);
    if end.is_none() {
        // Each finds out by itself whether it can resume here.
        watchers.clear();
    }
    end.map(|(_, has_more)| has_more)
}
