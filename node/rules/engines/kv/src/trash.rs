//! Lists, restores and purges the secrets in the trash.
//!
//! Secrets that a cloud's API has scheduled for deletion count as being in the trash too. They stay at their
//! paths, and have the ID `SCHEDULED`.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_access::policy::{Caller, Right};
use conclave_api::kv::{TrashBatch, TrashEntry, TrashSelection};
use conclave_kernel::plan::Requester;
use conclave_kernel::sorted_page::SortedPage;
use conclave_kernel::time::time_text;
use conclave_kernel::{
    Context, Error, Harm, Mount, MountTable, Operation, Plan, Reply, Stored, fields, stored,
};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};

use crate::rights::{self, Place};
use crate::store::{Location, Secret};
use crate::trashed::{self, Entry};
use crate::v2::destroyed;
use crate::v2::{Author, leaked, removal, rotation};
use crate::whole::WholeSecret;
use crate::wiped::WipedValue;
use crate::{cloud, v1};

/// A batch ends after this many paths, or with the path that brings it to `BATCH_BYTES`.
const BATCH_PATHS: usize = 256;
const BATCH_BYTES: usize = 1024 * 1024;
const SCHEDULED: &str = "scheduled";
const WRITE_UNDONE: &str =
    "This undoes the last write. Its value goes to the trash, and the same restore brings it back";
/// A cursor after all keys, which means that only secrets that are scheduled for deletion are left.
const BEHIND_ALL: [u8; 2] = [u8::MAX; 2];

/// The selected paths, each with its entries in the trash.
type Selected = Vec<(SecretPath, Vec<Stored<Entry>>)>;

/// Adds to `page` the secrets in the trash whose paths begin with `prefix`.
pub fn list(
    ctx: &Context<'_>,
    caller: &Caller,
    table: &MountTable,
    prefix: &str,
    page: &mut SortedPage<TrashEntry>,
) -> Result<(), Error> {
    let may_match = |path: &str| path.starts_with(prefix) || prefix.starts_with(path);
    for mount in table.iter().filter(|mount| mount.is_kv() && may_match(mount.path())) {
        trashed::each(ctx, (mount, None), None, |path, entries| {
            let shown = format!("{}{}", mount.path(), path.as_str());
            if !shown.starts_with(prefix) {
                return Ok(ControlFlow::Continue(()));
            }

            let entries = visible_entries(ctx, caller, (mount, &path), entries)?;
            for Stored { value: entry, expires_at_ms, .. } in entries {
                page.add(format!("{shown} {:020} {}", entry.deleted_ms, entry.id), || TrashEntry {
                    path: shown.clone(),
                    kind: "secret".to_owned(),
                    versions: Some(entry.version_count()),
                    id: entry.id,
                    deleted_by: entry.deleted_by,
                    deleted_time: time_text(entry.deleted_ms),
                    purge_time: Some(time_text(expires_at_ms)),
                    ..TrashEntry::default()
                });
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }

    // Secrets that are scheduled for deletion are found through their removal times.
    removal::each(ctx, &mut |uuid, path| {
        let Some(mount) = table.iter().find(|mount| mount.uuid() == uuid && may_match(mount.path())) else {
            return Ok(());
        };
        let found = find_scheduled(ctx, mount, path)?
            .filter(|secret| secret.shown().starts_with(prefix) && rights::may_name(caller, secret));
        if let Some(secret @ Secret { meta: Some(meta), .. }) = &found {
            page.add(format!("{} {:020} {SCHEDULED}", secret.shown(), meta.deleted_ms), || TrashEntry {
                path: secret.shown(),
                kind: "secret".to_owned(),
                versions: Some(meta.stored_versions().count()),
                id: SCHEDULED.to_owned(),
                deleted_by: meta.deleted_by.clone(),
                deleted_time: time_text(meta.deleted_ms),
                purge_time: meta.removal_ms().map(time_text),
                ..TrashEntry::default()
            });
        }
        Ok(())
    })
}

/// Finds the secret at `path` if it is scheduled for deletion.
fn find_scheduled<'m>(
    ctx: &Context<'_>,
    mount: &'m Mount,
    path: SecretPath,
) -> Result<Option<Secret<'m>>, Error> {
    Ok(Secret::find(ctx, mount, path)?
        .filter(|secret| secret.meta.as_ref().is_some_and(|meta| meta.deleted_ms != 0)))
}

fn require_undelete(caller: &Caller, place: Place<'_>) -> Result<(), Error> {
    place.require(caller, &place.right(Operation::Write, "undelete"), "undelete")
}

/// Returns those trash entries of a path that a response to the caller may name. Each entry is judged by the
/// tags and the policy that its secret had.
fn visible_entries(
    ctx: &Context<'_>,
    caller: &Caller,
    (mount, path): (&Mount, &SecretPath),
    entries: Vec<Stored<Entry>>,
) -> Result<Vec<Stored<Entry>>, Error> {
    if !caller.is_judged(mount.record.has_resource_policies) {
        return Ok(if rights::may_name(caller, Place::new(mount, path, None)) {
            entries
        } else {
            Vec::new()
        });
    }

    let mut named = Vec::new();
    for entry in entries {
        if rights::may_name(caller, &Secret::from_trash_entry(ctx, mount, path, &entry.value)?) {
            named.push(entry);
        }
    }
    Ok(named)
}

/// Returns the refusal to restore one of `entries` where the secret `existing` is.
fn in_use_error(existing: &Secret<'_>, entries: &[Stored<Entry>]) -> Error {
    let mut message = format!("{} is in use: restore it to another path, with -to", existing.shown());
    if let [_, _, ..] = entries
        && let Some(replaced) = entries.iter().find(|entry| entry.value.is_replaced_value())
    {
        message.extend([". To undo the last write instead, use -id=", &replaced.value.id]);
    }
    Error::invalid(message)
}

/// One batch of a request to restore or purge.
pub struct Selection<'a> {
    caller: &'a Caller,
    source: Location<'a>,
    is_recursive: bool,
    id: Option<String>,
    from: Option<Vec<u8>>,
    is_dry_run: bool,
}

