//! The secrets engines: pure functions that plan a request to a mount from one view of the state.
//!
//! ```text
//! MountTable::resolve(path) -> (mount, rest) -> policy -> Permit
//!     -> handle(ctx, permit, mount, request) -> PlanOutcome
//! ```
//!
//! An engine is a folder with one [`Engine`] in it, and its line in [`ENGINES`]. Everything else
//! asks these: the mount table, the API's description, policies, background jobs.
//! `node/docs/adding-an-engine.md` adds one step by step.
//!
//! An engine never commits or reads a clock, and its errors never contain a path or a value. A plan names
//! the revisions of all records that it was decided from, the mount table's included, so that
//! nothing lands in a mount that is gone (I7).

mod consumers;
pub mod cubbyhole;
mod database;
mod dynamic_user;
mod kv;
pub mod listing;
pub mod mount;
mod named;
mod password;
mod rabbitmq;
mod records;
mod schedule;
#[cfg(test)]
pub mod testing;
pub mod text;
mod totp;
#[cfg(test)]
mod toy;
mod transit;
mod username;

use std::collections::BTreeMap;

use conclave_proto::log::Txn;
use conclave_access::policy::Permit;
use serde_json::{Map, Value};
pub use conclave_kv::{CUSTOM_METADATA_KEYS_MAX, VERSIONS_DEFAULT, VERSIONS_MAX};

use crate::mount::{Mount, MountTable};
use crate::restore::Earlier;
use crate::due::{Entry, Step};
use crate::backend::{endpoint, Endpoint, Request};
use crate::error::Error;
use crate::event::{ChangedRecord, Told};
use crate::external_call::Outcome;
use crate::external_change::{Changed, ExternalChange};
use crate::lease::secret::SecretLease;
use crate::context::Context;
use crate::operation::Operation;
use crate::plan::PlanOutcome;
use crate::stored;
pub use crate::listing::{LIST_BYTES_MAX, LIST_RECORDS_MAX};
pub use crate::time::time_text;

/// All engines.
pub static ENGINES: &[&dyn Engine] = &[
    &kv::V1,
    &kv::V2,
    &transit::Transit,
    &totp::Totp,
    &database::Database,
    &rabbitmq::RabbitMq,
    #[cfg(test)]
    &toy::Toy,
];

/// The first storage format whose releases know all engines (`conclave_storage::format`).
const NEWEST_FORMAT: u32 = 6;

/// A secrets engine.
pub trait Engine: Sync {
    /// Its type, as a mount of it is enabled and described.
    fn name(&self) -> &'static str;

    /// The endpoints below its mounts. Debug builds check each answer against them.
    fn endpoints(&self) -> &'static [Endpoint];

    /// Whether a write to `path` would create something, so that policies must allow `create` instead of
    /// `update`. An engine that does not distinguish the two always updates.
    ///
    /// # Errors
    /// [`Error::View`].
    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error>;

    /// Plans one request. `request.path` is what [`MountTable::resolve`] left of the path.
    ///
    /// # Errors
    /// [`Error::Invalid`], [`Error::NotFound`], [`Error::Unsupported`], [`Error::TooLarge`]: as the
    /// engine's rules say. [`Error::Corrupt`], [`Error::View`]: the stored state is damaged or
    /// cannot be read.
    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error>;

    /// The event that a change of one of its records makes, for the kinds of [`conclave_core::event::KINDS`]. `None`: none.
    ///
    /// # Errors
    /// [`Error::Corrupt`].
    fn tells(&self, _mount: &Mount, _record: &ChangedRecord<'_>) -> Result<Option<Told>, Error> {
        Ok(None)
    }

    /// The first storage format whose releases know the engine: it can be mounted once all members have it.
    fn since_format(&self) -> u32 {
        NEWEST_FORMAT
    }

