//! Decides when the old values of a key are revoked.
//!
//! A review runs before and after each step, after a change of the key, and every hour. It compares the rotation's record with
//! the key, which people may have replaced, rolled back or removed. An old value is handed to the step `revokeSecret` only
//! when its grace period is over and nothing is known to use it. That step then asks the provider about its last use.

use std::ops::ControlFlow;

use conclave_access::review::preview::Preview;
use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;

use super::place::PresentKey;
use super::{Fields, Made, Old, Projects, REVOKED_MAX, RotatedKey};
use crate::v2::rotation::settings::Settings;
use crate::v2::rotation::{Retiring, Rotation};
use crate::v2::{Slot, data};
use crate::{records, trashed};

/// The longest time between two reviews. A write that bypasses the project is noticed within this time.
const REVIEW_MS: u64 = 60 * 60 * 1_000;
/// The shortest and the longest pause before a value that is in use is checked again.
const CHECK_MS_MIN: u64 = 2_000;
const CHECK_MS_MAX: u64 = 10 * 60 * 1_000;
/// The default grace period, unless the period is shorter than twice this. Every consumer reports within this time.
const GRACE_S_DEFAULT: u64 = 24 * 60 * 60;
/// Maximum number of consumers that a reason names.
const NAMED_MAX: usize = 3;
/// Maximum number of secrets that are searched for copies of an old value.
const SEARCHED_MAX: usize = 10_000;

impl Settings {
    /// Returns a key's grace period, in seconds.
    pub(super) fn key_grace_s(&self) -> u64 {
        match self.grace_period_s {
            0 => {
                self.schedule.period_s().map_or(GRACE_S_DEFAULT, |period_s| GRACE_S_DEFAULT.min(period_s / 2))
            }
            grace_s => grace_s,
        }
    }

    pub(super) fn key_grace_ends_ms(&self, from_ms: u64) -> u64 {
        from_ms.saturating_add(self.key_grace_s().saturating_mul(1_000))
    }
}

impl Rotation {
    /// Records that the value with these fields has become the key's value in `version`.
    pub fn note_new_key(&mut self, ctx: &Context<'_>, token: &str, fields: Fields, version: u64) {
        let Some(key) = &mut self.key else { return };
        let made = Made::new(ctx, token, fields, &key.place.field);

        // No other system has a random value, so its entry only times the end of the grace period.
        let replaced = if self.settings.is_random {
            key.old.clear();
            (!key.is_urgent).then_some(made)
        } else {
            if key.made.is_none() {
                key.unrevoked_ms = Some(ctx.now_ms);
            }
            key.made.replace(made)
        };
        key.old.extend(
            replaced.map(|made| Old::new(made, version, self.settings.key_grace_ends_ms(ctx.now_ms))),
        );

        if std::mem::take(&mut key.is_urgent) {
            key.old.iter_mut().for_each(|old| old.is_confirmed = true);
        }
        key.count += 1;
    }

    /// Records that the value in `retiring` is no longer valid.
    pub fn note_revoked(&mut self) {
        let (Some(retiring), Some(key)) = (self.retiring.take(), &mut self.key) else { return };
        for old in key.old.extract_if(.., |old| old.made.token == retiring.token) {
            key.revoked.extend(old.made.digest);
        }
        key.revoked.drain(..key.revoked.len().saturating_sub(REVOKED_MAX));
    }

