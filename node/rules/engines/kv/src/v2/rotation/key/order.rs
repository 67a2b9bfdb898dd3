//! What a maintainer asks of the rotation of a key: to set it up, to rotate, to revoke the old value, or to stop.
//!
//! An order is an edit of a proposal, so it needs an approval wherever other changes do.

use conclave_api::kv::EditAction as Action;
use conclave_api::rotation::{KeyRotationSettings, KeyRotator};
use conclave_credentials::schedule::Schedule;
use conclave_kernel::backend::schema;
use conclave_kernel::context::new_uuid;
use conclave_kernel::outbound::Outbound;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, Stored, webhook};
use conclave_proto::duration::format_short_s;
use conclave_proto::key_name::{quoted, shown};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::place::{Place, RANDOM_AND_GUARDED};
use super::provider::Provider;
use super::{RotatedKey, VALUE, of_secret, put};
use crate::v2::rotation::random::previous_name;
use crate::v2::rotation::webhook::Step;
use crate::v2::rotation::{Rotation, delete_record, may_write_key};
use crate::v2::{Author, Slot, whole};

/// Maximum number of rotated keys in one secret, because a rename writes all their rotations in one transaction.
const KEYS_MAX: usize = 100;
const FORGOTTEN: &str = "The rotation is forgotten, although it has failed to revoke a value. That value stays valid \
    until you revoke it yourself";

/// The part of an edit that is for the rotation of one key. Since format 11.
#[derive(Clone, Serialize, Deserialize)]
pub struct Order {
    key: String,
    at_once: bool,
    settings: Option<KeyRotationSettings>,
    /// Whether this gives up a stopped rotation that keeps failing.
    forgets: bool,
}

impl Order {
    /// Drafts an order for a key, and returns it with its harm.
    pub fn draft(
        ctx: &Context<'_>,
        (mount, path): (&Mount, &SecretPath),
        action: Action,
        (key, at_once): (String, bool),
        settings: Option<&Map<String, Json>>,
    ) -> Result<(Self, Option<Harm>), Error> {
        let settings = settings.map(parse_settings).transpose()?;
        let mut order = Self { key, at_once, settings, forgets: false };
        if order.settings.is_none() {
            let found = order.find(ctx, mount, path)?.ok_or_else(|| order.not_rotated())?.value;
            let is_stopped = found.key.is_some_and(|key| key.is_stopped);
            order.forgets = action == Action::StopRotation && is_stopped && found.failure.is_some();
        }

        let harm = order.forgets.then(|| Harm::new(HarmKind::LiftedSafeguard, FORGOTTEN));
        Ok((order, harm))
    }

    /// Whether the order has settings. With them, its author chooses who gets the key.
    pub fn has_settings(&self) -> bool {
        self.settings.is_some()
    }

    pub fn forget_secrets(&mut self) {
        if let Some(settings) = &mut self.settings {
            settings.admin_key = None;
            settings.secret_key = None;
        }
    }

    /// Describes the order for its approvers.
    pub fn describe(&self, action: Action) -> String {
        let key = shown(&self.key);
        let mut text = match action {
            Action::ConfirmRotation => return format!("Revokes the old values of {key}"),
            Action::StopRotation => return format!("Stops the rotation of {key}"),
            _ => format!("Rotates {key}"),
        };

        let duration = |seconds: u64| format_short_s(seconds.try_into().unwrap_or(i64::MAX));
        if let Some(settings) = &self.settings {
            let parts = [
                settings.rotator.as_ref().map(|rotator| format!(" by {}", rotator.as_str())),
                settings.url.as_ref().or(settings.api_url.as_ref()).map(|url| format!(" at {url}")),
                settings.account.as_ref().map(|account| format!(" in {account}")),
                settings.rotation_period.map(|period_s| match period_s {
                    0 => ", only on request".to_owned(),
                    _ => format!(", every {}", duration(period_s)),
                }),
                settings
                    .grace_period
                    .map(|grace_s| format!(", with a grace period of {}", duration(grace_s))),
            ];
            text.extend(parts.into_iter().flatten());
        }
        if self.at_once {
            text.push_str(", and revokes its old values without waiting");
        }
        text
    }