    /// The types that can be given where a mount is enabled.
    fn types(&self) -> &'static [&'static str];

    /// Completes the options of a new mount of `engine_type`, and gives the type that is kept and shown.
    ///
    /// # Errors
    /// [`Error::Invalid`]: it has no such options.
    fn configure(
        &self,
        _engine_type: &str,
        _options: &mut BTreeMap<String, String>,
    ) -> Result<&'static str, Error> {
        Ok(self.name())
    }

    /// Whether it answers below this mount.
    fn serves(&self, mount: &Mount) -> bool {
        mount.engine_type() == self.name()
    }

    /// Whether an operation exists at all; which paths have it, only `handle` knows.
    fn supports(&self, operation: Operation) -> bool {
        self.endpoints().iter().any(|endpoint| endpoint.operations.contains(&operation))
    }

    /// Whether policies must grant `sudo` as well.
    fn needs_sudo(&self, _operation: Operation, _path: &str) -> bool {
        false
    }

    /// What it is in the body of a write that policies must grant `sudo` for; `None`: nothing.
    fn needs_sudo_for(&self, _path: &str, _body: &Map<String, Value>) -> Option<&'static str> {
        None
    }

    /// Another path that the caller must be allowed to read: a write to `path` has its content kept where others may read it.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the body does not say which.
    fn source_of(&self, _path: &str, _body: &Map<String, Value>) -> Result<Option<String>, Error> {
        Ok(None)
    }

    /// The first storage format whose releases know the records that a write to `path` makes. `None`: it is that of the engine.
    fn since_format_of(&self, _path: &str) -> Option<u32> {
        None
    }

    /// As [`Engine::since_format_of`], where it depends on the body.
    fn since_format_for(&self, _path: &str, _body: &Map<String, Value>) -> Option<u32> {
        None
    }

    /// The full API path for a path that people type with a part left out; `None`: it is one
    /// already, or of nothing.
    fn api_path(&self, _operation: Operation, _typed: &str) -> Option<String> {
        None
    }

    /// Warnings about a policy's rule for a path below `mount`. `below` is the rest of that path, which may have wildcards.
    fn rule_warnings(&self, _mount: &str, _below: &str, _rule: &PathRule<'_>) -> Vec<String> {
        Vec::new()
    }

    /// What must be done in another system to revoke the secret of a lease. `None`: nothing. The mount may be gone by now, but
    /// none of its records is.
    ///
    /// # Errors
    /// Why it cannot be revoked: it is tried again.
    fn revocation(
        &self,
        _ctx: &mut Context<'_>,
        _lease: &SecretLease,
    ) -> Result<Option<ExternalChange>, Error> {
        Err(stored::unknown())
    }

    /// What must be done in another system so that a secret lasts until `expires_ms`. `None`: nothing.
    ///
    /// # Errors
    /// Why it cannot last longer.
    fn renewal(
        &self,
        _ctx: &mut Context<'_>,
        _lease: &SecretLease,
        _expires_ms: u64,
    ) -> Result<Option<ExternalChange>, Error> {
        Err(stored::unknown())
    }

    /// The next thing to do about a record of the engine's that has fallen due. The mount may be gone.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn fall_due(
        &self,
        _ctx: &mut Context<'_>,
        _entry: &Entry,
        _mount_uuid: &str,
        _name: &str,
        _changed: Option<&Changed>,
    ) -> Result<Step, Error> {
        Err(stored::unknown())
    }

    /// Whether a record that has fallen due only completes what a request has asked for. A [`crate::hold`] lets that pass.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn is_requested(&self, _ctx: &Context<'_>, _mount_uuid: &str, _name: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// What comes of the answer to a request that [`Engine::fall_due`] has asked for, by the id that it was given.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn answered(
        &self,
        _ctx: &mut Context<'_>,
        _mount_uuid: &str,
        _name: &str,
        _id: &str,
        _outcome: &Outcome,
    ) -> Result<Step, Error> {
        Err(stored::unknown())
    }

    /// Takes over what other systems have changed since a backup, for the records of a mount that are restored.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn carry_over_mount(
        &self,
        _ctx: &mut Context<'_>,
        _txn: &mut Txn,
        _earlier: Earlier<'_>,
        _mount_uuid: &str,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// The same for a record that falls due at times.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn carry_over_record(
        &self,
        _ctx: &mut Context<'_>,
        _txn: &mut Txn,
        _earlier: Earlier<'_>,
        _mount_uuid: &str,
        _name: &str,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// The same for what it takes to revoke the secret of a lease that the backup did not have.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn carry_over_for(
        &self,
        _ctx: &mut Context<'_>,
        _txn: &mut Txn,
        _earlier: Earlier<'_>,
        _lease: &SecretLease,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// The path below `mount` that tells of a rotation, by the name under which it falls due.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn rotation_path(&self, _ctx: &Context<'_>, _mount: &Mount, name: &str) -> Result<String, Error> {
        Ok(name.to_owned())
    }

    /// Whether a read of `path` hands out a secret: alerts are about these reads.
    fn hands_out(&self, _path: &str) -> bool {
        false
    }

    /// Names the record that a write to `path` changes: writers of one record wait for each other.
    fn record_of<'p>(&self, path: &'p str) -> &'p str {
        path
    }

    /// The next piece of the mount's background work; `None`: there is none now. The leader commits it.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    fn next_piece(
        &self,
        _ctx: &mut Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        Ok(None)
    }
}

