//! The cluster's time: leaders stamp it into entries, and readers compare expiries with it.
//!
//! Every node keeps the greatest time that it has received from a leader, and advances it by a clock that no
//! operator sets and that also counts while the machine is suspended. So a new leader continues from the old
//! leader's time, whatever its own wall clock says. Time never runs backwards here.
//!
//! The right time is the time that the wall clocks of most members agree on ([`Agreement`]). If the cluster's
//! time is behind, it is set forward. If it is ahead, it runs slower until it is right. Until a node knows of
//! an agreement, it goes by the earliest clock that it has heard of: a time that is too early corrects itself,
//! while a time that is too late expires records too early. Timestamps of other systems, such as those in the
//! tokens of an identity provider, are judged by the agreed time itself ([`ClusterClock::agreed_ms`]).
//!
//! All clocks may be wrong together. So if there is a [`JumpLimit`], a sudden jump of more than half an hour is
//! ignored for some minutes. A jump beyond the limit takes effect only when [`ClusterClock::accept_jump`] is
//! called.
//!
//! The advancing clock is `CLOCK_BOOTTIME`, and each node compares the voters' wall clocks every five
//! seconds. The agreed time also judges TOTP codes, certificates, OCSP answers, and the dates of requests
//! that are signed for AWS. After all nodes have stopped, a new leader asks its voters for their wall clocks.
//! It uses its own if none reports one.
//!
//! No node may decide at an earlier time than a write that it must see, or a deleted secret could be read for
//! a moment. Three rules ensure that:
//!
//! - A node that has restarted plans nothing until it knows the cluster's time.
//! - A node sends its time with each proposal, and the leader commits nothing at an earlier time than it was
//!   planned at.
//! - A reader takes the later of the time that came with its read index and the time of the newest entry that
//!   it has applied. A new leader may give out a read index before it has applied the end of its log.
//!
//! While a jump beyond the limit waits, tokens, secret IDs, invitations, join tokens and temporary access that have
//! expired by the clocks are refused. They work again if the clocks are set back. The trash, leases, rotations, the
//! OIDC provider's access tokens, `delete_version_after` and the dates in responses go by the cluster's time.
//! Certificates and identity tokens are dated by the clocks, and issuers are not renewed. New tokens and leases lose
//! the size of the jump when it is accepted. A node that is over ten days ahead cannot join.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_runtime::clock::wall_clock_ms;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use crate::timing::agreement::{Agreement, agreement};

/// Returns the wall clock in Unix milliseconds. It is injected, so that tests can choose the time.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The time since some moment, on a clock that is never set.
pub type SteadyClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// How far the cluster's time may differ from the agreed time without being corrected.
pub const SLACK_MS: u64 = 1_000;
/// The speed of the cluster's time while it is ahead, in percent. An hour then lasts 75 minutes at most.
const SLOWED: u64 = 80;
/// How long several clocks must have agreed before the time is set forward to them. A mistake could not be
/// undone, because expired records stay expired.
const STEADY_TOGETHER: Duration = Duration::from_secs(10);
/// How long a single clock must have been steady before the time is set forward to it. A clock that is not
/// compared with others may have been set by mistake.
const STEADY_ALONE: Duration = Duration::from_secs(300);
/// If the clocks of running nodes jump ahead by more than this, the jump is ignored for [`STEADY_ALONE`],
/// however many clocks agree. This applies only if there is a [`JumpLimit`].
const SUDDEN_MS: u64 = 30 * 60 * 1_000;
/// For how long a member's clock counts after it was heard.
const HEARD_AGE_MAX: Duration = Duration::from_secs(60);

/// The system's wall clock.
pub fn system_clock() -> WallClock {
    Arc::new(wall_clock_ms)
}

/// Returns the system's boot clock. Unlike the runtime's clock, it goes on while the host is suspended.
pub fn boot_clock() -> SteadyClock {
    Arc::new(|| {
        let time = clock_gettime(ClockId::Boottime);
        let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
        let nanoseconds = u32::try_from(time.tv_nsec).unwrap_or_default();
        Duration::new(seconds, nanoseconds)
    })
}

/// Returns the runtime's own clock, which a simulation can control.
pub fn runtime_clock() -> SteadyClock {
    let began = Instant::now();
    Arc::new(move || began.elapsed())
}

/// The largest jump of the clocks that the cluster's time follows by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JumpLimit {
    pub max_ms: u64,
    /// Whether the limit also applies at a cold start, to the gap between the state's time and the clocks.
    pub applies_at_start: bool,
}

/// A node's idea of the cluster's time.
pub struct ClusterClock {
    wall: WallClock,
    steady: SteadyClock,
    state: Mutex<State>,
    /// Whether the last comparison found no jump beyond the limit. Requests read this instead of taking the
    /// lock.
    is_within_limit: AtomicBool,
}