    fn not_rotated(&self) -> Error {
        Error::unknown_item(format!(
            "{} is not rotated. To set that up, give 'conclave key rotate' one of -random, -webhook and -provider",
            quoted(&self.key)
        ))
    }

    /// Loads the key's rotation. Only an order without settings finds one that an earlier secret at the path has left.
    fn find(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        path: &SecretPath,
    ) -> Result<Option<Stored<Rotation>>, Error> {
        let created_ms = whole::meta(ctx, mount, path)?.map(|meta| meta.created_ms);
        let mut left = None;
        for found in of_secret(ctx, mount, path)? {
            match &found.value.key {
                Some(key) if key.place.name != self.key => {}
                Some(key) if Some(key.place.created_ms) == created_ms => return Ok(Some(found)),
                _ => left = Some(found),
            }
        }
        Ok(left.filter(|_| self.settings.is_none()))
    }

    /// Plans the order. The caller must have checked the rights and the approval.
    pub fn plan(
        &self,
        ctx: &mut Context<'_>,
        (mount, path): (&Mount, &SecretPath),
        action: Action,
        author: &Author,
    ) -> Result<Txn, Error> {
        let mut txn = mount.guarded_txn(ctx);
        let mut found = match (self.find(ctx, mount, path)?, &self.settings) {
            (Some(found), _) => found,
            (None, Some(settings)) => self.create(ctx, &mut txn, (mount, path), settings)?,
            (None, None) => return Err(self.not_rotated()),
        };
        if self.forgets
            && let Some(key) = &found.value.key
        {
            delete_record(ctx, &mut txn, mount.uuid(), &key.record_name(), &found);
            return Ok(txn);
        }

        let begins_with_settings = found.revision == 0 && found.value.key_rotator() != KeyRotator::Webhook;
        let rotation = &mut found.value;
        let Some(mut key) = rotation.key.take() else { return Err(self.not_rotated()) };
        if let Some(settings) = &self.settings {
            rotation.configure_key(ctx, mount, &mut key, settings, author)?;
        }
        match action {
            Action::ConfirmRotation => confirm(ctx, &mut key),
            Action::StopRotation => rotation.stop_key(ctx, &mut key),
            // Further settings make no new value, so that a script can repeat them. Neither does a new webhook, which does not
            // have its signing key yet.
            _ if self.settings.is_some() && !begins_with_settings && !self.at_once => {}
            _ => rotation.begin_key(ctx, mount, &mut key, self.at_once)?,
        }

        // Work that has failed is tried again at once. A hold lets only random values pass, which no other system has.
        rotation.begins_ms = rotation.planned_ms;
        rotation.recover();
        rotation.hurry();
        rotation.is_requested = rotation.settings.is_random;
        key.review_ms = ctx.now_ms;
        rotation.key = Some(key);
        put(ctx, &mut txn, mount, found)?;
        Ok(txn)
    }