/// A policy's rule, as far as engines judge it.
pub struct PathRule<'r> {
    pub path: &'r str,
    /// It allows lists and nothing else.
    pub only_lists: bool,
    /// Of requests, if the rule restricts these.
    pub parameters: Vec<&'r str>,
}

/// The engine that answers below a mount.
///
/// # Errors
/// [`Error::Corrupt`]: no engine of this release.
pub fn of(mount: &Mount) -> Result<&'static dyn Engine, Error> {
    let found = ENGINES.iter().copied().find(|engine| engine.serves(mount));
    found.ok_or_else(|| {
        let (path, engine_type) = (mount.path(), mount.engine_type());
        Error::Corrupt(format!("{path} has the type {engine_type}, which this release does not know"))
    })
}

/// The engine with this name, as [`SecretLease`] keeps it.
pub fn named(name: &str) -> Option<&'static dyn Engine> {
    ENGINES.iter().copied().find(|engine| engine.name() == name)
}

/// The engine whose mounts are enabled under this type.
///
/// # Errors
/// [`Error::Invalid`]: there is none.
pub fn of_type(engine_type: &str) -> Result<&'static dyn Engine, Error> {
    let found = ENGINES.iter().copied().find(|engine| engine.types().contains(&engine_type));
    found.ok_or_else(|| {
        let types: Vec<&str> = ENGINES.iter().flat_map(|engine| engine.types()).copied().collect();
        Error::invalid(format!(
            "plugin not found in the catalog: the type must be one of {}",
            types.join(", ")
        ))
    })
}

/// As [`Engine::creates`], of whatever serves the mount.
///
/// # Errors
/// [`Error::View`].
pub fn creates(ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
    of(mount)?.creates(ctx, mount, path)
}

/// The API path for a secret's path as people type it, and its mount: at a mount that keeps
/// versions, `secret/a` is `secret/data/a`. `None`: it is an API path already, or of nothing.
pub fn api_path<'t>(table: &'t MountTable, operation: Operation, typed: &str) -> Option<(&'t Mount, String)> {
    let (mount, rest) = table.resolve(typed)?;
    let below = of(mount).ok()?.api_path(operation, rest)?;
    Some((mount, format!("{}{below}", mount.path())))
}

/// Whether policies must grant `sudo` as well, whatever rules say of the path.
pub fn needs_sudo(table: &MountTable, operation: Operation, path: &str) -> bool {
    let below = table.resolve(path).and_then(|(mount, rest)| Some((of(mount).ok()?, rest)));
    below.is_some_and(|(engine, rest)| engine.needs_sudo(operation, rest))
}

