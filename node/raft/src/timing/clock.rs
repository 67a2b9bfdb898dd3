//! The cluster's time: leaders stamp it into entries, and readers compare expiries with it.
//!
//! Every node keeps the greatest time that it has received from a leader, and advances it by a clock that no
//! operator sets and that also counts while the machine is suspended. So a new leader continues from the old
//! leader's time, whatever its own wall clock says. Time never runs backwards here.
//!
//! The right time is the one that the wall clocks of most members agree on ([`Agreement`]). Time that is behind it is set; time
//! that is ahead of it runs slower until it is not. Until a node knows of an agreement it goes by the earliest clock it has heard
//! of: an error of that kind mends itself, while time that was pushed ahead expires records too early. Timestamps of others, such
//! as those in the tokens of an identity provider, are judged by the agreed time itself ([`ClusterClock::agreed_ms`]).
//!
//! All clocks may be wrong together. So a jump of hours is ignored for some minutes, and one beyond the [`JumpLimit`] is followed
//! only by [`ClusterClock::accept_jump`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_runtime::clock::wall_clock_ms;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use crate::timing::agreement::{Agreement, agreement};

/// Unix milliseconds of the wall clock; given from outside, so that tests choose it.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The time since some moment, on a clock that is never set.
pub type SteadyClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// How far the cluster's time may be from the agreed one: nothing is done about less.
pub const SLACK_MS: u64 = 1_000;
/// Time that is ahead runs at this many hundredths of its speed. An hour then lasts 75 minutes at most.
const SLOWED: u64 = 80;
/// How long clocks must have agreed before time is set forward by them: expired records stay expired. A clock that is not
/// compared with others may have been set by mistake.
const STEADY_TOGETHER: Duration = Duration::from_secs(10);
const STEADY_ALONE: Duration = Duration::from_secs(300);
/// A larger jump of running clocks is ignored for [`STEADY_ALONE`], however many agree.
const SUDDEN_MS: u64 = 30 * 60 * 1_000;
/// For how long a member's clock counts after it was heard.
const HEARD_AGE_MAX: Duration = Duration::from_secs(60);

/// The system's wall clock.
pub fn system_clock() -> WallClock {
    Arc::new(wall_clock_ms)
}

/// The system's clock that goes on while the machine is suspended; the runtime's does not.
pub fn boot_clock() -> SteadyClock {
    Arc::new(|| {
        let time = clock_gettime(ClockId::Boottime);
        let (seconds, nanoseconds) = (u64::try_from(time.tv_sec), u32::try_from(time.tv_nsec));
        Duration::new(seconds.unwrap_or_default(), nanoseconds.unwrap_or_default())
    })
}

/// The runtime's own, which a simulation may run.
pub fn runtime_clock() -> SteadyClock {
    let began = Instant::now();
    Arc::new(move || began.elapsed())
}

/// How far the cluster's time follows the clocks by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JumpLimit {
    pub max_ms: u64,
    /// Also from the state's time to that of a cold start.
    pub applies_at_start: bool,
}

/// A node's idea of the cluster's time.
pub struct ClusterClock {
    wall: WallClock,
    steady: SteadyClock,
    state: Mutex<State>,
    /// Spares requests the lock: the last comparison found no jump beyond the limit.
    is_within_limit: AtomicBool,
}

#[derive(Default)]
struct State {
    anchor: Anchor,
    agreed: Option<Agreed>,
    limit: Option<JumpLimit>,
    /// When the clocks were last no more than [`SUDDEN_MS`] ahead.
    near_at: Option<Duration>,
    /// The time of the clocks, while it is ignored.
    ignored: Option<Moment>,
    /// The wall clocks of other members, as they were heard.
    heard: BTreeMap<u64, Moment>,
}

#[derive(Clone, Copy, Default)]
struct Anchor {
    from: Moment,
    /// Whether the time came from a leader of this run, and not from this node's wall clock or disk.
    led: bool,
    /// It was ahead of the agreed time.
    slowed: bool,
}

/// A time that is known of a moment, Unix milliseconds.
#[derive(Clone, Copy, Default)]
struct Moment {
    time_ms: u64,
    at: Duration,
}

struct Agreed {
    from: Moment,
    /// Since when clocks have agreed on it.
    since: Duration,
}

/// How far this node and its cluster are from the time that most members' clocks agree on, in milliseconds: above 0 is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offsets {
    pub wall_ms: i64,
    pub cluster_ms: i64,
}

impl ClusterClock {
    pub fn new(wall: WallClock, steady: SteadyClock) -> Self {
        Self { wall, steady, state: Mutex::default(), is_within_limit: AtomicBool::new(false) }
    }

    #[must_use]
    pub fn with_limit(mut self, limit: Option<JumpLimit>) -> Self {
        self.state.get_mut().limit = limit;
        self
    }

