//! The rotation of one key of a secret. The key stays in its secret, so every API reads it as before.
//!
//! It runs the steps of `steps.rs`, which see a secret that has only this key (`place.rs`). So a write to another key
//! disturbs nothing. A provider's API can take the webhook's place (`provider/`). A replaced value waits in a queue until
//! nothing uses it any more (`review.rs`).
//!
//! ```text
//! EngineRecord [mount, "key-rotations", id]           the rotation
//!              [mount, "rotated-keys", path..., id]   finds the rotations of a secret or a folder
//! ```
//!
//! The record's name has no path, so that it is the same record before and after a rename, also for a restore. The record
//! outlasts its key and its secret, until all values that it has made are revoked.

mod edits;
mod order;
mod place;
mod provider;
mod restore;
mod review;
mod status;

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::name::GENERATED_PREFIX;
use conclave_api::guarded::Destination;
use conclave_api::rotation::KeyRotator;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, Stored, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};

pub(crate) use self::edits::{follow_edit, rollback_harm};
pub(crate) use self::order::Order;
pub(super) use self::place::Place;
use self::provider::Provider;
pub use self::status::is_rotated;
pub(crate) use self::status::{describe_below, findings, has_rotations, status_path};
use super::{Fields, Rotation, load};
use crate::guarded_value::GuardedValue;
use crate::v2::Author;
use crate::wiped::WipedValue;

pub(super) const AREA: &str = "key-rotations";

pub(crate) const RECORDS: RecordType =
    RecordType::engine(&[AREA], "rotations of keys", Class::Data(Merge::With(restore::merge)))
        .even_if_exact();
pub(crate) const INDEX: RecordType =
    RecordType::engine(&["rotated-keys"], "paths of rotated keys", Class::Derived(Merge::Backup));

/// The name that the steps know the key by, unless a webhook gets it.
const VALUE: &str = "VALUE";
/// Maximum number of values that wait for their revocation. No further value is made while that many wait.
const OLD_MAX: usize = 16;
/// Number of revoked values that are remembered, so that no rollback brings them back unnoticed.
const REVOKED_MAX: usize = 32;

/// What the rotation of a key must know about projects, which this crate cannot read.
#[derive(Clone, Copy)]
pub struct Projects {
    pub undelivered: Undelivered,
    pub has_lost_role: HasLostRole,
}