impl<'a> Selection<'a> {
    pub fn of(caller: &'a Caller, source: Location<'a>, request: &Map<String, Value>) -> Result<Self, Error> {
        let TrashSelection { id, batch } = TrashSelection::parse(request)?;
        Ok(Self {
            caller,
            source,
            is_recursive: batch.recursive,
            id,
            from: fields::cursor(request)?,
            is_dry_run: batch.dry_run.get()?,
        })
    }

    /// Restores the newest deletion of each selected path. When a folder is restored, entries whose path is in
    /// use stay in the trash, and are counted. A single path without a deletion gets its replaced value back.
    pub fn plan_restore(
        &self,
        ctx: &mut Context<'_>,
        requester: Requester<'_>,
        target: Option<Location<'_>>,
    ) -> Result<Plan<TrashBatch>, Error> {
        // A scheduled deletion can only be cancelled in place.
        let target = target.unwrap_or_else(|| self.source.clone());
        let is_in_place = target.mount.uuid() == self.source.mount.uuid() && target.path == self.source.path;
        let scheduled =
            if is_in_place { self.select_scheduled(ctx, require_undelete)? } else { BTreeSet::new() };

        // For a single path, a scheduled deletion takes precedence over the entries in the trash.
        let (selected, mut next) = if self.is_recursive || scheduled.is_empty() {
            self.select(ctx, BATCH_PATHS, rights::require_read)?
        } else {
            (Vec::new(), None)
        };
        self.check_found(ctx, selected.len() + scheduled.len())?;

        let mut txn = target.mount.guarded_txn(ctx);
        let mut restored = 0_u64;
        let mut in_use = 0_u64;
        let mut harms = Vec::new();
        let mut returned = Vec::new();
        let mut bytes = 0;
        for (done, (path, entries)) in selected.iter().enumerate() {
            if bytes >= BATCH_BYTES {
                // The batch is full, so the next one must begin at this path.
                next = self.select(ctx, done, rights::require_read)?.1;
                break;
            }

            let Some(entry) = self.entry_to_restore(entries) else { continue };
            if is_in_place && self.undoes_write(ctx, path, &entry.value)? {
                return self.plan_undo(ctx, requester, path, entry);
            }

            let mut whole = entry.value.load(ctx, self.source.mount)?;
            let secret = Secret::from_whole(self.source.mount, path.clone(), &whole)?;
            let new_path = target.join(self.source.relative(path).unwrap_or_default())?;
            if target.mount.uuid() != self.source.mount.uuid() || new_path != *path {
                secret.note_move(&mut whole);
            }

            rights::require_copy(self.caller, &secret, (target.mount, &new_path), ctx.now_ms)?;
            if whole.moved_from.is_some() {
                crate::guarded::check_move(ctx, self.caller, &secret, target.mount)?;
                // The values are those in the trash, and never those of a secret that has the path by now.
                whole.moved_from = None;
            }
            crate::references::check_copy(ctx, self.caller, &secret, &whole, target.mount)?;
            if secret.meta.is_some() && !target.mount.is_versioned() {
                return Err(Error::invalid(format!(
                    "{} keeps no versions: choose another target",
                    target.mount.path()
                )));
            }

            match Secret::find(ctx, target.mount, new_path.clone())? {
                Some(_) if self.is_recursive => in_use += 1,
                Some(existing) => return Err(in_use_error(&existing, entries)),
                None => {
                    let author = Author::from_requester(requester);
                    secret.copy_to(ctx, &mut txn, (target.mount, &new_path), &whole, &author)?;
                    harms.extend(self.resume_rotation(ctx, &mut txn, &whole, (target.mount, &new_path))?);
                    trashed::remove(ctx, &mut txn, self.source.mount, path, entry);
                    restored += 1;
                    bytes += whole.bytes;
                    returned.push(new_path);
                }
            }
        }

        // Scheduled deletions are cancelled after the last batch of entries.
        if next.is_none() {
            for (done, path) in scheduled.into_iter().enumerate() {
                // A dry run counts all of them at once: it changes nothing, so a further batch would find the
                // same secrets again.
                if !self.is_dry_run {
                    if done == BATCH_PATHS || (done > 0 && txn.size_bytes() >= BATCH_BYTES) {
                        next = Some(BEHIND_ALL.to_vec());
                        break;
                    }
                    returned.push(path.clone());
                    let mut secret = cloud::Secret::load(ctx, target.mount, path)?.ok_or(Error::NotFound)?;
                    secret.cancel_deletion();
                    txn.append(secret.save(ctx)?);
                }
                restored += 1;
            }
        }

        harms.extend(leaked::harms_of_return(ctx, &txn, target.mount, &returned)?);
        let batch = TrashBatch { secrets: restored, in_use: Some(in_use), ..TrashBatch::default() };
        let mut plan = Self::finish_batch(txn, batch, next);
        plan.reply.harms = harms;
        Ok(plan)
    }

