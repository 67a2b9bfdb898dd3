//! Merges a backup with the present state before it is served, by the rules of the record types.
//!
//! ```text
//! rolled-back records -> the cluster's rows -> each mount's rows -> leases, due work -> mount table -> gate -> administrator
//! then, until the switch:                     the keys that have changed meanwhile -> mount table -> gate -> administrator
//! ```
//!
//! Both states are read side by side in key order, and only records whose bytes differ are examined. Each
//! batch has its own views, so the cluster keeps serving meanwhile.
//!
//! The warnings name each user, role, group, entity and policy that gains access, with the first paths, up to 100. Of
//! the secrets whose resource policy gets looser, the first 20 are named with those who gain, unless they were moved
//! since the backup. A rename that the restore undoes is no gain.

mod administrator;
mod leases;
mod lineage;
mod mounts;
mod record;
mod report;
#[cfg(test)]
mod tests;
pub(crate) mod views;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use conclave_access::method::LoginMethods;
use conclave_access::policy::Acl;
use conclave_access::review::Review;
use conclave_access::review::preview::{Lookahead, Preview};
use conclave_kernel::backend::Replay;
use conclave_kernel::backend::{RecordIndex, RecordTypes};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::plan::Requester;
use conclave_kernel::restore::Merge;
use conclave_kernel::scan::right_after;
use conclave_kernel::view::Record;
use conclave_kernel::{Context, Error, Mount, MountTable, View};
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;

use self::administrator::{Administrators, Step};
pub use self::lineage::{Lineage, Recovery};
use self::mounts::{Fate, Mounts};
pub use self::report::Report;
use self::views::Pending;
use crate::gate::{Gate, ProbesFn};
use crate::undo::on_view;

/// A batch ends after this many records, or bytes to write.
const BATCH_RECORDS_MAX: usize = if cfg!(test) { 7 } else { 50_000 };
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// Maximum size of the writes that a dry run keeps in memory.
const DRY_RUN_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Returns writes that adapt the present policies to the renames that the restore undoes, so that the policies name
/// each secret by its path in the restored state. The server supplies this function, because only projects know
/// their names.
pub type RestoredNamesFn = fn(&mut Context<'_>, &dyn View) -> Result<Txn, Error>;

#[derive(Debug, Clone, Copy)]
pub struct Mode {
    /// Whether the restore is exact. It then applies the merge rules only of record types that mirror other
    /// systems. Leases and due work are merged too.
    pub is_exact: bool,
    pub is_dry_run: bool,
    /// Whether the present state descends from the backup, so that it can tell what has ended since.
    pub is_known: bool,
    /// When the backup was made, in Unix milliseconds.
    pub backup_ms: u64,
    /// Whether the backup is the state that the last restore replaced.
    pub is_undo: bool,
    /// Whether the last restore was exact.
    pub follows_exact: bool,
    /// Present records up to this revision came with the last restore, and are older than the backup's.
    pub older_until: u64,
    /// The revision at which an earlier release switched to the restored state without a merge, or 0 if that
    /// state is not served yet. After such a switch, only what that release would carry over is merged, and
    /// only into records that have not changed since.
    pub served_since: u64,
}

impl Default for Mode {
    fn default() -> Self {
        Self {
            is_exact: false,
            is_dry_run: false,
            is_known: true,
            backup_ms: 0,
            is_undo: false,
            follows_exact: false,
            older_until: 0,
            served_since: 0,
        }
    }
}

enum Task {
    /// Queues the scans of all record types.
    Everything,
    /// Merges the records below `prefix`, starting at the key `from`.
    Scan {
        prefix: Vec<u8>,
        from: Vec<u8>,
    },
    /// Queues these keys, which have changed during the restore, in the order of their record types.
    Changed(Vec<Vec<u8>>),
    Record {
        key: Vec<u8>,
        is_late: bool,
    },
    /// Merges the revocations below this prefix that have outlived their purged mount, starting at the given
    /// key.
    Purged(Vec<u8>, Option<Vec<u8>>),
    /// Ends the credentials of a purged mount whose holders were offboarded since.
    Leavers(Box<Mount>),
    MountTable,
    Withdrawals,
    Administrator(Step),
    Warnings,
}

impl Task {
    fn scan(prefix: Vec<u8>) -> Self {
        Self::Scan { from: prefix.clone(), prefix }
    }
}

/// One key, with its record in each of the two states.
struct Pair<'a> {
    key: &'a [u8],
    restored: Option<Record>,
    present: Option<Record>,
    /// Whether the present record has changed during the restore.
    is_late: bool,
}