/// Given a secret's path with its mount, and a key: describes a sync that has not delivered the key's present value.
type Undelivered = fn(&Context<'_>, &str, Option<&str>) -> Result<Option<String>, Error>;
/// Given a mount and a secret's path in it: whether a person has a lower role in its project than these policies gave.
type HasLostRole = fn(&Context<'_>, (&Mount, &str), &ResolvedEntity, &[String]) -> Result<bool, Error>;

/// The state that the rotation of a key has besides that of every rotation. Since format 11.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RotatedKey {
    id: String,
    pub place: Place,
    /// The path at which the index lists the rotation. Empty until it is listed.
    indexed_path: String,
    provider: Option<Provider>,
    /// The person who has chosen the address, and their entity's ID.
    set_up_by: String,
    set_up_by_entity: String,
    /// The policies of projects that the entity had then.
    #[serde(default)]
    set_up_with: Vec<String>,
    /// Where the key worked when it was first seen guarded. No new value gets further than that, or goes to another webhook.
    guarded_to: Option<Destination>,
    /// Whether the key has lost that guard since, or has got a wider one.
    pub is_exposed: bool,
    is_stopped: bool,
    /// Whether the coming rotation is for a leak: it waits for no old value, and leaves none valid.
    pub is_urgent: bool,
    /// Set while the key is missing: when the rotation ends, unless the key comes back.
    removed_until_ms: Option<u64>,
    /// The digest of the key's value at the last review.
    seen: Option<u64>,
    /// The key's present value, if this rotation has made it. No other value is ever revoked.
    made: Option<Made>,
    old: Vec<Old>,
    /// The digests of the latest revoked values.
    revoked: Vec<u64>,
    /// When a value that this rotation had not made was replaced, until somebody confirms that they have dealt with it.
    unrevoked_ms: Option<u64>,
    /// The number of values that the rotation has put into use.
    count: u64,
    /// When the next review is due.
    pub review_ms: u64,
}

/// A value that this rotation has made.
#[derive(Clone, Serialize, Deserialize)]
struct Made {
    /// The token of the run that made the value.
    token: String,
    /// The value and the provider's ID for it, as far as they are known.
    fields: Fields,
    digest: Option<u64>,
}

/// A value that is still valid, and that the key does not have.
#[derive(Clone, Serialize, Deserialize)]
struct Old {
    made: Made,
    /// The secret's first version without this value.
    replaced_in: u64,
    grace_ends_ms: u64,
    /// When it is next checked whether the value is still in use.
    check_ms: u64,
    /// Whether the value is revoked without any wait.
    is_confirmed: bool,
    /// What the last check has found to use the value.
    waits_for: Vec<String>,
}

impl Made {
    fn new(ctx: &Context<'_>, token: &str, fields: Fields, field: &str) -> Self {
        let mut made = Self { token: token.to_owned(), fields, digest: None };
        made.digest = made.text(field).map(|value| place::digest(ctx, &value));
        made
    }

    fn text(&self, field: &str) -> Option<Fields> {
        text_of(self.fields.as_bytes(), field)
    }
}

impl Old {
    fn new(made: Made, replaced_in: u64, grace_ends_ms: u64) -> Self {
        Self {
            made,
            replaced_in,
            grace_ends_ms,
            check_ms: grace_ends_ms,
            is_confirmed: false,
            waits_for: Vec::new(),
        }
    }
}

/// Returns a field of a JSON object, if it is a string.
pub(super) fn text_of(json: &[u8], field: &str) -> Option<Fields> {
    Some(WipedValue::parse(json).ok()?.0.get(field)?.as_str()?.to_owned().into())
}

impl RotatedKey {
    fn record_name(&self) -> String {
        format!("{AREA}/{}", self.id)
    }

    pub fn has_provider(&self) -> bool {
        self.provider.is_some()
    }

    /// Returns the values that the rotation has made and not yet revoked.
    fn valid(&self) -> impl Iterator<Item = &Made> {
        self.made.iter().chain(self.old.iter().map(|old| &old.made))
    }

    /// Takes note of the key's present guard.
    fn note_guard(&mut self, guard: Option<&GuardedValue>) {
        let present = guard.map(|guard| &guard.destination);
        if self.guarded_to.is_none() {
            self.guarded_to = present.cloned();
        }
        self.is_exposed = self
            .guarded_to
            .as_ref()
            .is_some_and(|first| present.is_none_or(|present| !first.covers(present)));
    }

    pub fn has_valid_values(&self) -> bool {
        self.valid().next().is_some()
    }

    /// Whether no new value may be made at present. Ordinarily at most two are valid at a time.
    pub fn postpones_rotation(&self) -> bool {
        let old_max = if self.is_urgent { OLD_MAX } else { 1 };
        self.is_stopped || self.removed_until_ms.is_some() || self.old.len() >= old_max
    }

    /// Whether the rotation has ended, and has no value left to revoke.
    pub fn is_over(&self, now_ms: u64) -> bool {
        let is_gone = self.removed_until_ms.is_some_and(|until_ms| until_ms <= now_ms);
        (self.is_stopped || is_gone) && self.old.is_empty()
    }

    /// Records who has chosen the address, and with which roles.
    fn note_author(&mut self, ctx: &Context<'_>, author: &Author) -> Result<(), Error> {
        self.set_up_by.clone_from(&author.actor);
        self.set_up_by_entity.clone_from(&author.entity_id);
        self.set_up_with = self.author(ctx)?.map(|person| person.policies).unwrap_or_default();
        self.set_up_with.retain(|policy| policy.starts_with(GENERATED_PREFIX));
        Ok(())
    }

    fn author(&self, ctx: &Context<'_>) -> Result<Option<ResolvedEntity>, Error> {
        let id = &self.set_up_by_entity;
        if id.is_empty() { Ok(None) } else { ResolvedEntity::load(ctx.view, ctx.barrier, id) }
    }

    /// Returns why the address that a person has chosen gets no request: that person has left, or has lost their role.
    pub fn check_author(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        projects: Projects,
    ) -> Result<Option<String>, Error> {
        let is_fixed = self.provider.as_ref().is_some_and(Provider::has_own_address);
        if is_fixed || self.set_up_by_entity.is_empty() {
            return Ok(None);
        }

        let secret = (mount, self.place.path.as_str());
        let loss = match self.author(ctx)?.filter(|person| !person.entity.disabled) {
            None => "has no account any more",
            Some(person) if (projects.has_lost_role)(ctx, secret, &person, &self.set_up_with)? => {
                "has lost their role in the project"
            }
            Some(_) => return Ok(None),
        };
        Ok(Some(format!(
            "{} has chosen the rotator's address, and {loss}: check that address, and give it again with \
             'conclave key rotate'",
            self.set_up_by
        )))
    }

    fn index_key(&self, ctx: &Context<'_>, mount_uuid: &str, path: &str) -> Vec<u8> {
        let segments = Vec::from_iter(path.split('/').chain([self.id.as_str()]));
        INDEX.key(ctx.barrier, mount_uuid, &segments)
    }

    /// Makes the index list the rotation at its secret's present path.
    pub fn update_index(
        &mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        mount_uuid: &str,
    ) -> Result<(), Error> {
        if self.indexed_path == self.place.path {
            return Ok(());
        }
        self.delete_index(ctx, txn, mount_uuid);
        self.indexed_path.clone_from(&self.place.path);
        let key = self.index_key(ctx, mount_uuid, &self.indexed_path);
        stored::put(ctx, txn, &key, &self.record_name(), &(), 0)
    }

    pub fn delete_index(&self, ctx: &Context<'_>, txn: &mut Txn, mount_uuid: &str) {
        if !self.indexed_path.is_empty() {
            txn.delete(self.index_key(ctx, mount_uuid, &self.indexed_path));
        }
    }
}

impl Rotation {
    fn key_rotator(&self) -> KeyRotator {
        match self.key.as_ref().and_then(|key| key.provider.as_ref()) {
            Some(provider) => provider.rotator(),
            None if self.settings.is_random => KeyRotator::Random,
            None => KeyRotator::Webhook,
        }
    }
}

/// Stores the rotation of a key.
pub(super) fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    found: Stored<Rotation>,
) -> Result<(), Error> {
    let name = found.value.key.as_ref().ok_or_else(stored::unknown)?.record_name();
    super::put(ctx, txn, mount.uuid(), &name, found)
}

