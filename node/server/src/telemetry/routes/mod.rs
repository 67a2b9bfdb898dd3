//! The requests for the log and the metrics.

pub(crate) mod gauges;
pub mod loggers;
pub mod metrics;
pub mod monitor;
pub(crate) mod table;