/// The present state, as one batch sees it.
struct Present<'a> {
    view: &'a dyn View,
    table: &'a MountTable,
    /// The key ranges of the cluster and of the mounts of both states.
    index: RecordIndex<'a>,
    fates: BTreeMap<String, Fate>,
    /// The keys of mount roots, which are stored like tokens but are not tokens.
    roots: BTreeSet<Vec<u8>>,
}

/// A merge in progress: a queue of tasks that `next_batch` works off.
pub struct Merger {
    types: RecordTypes,
    mode: Mode,
    tasks: VecDeque<Task>,
    mounts: Mounts,
    administrators: Administrators,
    /// Records that stay as they are at present, whatever their rule says.
    pinned: BTreeSet<Vec<u8>>,
    /// The secrets whose restored resource policies may allow more than the present ones, each with the key
    /// of its record.
    loosened: BTreeMap<String, Vec<u8>>,
    probes_of: Option<ProbesFn>,
    restored_names: Option<RestoredNamesFn>,
    pending: Pending,
    /// Whether a dry run has dropped its pending writes because they grew too large.
    is_approximate: bool,
    pub report: Report,
}

impl Merger {
    /// Starts a merge. Here and in all other methods, `ctx.view` is the restored state. `caller` is the token
    /// of the restore's request.
    pub fn new(
        ctx: &Context<'_>,
        types: RecordTypes,
        methods: LoginMethods,
        mode: Mode,
        caller: Option<Secret<String>>,
    ) -> Result<Self, Error> {
        let mut merger = Self {
            types,
            mode,
            tasks: VecDeque::new(),
            mounts: Mounts::new(MountTable::load(ctx.view, ctx.barrier)?),
            administrators: Administrators::new(methods, caller),
            pinned: BTreeSet::new(),
            loosened: BTreeMap::new(),
            probes_of: None,
            restored_names: None,
            pending: Pending::default(),
            is_approximate: false,
            report: Report::default(),
        };

        merger.follow(None);
        if mode.served_since == 0 {
            merger.tasks.push_back(Task::Warnings);
        }
        Ok(merger)
    }

    /// Lets the report say who gains by a secret's resource policy.
    #[must_use]
    pub fn with_probes(self, probes_of: ProbesFn) -> Self {
        Self { probes_of: Some(probes_of), ..self }
    }

    /// Lets the report of who gains access ignore the differences that come only from undone renames.
    #[must_use]
    pub fn with_restored_names(self, restored_names: RestoredNamesFn) -> Self {
        Self { restored_names: Some(restored_names), ..self }
    }

    /// Queues the present records that have changed since they were merged, or all records if `changed` is
    /// `None`.
    pub fn follow(&mut self, changed: Option<Vec<Vec<u8>>>) {
        self.tasks.push_back(changed.map_or(Task::Everything, Task::Changed));
        if self.mode.served_since == 0 {
            self.tasks.extend([Task::MountTable, Task::Withdrawals, Task::Administrator(Step::Token)]);
        }
    }

