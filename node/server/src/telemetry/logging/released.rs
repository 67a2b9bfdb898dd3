//! The names under which earlier releases logged. Operators' filters and the loggers of `sys/loggers` select
//! events by these names, so they must not depend on where a module lies in the sources.

use std::borrow::Cow;

use tracing::Level;
use tracing_subscriber::filter::Targets;

const CRATE: &str = "conclave_server";
const RELEASED_CRATE: &str = "conclave_node";

/// The modules that log and have another path than in release 0.5.0, each with that path. The first match
/// wins. A star stands for any subject.
const MOVED: &[(&str, &str)] = &[
    ("backup::routes::earlier_release", "cluster::sweep"),
    ("backup::routes", "service::sys::snapshot"),
    ("backup::task::job::run", "backup_schedule::job"),
    ("backup::task::job", "backup_schedule"),
    ("backup::task::schedule", "task::backup"),
    ("backup::task::sweep", "cluster::sweep"),
    ("cluster::fault", "fault"),
    ("command", "server"),
    ("membership::discovery", "discovery"),
    ("membership::entry", "node::entry"),
    ("membership::routes::members", "service::sys::membership"),
    ("membership::vote", "formation::vote"),
    ("node::connections", "connections"),
    ("pipeline::limit", "limit"),
    ("pipeline", "service"),
    ("recovery::loss", "node::loss"),
    ("recovery::record", "recoveries"),
    ("recovery::routes::recover", "service::sys::recovery"),
    ("recovery::routes::root_token", "service::sys::root_recovery"),
    ("recovery::task::rejoin", "rejoin"),
    ("routes", "service::sys"),
    ("telemetry::jobs", "jobs"),
    ("telemetry::logging", "logging"),
    ("telemetry::routes::gauges", "gauges"),
    ("*::routes", "service::sys"),
    ("*::task", "task"),
];

/// Returns the target that an event of the module `target` had in earlier releases.
pub(super) fn name(target: &str) -> Cow<'_, str> {
    let Some(rest) = below(target, CRATE) else { return target.into() };

    let module = rest.trim_start_matches("::");
    let moved = MOVED.iter().find_map(|(present, released)| {
        let rest = match present.strip_prefix("*::") {
            Some(layer) => below(module.split_once("::")?.1, layer)?,
            None => below(module, present)?,
        };
        Some(format!("{RELEASED_CRATE}::{released}{rest}"))
    });
    moved.unwrap_or_else(|| format!("{RELEASED_CRATE}{rest}")).into()
}

/// Replaces the released name of the server's crate by the present one, so that filters with either name
/// apply to the result.
pub(super) fn in_present_crate(released: &str) -> Cow<'_, str> {
    match below(released, RELEASED_CRATE) {
        Some(rest) => format!("{CRATE}{rest}").into(),
        None => released.into(),
    }
}

/// Whether `filter` enables an event. A directive with the event's present target wins over those with its
/// released one.
pub(super) fn is_enabled(filter: &Targets, target: &str, level: Level) -> bool {
    let released = name(target);
    let names_present =
        filter.iter().any(|(prefix, _)| target.starts_with(prefix) && !released.starts_with(prefix));
    filter.would_enable(if names_present { target } else { &released }, &level)
}

/// Returns what follows `module` in `path`, if the path is that module or lies below it.
fn below<'p>(path: &'p str, module: &str) -> Option<&'p str> {
    path.strip_prefix(module).filter(|rest| rest.is_empty() || rest.starts_with("::"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::telemetry::logging::parse_filter;

    fn shows_debug(setting: &str, target: &str) -> bool {
        is_enabled(&parse_filter(setting).unwrap().parse().unwrap(), target, Level::DEBUG)
    }

    #[test]
    fn a_filter_of_an_earlier_release_selects_the_same_events() {
        for (module, selected, other) in [
            ("task", "task::due", "routes::host"),
            ("task", "membership::task::formation::founding", "recovery::task::rejoin"),
            ("task::seals", "seal::task::seals", "seal::routes::seals"),
            ("task::backup", "backup::task::schedule", "backup::task::job::run"),
            ("seal", "seal", "seal::task::unseal"),
            ("formation", "membership::vote", "membership::task::formation"),
            ("service", "pipeline::write::commit", "pipeline::limit"),
            ("service::sys", "routes::host", "pipeline"),
            ("service::sys::membership", "membership::routes::members", "membership::routes::join"),
            ("service::sys::recovery", "recovery::routes::recover", "recovery::routes::root_token"),
            ("service::sys::snapshot", "backup::routes::part", "backup::routes::earlier_release"),
            ("node", "recovery::loss", "node::connections"),
            ("server", "command::dev", "http::listener"),
        ] {
            let setting = format!("info,conclave_node::{module}=debug");
            assert!(shows_debug(&setting, &format!("{CRATE}::{selected}")), "{setting}: {selected}");
            assert!(!shows_debug(&setting, &format!("{CRATE}::{other}")), "{setting}: {other}");
        }
    }

    #[test]
    fn the_released_name_of_the_crate_also_selects_the_crates_that_begin_with_it() {
        for target in ["conclave_server::http", "conclave_node_raft::ping", "conclave_node_audit"] {
            assert!(shows_debug("conclave_node=debug", target), "{target}");
        }
        assert!(!shows_debug("conclave_node=debug", "conclave_storage"));
        assert!(shows_debug("conclave_node::raft=debug", "conclave_node_raft::ping"));
        assert!(!shows_debug(
            "conclave_node=debug,conclave_node::task=warn",
            "conclave_server::seal::task::seals"
        ));
    }

    #[test]
    fn a_filter_may_name_the_targets_that_the_log_shows() {
        let target = "conclave_server::seal::task::seals";
        assert!(shows_debug("conclave_server::seal=debug", target));
        assert!(shows_debug("conclave=warn,conclave_node::task=debug", target));
        assert!(!shows_debug("conclave_node=debug,conclave_server::seal=warn", target));
    }

    #[test]
    fn the_table_names_only_modules_that_exist() {
        assert!(module_path!().starts_with(CRATE));
        for (module, _) in MOVED.iter().filter(|(module, _)| !module.starts_with('*')) {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module.replace("::", "/"));
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{module}");
        }
    }
}
