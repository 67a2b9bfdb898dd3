//! What a secrets engine implements: [`Engine`], and [`Leases`] and [`Schedule`] if it has leases or
//! scheduled work.
//!
//! A handler that needs an effect returns `PlanOutcome::Blocked`. The server runs the effect, and calls the
//! handler again with the result in `request.results`.
//!
//! - For an HTTP request, call `request.responses().outcome(...)?`. It leaves the handler with `Halt` the
//!   first time, and returns the response the second. `PlanOutcome::of` turns such a result into the
//!   handler's.
//! - For a secret in another system, return `PlanOutcome::change` with an intent (`lease::secret::intend`),
//!   activate the lease when the result is there, and implement `Leases`. The engine `rabbitmq` is a small
//!   example. A new kind of system also needs a `Protocol` and a driver. If that system makes the secret
//!   itself, the driver implements `Session::call`, and the engine reads `ChangeResult::answers`, as
//!   `kubernetes` does.
//! - For a secret in the engine's own records, `lease::secret::grant` makes the lease in the same
//!   transaction, and `Leases::revoke_within` ends it.
//! - For a new key, call `Material::generate_apart`, because making an RSA key is an effect.
//! - For work at a time, write an entry with `due::put`, and implement `Schedule`. It asks for effects with
//!   `Step::Blocked`.
//! - To take keys or leases from Vault's storage, implement `Engine::imports` or `Leases::adopt`. The
//!   translator belongs in `node/tools/import/src/stored/engines/`.
//!
//! Announce a computation of more than about 50 microseconds with `ctx.view.spend`. A step is the time to
//! read one record. A decision of more than 500 steps, about a millisecond, is made again apart from the
//! threads that answer.
//!
//! Records that matter only for a short time, such as a code that was used, are of the kind `EngineMoment`,
//! which backups leave out.

use std::collections::BTreeMap;

use conclave_proto::harm::Harm;
use conclave_proto::log::Txn;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::importable::Importable;
use super::{Endpoint, Engines, RecordType, Request, endpoint};
use crate::Operation;
use crate::context::Context;
use crate::credential::CredentialType;
use crate::due::{Entry, Step};
use crate::error::Error;
use crate::event::{ChangeEvent, ChangedRecord};
use crate::external_call::{ExternalRequest, ExternalResult};
use crate::external_change::{ChangeResult, ExternalChange};
use crate::finding::Finding;
use crate::lease::foreign::{Adopted, ForeignLease};
use crate::lease::secret::SecretLease;
use crate::mount::{Mount, MountTable};
use crate::plan::PlanOutcome;
use crate::stored;
use crate::view::View;

/// A secrets engine. Paths are relative to the mount.
///
/// `record_types` and `credential_types` have no default, because the guarantees of restores and offboarding
/// depend on every engine declaring them.
pub trait Engine: Sync {
    /// Returns the name that leases and due work store, and that the API description shows.
    fn name(&self) -> &'static str;

    fn endpoints(&self) -> &'static [Endpoint];

    /// Returns the types of all records that the engine stores and a backup contains, in the order in which a
    /// restore merges them.
    fn record_types(&self) -> &'static [RecordType];

    /// Returns the types of all credentials that the engine issues, whether they have a record or not.
    fn credential_types(&self) -> &'static [CredentialType];

