//! The rows of [`super::Engine::imports`]. An import's permission checks, its history and its comparison with
//! an earlier import are all derived from these rows.

use conclave_proto::log::Txn;
use serde_json::{Map, Value};

use crate::context::Context;
use crate::error::Error;
use crate::mount::Mount;
use crate::stored;

// The `&str` argument is the value of `{name}` in the pattern.
type StateFn = fn(&Context<'_>, &Mount, &str) -> Result<Option<Value>, Error>;
type PlanFn = fn(&mut Context<'_>, &Mount, &str, &Map<String, Value>) -> Result<Txn, Error>;

/// One kind of item that can be imported from another server.
#[derive(Clone, Copy)]
pub struct Importable {
    /// The item's path below the mount, with `{name}` at most once.
    pub pattern: &'static str,
    /// The paths that ordinary requests would write to create the item. The caller must be allowed to write all
    /// of them.
    pub writes: &'static [&'static str],
    /// Reads every part of the item that `plan` sets, if the item exists. The result shows whether the item
    /// was changed or deleted in this cluster since the last import. Without this function, the item is
    /// always imported.
    pub state: Option<StateFn>,
    /// Plans the import of one item. Must not contact another system.
    pub plan: PlanFn,
}

/// Reads the state of an item that is stored as one whole record.
pub fn record_state(ctx: &Context<'_>, key: &[u8]) -> Result<Option<Value>, Error> {
    Ok(stored::load(ctx.view, ctx.barrier, key, ctx.now_ms)?.map(|found| found.value))
}
