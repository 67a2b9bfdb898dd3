//! `rotation/PATH`: gives a secret a new value on a schedule. A webhook carries out the steps at the service
//! that the value is for.
//!
//! ```text
//! createSecret -> the new value is stored -> setSecret -> testSecret -> it becomes the next version -> finishSecret
//!     -> the earlier value holds until that is confirmed, or the grace period is over -> revokeSecret
//! ```
//!
//! Instead of using a webhook, a secret can follow a database's static role, which has steps of its own
//! (`following.rs`). It can also be rotated by a function that was written for AWS (`function.rs`), or get
//! random values (`random.rs`). A single key of a secret can have a rotation of its own (`key/`).
//!
//! The leader runs the steps (`steps.rs`, `conclave_kernel::due`). Each step's request is repeated with the
//! same values until it gets a response, even by the next leader. A value that was made but is never used is
//! revoked too.
//!
//! ```text
//! EngineRecord [mount, "rotation", path...]  the settings and the progress of a secret's rotation
//!              [mount, "ended", id]          an ended rotation, until its last value is revoked
//! ```
//!
//! After a restore, the values that were made since the backup are written as new versions.
//! `CancelRotateSecret` pauses the schedule until the next `RotateSecret`. It aborts a webhook's running
//! rotation, while a static role's is completed.

pub(crate) mod aws;
mod carried;
mod consumers;
pub(crate) mod disabling;
mod following;
mod function;
pub(crate) mod key;
mod random;
pub(crate) mod rotators;
mod settings;
mod status;
mod steps;
mod suspended;
mod webhook;

use std::ops::ControlFlow;

use conclave_api::system::WebhookKey;
use conclave_credentials::consumers::Consumers;
use conclave_credentials::records::needs_password_policy;
use conclave_kernel::backend::Engine as _;
use conclave_kernel::backend::{Class, RecordType, schema};
use conclave_kernel::context::new_uuid;
use conclave_kernel::due::{self, Item};
use conclave_kernel::failing::{self, Failure, Work};
use conclave_kernel::hold::is_held;
use conclave_kernel::listing::{Listing, keys_reply};
use conclave_kernel::paging::Page;
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::Merge;
use conclave_kernel::scan::{any_below, scan};
use conclave_kernel::time::agreed_time_text;
use conclave_kernel::{
    Barrier, Context, Error, Harm, HarmKind, Mount, MountTable, Plan, Reply, Request, Stored, known_fields,
    object, stored,
};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_schema::Payload;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub(crate) use self::carried::merge;
pub(super) use self::consumers::report;
use self::following::Source;
pub(crate) use self::following::{FollowRequest, source_path};
use self::settings::{RotationRequest, Settings};
pub(super) use self::status::read;
pub(crate) use self::steps::{fall_due, on_response};
pub(crate) use self::suspended::Suspended;
use self::webhook::Step;
use super::Slot;
use crate::{V2, nothing_listed, prefix_to_list};

pub(crate) const AREA: &str = "rotation";
pub(crate) const ENDED: &str = "ended";
const HELD: &str = "This mount is on hold, but the rotation goes ahead in the real system. If the original cluster \
    still runs, its value may stop working. If it has stopped, first run: conclave operator activate";

pub(crate) const RECORDS: RecordType =
    RecordType::engine(&[AREA], "rotations of secrets", Class::Data(Merge::With(merge)))
        .with_references(references)
        .even_if_exact();

pub(crate) const ENDED_RECORDS: RecordType =
    RecordType::engine(&[ENDED], "rotated values to revoke", Class::Derived(Merge::With(merge)))
        .even_if_exact();

/// How many past rotations are kept.
const HISTORY_MAX: usize = 10;
/// Maximum time until a rotation's record is next looked at, even if nothing is planned. Its entry in the
/// index of due work is checked then.
const RECHECK_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
const NO_SECRET: &str = "there is no such secret: write its first version before it is rotated";
const NOT_CONFIGURED: &str = "this secret is not rotated: configure that at rotation/PATH first";
const FOLLOWS: &str = "this secret follows a static role: rotate and confirm the role instead, with \
    rotate-role/NAME and confirm-rotation/NAME of the database mount";

