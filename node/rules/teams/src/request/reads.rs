//! Records what was read with temporary access. The first read of each version commits a record before it is
//! answered, so the list is complete without an audit device, and after any failover.
//!
//! Values leave by many routes: four APIs, references, diffs and copies. So the routes do not report their
//! reads. Instead, the requests of such a caller are decided on a view that records which stored values are
//! loaded, and which shared keys are used.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_access::identity::timed::{self, TimedAccess};
use conclave_access::policy::shared_key::ANY_INHERITED;
use conclave_access::token::Identified;
use conclave_api::teams::RecordedRead;
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::time_text;
use conclave_kernel::view::{Cursor, Folder, OpenValue, ReadFolder, Record, Stamp, Value, ViewError};
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, ResolvedPath, View, stored};
use conclave_proto::duration::format_short_s;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::record::KEPT_MS;
use crate::project::{Shared, Source};

/// Maximum number of versions that one request may read for the first time.
const NEW_READS_MAX: usize = 2_000;
/// Maximum number of places that one version is copied to under one access request.
const COPIES_MAX: usize = 32;

#[derive(Clone, Serialize, Deserialize)]
struct Read {
    path: String,
    /// The project and the environment of the secret, which lead to it even after a name in `path` was released.
    /// The records of release 0.5 and earlier lack the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source: Option<Source>,
    /// The shared keys that were read. Empty if the whole secret was read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    keys: BTreeSet<String>,
    /// The version that was read, or `None` if the mount keeps no versions.
    version: Option<u64>,
    time_ms: u64,
    /// The API path of the request.
    via: String,
    /// The secrets or folders that the server has copied the version to, or that a proposal has asked it to.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    copied_to: BTreeSet<String>,
}

impl Read {
    /// Records this read under an access request. Returns whether the read, one of its keys, or the
    /// destination of its copy is new.
    fn plan(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        access: &TimedAccess,
        copied_to: Option<&str>,
    ) -> Result<bool, Error> {
        let name = format!("{}/{}", self.path, self.version.unwrap_or_default());
        let key = ctx.barrier.key(Kind::TimedAccess, [access.id.as_str(), "reads", &name]);
        let found = stored::load::<Self>(ctx.view, ctx.barrier, &key, 0)?;
        let (revision, mut read) =
            found.map_or_else(|| (0, self.clone()), |found| (found.revision, found.value));

        let has_new_keys = read.add_keys(&self.keys);
        let has_new_copy = copied_to.is_some_and(|to| read.copied_to.insert(to.to_owned()));
        let is_new = revision == 0 || has_new_keys || has_new_copy;
        if read.copied_to.len() > COPIES_MAX {
            return Err(Error::TooLarge(format!(
                "with requested access, a secret is copied to at most {COPIES_MAX} places: ask a maintainer"
            )));
        }
        if is_new {
            txn.require(key.clone(), revision);
            stored::put(ctx, txn, &key, &access.id, &read, access.ends_ms + KEPT_MS)?;
        }
        Ok(is_new)
    }

    /// Replaces the path by the secret's present path, if a name in it was released. The stored path may then
    /// stand for another secret, which nobody needs to rotate.
    fn follow_released_name(&mut self, ctx: &Context<'_>, mounts: &MountTable) -> Result<(), Error> {
        let Some(source) = &self.source else { return Ok(()) };
        let Some((mount, path)) = mounts.resolve(&self.path) else { return Ok(()) };

        let stored = Shared { mount: mount.path().to_owned(), path: path.to_owned() };
        let by_stored_path = stored.moved(mounts).unwrap_or_else(|| stored.clone());
        if let Some(present) = stored.follow(ctx, mounts, Some(source))?
            && present != by_stored_path
        {
            self.path = present.shown();
        }
        Ok(())
    }

    /// Adds the keys of another read of the same version. Returns whether that read has revealed more.
    fn add_keys(&mut self, keys: &BTreeSet<String>) -> bool {
        if self.keys.is_empty() {
            return false;
        }
        if keys.is_empty() {
            self.keys.clear();
            return true;
        }

        let is_new = !keys.is_subset(&self.keys);
        self.keys.extend(keys.iter().cloned());
        is_new
    }
}

