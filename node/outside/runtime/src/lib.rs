//! What the server, its drivers and the agent need of Tokio and the operating system. It knows nothing of secrets or clusters.

pub mod blocking;
pub mod clock;
pub mod dns;
#[cfg(target_os = "linux")]
pub mod per_cpu;
pub mod sockaddr;
#[cfg(target_os = "linux")]
pub mod yielding;