/// Returns the prefix of the index for a secret or a folder, or for the whole mount.
fn index_prefix(ctx: &Context<'_>, mount: &Mount, path: Option<&SecretPath>) -> Vec<u8> {
    INDEX.key(ctx.barrier, mount.uuid(), &Vec::from_iter(path.into_iter().flat_map(SecretPath::segments)))
}

/// Calls `visit` with the rotation of each key at or below `path`.
fn each_below(
    ctx: &Context<'_>,
    mount: &Mount,
    path: Option<&SecretPath>,
    mut visit: impl FnMut(Stored<Rotation>) -> Result<(), Error>,
) -> Result<(), Error> {
    stored::each_below(ctx.view, ctx.barrier, &index_prefix(ctx, mount, path), 0, |name, ()| {
        load(ctx, mount.uuid(), name)?.map_or(Ok(()), &mut visit)
    })
}

/// Loads the rotations of a secret's keys, and those that an earlier secret at its path has left.
pub(super) fn of_secret(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
) -> Result<Vec<Stored<Rotation>>, Error> {
    let mut all = Vec::new();
    each_below(ctx, mount, Some(path), |found| {
        if found.value.key.as_ref().is_some_and(|key| key.indexed_path == path.as_str()) {
            all.push(found);
        }
        Ok(())
    })?;
    Ok(all)
}