/// JSON text of a secret's fields.
type Fields = Zeroizing<String>;

/// How a secret is rotated, and the progress of its rotation. All times are Unix milliseconds of the
/// cluster's time.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Rotation {
    settings: Settings,
    /// Set if the secret is not rotated itself, but gets the credentials of a static role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    follows: Option<Source>,
    /// Set once AWS's API has changed the rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    aws: Option<aws::Aws>,
    /// Set if only one key of the secret is rotated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<Box<key::RotatedKey>>,
    /// When the next rotation is planned, or `u64::MAX` for never.
    planned_ms: u64,
    /// When the next rotation begins. After a failure, this is later than planned.
    begins_ms: u64,
    /// The rotation that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    run: Option<Run>,
    /// The value that is no longer in use, but is still valid until it is revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retiring: Option<Retiring>,
    /// The present step is not requested again before this time.
    #[serde(default)]
    retry_ms: u64,
    /// Whether the present step's request was sent, and its response is not recorded yet.
    #[serde(default)]
    is_asked: bool,
    /// Whether the present work was started by a client's request, and not by the schedule.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_requested: bool,
    /// The failure since the last completed rotation, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failure: Option<Failure>,
    /// A failure that is over. It is kept only until `put` removes it from the list of failing work.
    #[serde(skip)]
    ended_failure: Option<Failure>,
    /// The past rotations, the newest last.
    #[serde(default)]
    history: Vec<HistoryEntry>,
    /// The token of the last completed rotation, and the version that it made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    completed: Option<(String, u64)>,
    #[serde(default, skip_serializing_if = "Consumers::is_empty")]
    consumers: Consumers,
    /// When the record's entry in the index of due work is due.
    due_ms: u64,
}

/// A rotation that is under way.
#[derive(Clone, Serialize, Deserialize)]
struct Run {
    /// Identifies this rotation in all its requests.
    token: String,
    /// The secret's full path when the rotation began. For a function, the secret's ARN.
    secret_id: String,
    /// The version that is being replaced. Once a webhook's new value is published, the version that holds
    /// that value. For a key, the digest of the value that is being replaced stands for the version.
    version: u64,
    step: Step,
    /// The new value, or `None` while it is being made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pending: Option<Fields>,
    /// Whether the rotation was cancelled. It then ends as soon as its new value is known.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_cancelled: bool,
}

/// A value that is not in use, and waits to be revoked.
#[derive(Clone, Serialize, Deserialize)]
struct Retiring {
    token: String,
    secret_id: String,
    fields: Fields,
    /// When the value is revoked. `u64::MAX` means when the next rotation begins.
    ends_ms: u64,
}

/// A rotation that is over.
#[derive(Clone, Serialize, Deserialize)]
struct HistoryEntry {
    at_ms: u64,
    /// The version that the rotation made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Rotation {
    /// Returns a rotation that never begins by itself.
    fn never() -> Self {
        Self { planned_ms: u64::MAX, begins_ms: u64::MAX, ..Self::default() }
    }

    /// Plans the next rotation by the schedule, counted from now.
    fn plan_next(&mut self, ctx: &Context<'_>) {
        self.planned_ms = self.settings.next_ms(ctx);
        self.begins_ms = self.planned_ms;
    }

    /// Plans a rotation for now, unless one is under way. Refuses while the earlier value's grace period
    /// lasts.
    fn begin_now(&mut self, ctx: &Context<'_>) -> Result<(), Error> {
        let now_ms = ctx.now_ms;
        if self.run.as_ref().is_some_and(|run| !run.is_cancelled) {
            return Ok(());
        }
        if let Some(retiring) = &self.retiring
            && retiring.ends_ms != u64::MAX
            && retiring.ends_ms > now_ms
        {
            return Err(Error::invalid(format!(
                "the earlier value is valid until {}: revoke it with confirm-rotation/PATH first",
                agreed_time_text(ctx, retiring.ends_ms)
            )));
        }

        self.planned_ms = now_ms;
        self.begins_ms = now_ms;
        Ok(())
    }