    /// This node's wall clock.
    pub fn wall_ms(&self) -> u64 {
        (self.wall)()
    }

    /// Takes note of the time that the leader says it is now. Unix milliseconds.
    ///
    /// Not for the times of replicated entries: those may be hours old when a node catches up.
    pub fn observe(&self, time_ms: u64) {
        let mut state = self.state.lock();
        let now = (self.steady)();
        if time_ms > state.time_ms(now) {
            state.anchor.from = Moment { time_ms, at: now };
        }
        state.anchor.led = true;
        if let Some(from) = state.ignored.take_if(|clocks| clocks.time_at(now) <= time_ms + SUDDEN_MS) {
            state.agreed = Some(Agreed { from, since: now });
        }
    }

    /// Records another member's wall clock, from an answer that has just arrived. 0: it reported none.
    ///
    /// Nothing is added for the way back. The request may have taken nearly all of a slow round trip, and only a time that is
    /// too early mends itself.
    pub fn hear(&self, node_id: u64, wall_ms: u64) {
        if wall_ms > 0 {
            self.state.lock().heard.insert(node_id, Moment { time_ms: wall_ms, at: (self.steady)() });
        }
    }

    /// Compares the clocks of these members, of which this node is `own`, and goes by the time that most of them agree on.
    /// `None`: they do not, or too few are known.
    pub fn compare(&self, own: u64, members: &[u64]) -> Option<Offsets> {
        let mut state = self.state.lock();
        let now = (self.steady)();
        let wall_ms = (self.wall)();
        state.heard.retain(|node_id, heard| {
            members.contains(node_id) && now.saturating_sub(heard.at) < HEARD_AGE_MAX
        });
        let others = state.heard.iter().filter(|(node_id, _)| **node_id != own);
        let own_ms = members.contains(&own).then_some(wall_ms);
        let clocks = others.map(|(_, heard)| heard.time_at(now)).chain(own_ms).collect();
        let Agreement { time_ms, clocks } = agreement(clocks, members.len())?;
        state.agree(time_ms, clocks > 1, now);
        let is_within_limit = state.anchor.led && !state.exceeds_limit(state.time_ms(now), time_ms);
        self.is_within_limit.store(is_within_limit, Ordering::Relaxed);
        let ahead = |time_ms: u64, of_ms: u64| time_ms.cast_signed().wrapping_sub(of_ms.cast_signed());
        // A node that has not heard from a leader yet does not know the cluster's time.
        let cluster_ms = if state.anchor.led { ahead(state.time_ms(now), time_ms) } else { 0 };
        Some(Offsets { wall_ms: ahead(wall_ms, time_ms), cluster_ms })
    }

    /// The cluster's time, in Unix milliseconds, if this node has it from a leader of its run.
    pub fn led_ms(&self) -> Option<u64> {
        let state = self.state.lock();
        state.anchor.led.then(|| state.time_ms((self.steady)()))
    }

    /// The time that most members' wall clocks agree on, Unix milliseconds: for timestamps of others. `cluster_ms`, the cluster's
    /// time, if no agreement is known.
    pub fn agreed_ms(&self, cluster_ms: u64) -> u64 {
        let state = self.state.lock();
        let now = (self.steady)();
        if let Some(agreed) = &state.agreed {
            return agreed.from.time_at(now);
        }
        let earliest_ms = state.guess(now, (self.wall)());
        if state.exceeds_limit(cluster_ms, earliest_ms) { earliest_ms } else { cluster_ms }
    }

    /// How far the agreed time is ahead of the cluster's, if that is beyond the limit.
    pub fn excessive_jump_ms(&self, state_ms: u64) -> Option<u64> {
        if self.is_within_limit.load(Ordering::Relaxed) {
            return None;
        }
        let cluster_ms = self.now_ms(state_ms);
        let agreed_ms = self.agreed_ms(cluster_ms);
        self.state.lock().exceeds_limit(cluster_ms, agreed_ms).then(|| agreed_ms - cluster_ms)
    }

    /// How far the clocks are ahead, if that is beyond the limit, or still ignored.
    pub fn unaccepted_jump_ms(&self, state_ms: u64) -> Option<u64> {
        let ignored = self.state.lock().ignored;
        let ahead_ms =
            ignored.map(|clocks| clocks.time_at((self.steady)()).saturating_sub(self.now_ms(state_ms)));
        ahead_ms.filter(|ahead_ms| *ahead_ms > SUDDEN_MS).or_else(|| self.excessive_jump_ms(state_ms))
    }

