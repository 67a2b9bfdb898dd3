//! The rows of [`super::Engine::imports`]. Rights, history and the comparison with an earlier import follow from them.

use conclave_proto::log::Txn;
use serde_json::{Map, Value};

use crate::context::Context;
use crate::error::Error;
use crate::mount::Mount;
use crate::stored;

// A `&str` is what `{name}` stands for.
type StateFn = fn(&Context<'_>, &Mount, &str) -> Result<Option<Value>, Error>;
type PlanFn = fn(&mut Context<'_>, &Mount, &str, &Map<String, Value>) -> Result<Txn, Error>;

/// One kind of item of another server.
#[derive(Clone, Copy)]
pub struct Importable {
    /// Its path below the mount, with `{name}` at most once.
    pub pattern: &'static str,
    /// The usual paths whose writes it replaces. The caller must be allowed all of them.
    pub writes: &'static [&'static str],
    /// All of the item that `plan` sets, if it exists. It shows whether the item was changed or deleted here since the last import.
    /// `None`: `plan` always applies.
    pub state: Option<StateFn>,
    /// It contacts no other system.
    pub plan: PlanFn,
}

/// The state of an item that is one whole record.
pub fn record_state(ctx: &Context<'_>, key: &[u8]) -> Result<Option<Value>, Error> {
    Ok(stored::load(ctx.view, ctx.barrier, key, ctx.now_ms)?.map(|found| found.value))
}