/// Returns the warning that says when the access ends.
pub fn end_warning(ttl_ms: u64) -> String {
    format!(
        "This read is recorded in your access request. The access ends in {}",
        format_short_s(i64::try_from(ttl_ms.div_ceil(1_000)).unwrap_or_default())
    )
}

/// A view that records the keys of the KV values that are loaded from it.
pub struct RecordingView<'a> {
    view: &'a dyn View,
    caller: &'a Identified,
    active: Vec<&'a TimedAccess>,
    loaded: RefCell<BTreeSet<Vec<u8>>>,
    /// The keys that shares have let the caller use, by the present API paths of their secrets.
    shared_keys: RefCell<BTreeMap<String, BTreeSet<String>>>,
}

impl<'a> RecordingView<'a> {
    /// Wraps `view`, or returns `None` if the caller has no active temporary access.
    #[inline]
    pub fn of(view: &'a dyn View, caller: &'a Identified, now_ms: u64) -> Option<Self> {
        let timed = &caller.resolved.as_ref().filter(|_| !caller.entry.limits.has_ceiling())?.timed;
        let active: Vec<_> = timed.iter().filter(|access| now_ms < access.ends_ms).collect();
        (!active.is_empty()).then(|| Self {
            view,
            caller,
            active,
            loaded: RefCell::default(),
            shared_keys: RefCell::default(),
        })
    }

    /// Adds the new reads to the plan of a request to `via`, and tells caches when the access ends.
    pub fn record(
        self,
        ctx: &mut Context<'_>,
        mounts: &MountTable,
        via: &str,
        copied_to: Option<&str>,
        plan: &mut Plan,
    ) -> Result<(), Error> {
        let mut first_end_ms = None::<u64>;
        let mut count = 0;
        let shared_keys = self.shared_keys.take();
        for record_key in self.loaded.take() {
            let Some(read) = describe(ctx, mounts, &record_key, via)? else { continue };

            // A caller who read through shares has got only the shared keys. Any other caller has got the whole secret.
            let secret = mounts.resolve_secret(&read.path);
            let parts = match shared_keys.get(secret.present()) {
                Some(keys) => keys.iter().map(|key| secret.clone().with_key(key)).collect(),
                None => vec![secret],
            };

            // Each key or whole secret is recorded under the accesses whose policies allow it. It may be cached
            // until the last of those accesses ends.
            let mut keys_by_access = BTreeMap::<usize, BTreeSet<String>>::new();
            for part in &parts {
                let allowing = self.allowing(part);
                let last_end_ms = allowing.iter().map(|position| self.active[*position].ends_ms).max();
                first_end_ms = first_end_ms.into_iter().chain(last_end_ms).min();
                for position in allowing {
                    keys_by_access.entry(position).or_default().extend(part.key().map(str::to_owned));
                }
            }

            for (position, keys) in keys_by_access {
                let access = self.active[position];
                let read = Read { keys, ..read.clone() };

                // The response must not be sent if the access was ended in the meantime.
                let granted = timed::key(ctx.barrier, &access.id);
                let revision = ctx.view.stamp(&granted)?.ok_or(Error::Denied)?.revision;
                count += usize::from(read.plan(ctx, &mut plan.txn, access, copied_to)?);
                if !plan.txn.is_empty() {
                    plan.txn.require(granted, revision);
                }
            }
            if count > NEW_READS_MAX {
                return Err(Error::TooLarge(format!(
                    "with requested access, one request reads at most {NEW_READS_MAX} versions: name a smaller folder"
                )));
            }
        }

        if let Some(ends_ms) = first_end_ms {
            plan.reply.access_ttl_ms = Some(ends_ms - ctx.now_ms);
            plan.reply.warnings.push(end_warning(ends_ms - ctx.now_ms));
            if let Some(to) = copied_to {
                let warning =
                    format!("The copy in {to} outlasts your access, and is recorded in your access request");
                plan.reply.warnings.push(warning);
            }
        }
        Ok(())
    }