    /// Returns a new rotation, which still lacks its settings.
    fn create(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        (mount, path): (&Mount, &SecretPath),
        settings: &KeyRotationSettings,
    ) -> Result<Stored<Rotation>, Error> {
        let rotator = rotator_of(settings)?.ok_or_else(|| self.not_rotated())?;
        let slot = Slot::load(ctx, mount, path)?;
        let meta = slot.meta.as_ref().ok_or_else(|| no_own_text(&self.key))?;
        meta.check_not_replica()?;

        let is_random = rotator == KeyRotator::Random;
        let place = Place {
            path: path.as_str().to_owned(),
            created_ms: meta.created_ms,
            name: self.key.clone(),
            previous_name: is_random.then(|| previous_name(&self.key)),
            field: if rotator == KeyRotator::Webhook { self.key.clone() } else { VALUE.to_owned() },
        };
        let others = of_secret(ctx, mount, path)?;
        if others.len() >= KEYS_MAX {
            return Err(Error::invalid(format!(
                "a secret has at most {KEYS_MAX} rotated keys: use another secret"
            )));
        }
        for name in place.previous_name.iter().chain([&place.name]) {
            let mut others = others.iter().filter_map(|other| other.value.key.as_ref());
            if others.any(|other| other.place.created_ms == place.created_ms && other.place.writes(name))
                || may_write_key(ctx, mount, path, name)?
            {
                return Err(Error::invalid(format!(
                    "another rotation writes {}: end that one first",
                    quoted(name)
                )));
            }
        }

        // Rewriting the metadata makes a second rotation of the key, or a rename, conflict with this transaction.
        let mut rewrite = slot.txn(ctx)?;
        slot.put_meta(ctx, &mut rewrite, meta)?;
        txn.append(rewrite);

        let mut rotation = Rotation::never();
        rotation.settings.is_random = is_random;
        rotation.settings.field.clone_from(&place.field);
        let provider = Provider::new(rotator, settings)?;
        rotation.key =
            Some(Box::new(RotatedKey { id: new_uuid(ctx), place, provider, ..RotatedKey::default() }));
        Ok(Stored { revision: 0, expires_at_ms: 0, value: rotation })
    }
}

/// Parses the settings, and refuses a field that is unknown or belongs to another rotator.
fn parse_settings(fields: &Map<String, Json>) -> Result<KeyRotationSettings, Error> {
    let settings = KeyRotationSettings::parse(fields)?;
    let foreign: &[&str] = match rotator_of(&settings)? {
        None => &["url", "secret_key", "account", "api_url"],
        Some(KeyRotator::Random) => &["url", "secret_key", "account", "api_url", "admin_key"],
        Some(KeyRotator::Webhook) => &["account", "api_url", "admin_key"],
        Some(_) => &["url", "secret_key"],
    };
    let all = schema::Fields(&[KeyRotationSettings::FIELDS]);
    let known = Vec::from_iter(all.names().filter(|name| !foreign.contains(name)));
    if fields.iter().any(|(name, value)| !value.is_null() && !known.contains(&name.as_str())) {
        return Err(Error::invalid(format!("this rotation has only the fields {}", known.join(", "))));
    }
    Ok(settings)
}

fn rotator_of(settings: &KeyRotationSettings) -> Result<Option<KeyRotator>, Error> {
    let unknown = || Error::invalid("rotator must be random, webhook, openai, openrouter or cloudflare");
    settings.rotator.as_ref().map(|rotator| rotator.known().ok_or_else(unknown)).transpose()
}

fn no_own_text(key: &str) -> Error {
    Error::invalid(format!(
        "{} has no text of its own here: set it first, or rotate the key that it inherits or refers to",
        quoted(key)
    ))
}

fn confirm(ctx: &Context<'_>, key: &mut RotatedKey) {
    key.unrevoked_ms = None;
    key.old.iter_mut().for_each(|old| old.is_confirmed = true);
    if let Some(until_ms) = &mut key.removed_until_ms {
        *until_ms = ctx.now_ms;
    }
}