    /// Returns the type names under which the engine can be mounted.
    fn types(&self) -> Vec<&'static str> {
        vec![self.name()]
    }

    /// Checks and completes the options of a new mount, and returns the type that is stored and shown.
    fn configure(
        &self,
        _engine_type: &str,
        _options: &mut BTreeMap<String, String>,
    ) -> Result<&'static str, Error> {
        Ok(self.name())
    }

    /// Whether this engine handles the requests below `mount`.
    fn serves(&self, mount: &Mount) -> bool {
        mount.engine_type() == self.name()
    }

    /// Plans one request. Override it only for logic that all of the engine's endpoints share.
    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        endpoint::route(self.endpoints(), ctx, mount, request)
    }

    /// Whether a write would create something, so that policies must allow `create` instead of `update`.
    fn creates(&self, _ctx: &Context<'_>, _mount: &Mount, _path: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// Names the part of a write's body that needs `sudo`, if there is one.
    fn sudo_reason(&self, _path: &str, _body: &Map<String, Value>) -> Option<&'static str> {
        None
    }

    /// Returns the path that a write copies from, if any. The caller must be allowed to read that path,
    /// because the write copies its content to where others may read it.
    fn source_of(&self, _path: &str, _body: &Map<String, Value>) -> Result<Option<String>, Error> {
        Ok(None)
    }

    /// Expands a shorthand path, as users type it, to the API path. Returns `None` if there is nothing to
    /// expand.
    fn api_path(&self, _operation: Operation, _typed: &str) -> Option<String> {
        None
    }

    /// Returns warnings about a policy rule whose path lies below `mount`. `below` is the rest of the rule's
    /// path, and may contain wildcards.
    fn rule_warnings(&self, _mount: &str, _below: &str, _rule: &PathRule<'_>) -> Vec<String> {
        Vec::new()
    }

    /// Returns a name for the record that a write to `path` changes. Writes with the same name wait for each
    /// other.
    fn record_of<'p>(&self, path: &'p str) -> &'p str {
        path
    }

    /// Returns the event for a changed KV record, if the change causes one. Other engines use
    /// [`crate::event::Announcement`].
    fn event_for_change(
        &self,
        _mount: &Mount,
        _record: &ChangedRecord<'_>,
    ) -> Result<Option<ChangeEvent>, Error> {
        Ok(None)
    }

    /// Plans the next batch of the mount's background work, if there is any now. The leader commits the
    /// batch.
    fn next_batch(
        &self,
        _ctx: &mut Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        Ok(None)
    }

    /// Returns the paths below the mount that will stop working within weeks because an issuer expires, each
    /// with that time in Unix seconds.
    fn issuer_deadlines(
        &self,
        _ctx: &Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Vec<(String, i64)>, Error> {
        Ok(Vec::new())
    }

    /// Returns the problems that `sys/doctor` reports about a mount.
    fn findings(
        &self,
        _ctx: &Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Vec<Finding>, Error> {
        Ok(Vec::new())
    }

    /// Returns the harm of moving `mount` away from its path, apart from the end of its leases.
    fn harm_of_move(&self, _ctx: &Context<'_>, _mount: &Mount) -> Result<Option<Harm>, Error> {
        Ok(None)
    }

    /// Returns the harm of disabling `mount`, apart from the loss of its data and the end of its leases. Adds to `txn` the
    /// preconditions that the answer depends on.
    fn harm_of_disabling(
        &self,
        _ctx: &Context<'_>,
        _txn: &mut Txn,
        _mount: &Mount,
    ) -> Result<Option<Harm>, Error> {
        Ok(None)
    }

    /// Returns the harms of bringing `mount` back from the trash, beside the mounts of `table`.
    fn harms_of_return(
        &self,
        _ctx: &Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Vec<Harm>, Error> {
        Ok(Vec::new())
    }

    /// Returns the current credentials of a static role, for another engine that copies them.
    fn static_credentials(
        &self,
        _ctx: &Context<'_>,
        _mount: &Mount,
        _role: &str,
    ) -> Result<StaticCredentials, Error> {
        Err(Error::Unsupported)
    }

    /// Plans a change to a static role's rotation schedule, for another engine that copies the role's
    /// credentials. `schedule` has the form of [`StaticCredentials::schedule`].
    fn plan_static_role(
        &self,
        _ctx: &mut Context<'_>,
        _mount: &Mount,
        _role: &str,
        _schedule: Option<&Value>,
        _next: NextRotation,
    ) -> Result<Txn, Error> {
        Err(Error::Unsupported)
    }

    /// Returns the kinds of items that the engine imports from another server with state that no ordinary
    /// write can set, such as keys, IDs and times.
    fn imports(&self) -> &'static [Importable] {
        &[]
    }

    fn leases(&self) -> Option<&dyn Leases> {
        None
    }

    fn schedule(&self) -> Option<&dyn Schedule> {
        None
    }
}

/// Implemented by engines that create dynamic secrets, usually in an external system.
pub trait Leases {
    /// Returns the external change that revokes the secret of a lease, if one is needed. The mount may be
    /// disabled by now, but its records still exist. After an error, the revocation is retried.
    fn revocation(&self, ctx: &mut Context<'_>, lease: &SecretLease)
    -> Result<Option<ExternalChange>, Error>;

    /// Revokes a secret that is in the engine's own records, in the transaction that deletes its lease.
    fn revoke_within(
        &self,
        _ctx: &mut Context<'_>,
        _txn: &mut Txn,
        _lease: &SecretLease,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the external change that extends a secret until `expires_ms`. Secrets that do not expire by
    /// themselves need none.
    fn renewal(
        &self,
        _ctx: &mut Context<'_>,
        _lease: &SecretLease,
        _expires_ms: u64,
    ) -> Result<Option<ExternalChange>, Error> {
        Ok(None)
    }

    /// Converts a lease that Vault or OpenBao issued into a lease of this engine. Must not contact the
    /// external system.
    ///
    /// # Errors
    /// [`Error::Invalid`]: this cluster would be unable to revoke the secret. The message says what to do.
    fn adopt(
        &self,
        _ctx: &mut Context<'_>,
        _txn: &mut Txn,
        _mount: &Mount,
        _foreign: &ForeignLease<'_>,
    ) -> Result<Adopted, Error> {
        Err(Error::invalid("this engine takes no leases of other servers: revoke it on the old server"))
    }

    /// Carries the settings that are needed to revoke `lease` from the `present` state into the restored
    /// state. Called when a restore ends a lease that is newer than the backup.
    fn keep_for_revocation(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        present: &dyn View,
        lease: &SecretLease,
    ) -> Result<(), Error>;
}

/// Implemented by engines whose records fall due ([`crate::due::Item::Record`]). A record's mount may be gone
/// by the time it is due.
pub trait Schedule {
    /// Decides the next step for a record that is due. `changed` is the result of the external change that
    /// the previous step requested.
    fn fall_due(
        &self,
        ctx: &mut Context<'_>,
        engines: Engines,
        entry: &Entry,
        mount_uuid: &str,
        name: &str,
        changed: Option<&ChangeResult>,
    ) -> Result<Step, Error>;

    /// Handles the response to a scheduled request.
    fn on_response(
        &self,
        _ctx: &mut Context<'_>,
        _mount_uuid: &str,
        _name: &str,
        _request: &ExternalRequest,
        _outcome: &ExternalResult,
    ) -> Result<Step, Error> {
        Err(stored::unknown())
    }

    /// Whether a record is due only to complete work that a client requested. A [`crate::hold`] does not
    /// delay such work.
    fn is_requested(&self, ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error>;

    /// Whether a due record's next step is only a check that changes nothing in another system. Such a step
    /// runs even while due work is held after the promotion of a site.
    fn is_check_due(&self, _ctx: &Context<'_>, _mount_uuid: &str, _name: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// Returns the full API path at which operators can read the state of a record's rotation.
    fn rotation_path(&self, ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<String, Error>;
}

/// The parts of a policy rule that engines check.
pub struct PathRule<'r> {
    pub path: &'r str,
    /// Whether the rule allows listing and nothing else.
    pub only_lists: bool,
    /// The request parameters that the rule restricts.
    pub parameters: Vec<&'r str>,
}

/// The current credentials of a static role, with the key and revision of the record that holds them.
pub struct StaticCredentials {
    pub key: Vec<u8>,
    pub revision: u64,
    pub username: String,
    /// The password or private key.
    pub password: Zeroizing<String>,
    /// When the credentials were made, in Unix milliseconds of the cluster's time. No other credentials of
    /// this role have the same time.
    pub made_ms: u64,
    /// When the next rotation is planned.
    pub next_ms: u64,
    /// The role's schedule, in its stored form.
    pub schedule: Value,
    /// Whether the schedule is paused, so that it starts no rotation.
    pub is_paused: bool,
}

/// When the next rotation begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextRotation {
    Now,
    OnSchedule,
    /// The schedule is paused.
    OnRequest,
}