    /// Resumes the rotation of a restored secret, or returns the harm of losing it.
    fn resume_rotation(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        whole: &WholeSecret,
        (mount, path): (&Mount, &SecretPath),
    ) -> Result<Option<Harm>, Error> {
        let Some(json) = &whole.rotation else { return Ok(None) };
        let may_configure = |followed: Option<String>| {
            let place = Place::new(mount, path, None);
            let right = Right { creates: true, ..place.right(Operation::Write, rotation::AREA) };
            place.holds(self.caller, &right.with_sudo(true), rotation::AREA)
                && followed.is_none_or(|path| self.caller.acl().holds(&Right::new(Operation::Read, path)))
        };
        rotation::Suspended::parse(json)?.resume(ctx, txn, self.source.mount, (mount, path), may_configure)
    }

    /// Chooses among the entries of one path. The restore of a folder undoes only deletions.
    fn entry_to_restore<'e>(&self, entries: &'e [Stored<Entry>]) -> Option<&'e Stored<Entry>> {
        let deleted = entries.iter().rfind(|entry| !entry.value.is_replaced_value());
        if self.is_recursive { deleted } else { deleted.or(entries.last()) }
    }

    /// Whether restoring `entry` at its own path takes the place of a secret's present value. That is done only if
    /// the trash can keep the present value in turn.
    fn undoes_write(&self, ctx: &Context<'_>, path: &SecretPath, entry: &Entry) -> Result<bool, Error> {
        let mount = self.source.mount;
        let can_swap = entry.is_replaced_value() && !mount.is_versioned() && mount.trash_retention_s > 0;
        Ok(can_swap && Secret::find(ctx, mount, path.clone())?.is_some())
    }

    /// Swaps the present value of a secret without versions and its replaced value, which `entry` holds.
    fn plan_undo(
        &self,
        ctx: &mut Context<'_>,
        requester: Requester<'_>,
        path: &SecretPath,
        entry: &Stored<Entry>,
    ) -> Result<Plan<TrashBatch>, Error> {
        let mount = self.source.mount;
        let place = Place::new(mount, path, None);
        place.require(self.caller, &place.right(Operation::Write, "data"), "data")?;

        let (_, json) = entry.value.load(ctx, mount)?.versions.pop_first().ok_or_else(stored::unknown)?;
        let earlier = WipedValue::parse(&json)?;
        let fields = earlier.0.as_object().ok_or_else(stored::unknown)?;

        let mut txn = mount.guarded_txn(ctx);
        txn.require(trashed::entry_key(ctx, mount, path, &entry.value.id), entry.revision);
        let is_swapped = v1::overwrite(ctx, &mut txn, (mount, path), fields, requester)?.is_some()
            && mount.trash_retention_s > 0;

        let batch = TrashBatch { secrets: 1, in_use: Some(0), ..TrashBatch::default() };
        let mut plan = Self::finish_batch(txn, batch, None);
        if is_swapped {
            plan.reply.warnings.push(WRITE_UNDONE.to_owned());
        }
        Ok(plan)
    }

    /// Purges all entries of each selected path. A secret that is scheduled for deletion must stay recoverable until
    /// its time. So it is purged only if the request names that one secret, and not its folder.
    pub fn plan_purge(&self, ctx: &mut Context<'_>) -> Result<Plan<TrashBatch>, Error> {
        let (selected, next) = self.select(ctx, BATCH_PATHS, rights::require_delete)?;
        let mut txn = Txn::default();
        for (path, entries) in &selected {
            for entry in entries {
                let (mount, place) = (self.source.mount, (self.source.mount, path));
                match entry.value.metadata(ctx, mount)? {
                    Some(payload) => {
                        let meta = crate::v2::Meta::from_payload(&payload)?;
                        crate::v2::guards::purge(ctx, &mut txn, mount, &meta)?;
                        destroyed::note_purge(ctx, &mut txn, place, meta)?;
                    }
                    None => crate::v1::purged::note(ctx, &mut txn, place, &entry.value.load(ctx, mount)?)?,
                }
                trashed::remove(ctx, &mut txn, self.source.mount, path, entry);
            }
        }
        let mut purged: usize = selected.iter().map(|(_, entries)| entries.len()).sum();

        let mut scheduled = if self.from.is_none() {
            self.select_scheduled(ctx, rights::require_delete)?
        } else {
            BTreeSet::new()
        };
        self.check_found(ctx, purged + scheduled.len())?;
        if purged == 0
            && !self.is_recursive
            && let Some(path) = scheduled.pop_first()
        {
            destroyed::note_purge_at(ctx, &mut txn, (self.source.mount, &path))?;
            purged += usize::from(crate::v2::whole::remove(ctx, &mut txn, self.source.mount, &path)?);
        }

        let mut plan =
            Self::finish_batch(txn, TrashBatch { secrets: purged as u64, ..TrashBatch::default() }, next);
        if !scheduled.is_empty() {
            plan.reply.warnings.push(format!(
                "Secrets that a cloud's API has scheduled for deletion stay until each is purged by its path: {}",
                scheduled.len()
            ));
        }
        Ok(plan)
    }

    /// Returns the selected secrets that are scheduled for deletion, and for which the caller passes `require`. Except
    /// in a dry run, returns at most one secret more than fits into a batch. That secret shows that another batch is
    /// needed.
    fn select_scheduled(
        &self,
        ctx: &Context<'_>,
        require: fn(&Caller, Place<'_>) -> Result<(), Error>,
    ) -> Result<BTreeSet<SecretPath>, Error> {
        let mount = self.source.mount;
        let mut paths = BTreeSet::new();
        let mut add = |uuid: &str, path: SecretPath| {
            if uuid == mount.uuid()
                && self.source.relative(&path).is_some()
                && (self.is_dry_run || paths.len() <= BATCH_PATHS)
                && let Some(secret) = find_scheduled(ctx, mount, path)?
                && (!self.is_recursive || rights::may_name(self.caller, &secret))
                && require(self.caller, (&secret).into()).is_ok()
            {
                paths.insert(secret.path);
            }
            Ok(())
        };

        match &self.source.path {
            _ if self.id.as_ref().is_some_and(|id| id != SCHEDULED) => {}
            _ if self.is_recursive => removal::each(ctx, &mut add)?,
            Some(path) => add(mount.uuid(), path.clone())?,
            None => {}
        }
        Ok(paths)
    }

    /// Refuses a request whose first batch has nothing to do.
    fn check_found(&self, ctx: &Context<'_>, count: usize) -> Result<(), Error> {
        if count > 0 || self.from.is_some() {
            return Ok(());
        }

        // The user may mean a deleted version, which is not in the trash.
        let shown = self.source.shown();
        let path = self.source.path.clone();
        let found = path.map(|path| Secret::find(ctx, self.source.mount, path)).transpose()?.flatten();
        let meta = found
            .filter(|secret| rights::may_read(self.caller, secret, "data"))
            .and_then(|secret| secret.meta);
        let current = meta.and_then(|meta| meta.version(meta.current()));
        if let Some(version) = current.filter(|version| !version.destroyed && version.is_deleted(ctx.now_ms))
        {
            return Err(Error::invalid(format!(
                "{shown} is deleted, but still at its path. To bring it back there: conclave kv undelete -versions={} {}",
                version.number,
                conclave_kernel::shell::quoted(&shown)
            )));
        }

        let hint = if self.is_recursive { "" } else { ". For a folder, use -recursive" };
        Err(Error::invalid(format!("the trash has nothing at {shown}: see 'conclave trash list'{hint}")))
    }

    fn finish_batch(txn: Txn, mut batch: TrashBatch, next: Option<Vec<u8>>) -> Plan<TrashBatch> {
        batch.next = next.map(hex::encode);
        let txn = if txn.writes.is_empty() { Txn::default() } else { txn };
        Plan { txn, reply: Reply::of(&batch) }
    }

    /// Returns up to `count_max` selected paths with their entries, and the key at which the rest begin.
    fn select(
        &self,
        ctx: &Context<'_>,
        count_max: usize,
        require: fn(&Caller, Place<'_>) -> Result<(), Error>,
    ) -> Result<(Selected, Option<Vec<u8>>), Error> {
        let mount = self.source.mount;
        let mut selected = Vec::new();
        let mut next = None;
        let mut add = |path: SecretPath, mut entries: Vec<Stored<Entry>>| {
            if selected.len() == count_max {
                return Ok(ControlFlow::Break(()));
            }

            entries.retain(|entry| self.id.as_ref().is_none_or(|id| entry.value.id == *id));
            // The right is required even without an entry, so that the error does not reveal what the trash
            // has.
            if entries.is_empty() {
                require(self.caller, Place::new(mount, &path, None))?;
            }
            for entry in &entries {
                require(self.caller, (&Secret::from_trash_entry(ctx, mount, &path, &entry.value)?).into())?;
            }

            if !entries.is_empty() {
                selected.push((path, entries));
            }
            Ok(ControlFlow::Continue(()))
        };

        match &self.source.path {
            _ if self.is_recursive => {
                let folder = (mount, self.source.path.as_ref());
                next = trashed::each(ctx, folder, self.from.as_deref(), |path, entries| {
                    let entries = visible_entries(ctx, self.caller, (mount, &path), entries)?;
                    if entries.is_empty() { Ok(ControlFlow::Continue(())) } else { add(path, entries) }
                })?;
            }
            Some(path) => drop(add(path.clone(), trashed::entries_at(ctx, mount, path)?)?),
            None => {}
        }
        Ok((selected, next))
    }
}