impl Rotation {
    /// Applies settings, and keeps those that are left out. A stopped rotation goes on.
    fn configure_key(
        &mut self,
        ctx: &Context<'_>,
        mount: &Mount,
        key: &mut RotatedKey,
        given: &KeyRotationSettings,
        author: &Author,
    ) -> Result<(), Error> {
        let present = key.place.read(ctx, mount)?;
        if present.is_none() && key.removed_until_ms.is_none() {
            return Err(no_own_text(&key.place.name));
        }
        let guard = present.and_then(|present| present.guard);
        key.note_guard(guard.as_ref());

        // Only the rotator that has made a value can revoke it, and only that rotator may learn a guarded one.
        let is_same = match (rotator_of(given)?, &key.provider) {
            (None, provider) => provider.is_some() || given.admin_key.is_none(),
            (Some(rotator), Some(provider)) => {
                Provider::new(rotator, given)?.is_some_and(|new| new.is_same_account(provider))
            }
            (Some(rotator), None) if self.settings.is_random => rotator == KeyRotator::Random,
            (Some(rotator), None) => {
                let url = &self.settings.address.url;
                let is_moved = !url.is_empty() && given.url.as_ref().is_some_and(|new| new != url);
                rotator == KeyRotator::Webhook && !(is_moved && key.guarded_to.is_some())
            }
        };
        if !is_same {
            return Err(Error::invalid(
                "the key has another rotator, account or address: end that rotation with -stop, and wait until \
                 'conclave key rotations' no longer lists it",
            ));
        }

        let outbound = Outbound::load(ctx)?;
        if let Some(provider) = &mut key.provider {
            provider.configure(given, &outbound, guard.as_ref())?;
        } else if !self.settings.is_random {
            self.configure_webhook(given, &outbound)?;
        } else if guard.is_some() {
            return Err(Error::invalid(RANDOM_AND_GUARDED));
        }
        if given.url.is_some() || given.api_url.is_some() || key.set_up_by.is_empty() {
            key.note_author(ctx, author)?;
        }

        let earlier = self.settings.schedule.clone();
        if let Some(seconds) = given.rotation_period {
            self.settings.schedule = Schedule::Period { seconds };
        }
        self.settings.grace_period_s = given.grace_period.unwrap_or(self.settings.grace_period_s);
        self.settings.check_period()?;

        // A rotation that is due stays due.
        let was_stopped = std::mem::take(&mut key.is_stopped);
        if (was_stopped || self.settings.schedule != earlier) && self.planned_ms > ctx.now_ms {
            self.plan_next(ctx);
        }
        Ok(())
    }

    fn configure_webhook(&mut self, given: &KeyRotationSettings, outbound: &Outbound) -> Result<(), Error> {
        let address = &mut self.settings.address;
        if let Some(url) = &given.url {
            address.url = webhook::checked_url(url.clone())?;
            outbound.check_url(url)?;
        }
        if let Some(secret_key) = &given.secret_key {
            webhook::key_bytes(secret_key)?;
            address.secret_key.clone_from(secret_key);
        }
        if address.url.is_empty() || address.secret_key.is_empty() {
            return Err(Error::invalid("a webhook needs url, and secret_key to sign its requests"));
        }
        Ok(())
    }

    /// Plans a rotation for now. A run that has yet to store its value is enough.
    fn begin_key(
        &mut self,
        ctx: &Context<'_>,
        mount: &Mount,
        key: &mut RotatedKey,
        at_once: bool,
    ) -> Result<(), Error> {
        if key.is_stopped {
            return Err(Error::invalid("the key's rotation is stopped: give its settings again to go on"));
        }
        if key.place.read(ctx, mount)?.is_none() {
            return Err(no_own_text(&key.place.name));
        }
        if !at_once && self.run.as_ref().is_some_and(|run| run.step != Step::Finish && !run.is_cancelled) {
            return Ok(());
        }
        if !at_once && key.old.iter().any(|old| !old.is_confirmed) {
            return Err(Error::invalid(
                "the key's old value is still valid: see 'conclave key rotations'. If nothing uses it, revoke it with \
                 -confirm. After a leak, give -now",
            ));
        }

        key.is_urgent |= at_once;
        self.planned_ms = ctx.now_ms;
        Ok(())
    }

    /// Makes no further values. The present value stays valid, and old ones are still revoked in their time.
    fn stop_key(&mut self, ctx: &Context<'_>, key: &mut RotatedKey) {
        key.is_stopped = true;
        self.cancel(ctx);
        self.planned_ms = u64::MAX;
    }
}