/// As [`Engine::source_of`], of whatever serves the mount.
///
/// # Errors
/// [`Error::Invalid`]: the body does not say which.
pub fn source_of(mount: &Mount, path: &str, body: &Map<String, Value>) -> Result<Option<String>, Error> {
    of(mount)?.source_of(path, body)
}

/// As [`Engine::since_format_of`], of whatever serves the path.
pub fn since_format_of(table: &MountTable, path: &str) -> Option<u32> {
    let (mount, rest) = table.resolve(path)?;
    of(mount).ok()?.since_format_of(rest)
}

/// As [`Engine::since_format_for`], of whatever serves the path.
pub fn since_format_for(table: &MountTable, path: &str, body: &Map<String, Value>) -> Option<u32> {
    let (mount, rest) = table.resolve(path)?;
    of(mount).ok()?.since_format_for(rest, body)
}

/// As [`Engine::rule_warnings`], of the engine that serves the rule's path.
pub fn rule_warnings(table: &MountTable, rule: &PathRule<'_>) -> Vec<String> {
    let found = table.iter().find_map(|mount| Some((mount, rule.path.strip_prefix(mount.path())?)));
    let found = found.and_then(|(mount, below)| Some((mount, below, of(mount).ok()?)));
    found.map_or_else(Vec::new, |(mount, below, engine)| engine.rule_warnings(mount.path(), below, rule))
}

/// As [`Engine::hands_out`], of the engine that serves the path.
pub fn hands_out(table: &MountTable, path: &str) -> bool {
    let below = table.resolve(path).and_then(|(mount, rest)| Some((of(mount).ok()?, rest)));
    below.is_some_and(|(engine, rest)| engine.hands_out(rest))
}

/// Names the record that a write to this path changes, whatever it does to it. A table that is not the newest may be asked: the
/// name only saves conflicts.
pub fn record_of(table: &MountTable, path: &str) -> String {
    match table.resolve(path).and_then(|(mount, rest)| Some((mount, of(mount).ok()?.record_of(rest)))) {
        Some((mount, record)) => format!("{}{record}", mount.path()),
        None => path.to_owned(),
    }
}

/// Whether a request is a write by its method but changes nothing, such as `POST transit/encrypt/NAME`. Any
/// node answers such a request like a read. The mount table may be outdated: the result is only a hint.
pub fn only_reads(table: &MountTable, operation: Operation, path: &str) -> bool {
    let Some((mount, rest)) = table.resolve(path).filter(|_| operation == Operation::Write) else {
        return false;
    };
    of(mount).is_ok_and(|engine| endpoint::reads_by_write(engine.endpoints(), rest))
}

/// Whether a request changes another system: then the leader does all of it. The mount table may be outdated: the result is only
/// a hint.
pub fn is_at_leader(table: &MountTable, operation: Operation, path: &str) -> bool {
    let found = table.resolve(path).and_then(|(mount, rest)| Some((of(mount).ok()?, rest)));
    found.is_some_and(|(engine, rest)| endpoint::is_at_leader(engine.endpoints(), operation, rest))
}

/// Plans one request to a mount.
///
/// # Errors
/// [`Error::Denied`]: the permit is for another operation. As [`Engine::handle`].
pub fn handle(
    ctx: &mut Context<'_>,
    permit: &Permit,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<PlanOutcome, Error> {
    if permit.operation() != request.operation {
        return Err(Error::Denied);
    }
    let engine = of(mount)?;
    if !engine.supports(request.operation) {
        return Err(Error::Unsupported);
    }
    if matches!(request.operation, Operation::Write | Operation::Patch) && request.path.ends_with('/') {
        return Err(Error::invalid("cannot write to a path ending in '/'"));
    }
    let outcome = engine.handle(ctx, mount, request)?;
    // As for login methods (`Method::endpoints`).
    debug_assert!(
        matches!(&outcome, PlanOutcome::Ready(plan) if plan.reply.status == 404)
            || endpoint::lists(engine.endpoints(), request.operation, request.path),
        "an engine answers what its table of paths lacks"
    );
    Ok(outcome)
}
