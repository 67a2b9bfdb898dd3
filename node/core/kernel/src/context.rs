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

/// A random UUID, in its usual text form.
pub fn new_uuid(ctx: &mut Context<'_>) -> String {
    let mut bytes = [0; 16];
    ctx.rng.fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}
