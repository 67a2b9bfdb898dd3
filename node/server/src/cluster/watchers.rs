//! The subscriptions to events at this node, and the task that dispatches events to them.
//!
//! ```text
//! applied changes -> one task decrypts each, once -> the watchers that asked for it -> each checks its caller's rights
//! ```
//!
//! The task runs while there are watchers. A watcher that starts at an earlier position first catches up by
//! itself, and then joins the others.

use std::sync::{Arc, Weak};

use conclave_kernel::crypto::Kind;
use conclave_kernel::event::TypePattern;
use conclave_runtime::yielding::yield_now;
use conclave_storage::{Change, Position};
use conclave_system::event::{self, Event};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::Cluster;
use super::cuts::public_index;
use crate::failure::Failure;

/// The kinds of records whose changes become events. The marker changes when a restore switches slots.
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
/// The most changes that are decrypted in one batch.
const CHANGES_AT_ONCE: usize = 64;
/// How many events may wait for one watcher. A watcher that falls further behind is dropped and has to
/// resume.
const EVENTS_WAITING: usize = 256;

#[derive(Clone)]
pub struct Filter {
    pub pattern: TypePattern,
    /// If set, only events for the secret at this path and for secrets below it match.
    pub path: Option<String>,
}

impl Filter {
    fn wants(&self, notification: &Notification) -> bool {
        let Notification::Event { event, of_referrers } = notification else { return true };
        if self.matches(event) {
            return true;
        }

        // If the referrers are too many to list, any of them may match.
        of_referrers.as_ref().is_none_or(|events| self.among(events).next().is_some())
    }

    /// Returns the events that match this filter. `events` must be sorted by path.
    pub fn among<'e>(&'e self, events: &'e [Event]) -> impl Iterator<Item = &'e Event> {
        let path = self.path.as_deref().unwrap_or_default();
        let later = events[events.partition_point(|event| event.data_path.as_str() < path)..].iter();
        later.take_while(move |event| event.data_path.starts_with(path)).filter(|event| self.matches(event))
    }

    pub fn matches(&self, event: &Event) -> bool {
        let is_at = |path: &String| {
            let rest = event.data_path.strip_prefix(path.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || path.ends_with('/'))
        };
        self.pattern.matches(&event.event_type) && self.path.as_ref().is_none_or(is_at)
    }
}

pub enum Notification {
    Event {
        event: Event,
        /// The events for the secrets that refer to the changed secret, sorted by path. `None` if there are
        /// too many.
        of_referrers: Option<Vec<Event>>,
    },
    /// Any secret may have changed: a backup was restored.
    All,
}

pub type Message = (Position, Arc<Notification>);

/// Decrypts a change into the event that it stands for, or returns `None` if it concerns no watcher.
pub type Decode = fn(&Cluster, &Change) -> Result<Option<Notification>, Failure>;

struct Watcher {
    filter: Filter,
    /// The watcher already has the events up to this position.
    seen_until: Position,
    sender: mpsc::Sender<Message>,
}

#[derive(Default)]
struct Inner {
    watchers: Vec<Watcher>,
    /// The position up to which events were dispatched; `None` while the task does not run.
    dispatched: Option<Position>,
    /// Whether the node is stopping.
    is_closed: bool,
}

#[derive(Default)]
pub struct Watchers(Mutex<Inner>);

/// What a new watcher must do next.
pub enum Step {
    /// The watcher must send these earlier events first, and then join again from the given position.
    CatchUp(Vec<Message>, Position),
    /// All later events arrive here. The channel closes if this node would have to skip one.
    Follow(mpsc::Receiver<Message>),
    /// The changes after the watcher's position are no longer kept.
    TooOld,
    /// There are too many watchers, or the node stops.
    Refused,
}

impl Watchers {
    /// Registers a watcher for the events after `position`, or first returns a batch of events that it must
    /// catch up on. Starts the dispatching task if that is not running.
    ///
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