    /// At the leader: sets the cluster's time forward to the clocks, if they have jumped. Returns by how much.
    pub fn accept_jump(&self, state_ms: u64) -> u64 {
        let cluster_ms = self.now_ms(state_ms);
        let Some(ahead_ms) = self.unaccepted_jump_ms(state_ms) else { return 0 };
        // The clocks may have been set right since they were last compared.
        let time_ms = (cluster_ms + ahead_ms).min(self.wall_ms());
        self.observe(time_ms);
        time_ms.saturating_sub(cluster_ms)
    }

    /// The cluster's time as far as this node knows, in Unix milliseconds; its state stands at `state_ms`.
    pub fn now_ms(&self, state_ms: u64) -> u64 {
        self.read(&self.state.lock(), state_ms, (self.steady)())
    }

    /// The cluster's time, decided by a proven leader whose state stands at `state_ms`. Unix milliseconds.
    ///
    /// From the first call on the time only runs on: the wall clock may be set while this node leads.
    pub fn lead_ms(&self, state_ms: u64) -> u64 {
        let mut state = self.state.lock();
        let now = (self.steady)();
        let time_ms = self.read(&state, state_ms, now);
        // Moving the anchor drops the fraction of a millisecond: done at each call, the time would stand still.
        if time_ms > state.time_ms(now) {
            state.anchor.from = Moment { time_ms, at: now };
        }
        state.anchor.led = true;
        time_ms
    }

    fn read(&self, state: &State, state_ms: u64, now: Duration) -> u64 {
        let time_ms = state.time_ms(now).max(state_ms);
        if state.anchor.led {
            return time_ms;
        }
        let guess_ms = state.guess(now, (self.wall)());
        let is_limited = state.limit.is_some_and(|limit| limit.applies_at_start);
        if is_limited && state.exceeds_limit(time_ms, guess_ms) { time_ms } else { time_ms.max(guess_ms) }
    }
}

impl State {
    fn time_ms(&self, now: Duration) -> u64 {
        let Anchor { from, slowed, .. } = self.anchor;
        let at_speed = from.time_at(now);
        match &self.agreed {
            Some(agreed) if slowed => {
                let slowed_ms = from.time_ms + (at_speed - from.time_ms) * SLOWED / 100;
                slowed_ms.max(agreed.from.time_at(now)).min(at_speed)
            }
            _ => at_speed,
        }
    }

    /// The time before any leader was heard: the one that most members agree on, or else the earliest clock.
    fn guess(&self, now: Duration, wall_ms: u64) -> u64 {
        let earliest = self.heard.values().map(|heard| heard.time_at(now)).chain([wall_ms]).min();
        self.agreed.as_ref().map(|agreed| agreed.from.time_at(now)).or(earliest).unwrap_or(wall_ms)
    }

    fn exceeds_limit(&self, cluster_ms: u64, clocks_ms: u64) -> bool {
        self.limit.is_some_and(|limit| clocks_ms.saturating_sub(cluster_ms) > limit.max_ms)
    }

    fn agree(&mut self, agreed_ms: u64, together: bool, now: Duration) {
        let time_ms = self.time_ms(now);
        let ignored_since = self.ignored.take().and(self.near_at);
        if self.anchor.led && agreed_ms <= time_ms + SUDDEN_MS {
            self.near_at = Some(now);
        } else if self.limit.is_some() && self.near_at.is_some_and(|at| now.saturating_sub(at) < STEADY_ALONE)
        {
            self.ignored = Some(Moment { time_ms: agreed_ms, at: now });
            return;
        }
        let same = |agreed: &&Agreed| agreed.from.time_at(now).abs_diff(agreed_ms) <= SLACK_MS;
        let since =
            self.agreed.as_ref().filter(same).map(|agreed| agreed.since).or(ignored_since).unwrap_or(now);
        self.agreed = Some(Agreed { from: Moment { time_ms: agreed_ms, at: now }, since });
        if !self.anchor.led {
            return;
        }
        let needed = if together { STEADY_TOGETHER } else { STEADY_ALONE };
        if time_ms > agreed_ms + if self.anchor.slowed { 0 } else { SLACK_MS } {
            self.anchor = Anchor { from: Moment { time_ms, at: now }, led: true, slowed: true };
        } else if self.anchor.slowed {
            self.anchor = Anchor { from: Moment { time_ms, at: now }, led: true, slowed: false };
        } else if time_ms + SLACK_MS < agreed_ms
            && now.saturating_sub(since) >= needed
            && !self.exceeds_limit(time_ms, agreed_ms)
        {
            self.anchor.from = Moment { time_ms: agreed_ms, at: now };
        }
    }
}

impl Moment {
    fn time_at(&self, now: Duration) -> u64 {
        let elapsed = u64::try_from(now.saturating_sub(self.at).as_millis()).unwrap_or(u64::MAX);
        self.time_ms.saturating_add(elapsed)
    }
}

#[cfg(test)]
mod tests;
