//! The inputs of every decision: state, keys, time and randomness.

use crate::crypto::Barrier;
use crate::view::View;

/// Everything that a decision may depend on besides the request.
pub struct Context<'a> {
    pub view: &'a dyn View,
    pub barrier: &'a Barrier,
    /// The cluster's time, Unix milliseconds.
    pub now_ms: u64,
    /// The time by most members' wall clocks, Unix milliseconds: for things that others have dated,
    /// such as codes, tokens and certificates of theirs. The cluster's own time may be ahead of it,
    /// since it never runs backwards.
    pub agreed_ms: u64,
    pub rng: &'a mut dyn rand::CryptoRng,
}

impl Context<'_> {
    /// Whether a credential's record has expired, also by clocks that have jumped. For its use, never for its deletion.
    pub fn is_overdue(&self, revision: u64, expires_at_ms: u64) -> bool {
        expires_at_ms != 0 && expires_at_ms <= self.view.clock_jump().time_for_record(revision, self.now_ms)
    }

    /// `agreed_ms` without a jump that may be an error: for deciding that a certificate needs no record or revocation any more.
    pub fn confirmed_ms(&self) -> u64 {
        if self.view.clock_jump().is_pending() { self.now_ms } else { self.agreed_ms }
    }
}

/// A random UUID, in its usual text form.
pub fn new_uuid(ctx: &mut Context<'_>) -> String {
    let mut bytes = [0; 16];
    ctx.rng.fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}