        let dispatched = *inner.dispatched.get_or_insert_with(|| {
            tokio::spawn(dispatch(Arc::downgrade(cluster), decode));
            feed.end()
        });

        let Ok((changes, end)) = feed.after(position, CHANGES_AT_ONCE) else { return Ok(Step::TooOld) };

        // The task has already passed these changes, so the watcher must decrypt them itself.
        if changes.first().is_some_and(|change| change.at <= dispatched) {
            drop(inner);
            let mut messages = decode_changes(cluster, &changes, decode)?;
            messages.retain(|(_, notification)| filter.wants(notification));
            return Ok(Step::CatchUp(messages, end));
        }

        if inner.watchers.len() >= WATCHERS_MAX {
            inner.watchers.retain(|watcher| !watcher.sender.is_closed());
            if inner.watchers.len() >= WATCHERS_MAX {
                return Ok(Step::Refused);
            }
        }

        let (sender, receiver) = mpsc::channel(EVENTS_WAITING);
        inner.watchers.push(Watcher { filter: filter.clone(), seen_until: position, sender });
        Ok(Step::Follow(receiver))
    }

    /// Ends all streams and refuses new ones, because the node is stopping.
    pub fn close(&self) {
        *self.0.lock() = Inner { is_closed: true, ..Inner::default() };
    }

    /// The position up to which events were dispatched; `None` if there are no watchers.
    pub fn dispatched(&self) -> Option<Position> {
        self.0.lock().dispatched
    }

    pub fn count(&self) -> usize {
        self.0.lock().watchers.iter().filter(|watcher| !watcher.sender.is_closed()).count()
    }
}

/// Decrypts the changes, and leaves out those that concern no watcher.
fn decode_changes(cluster: &Cluster, changes: &[Change], decode: Decode) -> Result<Vec<Message>, Failure> {
    let mut messages = Vec::new();
    for change in changes {
        if let Some(notification) = decode(cluster, change)? {
            messages.push((change.at, Arc::new(notification)));
        }
    }
    Ok(messages)
}

/// Dispatches new changes until no watcher is left.
async fn dispatch(cluster: Weak<Cluster>, decode: Decode) {
    let Some(mut added) = cluster.upgrade().map(|cluster| cluster.reader.changes().added()) else { return };
    loop {
        let Some(has_more) = cluster.upgrade().and_then(|cluster| dispatch_some(&cluster, decode)) else {
            return;
        };
        if has_more {
            yield_now().await;
        } else if added.changed().await.is_err() {
            return;
        }
    }
}

/// Dispatches one batch of changes, and returns whether there may be more. Returns `None` if the task must
/// end, because no watcher is left or the changes cannot be read.
fn dispatch_some(cluster: &Cluster, decode: Decode) -> Option<bool> {
    let mut inner = cluster.watchers.0.lock();
    let Inner { watchers, dispatched, .. } = &mut *inner;
    watchers.retain(|watcher| !watcher.sender.is_closed());

    if !watchers.is_empty()
        && let Some(position) = *dispatched
        && let Ok((changes, end)) = cluster.reader.changes().after(position, CHANGES_AT_ONCE)
        && let Ok(messages) = decode_changes(cluster, &changes, decode)
    {
        for (at, notification) in messages {
            // A watcher whose channel is full is dropped.
            watchers.retain(|watcher| {
                let is_wanted = at > watcher.seen_until && watcher.filter.wants(&notification);
                !is_wanted || watcher.sender.try_send((at, Arc::clone(&notification))).is_ok()
            });
        }
        *dispatched = Some(end);
        return Some(!changes.is_empty());
    }

    // Close all streams. Each watcher finds out by itself whether it can resume at this node.
    *dispatched = None;
    watchers.clear();
    None
}

/// Returns the ID of the event at a position. An event has the same ID at every node.
pub fn event_id(epoch: u64, at: Position) -> String {
    let at = Position { index: public_index(epoch, at.index), ..at };
    if at == Position::end_of(at.index) { at.index.to_string() } else { format!("{}.{}", at.index, at.write) }
}
