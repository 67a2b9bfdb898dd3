//! What a secrets engine implements: [`Engine`], and [`Leases`] and [`Schedule`] if it has leases or
//! scheduled work.

use std::collections::BTreeMap;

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

/// A secrets engine. What it stores and hands out has no default, since promises depend on that. Paths are below the mount.
pub trait Engine: Sync {
    /// The name that leases and due work store, and that the API description shows.
    fn name(&self) -> &'static str;

    fn endpoints(&self) -> &'static [Endpoint];

    /// All that it stores and a backup contains, in the order in which a restore merges it.
    fn record_types(&self) -> &'static [RecordType];

    /// All that it hands out and that grants access, whether it has a record or not.
    fn credential_types(&self) -> &'static [CredentialType];

    /// The types by which a mount of it can be enabled.
    fn types(&self) -> Vec<&'static str> {
        vec![self.name()]
    }

    /// The first storage format whose releases know the engine: it can be mounted once all members have it.
    fn since_format(&self) -> u32;

    /// Checks and completes the options of a new mount, and returns the type that is stored and shown.
    fn configure(
        &self,
        _engine_type: &str,
        _options: &mut BTreeMap<String, String>,
    ) -> Result<&'static str, Error> {
        Ok(self.name())
    }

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

    /// Another path that the caller must be allowed to read, because the write copies its content to where others may read it.
    fn source_of(&self, _path: &str, _body: &Map<String, Value>) -> Result<Option<String>, Error> {
        Ok(None)
    }

    /// The first storage format whose releases know the records of a write, if it is newer than the engine's own.
    fn since_format_of_write(&self, _path: &str, _body: &Map<String, Value>) -> Option<u32> {
        None
    }

    /// The full API path for a shorthand path that users type; `None`: nothing is left out.
    fn api_path(&self, _operation: Operation, _typed: &str) -> Option<String> {
        None
    }

    /// Warnings about a policy's rule for a path below `mount`. `below` is the rest of that path, which may have wildcards.
    fn rule_warnings(&self, _mount: &str, _below: &str, _rule: &PathRule<'_>) -> Vec<String> {
        Vec::new()
    }

    /// Names the record that a write changes: writers of one record wait for each other.
    fn record_of<'p>(&self, path: &'p str) -> &'p str {
        path
    }

    /// The event for a changed KV record, if it makes one. Other engines use [`crate::event::Announcement`].
    fn event_for_change(
        &self,
        _mount: &Mount,
        _record: &ChangedRecord<'_>,
    ) -> Result<Option<ChangeEvent>, Error> {
        Ok(None)
    }

    /// The next batch of the mount's background work, if there is any now. The leader commits it.
    fn next_batch(
        &self,
        _ctx: &mut Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        Ok(None)
    }

    /// What will stop working within weeks because an issuer ends: paths below the mount, each with that moment in Unix seconds.
    fn issuer_deadlines(
        &self,
        _ctx: &Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Vec<(String, i64)>, Error> {
        Ok(Vec::new())
    }

    /// What `sys/doctor` reports about a mount.
    fn findings(
        &self,
        _ctx: &Context<'_>,
        _table: &MountTable,
        _mount: &Mount,
    ) -> Result<Vec<Finding>, Error> {
        Ok(Vec::new())
    }

    /// The current credentials of a static role, for another engine that copies them.
    fn static_credentials(
        &self,
        _ctx: &Context<'_>,
        _mount: &Mount,
        _role: &str,
    ) -> Result<StaticCredentials, Error> {
        Err(Error::Unsupported)
    }

    /// Changes when a static role is rotated, for another engine that copies its credentials. `schedule` is as
    /// [`StaticCredentials::schedule`].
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

    /// What it takes from another server with state that no usual write can give, such as keys, IDs and times.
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

/// Implemented by engines that create dynamic secrets, as a rule in an external system.
pub trait Leases {
    /// The change that revokes the secret of a lease, if one is needed. The mount may be gone by now, but its records are not.
    /// After an error, it is tried again.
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

    /// The change that makes a secret last until `expires_ms`. Secrets that do not expire by themselves need none.
    fn renewal(
        &self,
        _ctx: &mut Context<'_>,
        _lease: &SecretLease,
        _expires_ms: u64,
    ) -> Result<Option<ExternalChange>, Error> {
        Ok(None)
    }

    /// Translates a lease of Vault or OpenBao. It must not contact the other system.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the secret could not be revoked from here. The text says what to do.
    fn adopt(
        &self,
        _ctx: &mut Context<'_>,
        _txn: &mut Txn,
        _mount: &Mount,
        _foreign: &ForeignLease<'_>,
    ) -> Result<Adopted, Error> {
        Err(Error::invalid("this engine takes no leases of other servers: revoke it on the old server"))
    }

    /// A restore ends a lease that is newer than the backup: keeps the settings that it takes to revoke it.
    fn keep_for_revocation(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        present: &dyn View,
        lease: &SecretLease,
    ) -> Result<(), Error>;
}

/// For an engine whose records fall due ([`crate::due::Item::Record`]). Their mount may be gone by then.
pub trait Schedule {
    /// The next step for a record that is due. `changed` is the result of the change that the last step asked for.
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

    /// Whether a due record only completes what a request has asked for. A [`crate::hold`] lets that pass.
    fn is_requested(&self, ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error>;

    /// Whether, at a promoted site, a due record's next step changes nothing in another system.
    fn is_check_due(&self, _ctx: &Context<'_>, _mount_uuid: &str, _name: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// The path at which operators see the state of a record's rotation.
    fn rotation_path(&self, ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<String, Error>;
}

/// The parts of a policy rule that engines check.
pub struct PathRule<'r> {
    pub path: &'r str,
    /// It allows lists and nothing else.
    pub only_lists: bool,
    /// The request parameters that the rule restricts.
    pub parameters: Vec<&'r str>,
}

/// The credentials of a static role that are in use, and the record that says so.
pub struct StaticCredentials {
    pub key: Vec<u8>,
    pub revision: u64,
    pub username: String,
    /// Or a private key.
    pub password: Zeroizing<String>,
    /// Unix milliseconds of the cluster's time. It is unique among the credentials of this role.
    pub made_ms: u64,
    /// When the next ones are planned.
    pub next_ms: u64,
    /// The role's schedule, in its stored form.
    pub schedule: Value,
    /// The schedule begins no rotation.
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