#[derive(Default)]
struct State {
    anchor: Anchor,
    agreed: Option<Agreed>,
    limit: Option<JumpLimit>,
    /// The steady clock's reading when the wall clocks were last at most [`SUDDEN_MS`] ahead of the cluster's
    /// time.
    near_at: Option<Duration>,
    /// The time that the clocks agree on, while their sudden jump is ignored.
    ignored: Option<Moment>,
    /// The wall clocks of other members, as they were heard.
    heard: BTreeMap<u64, Moment>,
}

/// The point from which the cluster's time runs on.
#[derive(Clone, Copy, Default)]
struct Anchor {
    from: Moment,
    /// Whether a leader has given or decided the time since this node started. If not, the time rests only on
    /// wall clocks and on this node's disk.
    led: bool,
    /// Whether the time runs slower, because it was ahead of the agreed time.
    slowed: bool,
}

/// A time in Unix milliseconds, and the steady clock's reading at that time.
#[derive(Clone, Copy, Default)]
struct Moment {
    time_ms: u64,
    at: Duration,
}

/// The time that most members' wall clocks agree on.
struct Agreed {
    from: Moment,
    /// The steady clock's reading when the clocks began to agree on this time.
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

    /// Records the cluster's current time as a leader reports it, in Unix milliseconds.
    ///
    /// Do not pass the times of replicated entries, which may be hours old when a node catches up.
    pub fn observe(&self, time_ms: u64) {
        let mut state = self.state.lock();
        let now = (self.steady)();
        if time_ms > state.time_ms(now) {
            state.anchor.from = Moment { time_ms, at: now };
        }
        state.anchor.led = true;

        // If the leader's time is now close to the wall clocks whose jump was being ignored, accept those
        // clocks as the agreed time.
        if let Some(from) = state.ignored.take_if(|clocks| clocks.time_at(now) <= time_ms + SUDDEN_MS) {
            state.agreed = Some(Agreed { from, since: now });
        }
    }

    /// Records another member's wall clock from an answer that has just arrived. 0 means that the member
    /// reported no clock.
    ///
    /// Nothing is added for the time that the answer was under way, because that time is unknown. A guess could
    /// be too long, and only a time that is too early corrects itself.
    pub fn hear(&self, node_id: u64, wall_ms: u64) {
        if wall_ms > 0 {
            self.state.lock().heard.insert(node_id, Moment { time_ms: wall_ms, at: (self.steady)() });
        }
    }

    /// Compares the wall clocks of `members`, and steers the cluster's time towards the time that most of
    /// them agree on. `own` is this node's id. Returns `None` if the clocks do not agree, or too few are
    /// known.
    pub fn compare(&self, own: u64, members: &[u64]) -> Option<Offsets> {
        let mut state = self.state.lock();
        let now = (self.steady)();
        let wall_ms = (self.wall)();

        state.heard.retain(|node_id, heard| {
            members.contains(node_id) && now.saturating_sub(heard.at) < HEARD_AGE_MAX
        });

        // This node's own clock counts only if the node is among the members.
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

    /// Returns the cluster's time in Unix milliseconds, if this node has had it from a leader since it
    /// started.
    pub fn led_ms(&self) -> Option<u64> {
        let state = self.state.lock();
        state.anchor.led.then(|| state.time_ms((self.steady)()))
    }

    /// Returns the time that most members' wall clocks agree on, in Unix milliseconds, for checking
    /// timestamps that other systems have set.
    ///
    /// If no agreement is known, returns the cluster's time `cluster_ms`. But if even the earliest known wall
    /// clock is ahead of `cluster_ms` by more than the jump limit, returns that clock's time.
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
        let is_excessive = self.state.lock().exceeds_limit(cluster_ms, agreed_ms);
        if is_excessive { Some(agreed_ms - cluster_ms) } else { None }
    }

    /// Returns how far the clocks are ahead of the cluster's time, if their jump is beyond the limit or is
    /// still ignored.
    pub fn unaccepted_jump_ms(&self, state_ms: u64) -> Option<u64> {
        let ignored = self.state.lock().ignored;
        if let Some(clocks) = ignored {
            let ahead_ms = clocks.time_at((self.steady)()).saturating_sub(self.now_ms(state_ms));
            if ahead_ms > SUDDEN_MS {
                return Some(ahead_ms);
            }
        }
        self.excessive_jump_ms(state_ms)
    }

    /// Sets the cluster's time forward to the clocks if they have jumped, and returns by how much. Call this
    /// at the leader.
    pub fn accept_jump(&self, state_ms: u64) -> u64 {
        let cluster_ms = self.now_ms(state_ms);
        let Some(ahead_ms) = self.unaccepted_jump_ms(state_ms) else { return 0 };
        // Go no further than this node's wall clock, because the clocks may have been corrected since they
        // were last compared.
        let time_ms = (cluster_ms + ahead_ms).min(self.wall_ms());
        self.observe(time_ms);
        time_ms.saturating_sub(cluster_ms)
    }

