//! What a node reports about its own work: its log, its metrics, and which periodic jobs keep failing.

pub mod jobs;
pub mod logging;
pub mod metrics;
pub mod routes;
pub(crate) mod task;
