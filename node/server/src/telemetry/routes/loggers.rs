//! `sys/loggers`: the levels of this node's log, until it restarts or gets SIGHUP.

use std::collections::BTreeMap;

use conclave_api::cluster::node::LogLevel;
use conclave_kernel::Operation;
use conclave_schema::{OneOf, Request};

use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Call, LazyPayload};
use crate::telemetry::logging::{level_of, loggers};

#[derive(Request)]
pub struct LevelRequest {
    /// The least severe level to write. The named parts are `audit`, `expiration`, `http`, `seal`, `storage.raft`,
    /// `system`, and `core` for the rest.
    #[api(required)]
    level: Option<OneOf<LogLevel>>,
}

/// The log levels, by the logger's name.
pub type Levels = BTreeMap<String, String>;

/// Reads, sets or resets the level of the logger `name`, or of all loggers if `name` is empty.
pub fn answer(
    call: &Call,
    name: &str,
    payload: LazyPayload<'_, LevelRequest>,
) -> Result<Answer<Levels>, Failure> {
    let name = Some(name).filter(|name| !name.is_empty());
    let levels = loggers::levels();
    let selected = levels.iter().filter(|(logger, _)| name.is_none_or(|name| name == *logger));
    let selected: Levels =
        selected.map(|(logger, level)| ((*logger).to_owned(), level.to_string())).collect();
    if selected.is_empty() {
        let names = levels.map(|(name, _)| name).join(", ");
        return Err(Failure::invalid(format!("logger not found: the loggers are {names}")));
    }

    let level = match call.operation {
        Operation::Write => {
            let level = payload.parse()?.level.and_then(|level| level_of(level.as_str()));
            Some(level.ok_or_else(|| Failure::invalid("level must be trace, debug, info, warn or error"))?)
        }
        Operation::Delete => None,
        _ => return Ok(Answer::data(&selected, Shape::Envelope)),
    };

    // Log this before the change, which may silence the line.
    let to = level.map_or_else(|| "configured".to_owned(), |level| level.to_string());
    tracing::warn!(request_id = %call.request_id, logger = name.unwrap_or("all"), to, "a client sets the log's level");
    loggers::set(name, level);
    Ok(Answer::no_content())
}
