//! Decides who is served next: fair queueing by virtual time, in a tree. A flow is a caller or a group of
//! callers.
//!
//! Among siblings, the flow that will have received the least after its turn is served. A tie goes to the
//! newest flow, and a flow that has paused counts as new. So a client that asks now and then overtakes any
//! number of clients that never pause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// After a pause of this length, what a flow has received is forgotten.
pub const PAUSE: Duration = Duration::from_millis(200);

pub struct Waiter {
    /// The waiter's position in the order of arrivals at its queue.
    pub number: u64,
    pub cost: usize,
    pub granted: oneshot::Sender<()>,
}

#[derive(Default)]
pub struct Flow {
    /// The arrival number of the flow's first request.
    since: u64,
    /// How much the flow has received, on its parent's virtual clock.
    served: u64,
    /// The virtual time at which a child flow starts if it had nothing waiting. So an idle child saves up no credit.
    clock: u64,
    /// The cost that is granted and not yet released. Like the next two fields, this includes all flows
    /// below.
    pub held: usize,
    pub waiting: usize,
    pub waiting_cost: usize,
    idle_since: Option<Instant>,
    children: BTreeMap<u64, Flow>,
    /// The waiting requests. Only a flow without children has any.
    waiters: VecDeque<Waiter>,
}

impl Flow {
    /// Adds a waiter to the flow at `path` below this one, and creates that flow if necessary.
    pub fn push(&mut self, path: &[u64], waiter: Waiter, now: Instant) {
        self.waiting += 1;
        self.waiting_cost += waiter.cost;
        self.idle_since = None;

        let Some((key, below)) = path.split_first() else { return self.waiters.push_back(waiter) };

        // Forget the children that have paused, so that they count as new.
        self.children.retain(|_, child| child.idle_since.is_none_or(|since| now < since + PAUSE));
        let child =
            self.children.entry(*key).or_insert_with(|| Self { since: waiter.number, ..Self::default() });
        if child.waiting == 0 {
            child.served = child.served.max(self.clock);
        }
        child.push(below, waiter, now);
    }

    /// Removes and returns the next waiter among the children that hold less than `share`. Its cost counts as
    /// held from now on.
    pub fn grant(&mut self, share: usize) -> Option<Waiter> {
        let ready = self.children.values_mut().filter(|child| child.waiting > 0 && child.held < share);
        let finish = |child: &Self| child.served + (child.waiting_cost / child.waiting) as u64;
        let waiter = match ready.min_by_key(|child| (finish(child), Reverse(child.since))) {
            Some(child) => {
                self.clock = self.clock.max(child.served);
                child.grant(usize::MAX)?
            }
            None => self.waiters.pop_front()?,
        };

        self.waiting -= 1;
        self.waiting_cost -= waiter.cost;
        self.held += waiter.cost;
        self.served += waiter.cost as u64;
        Some(waiter)
    }

    /// Gives back `cost`, which was granted to the flow at `path`.
    pub fn release(&mut self, path: &[u64], cost: usize, now: Instant) {
        if let Some((key, below)) = path.split_first()
            && let Some(child) = self.children.get_mut(key)
        {
            child.release(below, cost, now);
        }
        self.held -= cost;
        self.note_if_idle(now);
    }

    /// Removes and returns the waiter with the arrival `number`, if it still waits at `path`.
    pub fn cancel(&mut self, path: &[u64], number: u64, now: Instant) -> Option<Waiter> {
        let waiter = match path.split_first() {
            Some((key, below)) => self.children.get_mut(key)?.cancel(below, number, now)?,
            None => {
                let place = self.waiters.binary_search_by_key(&number, |waiter| waiter.number).ok()?;
                self.waiters.remove(place)?
            }
        };
        Some(self.uncount(waiter, now))
    }

    /// Removes and returns the last waiter of the flow with the highest waiting cost.
    pub fn evict(&mut self, now: Instant) -> Option<Waiter> {
        let waiter =
            match self.children.values_mut().max_by_key(|child| (child.waiting_cost, Reverse(child.since))) {
                Some(child) => child.evict(now)?,
                None => self.waiters.pop_back()?,
            };
        Some(self.uncount(waiter, now))
    }

    pub fn waiting_at(&self, path: &[u64]) -> usize {
        path.iter().try_fold(self, |flow, key| flow.children.get(key)).map_or(0, |flow| flow.waiting)
    }

    /// Subtracts a waiter that was removed from this flow's counts, and passes it on.
    fn uncount(&mut self, waiter: Waiter, now: Instant) -> Waiter {
        self.waiting -= 1;
        self.waiting_cost -= waiter.cost;
        self.note_if_idle(now);
        waiter
    }

    fn note_if_idle(&mut self, now: Instant) {
        self.idle_since = (self.held == 0 && self.waiting == 0).then_some(now);
    }
}