    /// Marks the work as requested by a client, and drops any pause before a retry, so that the leader looks
    /// at it at once.
    fn hurry(&mut self) {
        self.is_requested = true;
        if !self.is_asked {
            self.retry_ms = 0;
        }
    }

    /// Returns when a retiring value is revoked, or `u64::MAX` if no time is planned.
    fn revocation_ms(&self, retiring: &Retiring) -> u64 {
        if retiring.ends_ms == u64::MAX { self.begins_ms } else { retiring.ends_ms }
    }

    /// Returns when there is next something to do, ignoring any pause before a retry.
    fn work_ms(&self) -> u64 {
        match (&self.run, &self.retiring) {
            (Some(_), _) => 0,
            (None, Some(retiring)) => self.revocation_ms(retiring),
            (None, None) if self.key.as_ref().is_some_and(|key| key.postpones_rotation()) => u64::MAX,
            (None, None) => self.begins_ms,
        }
    }

    /// Returns when the record must next be looked at.
    fn next_ms(&self) -> u64 {
        self.work_ms().max(self.retry_ms)
    }

    /// Returns the present step, or `None` if there is nothing to do now.
    fn step(&self, now_ms: u64) -> Option<Step> {
        match (&self.run, &self.retiring) {
            (Some(run), _) => Some(run.step),
            _ if self.work_ms() > now_ms => None,
            (None, Some(_)) => Some(Step::Revoke),
            (None, None) => Some(Step::Create),
        }
    }

    /// Ends the rotation that is under way. A value that was made for it, and is not in use, becomes due for
    /// revocation at once.
    fn give_up(&mut self, now_ms: u64) {
        if let Some(Run { token, secret_id, step, pending: Some(fields), .. }) = self.run.take()
            && step != Step::Finish
        {
            self.retiring = Some(Retiring { token, secret_id, fields, ends_ms: now_ms });
        }
    }

    /// Adds an entry to the history, and drops the oldest beyond the limit.
    fn note(&mut self, at_ms: u64, version: Option<u64>, error: Option<String>) {
        self.history.push(HistoryEntry { at_ms, version, error });
        let surplus = self.history.len().saturating_sub(HISTORY_MAX);
        self.history.drain(..surplus);
    }
}

/// Returns the key of a record. `name` is [`AREA`] followed by the secret's path, [`ENDED`] followed by an
/// ID, the area of keys followed by an ID, or a rotator's path.
fn record_key(barrier: &Barrier, mount_uuid: &str, name: &str) -> Vec<u8> {
    let mut segments = name.split('/');
    let row = match segments.next() {
        Some(ENDED) => &ENDED_RECORDS,
        Some(key::AREA) => &key::RECORDS,
        Some(rotators::AREA) => &rotators::RECORDS,
        _ => &RECORDS,
    };
    row.key(barrier, mount_uuid, &segments.collect::<Vec<_>>())
}

/// Returns the name of a secret's rotation record.
fn record_name(path: &SecretPath) -> String {
    format!("{AREA}/{}", path.as_str())
}

