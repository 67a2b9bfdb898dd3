//! The levels that `sys/loggers` sets for the parts of a running node.
//!
//! These levels affect only Conclave's own events, because below warnings, libraries log what they send and
//! receive.

use std::sync::{Arc, LazyLock, OnceLock};

use arc_swap::ArcSwap;
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// Each logger's name, which is Vault's where Vault has one, and the prefixes of its events' targets. The
/// first match wins.
const LOGGERS: [(&str, &[&str]); 7] = [
    ("audit", &["conclave_node_audit", "conclave_node::task::audit"]),
    ("expiration", &["conclave_node::task::due", "conclave_node::task::bulk_revocation"]),
    ("http", &["conclave_node::http"]),
    (
        "seal",
        &["conclave_node::task::seals", "conclave_node::task::unseal", "conclave_node::seal", "conclave_kms"],
    ),
    ("storage.raft", &["conclave_node_raft", "conclave_storage"]),
    ("system", &["conclave_node::service::sys"]),
    ("core", &["conclave_node", "conclave"]),
];

pub(super) static CONFIGURED: OnceLock<Targets> = OnceLock::new();
static LEVELS: LazyLock<ArcSwap<[Option<LevelFilter>; LOGGERS.len()]>> = LazyLock::new(ArcSwap::default);

/// Whether an event goes into the node's log.
pub(super) fn is_written(target: &str, level: Level) -> bool {
    let logger = LOGGERS.iter().position(|(_, parts)| parts.iter().any(|part| target.starts_with(part)));
    match logger.and_then(|logger| LEVELS.load()[logger]) {
        Some(set) => level <= set,
        None => CONFIGURED.get().is_some_and(|filter| filter.would_enable(target, &level)),
    }
}

/// The most verbose level that is set.
pub(super) fn level() -> LevelFilter {
    LEVELS.load().iter().flatten().copied().max().unwrap_or(LevelFilter::OFF)
}

/// Each logger with its present level.
pub fn levels() -> [(&'static str, LevelFilter); LOGGERS.len()] {
    let all = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
    LOGGERS.map(|(name, parts)| (name, all.into_iter().find(|level| is_written(parts[0], *level)).into()))
}

/// Sets the level of the logger `name`, or of all loggers if no name is given. A `level` of `None` restores
/// the configured level.
pub fn set(name: Option<&str>, level: Option<LevelFilter>) {
    super::monitor::change_enabled(|| {
        let before = LEVELS.load();
        let is_meant = |logger: usize| name.is_none_or(|name| name == LOGGERS[logger].0);
        LEVELS.store(Arc::new(std::array::from_fn(
            |logger| if is_meant(logger) { level } else { before[logger] },
        )));
    });
}