    /// Returns the cluster's time as far as this node knows, in Unix milliseconds. `state_ms` is the time of
    /// the node's applied state.
    pub fn now_ms(&self, state_ms: u64) -> u64 {
        self.read(&self.state.lock(), state_ms, (self.steady)())
    }

    /// Decides the cluster's time as a proven leader, and returns it in Unix milliseconds. `state_ms` is the
    /// time of the leader's applied state.
    ///
    /// From the first call on, the time advances by the steady clock, because the wall clock may be set while
    /// this node leads.
    pub fn lead_ms(&self, state_ms: u64) -> u64 {
        let mut state = self.state.lock();
        let now = (self.steady)();
        let time_ms = self.read(&state, state_ms, now);
        // The anchor moves only if the time has jumped. Each move drops the fraction of a millisecond, so
        // with a move at each call the time would stand still.
        if time_ms > state.time_ms(now) {
            state.anchor.from = Moment { time_ms, at: now };
        }
        state.anchor.led = true;
        time_ms
    }

    /// Returns the cluster's time at the steady time `now`, which is never before `state_ms`.
    fn read(&self, state: &State, state_ms: u64, now: Duration) -> u64 {
        let time_ms = state.time_ms(now).max(state_ms);
        if state.anchor.led {
            return time_ms;
        }

        // No leader has given the time yet, so only the wall clocks know how long the node was stopped.
        let guess_ms = state.guess(now, (self.wall)());
        let is_limited = state.limit.is_some_and(|limit| limit.applies_at_start);
        if is_limited && state.exceeds_limit(time_ms, guess_ms) { time_ms } else { time_ms.max(guess_ms) }
    }
}

impl State {
    /// Returns the cluster's time at the steady time `now`. While the time runs slower, it is never slowed to
    /// below the agreed time.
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

    /// Guesses the time before any leader was heard: the time that most members agree on, or else the
    /// earliest clock.
    fn guess(&self, now: Duration, wall_ms: u64) -> u64 {
        if let Some(agreed) = &self.agreed {
            return agreed.from.time_at(now);
        }
        self.heard.values().map(|heard| heard.time_at(now)).fold(wall_ms, u64::min)
    }

    /// Whether clocks that show `clocks_ms` are ahead of the cluster's time by more than the jump limit.
    fn exceeds_limit(&self, cluster_ms: u64, clocks_ms: u64) -> bool {
        self.limit.is_some_and(|limit| clocks_ms.saturating_sub(cluster_ms) > limit.max_ms)
    }

    /// Records the agreed time, and corrects the cluster's time by it. `together` says whether more than one
    /// clock has agreed.
    fn agree(&mut self, agreed_ms: u64, together: bool, now: Duration) {
        let time_ms = self.time_ms(now);

        // If there is a jump limit, a sudden jump is ignored for `STEADY_ALONE`. That time counts from when the
        // wall clocks were last close to the cluster's time.
        let was_ignored = self.ignored.take().is_some();
        let ignored_since = if was_ignored { self.near_at } else { None };
        let was_near_lately = self.near_at.is_some_and(|at| now.saturating_sub(at) < STEADY_ALONE);
        if self.anchor.led && agreed_ms <= time_ms + SUDDEN_MS {
            self.near_at = Some(now);
        } else if self.limit.is_some() && was_near_lately {
            self.ignored = Some(Moment { time_ms: agreed_ms, at: now });
            return;
        }

        // `since` stays the same for as long as the agreed time runs on without a jump.
        let since = match &self.agreed {
            Some(agreed) if agreed.from.time_at(now).abs_diff(agreed_ms) <= SLACK_MS => agreed.since,
            _ => ignored_since.unwrap_or(now),
        };
        self.agreed = Some(Agreed { from: Moment { time_ms: agreed_ms, at: now }, since });
        if !self.anchor.led {
            return;
        }

        // Slow the time down while it is ahead. If it is behind, set it forward once the agreement is old
        // enough.
        let tolerated_lead_ms = if self.anchor.slowed { 0 } else { SLACK_MS };
        let is_ahead = time_ms > agreed_ms + tolerated_lead_ms;
        let is_behind = time_ms + SLACK_MS < agreed_ms;
        let needed_age = if together { STEADY_TOGETHER } else { STEADY_ALONE };
        let is_old_enough = now.saturating_sub(since) >= needed_age;
        if is_ahead {
            self.anchor = Anchor { from: Moment { time_ms, at: now }, led: true, slowed: true };
        } else if self.anchor.slowed {
            self.anchor = Anchor { from: Moment { time_ms, at: now }, led: true, slowed: false };
        } else if is_behind && is_old_enough && !self.exceeds_limit(time_ms, agreed_ms) {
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
