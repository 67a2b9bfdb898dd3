//! The queue of one resource: its bounds in size and time, and who is refused at them.

use std::sync::Arc;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::flows::{Flow, Waiter};
use super::{Caller, HeavyCallers, Resource};
use crate::failure::Failure;
use crate::telemetry::metrics;

/// The most requests that may wait in one queue, whatever they cost.
const WAITING_MAX: usize = 4_096;
/// The longest that any request waits.
const PATIENCE: Duration = Duration::from_secs(30);
/// A caller is heavy while this many of its requests wait, and one of them has waited for a
/// [`CHECK_INTERVAL`].
const HEAVY_WAITING: usize = 64;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a heavy caller's request waits if others need the resource too.
const HEAVY_PATIENCE: Duration = Duration::from_secs(5);
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);

/// A queue's limits, in the units of its resource. The request that reaches `share` or `capacity` may exceed
/// it.
pub struct Limits {
    /// The most that one caller may hold, and the most that one request counts for.
    pub share: usize,
    pub capacity: usize,
    pub waiting: usize,
}

pub struct Queue {
    resource: Resource,
    limits: Limits,
    heavy: Arc<HeavyCallers>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    flows: Flow,
    arrivals: u64,
    /// The caller that arrived last, and the arrival number since which no other caller has arrived.
    last_caller: u64,
    alone_since: u64,
}

impl Queue {
    pub fn new(resource: Resource, limits: Limits, heavy: Arc<HeavyCallers>) -> Arc<Self> {
        Arc::new(Self { resource, limits, heavy, state: Mutex::default() })
    }

    /// Queues a request of `caller`. The turn that is returned may be granted already.
    pub fn enter(self: &Arc<Self>, caller: &Arc<Caller>, cost: usize) -> Turn {
        let caller = if planted::is(Bug::CallersShareOneQueue) { Caller::node() } else { Arc::clone(caller) };
        let cost = cost.clamp(1, self.limits.share);
        let now = Instant::now();
        let (granted, mut grant) = oneshot::channel();

        let mut state = self.state.lock();
        state.arrivals += 1;
        let number = state.arrivals;
        if state.last_caller != caller.key {
            state.last_caller = caller.key;
            state.alone_since = number;
        }

        let flows = &mut state.flows;
        flows.push(&caller.path, Waiter { number, cost, granted }, now);
        self.grant(flows);
        let is_granted = grant.try_recv().is_ok();

        // If the queue is over its limits, evict waiters of the flows that ask for most.
        let is_full = |flows: &Flow| flows.waiting > WAITING_MAX || flows.waiting_cost > self.limits.waiting;
        while is_full(flows) && !planted::is(Bug::QueueUnbounded) {
            if flows.evict(now).is_none() {
                break;
            }
        }

        Turn { queue: Arc::clone(self), caller, number, cost, grant, is_granted }
    }

    /// Grants turns to waiters while the resource has capacity left.
    fn grant(&self, flows: &mut Flow) {
        while flows.held < self.limits.capacity
            && let Some(waiter) = flows.grant(self.limits.share)
        {
            // The receiver still exists, because a turn leaves the queue before it drops its receiver.
            let _received = waiter.granted.send(());
        }
    }

    pub fn waiting(&self) -> usize {
        self.state.lock().flows.waiting
    }
}

/// A place in a queue and, once granted, a share of the resource. Dropping the turn gives up either.
pub struct Turn {
    queue: Arc<Queue>,
    caller: Arc<Caller>,
    number: u64,
    cost: usize,
    /// Closed if the request was pushed out of a full queue.
    grant: oneshot::Receiver<()>,
    is_granted: bool,
}

impl Turn {
    /// Whether there is no need to wait.
    pub fn is_granted(&self) -> bool {
        self.is_granted
    }

    /// Whether another caller waits for the same resource.
    pub fn is_contended(&self) -> bool {
        let flows = &self.queue.state.lock().flows;
        flows.waiting > flows.waiting_at(&self.caller.path)
    }

    /// Waits until the turn is granted.
    ///
    /// # Errors
    /// [`Failure::Throttled`] if this caller asks for too much, and [`Failure::Overloaded`] if all callers
    /// together do.
    pub async fn wait(mut self) -> Result<Self, Failure> {
        let began = Instant::now();
        let mut is_noted = false;
        while !self.is_granted {
            let is_refused = match timeout(CHECK_INTERVAL, &mut self.grant).await {
                Ok(Ok(())) => {
                    self.is_granted = true;
                    break;
                }
                Ok(Err(_evicted)) => true,
                Err(_) => match self.patience_if_heavy(began.elapsed()) {
                    Some(patience) => began.elapsed() >= patience,
                    None if began.elapsed() < PATIENCE => continue,
                    None => return Err(self.overload_failure()),
                },
            };

            // Only heavy callers and evicted requests get here.
            let Queue { resource, heavy, .. } = &*self.queue;
            if !is_noted {
                is_noted = true;
                heavy.note(*resource, &self.caller);
            }
            if is_refused {
                metrics::throttled(resource.name());
                return Err(Failure::Throttled { requests: resource.requests() });
            }
        }
        Ok(self)
    }

    /// Returns how long this request may wait if its caller is heavy, or `None` if the caller is not.
    fn patience_if_heavy(&self, waited: Duration) -> Option<Duration> {
        let state = self.queue.state.lock();
        let path = &self.caller.path;

        // Many login names at one address may be many people. So count only this name's requests at first,
        // and those of the whole address once `PATIENCE` has passed.
        let blamed = if waited < PATIENCE { path } else { &path[..path.len().min(2)] };
        if state.flows.waiting_at(blamed) < HEAVY_WAITING {
            return None;
        }

        let is_alone = state.alone_since <= self.number;
        Some(if is_alone { PATIENCE } else { HEAVY_PATIENCE })
    }

    fn overload_failure(&self) -> Failure {
        let requests = self.queue.resource.requests();
        Failure::Overloaded(format!(
            "too many {requests} are waiting: try again in a moment, or use another node"
        ))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let flows = &mut self.queue.state.lock().flows;
        if self.is_granted || self.grant.try_recv().is_ok() {
            flows.release(&self.caller.path, self.cost, Instant::now());
            self.queue.grant(flows);
        } else if !planted::is(Bug::GoneClientsQueued) {
            flows.cancel(&self.caller.path, self.number, Instant::now());
        }
    }
}

/// Delays the refusal of a throttled request. Otherwise a client that ignores `Retry-After` would keep the
/// node busy with refusals.
pub async fn pause_if_throttled(failure: &Failure) {
    if matches!(failure, Failure::Throttled { .. }) {
        Box::pin(tokio::time::sleep(REFUSAL_PAUSE)).await;
    }
}