/// Returns the API path of a rotation below its mount. For a secret that is no longer rotated, this is the
/// path that its rotation had.
pub(crate) fn api_path(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<String, Error> {
    if is_rotation_path(name) {
        return Ok(name.to_owned());
    }

    let found = load(ctx, mount.uuid(), name)?.map(|found| found.value);
    let secret_id = found.and_then(|ended| {
        let retiring = ended.retiring.map(|retiring| retiring.secret_id);
        retiring.or_else(|| ended.run.map(|run| run.secret_id))
    });
    let path = secret_id.as_deref().and_then(|id| id.strip_prefix(mount.path()));
    Ok(path.map_or_else(|| name.to_owned(), |path| format!("{AREA}/{path}")))
}

/// Returns the item that stands for a rotation in the index of due work.
fn item(mount_uuid: &str, name: &str) -> Item {
    Item::Record { engine: V2.name().to_owned(), mount_uuid: mount_uuid.to_owned(), name: name.to_owned() }
}

fn load(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<Stored<Rotation>>, Error> {
    stored::load(ctx.view, ctx.barrier, &record_key(ctx.barrier, mount_uuid, name), 0)
}

/// Writes a rotation's record, and updates its entries in the index of due work and the list of failing work.
fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    name: &str,
    Stored { revision, value: mut rotation, .. }: Stored<Rotation>,
) -> Result<(), Error> {
    let key = record_key(ctx.barrier, mount_uuid, name);
    let item = item(mount_uuid, name);

    // Each record has an entry in the index. Its time is capped, because an entry that is never due would
    // outlast its mount.
    let review_ms = rotation.key.as_ref().map_or(u64::MAX, |key| key.review_ms);
    let due_ms = rotation.next_ms().min(review_ms).clamp(ctx.now_ms, ctx.now_ms + RECHECK_MS);
    txn.require(key.clone(), revision);
    if revision != 0 && rotation.due_ms != due_ms {
        txn.delete(due::key(ctx.barrier, rotation.due_ms, &item));
    }
    rotation.due_ms = due_ms;
    rotation.is_requested &= rotation.step(ctx.now_ms).is_some();
    if let Some(rotated) = &mut rotation.key {
        rotated.update_index(ctx, txn, mount_uuid)?;
    }

    let full_name = format!("{mount_uuid}/{name}");
    if let Some(ended) = rotation.ended_failure.take() {
        failing::unlist(ctx.barrier, txn, Work::Rotation, &full_name, &ended);
    }
    if let Some(failure) = &rotation.failure {
        failing::list(ctx, txn, Work::Rotation, &full_name, failure)?;
    }

    stored::put(ctx, txn, &key, &full_name, &rotation, 0)?;
    due::put(ctx, txn, due_ms, &item)
}

/// Deletes a rotation's record, and its entries in the index of due work and the list of failing work.
fn delete_record(ctx: &Context<'_>, txn: &mut Txn, mount_uuid: &str, name: &str, found: &Stored<Rotation>) {
    let key = record_key(ctx.barrier, mount_uuid, name);
    txn.require(key.clone(), found.revision);
    txn.delete(key);
    txn.delete(due::key(ctx.barrier, found.value.due_ms, &item(mount_uuid, name)));
    for failure in found.value.failure.iter().chain(&found.value.ended_failure) {
        failing::unlist(ctx.barrier, txn, Work::Rotation, &format!("{mount_uuid}/{name}"), failure);
    }
    if let Some(rotated) = &found.value.key {
        rotated.delete_index(ctx, txn, mount_uuid);
    }
}

/// Returns the objects that a rotation depends on: its static role, its rotator and its password policy.
pub(crate) fn references(
    ctx: &Context<'_>,
    table: &MountTable,
    source: &object::Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let Some(mount) = table.iter().find(|mount| mount.uuid() == source.mount_uuid) else {
        return Ok(Vec::new());
    };

    let Rotation { settings, follows, .. } = source.parse()?;
    let mut needed = Vec::from_iter(follows.map(|role| role.reference(ctx, table)).transpose()?);
    if let Some(named) = &settings.named {
        let path = format!("{}{}/{}", mount.path(), rotators::AREA, named.name);
        needed.push(Reference::object("rotator", path, named.address(ctx, mount)?.is_some()));
    }

    let path = [mount.path(), source.sealed_path.split_once('/').unwrap_or_default().1].concat();
    let policy = needs_password_policy(ctx, path.clone(), &settings.password_policy)?;
    Ok(needed.into_iter().map(|reference| (path.clone(), reference)).chain(policy).collect())
}

/// Whether a client requested the due work of a rotation. A secret that follows a static role counts as
/// requested, because it only copies the role's credentials.
pub(crate) fn is_requested(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error> {
    let found = load(ctx, mount_uuid, name)?;
    Ok(found.is_some_and(|found| found.value.is_requested || found.value.follows.is_some()))
}

/// Whether a path below a mount is that of a secret's rotation.
pub(crate) fn is_rotation_path(path: &str) -> bool {
    path.strip_prefix(AREA).is_some_and(|rest| rest.starts_with('/'))
}

/// Whether any secret of a mount is rotated.
pub(crate) fn is_used(ctx: &Context<'_>, mount: &Mount) -> Result<bool, Error> {
    any_below(ctx.view, &RECORDS.key(ctx.barrier, mount.uuid(), &[]))
}

/// Whether the rotation or the rotator at the API path `name` exists.
pub(crate) fn has_record(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<bool, Error> {
    Ok(ctx.view.stamp(&record_key(ctx.barrier, mount.uuid(), name))?.is_some())
}

pub(super) fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let page = Page::of(request.query)?;
    let root = &[&[mount.uuid()], RECORDS.area].concat();
    let prefix = prefix_to_list(request.param("path"))?;
    let names = Listing { kind: RECORDS.kind, root, prefix, page, with_payloads: false }.children(ctx)?;
    if names.is_empty() { nothing_listed(false) } else { Ok(keys_reply(&names)) }
}

/// Refuses to configure a rotation where changes need approval. Rotations write without approval, and a
/// caller who chooses the rotator chooses the values.
fn check_configurable(mount: &Mount, path: &str) -> Result<(), Error> {
    mount.check_no_approval(Some(path), "a rotation is configured")
}

/// Whether the secret's rotation may write `key`. A function chooses its keys by itself.
pub(crate) fn may_write_key(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    key: &str,
) -> Result<bool, Error> {
    let Some(Stored { value: rotation, .. }) = load(ctx, mount.uuid(), &record_name(path))? else {
        return Ok(false);
    };
    let Rotation { settings, follows, .. } = &rotation;
    Ok(match follows {
        Some(source) => source.writes_key(key),
        None if settings.is_random => {
            settings.random_fields().any(|(field, previous)| field == key || previous == key)
        }
        None => settings.is_function() || settings.field == key,
    })
}

pub(crate) fn check_proposable(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<(), Error> {
    load_own(ctx, mount, path).map(drop)
}

/// Loads a secret's rotation, and refuses if it has none or follows a static role.
fn load_own(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Stored<Rotation>, Error> {
    let found = load(ctx, mount.uuid(), &record_name(path))?.ok_or_else(|| Error::invalid(NOT_CONFIGURED))?;
    if found.value.follows.is_some() { Err(Error::invalid(FOLLOWS)) } else { Ok(found) }
}

/// Returns the path of some rotation at or below `folder` that uses a function.
pub(crate) fn find_function(
    ctx: &Context<'_>,
    mount: &Mount,
    folder: &SecretPath,
) -> Result<Option<String>, Error> {
    let mut found = None;
    scan(ctx.view, &record_key(ctx.barrier, mount.uuid(), &record_name(folder)), None, |key, record| {
        let opened = ctx.barrier.open(key, &record.sealed)?;
        let rotation: Rotation = serde_json::from_slice(&opened.payload).map_err(|_| stored::unknown())?;
        if !rotation.settings.is_function() {
            return Ok(ControlFlow::Continue(()));
        }
        found = opened.path.split_once('/').map(|(_, name)| name.to_owned());
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Configures the rotation of an existing secret.
pub(super) fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (RotationRequest, FollowRequest)>,
) -> Result<Plan<WebhookKey>, Error> {
    let path = &super::path_to_change(request)?;
    let slot = Slot::load(ctx, mount, path)?;
    slot.meta.as_ref().ok_or_else(|| Error::invalid(NO_SECRET))?.check_rotatable()?;
    check_configurable(mount, path.as_str())?;

    let (settings, followed_role) = payload.split();
    if let Some(plan) = following::write(ctx, request.engines, (mount, path), followed_role)? {
        return Ok(plan);
    }

    let name = record_name(path);
    let found = load(ctx, mount.uuid(), &name)?;
    let is_new = found.is_none();
    let mut found =
        found.unwrap_or_else(|| Stored { revision: 0, expires_at_ms: 0, value: Rotation::default() });

    let rotation = &mut found.value;
    let earlier_schedule = rotation.settings.schedule.clone();
    let was_paused = rotation.settings.is_paused;
    let made_key = rotation.settings.configure(ctx, settings, is_new)?;
    if is_new || rotation.settings.schedule != earlier_schedule || rotation.settings.is_paused != was_paused {
        rotation.plan_next(ctx);
    }
    if rotation.settings.is_random {
        rotation.prepare_random(ctx, &steps::Target::new(mount, &name))?;
    }

    let mut txn = mount.guarded_txn(ctx);
    // The secret must not be deleted before this commits.
    txn.append(slot.guard());
    put(ctx, &mut txn, mount.uuid(), &name, found)?;

    let mut reply = match made_key {
        Some(secret_key) => Reply::of(&WebhookKey { secret_key }),
        None => Reply::no_content(),
    };
    known_fields::limit_to(
        &mut reply,
        payload.json(),
        schema::Fields(&[RotationRequest::FIELDS]).names().collect(),
    );
    reply.show_warnings();
    Ok(Plan { txn, reply })
}

pub(super) fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    let mut txn = mount.guarded_txn(ctx);
    end(ctx, &mut txn, mount, path)?;
    if !txn.is_empty() {
        // Deleting a rotation revokes the earlier value at once, or lets the secret fall behind its static
        // role.
        mount.check_no_approval(Some(path.as_str()), "a rotation is deleted")?;
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Ends the rotation of a secret, if it has one. Values that are not in use are still revoked, through a
/// record under `ENDED`.
pub(super) fn end(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
) -> Result<(), Error> {
    let name = record_name(path);
    let Some(found) = load(ctx, mount.uuid(), &name)? else { return Ok(()) };
    delete_record(ctx, txn, mount.uuid(), &name, &found);

    let mut rotation = found.value;
    // A webhook at `createSecret` may have made a value that nobody knows yet. Such a run continues, so that
    // the webhook is asked for that value again.
    if rotation.run.as_ref().is_some_and(|run| run.step != Step::Create) || rotation.settings.is_function() {
        rotation.give_up(ctx.now_ms);
    }
    if rotation.run.is_none() && rotation.retiring.is_none() {
        return Ok(());
    }

    if let Some(retiring) = &mut rotation.retiring {
        retiring.ends_ms = ctx.now_ms;
    }
    if !rotation.is_asked {
        rotation.retry_ms = 0;
    }
    let name = format!("{ENDED}/{}", new_uuid(ctx));
    let ended = Stored { revision: 0, expires_at_ms: 0, value: rotation };
    put(ctx, txn, mount.uuid(), &name, ended)
}

/// `rotate/PATH`: begins a rotation now. If one is under way and waits for a retry, it continues now.
pub(crate) fn rotate(ctx: &mut Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Plan, Error> {
    change_now(ctx, mount, path, "-rotate", |ctx, rotation| rotation.begin_now(ctx))
}

/// `confirm-rotation/PATH`: ends the earlier value's grace period now, because all consumers have the new value.
pub(crate) fn confirm(ctx: &mut Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Plan, Error> {
    change_now(ctx, mount, path, "-confirm-rotation", |ctx, rotation| {
        if let Some(retiring) = &mut rotation.retiring {
            retiring.ends_ms = ctx.now_ms.min(retiring.ends_ms);
        }
        Ok(())
    })
}

/// Changes a rotation, and makes it due at once. `proposed_as` is the argument of `project propose` for the same
/// change.
fn change_now(
    ctx: &mut Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    proposed_as: &str,
    change: impl FnOnce(&Context<'_>, &mut Rotation) -> Result<(), Error>,
) -> Result<Plan, Error> {
    let name = record_name(path);
    let mut found = load_own(ctx, mount, path)?;
    mount.check_approved(path.as_str(), proposed_as)?;
    change(ctx, &mut found.value)?;
    found.value.hurry();

    let mut reply = Reply::no_content();
    if !found.value.settings.is_random && is_held(ctx, mount.uuid())? {
        reply.harms.push(Harm::new(HarmKind::BrokenCredentials, HELD));
    }
    let mut txn = mount.guarded_txn(ctx);
    put(ctx, &mut txn, mount.uuid(), &name, found)?;
    Ok(Plan { txn, reply })
}

#[cfg(test)]
mod tests;