    pub fn is_done(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Works off the next tasks, and returns their writes to the restored state. These must be applied before
    /// the next call. A dry run returns no writes. `view` is the present state.
    ///
    /// # Errors
    /// A record cannot be read, or no administrator would be left. The merge cannot go on then.
    pub fn next_batch(&mut self, ctx: &mut Context<'_>, view: &dyn View) -> Result<Txn, Error> {
        let table = MountTable::load(view, ctx.barrier)?;
        let (mounts, fates) = self.mounts.survey(ctx.barrier, view, &table)?;
        let logins = mounts.iter().chain(table.iter()).filter(|mount| mount.is_auth());
        let roots = logins.map(|mount| mounts::root_key(ctx.barrier, mount)).collect();
        let present =
            Present { view, table: &table, index: self.types.index(ctx.barrier, &mounts), fates, roots };

        let mut records_left = BATCH_RECORDS_MAX;
        while self.has_room(records_left)
            && let Some(task) = self.tasks.pop_front()
        {
            records_left -= 1;
            match task {
                Task::Everything => self.queue_everything(&present),
                Task::Scan { prefix, from } => self.scan(ctx, &present, prefix, from, &mut records_left)?,
                Task::Changed(mut keys) => {
                    if keys.iter().any(|key| has_kind(key, &[Kind::PurgedRecord, Kind::Revocation])) {
                        self.queue_purged(&present);
                    }
                    keys.sort_by_cached_key(|key| (leases::is_merged_last(key), present.index.position(key)));
                    self.queue_first(keys.into_iter().map(|key| Task::Record { key, is_late: true }));
                }
                Task::Record { key, is_late } => {
                    let key = key.trim_prefix(&[Kind::RolledBack.byte()]);
                    let restored = self.pending.over(ctx.view).get(key)?;
                    self.merge_record(
                        ctx,
                        &present,
                        Pair { key, restored, present: view.get(key)?, is_late },
                    )?;
                }
                Task::Purged(prefix, from) => self.merge_purged(ctx, &present, prefix, from.as_deref())?,
                Task::Leavers(mount) => self.end_leavers(ctx, mount)?,
                Task::MountTable => self.write_mount_table(ctx, &present)?,
                Task::Administrator(step) => self.keep_administrator(ctx, &present, step)?,
                Task::Withdrawals => self.keep_withdrawals(ctx, &present)?,
                Task::Warnings => self.add_warnings(ctx, &present)?,
            }
        }

        if !self.mode.is_dry_run {
            return Ok(std::mem::take(&mut self.pending).into_txn());
        }

        // A dry run keeps its writes in memory, so that later batches see them, but only up to a limit.
        if self.pending.bytes >= DRY_RUN_BYTES_MAX {
            self.pending = Pending::default();
            self.is_approximate = true;
        }
        Ok(Txn::default())
    }

    /// Builds the gate for this restore. `root` is the ACL of a root token, because a caller who may restore
    /// a backup may know everything in it.
    fn gate<'a>(&self, present: &Present<'a>, root: &'a Acl) -> Gate<'a> {
        let author = Requester { display_name: "restore", ..Requester::default() };
        Gate {
            types: self.types,
            review: Review { acl: root, mounts: present.table, methods: self.administrators.methods },
            replay: Replay {
                present: present.view,
                backup_mounts: None,
                author,
                named: "",
                is_exact: self.mode.is_exact,
                is_import: false,
            },
        }
    }

    /// Corrects the restored state by the gate's rules, so that withdrawals and safeguards still hold.
    fn keep_withdrawals(&mut self, ctx: &mut Context<'_>, present: &Present<'_>) -> Result<(), Error> {
        let mut txn = Txn::default();
        let restored = self.pending.over(ctx.view);
        for kept in self.gate(present, &Acl::root()).keep(&mut on_view(ctx, &restored), &mut txn)? {
            self.report.warn(kept.message);
        }
        self.pending.add(txn);
        Ok(())
    }

    /// Adds the record types' own warnings to the report, and who gains access by the restore.
    fn add_warnings(&mut self, ctx: &mut Context<'_>, present: &Present<'_>) -> Result<(), Error> {
        let restored = self.pending.over(ctx.view);
        let mut warnings = Vec::new();
        if self.mode.is_known {
            for row_warnings in self.types.rows(None).filter_map(|row| row.restore_warnings) {
                warnings.extend(row_warnings(&mut on_view(ctx, &restored), present.view)?);
            }
        }

        let root = Acl::root();
        let gate = self.gate(present, &root);
        let renames = match self.restored_names {
            Some(plan) => plan(&mut on_view(ctx, present.view), &restored),
            None => Ok(Txn::default()),
        };
        let report = renames.and_then(|renames| {
            let mut report =
                gate.report(ctx, &Preview::new(present.view, &renames.writes, None), &restored)?;
            if !self.loosened.is_empty()
                && let Some(probes_of) = self.probes_of
            {
                report.warnings.extend(gate.report_secrets(
                    &mut on_view(ctx, &restored),
                    &self.loosened,
                    probes_of,
                )?);
            }
            Ok(report)
        });
        warnings.extend(match report {
            // A damaged record must not stop the restore, because the damage may be the reason for it.
            Err(Error::Corrupt(_)) => {
                vec!["Who gains access is not known: a record cannot be read".to_owned()]
            }
            report => {
                let gains = report?;
                self.report.harms.extend(gains.lifted_denials);
                gains.warnings
            }
        });

        warnings.into_iter().for_each(|warning| self.report.warn(warning));
        // There can be many warnings about gained access. Put the other warnings last, where a terminal still shows
        // them, because they may call for a repair.
        self.report.warnings.sort_by_key(|warning| !warning.starts_with("Access is gained by"));
        Ok(())
    }

    fn has_room(&self, records_left: usize) -> bool {
        let bytes_max = if self.mode.is_dry_run { DRY_RUN_BYTES_MAX } else { BATCH_BYTES_MAX };
        records_left > 0 && self.pending.bytes < bytes_max
    }

    /// Puts tasks at the front of the queue, in their order.
    fn queue_first(&mut self, tasks: impl DoubleEndedIterator<Item = Task>) {
        tasks.rev().for_each(|task| self.tasks.push_front(task));
    }

    fn queue_everything(&mut self, present: &Present<'_>) {
        self.queue_purged(present);

        // Record types that simply take the backup's records need no scan, unless their mount is kept.
        let mut prefixes = vec![plain_key(Kind::RolledBack), plain_key(Kind::Due)];
        for range in &present.index.ranges {
            if !matches!(range.row.merge(), Merge::Backup) || self.fate(present, range.mount) == Fate::Kept {
                prefixes.push(range.prefix.clone());
            }
        }
        prefixes.sort_by_key(|prefix| leases::is_merged_last(prefix));

        let pinned = self.pinned.clone().into_iter().map(|key| Task::Record { key, is_late: false });
        self.queue_first(prefixes.into_iter().map(Task::scan).chain(pinned));
    }

    fn fate(&self, present: &Present<'_>, mount: Option<&Mount>) -> Fate {
        let Some(uuid) = mount.map(Mount::uuid) else { return Fate::Shared };
        match present.fates.get(uuid).copied().unwrap_or(Fate::Purged) {
            Fate::Shared | Fate::Newer if self.mounts.kept.contains(uuid) => Fate::Kept,
            fate => fate,
        }
    }

    /// Keeps a mount as it is at present, with all its records.
    fn keep_mount(&mut self, ctx: &Context<'_>, mount: &Mount) {
        if self.mounts.kept.insert(mount.uuid().to_owned()) {
            let rows = self.types.rows(Some(mount));
            let prefixes: Vec<_> = rows.map(|row| row.prefix(ctx.barrier, Some(mount))).collect();
            self.queue_first(prefixes.into_iter().chain([plain_key(Kind::Due)]).map(Task::scan));
        }
    }

    /// Keeps one record as it is at present.
    fn pin(&mut self, key: Vec<u8>) {
        if self.pinned.insert(key.clone()) {
            self.tasks.push_front(Task::Record { key, is_late: false });
        }
    }

    /// Merges the differing records below `prefix`, starting at `from`. If the batch fills up, the rest of
    /// the scan is queued again.
    fn scan(
        &mut self,
        ctx: &mut Context<'_>,
        present: &Present<'_>,
        prefix: Vec<u8>,
        mut from: Vec<u8>,
        records_left: &mut usize,
    ) -> Result<(), Error> {
        let mut cursors = [ctx.view, present.view].map(|view| Lookahead::new(view.cursor()));
        while self.has_room(*records_left) {
            *records_left -= 1;

            // Take the smaller of the two states' next keys.
            let [restored_cursor, present_cursor] = &mut cursors;
            let found = [restored_cursor.peek(&from)?, present_cursor.peek(&from)?];
            let first = found.into_iter().flatten().map(|(key, _)| key).min();
            let Some(key) = first.filter(|key| key.starts_with(&prefix)) else { return Ok(()) };
            from = right_after(key);
            let [stored, present_record] =
                found.map(|found| found.filter(|(at, _)| at == key).map(|(_, record)| record));
            let restored = self.pending.get(key).unwrap_or(stored);

            if prefix == [Kind::RolledBack.byte()] {
                self.carry_rolled_back(ctx, present, &key[1..])?;
            } else if !is_same(restored, present_record)
                && present.index.find(key).is_some_and(|range| range.prefix == prefix)
            {
                let pair = Pair {
                    key,
                    restored: restored.cloned(),
                    present: present_record.cloned(),
                    is_late: false,
                };
                self.merge_record(ctx, present, pair)?;
            }
        }

        self.tasks.push_front(Task::Scan { prefix, from });
        Ok(())
    }
}

/// Whether two records are identical. Each write has a new nonce, so equal bytes mean that the record was not
/// written since.
fn is_same(one: Option<&Record>, other: Option<&Record>) -> bool {
    one.map(|one| (one.expires_at_ms, &one.sealed)) == other.map(|other| (other.expires_at_ms, &other.sealed))
}

fn has_kind(key: &[u8], kinds: &[Kind]) -> bool {
    kinds.iter().any(|kind| kind.matches(key))
}
