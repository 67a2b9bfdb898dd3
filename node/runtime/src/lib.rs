//! What the server and its drivers need of Tokio and the operating system. It knows nothing of secrets or clusters.

pub mod blocking;
pub mod clock;
pub mod dns;
pub mod per_cpu;
pub mod yielding;