    /// Returns the positions in `active` of the accesses whose policies allow a read of a secret or its key.
    fn allowing(&self, path: &ResolvedPath<'_>) -> Vec<usize> {
        let acl = self.caller.identity.acl();
        let rule = match path.key() {
            Some(key) => acl.key_share(path.present(), key),
            None => acl.find(path.present(), Operation::Read),
        };
        let Some(rule) = rule else { return Vec::new() };

        let is_source = |policy: &str| rule.sources.iter().any(|source| *source.policy == *policy);
        (0..self.active.len()).filter(|position| is_source(&self.active[*position].policy)).collect()
    }

    fn note(&self, key: &[u8]) {
        if key.first().is_some_and(|kind| [Kind::KvData.byte(), Kind::KvV1.byte()].contains(kind)) {
            self.loaded.borrow_mut().insert(key.to_vec());
        }
    }
}

/// Returns the read of the value at `key`, as a read of the whole secret.
fn describe(ctx: &Context<'_>, mounts: &MountTable, key: &[u8], via: &str) -> Result<Option<Read>, Error> {
    let Some(record) = ctx.view.get(key)? else { return Ok(None) };
    let sealed_path = ctx.barrier.open(key, &record.sealed)?.path;
    let (uuid, rest) = sealed_path.split_once('/').ok_or_else(stored::unknown)?;
    let Some(mount) = mounts.iter().find(|mount| mount.uuid() == uuid) else { return Ok(None) };
    let (name, version) = match rest.rsplit_once('/') {
        Some((name, version)) if key[0] == Kind::KvData.byte() => (name, version.parse().ok()),
        _ => (rest, None),
    };

    let secret = Shared { mount: mount.path().to_owned(), path: name.to_owned() };
    Ok(Some(Read {
        path: secret.shown(),
        source: Source::of(ctx, &secret)?,
        keys: BTreeSet::new(),
        version,
        time_ms: ctx.now_ms,
        via: via.to_owned(),
        copied_to: BTreeSet::new(),
    }))
}

/// Returns the reads under an access request, oldest first.
pub(super) fn list(ctx: &Context<'_>, id: &str) -> Result<Vec<RecordedRead>, Error> {
    let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
    let mut reads = Vec::new();
    let prefix = ctx.barrier.key(Kind::TimedAccess, [id, "reads"]);
    stored::each_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms, |_, mut read: Read| {
        read.follow_released_name(ctx, &mounts)?;
        reads.push(read);
        Ok(())
    })?;

    reads.sort_by_cached_key(|read| (read.time_ms, read.path.clone(), read.version));
    let row = |read: Read| RecordedRead {
        path: read.path,
        keys: read.keys.into_iter().collect(),
        version: read.version,
        time: time_text(read.time_ms),
        via: read.via,
        copied_to: Some(read.copied_to).filter(|places| !places.is_empty()),
    };
    Ok(reads.into_iter().map(row).collect())
}

/// Reads through cursors are not recorded, because lists walk over values only for their names.
impl View for RecordingView<'_> {
    fn wrapped(&self) -> Option<&dyn View> {
        Some(self.view)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        self.note(key);
        self.view.get(key)
    }

    fn opened(&self, key: &[u8], open: &mut OpenValue<'_>) -> Result<Option<Value>, Error> {
        self.note(key);
        self.view.opened(key, open)
    }

    fn stamp(&self, key: &[u8]) -> Result<Option<Stamp>, ViewError> {
        self.view.stamp(key)
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        self.view.cursor()
    }

    fn cursor_below(&self, prefix: &[u8]) -> Box<dyn Cursor + '_> {
        self.view.cursor_below(prefix)
    }

    fn note_shared_key(&self, present_path: &str, key: &str) {
        if key != ANY_INHERITED {
            let mut shared_keys = self.shared_keys.borrow_mut();
            shared_keys.entry(present_path.to_owned()).or_default().insert(key.to_owned());
        }
    }

    fn folder(&self, parent: &[u8], read: &mut ReadFolder<'_>) -> Result<Arc<Folder>, Error> {
        self.view.folder(parent, read)
    }
}