    /// Brings the rotation of a key up to date with the state after `txn`, and chooses the value to revoke next.
    pub fn review_key(
        &mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        mount: &Mount,
        projects: Projects,
    ) -> Result<(), Error> {
        let Some(mut key) = self.key.take() else { return Ok(()) };
        let path = key.place.secret(mount)?;
        path.as_str().clone_into(&mut key.place.path);

        // A value whose revocation is under way can no longer be taken back.
        let is_in_flight = self.is_asked && self.retry_ms > ctx.now_ms;
        let is_busy = is_in_flight || self.run.is_some();
        if !is_busy {
            self.queue_unused(ctx, &mut key);
        }
        key.is_urgent &= self.run.is_some() || self.planned_ms <= ctx.now_ms;

        let preview = Preview::new(ctx.view, &txn.writes, None);
        let after = &Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
        let present = self.compare_with_key(after, mount, &mut key)?;
        let goes_first = key.is_urgent && self.begins_ms <= after.now_ms && !key.postpones_rotation();
        if !is_busy && !goes_first {
            let check = Check { ctx: after, mount, present: present.as_ref(), projects };
            self.retiring = check.choose(self, &mut key)?;
        }

        // The choice holds only while the key stays as it is.
        if self.retiring.is_some() {
            txn.append(Slot::load(ctx, mount, &path)?.guard());
        } else if !is_busy && let Some(provider) = &mut key.provider {
            provider.forget_survey();
        }
        let has_no_work = !is_busy && self.retiring.is_none() && self.begins_ms > ctx.now_ms;
        if has_no_work && self.begins_ms == self.planned_ms {
            self.recover();
            self.is_asked = false;
            self.retry_ms = 0;
        }

        let times = key.old.iter().map(|old| old.check_ms).chain(key.removed_until_ms);
        key.review_ms = times.filter(|at_ms| *at_ms > ctx.now_ms).fold(ctx.now_ms + REVIEW_MS, u64::min);
        self.key = Some(key);
        Ok(())
    }

    /// Empties `retiring`. A value that a run has given up joins the queue. No reader has had it, so it waits for nothing.
    fn queue_unused(&mut self, ctx: &Context<'_>, key: &mut RotatedKey) {
        let Some(Retiring { token, fields, .. }) = self.retiring.take() else { return };
        if !self.settings.is_random && !key.valid().any(|made| made.token == token) {
            let made = Made::new(ctx, &token, fields, &key.place.field);
            key.old.push(Old { is_confirmed: true, ..Old::new(made, 0, ctx.now_ms) });
        }
    }

    /// Follows what people have done to the key. Returns the key, unless it is missing.
    fn compare_with_key(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        key: &mut RotatedKey,
    ) -> Result<Option<PresentKey>, Error> {
        // A secret that was written anew, as by an import, is the same secret if it has one of the rotation's values.
        let present = key.place.read_any(ctx, mount)?.filter(|present| {
            present.secret_created_ms == key.place.created_ms
                || key.valid().any(|made| made.digest == Some(present.digest))
        });
        let digest = present.as_ref().map(|present| present.digest);
        if std::mem::replace(&mut key.seen, digest) != digest
            && let Some(provider) = &mut key.provider
        {
            provider.forget_survey();
        }

        let grace_ends_ms = self.settings.key_grace_ends_ms(ctx.now_ms);
        let Some(present) = present else {
            // The key stays valid for as long as its secret can come back from the trash.
            let path = key.place.secret(mount)?;
            let in_trash = trashed::entries_at(ctx, mount, &path)?;
            let ends_ms = in_trash.iter().map(|entry| entry.expires_at_ms).fold(grace_ends_ms, u64::max);
            let until_ms = *key.removed_until_ms.get_or_insert(ends_ms);
            let meta = Slot::load(ctx, mount, &path)?.meta;
            let version = meta.map_or(u64::MAX, |meta| meta.current());
            key.old.extend(key.made.take().map(|made| Old::new(made, version, until_ms)));
            if self.settings.is_random {
                key.old.clear();
            }
            return Ok(None);
        };

        key.removed_until_ms = None;
        key.place.created_ms = present.secret_created_ms;
        key.note_guard(present.guard.as_ref());
        let replaced = key.made.take_if(|made| made.digest != digest);
        key.old.extend(replaced.map(|made| Old::new(made, present.version, grace_ends_ms)));

        // A rollback has brought an old value back.
        let is_being_revoked = |old: &Old| {
            self.run.is_none()
                && self.retiring.as_ref().is_some_and(|retiring| retiring.token == old.made.token)
        };
        if let Some(at) = key.old.iter().position(|old| old.made.digest == digest && !is_being_revoked(old)) {
            key.made.get_or_insert(key.old.remove(at).made);
        }
        Ok(Some(present))
    }
}

