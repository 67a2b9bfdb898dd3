//! Merges one record during a restore, by the rule that its record type declares.
//!
//! A record that the present state lacks usually counts as ended. But an earlier restore may have removed the
//! record only because it was newer than that restore's backup. So each restore stores a *note* for each such
//! *rolled-back* record. An undo or a newer backup can then bring the record back.
//!
//! A note expires when its original would. It has the ciphertext of a credential, but nothing of a key.

use conclave_faults::{Bug, planted};
use conclave_kernel::backend::{Class, RecordRange, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::{Difference, Merge, Outcome, rolled_back_key};
use conclave_kernel::stored::has_expired;
use conclave_kernel::view::Record;
use conclave_kernel::{Context, Error, View, hold};
use conclave_proto::log::Txn;

use super::mounts::{Fate, is_purge_known};
use super::views::{WITHHELD, WithRolledBack};
use super::{Merger, Mode, Pair, Present, is_same, on_view};
use crate::mount::purged;
use crate::undo::{self, Realm};

const ROLLED_BACK_RETURN: &str = "Credentials that an earlier restore removed work again. Repeat each offboarding, \
    'leaked -revoke', and revocation by user, role or prefix since that restore: it may not have found them";

impl Merger {
    pub(super) fn merge_record(
        &mut self,
        ctx: &mut Context<'_>,
        present: &Present<'_>,
        mut pair: Pair<'_>,
    ) -> Result<(), Error> {
        // Expired records count as absent.
        for side in [&mut pair.restored, &mut pair.present] {
            side.take_if(|record| has_expired(record.expires_at_ms, ctx.now_ms));
        }
        let Some(range) = present.index.find(pair.key) else {
            return self.carry_rolled_back(ctx, present, pair.key);
        };

        // An earlier release may have switched to the restored state without a merge. Then only leases of secrets,
        // due work, keys, revocations and the record types with `is_always_merged` are merged, and records written
        // since the switch are skipped.
        let is_served = self.mode.served_since != 0;
        let is_rewritten = is_served
            && pair.restored.as_ref().is_some_and(|record| record.revision >= self.mode.served_since);
        if is_rewritten || self.merge_lease_or_due(ctx, present, &pair)? {
            return Ok(());
        }
        let row = range.row;
        let fate = self.fate(present, range.mount);
        let is_key_or_revocation = matches!(row.class, Class::KeyMaterial(..) | Class::Revocation(_));
        let is_carried = row.is_always_merged || is_key_or_revocation;
        if is_served && !(is_carried && fate == Fate::Shared) {
            return Ok(());
        }

        // A mount that is newer than the backup is kept if its trash holds an object with keys.
        if let (Some(mount), Some(record)) = (range.mount, &pair.present)
            && fate == Fate::Newer
            && row.kind == Kind::TrashedObject
            && !self.mode.is_exact
            && is_trashed_key(&ctx.barrier.open(pair.key, &record.sealed)?.payload)
        {
            self.keep_mount(ctx, mount);
            return Ok(());
        }

        // Kept mounts and pinned records take the present record, whatever their rule says.
        let is_mirrored = fate == Fate::Kept || self.pinned.contains(pair.key);
        if is_mirrored {
            self.pending.set(pair.key, pair.present.clone());
        }
        if matches!(row.merge(), Merge::Backup) {
            return Ok(());
        }

        let rolled_back = match &pair.present {
            Some(_) => None,
            None => present.view.get(&rolled_back_key(pair.key))?,
        };
        let is_reported = fate != Fate::Newer && !present.roots.contains(pair.key);
        // Of a mount that is newer than the backup, only keys and revocations are merged. Its keys decide whether
        // it is kept, and its revocations may affect other mounts.
        if !is_mirrored && (fate != Fate::Newer || is_key_or_revocation) {
            self.apply_rule(ctx, present, range, &pair, rolled_back.as_ref(), is_reported)?;
        }

        let is_restored = self.pending.get(pair.key).unwrap_or(pair.restored.as_ref()).is_some();
        let is_counted = is_reported && matches!(row.class, Class::Credential(_, Merge::Intersection));
        if is_reported && is_mirrored && is_restored && pair.restored.is_none() {
            self.report.retract(Outcome::Removed, row.name);
        }
        // Warn if a rolled-back credential returns, because a revocation may have missed it while it was
        // absent.
        let is_back = is_restored && rolled_back.as_ref().is_some_and(|note| note.sealed != WITHHELD);
        if is_counted && is_back && !pair.is_late {
            self.report.add(Outcome::Unverified, row.name, 1);
            self.report.warn(ROLLED_BACK_RETURN.to_owned());
        }

        // A record of the backup usually needs no note. It needs one only if the merge has removed it, and the
        // present state has either the record or a note of it.
        if pair.restored.is_some() && (is_restored || (pair.present.is_none() && rolled_back.is_none())) {
            return Ok(());
        }

        let is_newer = pair.present.is_some() && !is_restored;
        let note = if is_restored {
            None
        } else {
            pair.present.and_then(|record| rolled_back_note(self.mode, row, fate, record)).or(rolled_back)
        };
        let had_note = self.note_rolled_back(ctx, pair.key, note)?;
        if !had_note && is_newer && is_counted {
            self.report.add(Outcome::Removed, row.name, 1);
        }
        Ok(())
    }

    /// Runs the record type's merge rule for one record, and reports what it counts. In an exact restore, the
    /// writes of most rules are discarded.
    fn apply_rule(
        &mut self,
        ctx: &mut Context<'_>,
        present: &Present<'_>,
        range: &RecordRange<'_>,
        pair: &Pair<'_>,
        rolled_back: Option<&Record>,
        is_reported: bool,
    ) -> Result<(), Error> {
        let row = range.row;
        let fate = self.fate(present, range.mount);
        let is_applied = !self.mode.is_exact || (row.is_always_merged && fate != Fate::Newer);
        let with_content = rolled_back.filter(|record| record.sealed != WITHHELD && pair.restored.is_some());

        // Decide whether the present record, or its absence, is known to be newer than the restored record.
        let is_present_newer = match (range.mount, &pair.restored, &pair.present) {
            (Some(mount), Some(restored), None) if fate == Fate::Purged => {
                let can_tell = self.mode.is_known
                    && purged::ends_with_its_record(row)
                    && is_purge_known(ctx.barrier, present, mount)?;
                if can_tell && purged::was_valid(&on_view(ctx, present.view), mount, pair.key, restored)? {
                    return Ok(());
                }
                can_tell
            }
            _ if rolled_back.is_some() => with_content.is_some() && self.mode.is_known,
            _ => self.is_present_newer(ctx, present, row, pair)?,
        };

        let mut trashed = None;
        if needs_last_form(row) && is_present_newer && pair.present.is_none() && pair.restored.is_some() {
            let realm = Realm { types: self.types, table: present.table, mount: range.mount };
            trashed = undo::last_deleted(&on_view(ctx, present.view), realm, pair.key, self.mode.backup_ms)?;
        }

        let mut difference = Difference {
            key: pair.key,
            mount: range.mount,
            restored: pair.restored.as_ref(),
            present: pair.present.as_ref().or(with_content),
            is_rolled_back: pair.present.is_none() && with_content.is_some(),
            present_view: &WithRolledBack(present.view),
            trashed: trashed.as_deref().map(Vec::as_slice),
            is_present_newer,
            counts: Vec::new(),
            warnings: Vec::new(),
            loosened_secret: None,
        };
        if is_same(difference.restored, difference.present) {
            return Ok(());
        }

        let mut txn = Txn::default();
        if let Merge::With(rule) = row.merge() {
            let restored = self.pending.over(ctx.view);
            rule(&mut on_view(ctx, &restored), &mut txn, &mut difference)?;
        } else if let Some(outcome) = merge_sealed(row, &mut txn, &difference)
            && !matches!(row.class, Class::Derived(_))
        {
            difference.count(outcome, row.name, 1);
        }
        if let Some(secret) = difference.loosened_secret.take() {
            self.loosened.insert(secret, pair.key.to_vec());
            // The restored resource policy takes effect whether the rule is applied or not, so always warn.
            difference.warnings.drain(..).for_each(|warning| self.report.warn(warning));
        }

        // A newer mount is kept whole if the rule keeps one of its keys. Of the rule's writes, only those to
        // other mounts count.
        let has_keys = matches!(row.class, Class::KeyMaterial(..)) && txn.values() > 0;
        let newer_with_keys = if fate == Fate::Newer && has_keys { range.mount } else { None };
        if fate == Fate::Newer {
            let mount_at = |key: &[u8]| present.index.find(key)?.mount;
            txn.writes.retain(|write| {
                mount_at(&write.key).is_some_and(|mount| mount.uuid() != difference.mount_uuid())
            });
        }

        // Avoid counting twice. A record that changes during the restore is merged again, and that merge
        // counts only if it writes something. If the rules are not applied, data is not counted either,
        // because the rule for its revocations counts the same things.
        let is_repeated = if is_applied {
            txn.is_empty() && (pair.is_late || (self.mode.is_undo && !is_present_newer))
        } else {
            pair.is_late || matches!(row.class, Class::Data(_))
        };
        if (is_reported || (newer_with_keys.is_some() && !is_applied)) && !is_repeated {
            self.report.add_rule(&mut difference, is_applied);
        }

        if is_applied {
            match newer_with_keys {
                Some(mount) => self.keep_mount(ctx, mount),
                None => self.pending.add(txn),
            }
        }
        Ok(())
    }

    /// Whether the present record, or its absence, is known to be newer than the restored record.
    fn is_present_newer(
        &self,
        ctx: &Context<'_>,
        present: &Present<'_>,
        row: &RecordType,
        pair: &Pair<'_>,
    ) -> Result<bool, Error> {
        let mode = self.mode;
        if pair.is_late && !mode.is_known {
            // A record written during the restore is newer, unless it mirrors another system and this cluster
            // is on hold: that system keeps changing without this cluster, so the record may be stale.
            return Ok(!row.is_always_merged || !hold::is_cluster_held(present.view, ctx.barrier)?);
        }

        let is_older = pair.present.as_ref().is_some_and(|record| record.revision <= mode.older_until);
        Ok(mode.is_known && (!is_older || (row.is_always_merged && !mode.is_undo)))
    }

    /// Copies the present state's note that the record `key` was rolled back, if neither state has that record.
    pub(super) fn carry_rolled_back(
        &mut self,
        ctx: &mut Context<'_>,
        present: &Present<'_>,
        key: &[u8],
    ) -> Result<(), Error> {
        let mut note = present.view.get(&rolled_back_key(key))?;
        if note.is_some()
            && (self.pending.over(ctx.view).get(key)?.is_some() || present.view.stamp(key)?.is_some())
        {
            note = None;
        }

        // A revocation that an earlier restore removed along with its mount is merged again once that mount
        // is back.
        if let Some(range) =
            present.index.find(key).filter(|range| matches!(range.row.class, Class::Revocation(_)))
            && let Some(record) = note.take()
        {
            let pair = Pair { key, restored: None, present: Some(record), is_late: false };
            self.apply_rule(ctx, present, range, &pair, None, true)?;
        }
        self.note_rolled_back(ctx, key, note).map(drop)
    }

    /// Stores the note that the record `key` was rolled back, or deletes it if `note` is `None`. Returns
    /// whether there was a note before. In a dry run, or if the restored state is served already, does
    /// nothing and returns `false`.
    pub(super) fn note_rolled_back(
        &mut self,
        ctx: &Context<'_>,
        key: &[u8],
        note: Option<Record>,
    ) -> Result<bool, Error> {
        if self.mode.is_dry_run || self.mode.served_since != 0 {
            return Ok(false);
        }

        let key = rolled_back_key(key);
        let before = self.pending.over(ctx.view).get(&key)?;
        if !is_same(before.as_ref(), note.as_ref()) {
            self.pending.set(&key, note);
        }
        Ok(before.is_some())
    }
}

/// Whether the record type's merge rule needs a deleted object's last version, which is in the trash. The object
/// may have been rotated, or bound to a repository, before it was deleted.
fn needs_last_form(row: &RecordType) -> bool {
    matches!(row.class, Class::KeyMaterial(..))
        || (row.is_always_merged && row.object().is_some())
        || row.kind == Kind::JwtRole
}

/// Whether a record of the trash is the entry of an object that has keys.
fn is_trashed_key(payload: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    struct Entry {
        has_keys: bool,
    }
    serde_json::from_slice::<Entry>(payload).is_ok_and(|entry| entry.has_keys)
}

/// Applies [`Merge::Union`] or [`Merge::Intersection`], which need not decrypt the records. Returns the
/// outcome to count, if any.
fn merge_sealed(row: &RecordType, txn: &mut Txn, difference: &Difference<'_>) -> Option<Outcome> {
    let is_union = matches!(row.merge(), Merge::Union);
    let (takes_present, outcome) = match (difference.restored, difference.present) {
        // Either record may be the newer one, and other records may depend on it until its expiry. So the later
        // expiry wins.
        (Some(restored), Some(present)) if is_union && !difference.is_present_newer => {
            let present_lasts_longer = restored.expires_at_ms != 0
                && (present.expires_at_ms == 0 || present.expires_at_ms > restored.expires_at_ms);
            (present_lasts_longer, None)
        }
        (Some(_), Some(_)) => (difference.is_present_newer, None),
        (None, _) => (is_union, is_union.then_some(Outcome::Kept)),
        (Some(_), None) if is_union || planted::is(Bug::CredentialsRevived) => (false, None),
        (Some(_), None) if difference.has_ended() => (true, Some(Outcome::StaysEnded)),
        (Some(_), None) => (false, Some(Outcome::Unverified)),
    };
    if takes_present {
        difference.take_present(txn);
    }
    outcome
}

/// Returns the note for a present record that the restore removes, if it needs one. The note keeps what a
/// later merge needs, such as the uses that a token has left, but no secret and no key.
fn rolled_back_note(mode: Mode, row: &RecordType, fate: Fate, record: Record) -> Option<Record> {
    // If the record came with the last restore, it is older than the state that is restored now. Its absence there
    // then means that it has ended. That does not hold for the undo of a merged restore, whose backup may have been
    // the newer state.
    let has_ended = record.revision <= mode.older_until && (!mode.is_undo || mode.follows_exact);
    match row.class {
        Class::Credential(..) | Class::Derived(Merge::Intersection) if has_ended => None,
        Class::Credential(..) | Class::Derived(Merge::Intersection) if mode.is_known => Some(record),
        // A revocation needs a note only if it is removed along with a mount that is newer than the backup.
        // Otherwise an exact restore has removed it on purpose.
        Class::Revocation(_) => (fate == Fate::Newer).then_some(record),
        // Data needs no note, because a restore brings it back whether it was deleted or rolled back.
        Class::Data(_) => None,
        Class::Configuration(..) | Class::KeyMaterial(..) | Class::Credential(..) | Class::Derived(_) => {
            Some(Record { sealed: WITHHELD.into(), ..record })
        }
    }
}
