//! The inputs of every decision: state, keys, time and randomness.

use crate::crypto::Barrier;
use crate::view::View;

/// Everything that a decision may depend on besides the request.
pub struct Context<'a> {
    pub view: &'a dyn View,
    pub barrier: &'a Barrier,
    /// The cluster's time, Unix milliseconds.
    pub now_ms: u64,
    /// The time by most members' wall clocks, in Unix milliseconds. Use it for things that other systems have
    /// dated, such as their codes, tokens and certificates. The cluster's time may be ahead of it, because
    /// the cluster's time never runs backwards.
    pub agreed_ms: u64,
    pub rng: &'a mut dyn rand::CryptoRng,
}

impl Context<'_> {
    /// Whether a credential's record has expired, counting a pending clock jump as real. Use this to refuse a
    /// credential, but never to delete one, because the jump may be an error.
    pub fn is_overdue(&self, revision: u64, expires_at_ms: u64) -> bool {
        expires_at_ms != 0 && expires_at_ms <= self.view.clock_jump().time_for_record(revision, self.now_ms)
    }

    /// Returns `agreed_ms`, or the cluster's time while a clock jump is pending, because the jump may be an
    /// error. Use this to decide that a certificate no longer needs its record or a revocation.
    pub fn confirmed_ms(&self) -> u64 {
        if self.view.clock_jump().is_pending() { self.now_ms } else { self.agreed_ms }
    }
}

/// Returns a random UUID in its usual text form.
pub fn new_uuid(ctx: &mut Context<'_>) -> String {
    let mut bytes = [0; 16];
    ctx.rng.fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}