/// Checks whether the old values of one key are still in use.
struct Check<'a, 'c> {
    ctx: &'a Context<'c>,
    mount: &'a Mount,
    present: Option<&'a PresentKey>,
    projects: Projects,
}

impl Check<'_, '_> {
    /// Returns the first old value that may be revoked. Notes what the others wait for.
    fn choose(&self, rotation: &Rotation, key: &mut RotatedKey) -> Result<Option<Retiring>, Error> {
        let now_ms = self.ctx.now_ms;
        for at in 0..key.old.len() {
            if !key.old[at].is_confirmed && key.old[at].check_ms > now_ms {
                continue;
            }

            let waits_for = self.users(rotation, key, &key.old[at])?;
            let old = &mut key.old[at];
            old.waits_for = waits_for;
            if old.waits_for.is_empty() {
                let secret_id = [self.mount.path(), &key.place.path].concat();
                let Made { token, fields, .. } = old.made.clone();
                return Ok(Some(Retiring { token, secret_id, fields, ends_ms: now_ms }));
            }
            let waited_ms = now_ms.saturating_sub(old.grace_ends_ms);
            old.check_ms = now_ms + (waited_ms / 4).clamp(CHECK_MS_MIN, CHECK_MS_MAX);
        }
        Ok(None)
    }

    /// Describes what still depends on an old value.
    fn users(&self, rotation: &Rotation, key: &RotatedKey, old: &Old) -> Result<Vec<String>, Error> {
        let mut users = Vec::new();
        if old.is_confirmed {
            return Ok(users);
        }
        if self.present.is_some_and(|present| key.revoked.contains(&present.digest)) {
            users.push(
                "the key has a value that was revoked: roll it back to the last working value".to_owned(),
            );
        }
        // Only the nodes have the value of a guarded key.
        if self.present.is_some_and(|present| present.guard.is_some()) {
            return Ok(users);
        }

        let secret = [self.mount.path(), &key.place.path].concat();
        users.extend((self.projects.undelivered)(self.ctx, &secret, Some(&key.place.name))?);

        let behind = rotation.consumers.behind(old.replaced_in, self.ctx.now_ms);
        if !behind.is_empty() {
            let named = behind[..behind.len().min(NAMED_MAX)].join(", ");
            users.push(format!("programs that have not reloaded: {} ({named})", behind.len()));
        }

        if let Some(value) = old.made.text(&key.place.field)
            && self.is_in_project(&key.place.path, &value)?
        {
            users.push("a key of the project still has a copy of the old value".to_owned());
        }
        Ok(users)
    }

    /// Whether a current version in the project of the secret at `path` has `value`, as it does after a promotion.
    fn is_in_project(&self, path: &str, value: &str) -> Result<bool, Error> {
        let in_json = Fields::new(serde_json::to_string(value).expect("text always becomes JSON"));
        let in_json = &in_json[1..in_json.len() - 1];
        let Self { ctx, mount, .. } = *self;
        let project = ctx.barrier.key(Kind::KvMeta, [mount.uuid(), path.split('/').next().unwrap_or(path)]);

        let mut searched = 0;
        let mut is_found = false;
        scan(ctx.view, &project, None, |key, record| {
            let path = records::secret_path(&ctx.barrier.open(key, &record.sealed)?.path)?;
            let slot = Slot::load(ctx, mount, &path)?;
            if let Some(version) = slot.meta.as_ref().and_then(|meta| meta.readable_version(ctx.now_ms)) {
                let json = data::read_version(ctx, &slot, version)?.payload;
                is_found = str::from_utf8(&json).is_ok_and(|json| json.contains(in_json));
            }
            searched += 1;
            Ok(if is_found || searched == SEARCHED_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        Ok(is_found)
    }
}
