//! Finds the objects of one mount, or those of the cluster itself.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_kernel::backend::{RecordType, RecordTypes, endpoint};
use conclave_kernel::crypto::Kind;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::object::{Object, ObjectType, Secrets, Source};
use conclave_kernel::scan::scan;
use conclave_kernel::view::Record;
use conclave_kernel::{Barrier, Context, Error, Mount, MountTable, View, stored};
use serde::{Deserialize, Serialize};

/// Takes the place of a mount's uuid in the keys of the cluster's own history and trash.
const CLUSTER: &str = "sys";

/// The owner of some objects: one mount, or the cluster itself.
#[derive(Clone, Copy)]
pub struct Realm<'a> {
    pub types: RecordTypes,
    pub table: &'a MountTable,
    /// The mount, or `None` for the cluster itself.
    pub mount: Option<&'a Mount>,
}

/// The record that holds an object.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Home {
    #[serde(with = "hex")]
    pub key: Vec<u8>,
    pub sealed_path: String,
}

/// An object, with the record that it was read from.
pub(super) struct Found {
    pub object: Object,
    pub home: Home,
    pub expires_at_ms: u64,
}

impl Found {
    pub fn has_keys(&self) -> bool {
        matches!(self.object.secrets, Secrets::Keys(_))
    }

    pub fn has_secrets(&self) -> bool {
        !matches!(self.object.secrets, Secrets::None)
    }

    /// Whether this object has a key that `other` lacks.
    pub fn has_keys_beyond(&self, other: &Self) -> bool {
        match (&self.object.secrets, &other.object.secrets) {
            (Secrets::Keys(own), Secrets::Keys(others)) => {
                let others = BTreeSet::from_iter(others);
                own.iter().any(|key| !others.contains(key))
            }
            (Secrets::Keys(own), _) => !own.is_empty(),
            _ => false,
        }
    }

    pub fn is_at(&self, path: &str) -> bool {
        self.object.paths().any(|own| own == path)
    }

    pub fn is_within(&self, folder: &str) -> bool {
        folder.is_empty() || self.object.paths().any(|own| is_at_or_below(own, folder))
    }
}

impl<'a> Realm<'a> {
    /// Returns the realm that a full path belongs to, and the path within that realm.
    pub fn of<'p>(types: RecordTypes, table: &'a MountTable, path: &'p str) -> (Self, &'p str) {
        let (mount, below) = table.resolve(path).unzip();
        (Self { types, table, mount }, below.unwrap_or(path).trim_end_matches('/'))
    }

    pub(super) fn mount_path(&self) -> &'a str {
        self.mount.map_or("", Mount::path)
    }

    pub fn full_path(&self, below: &str) -> String {
        [self.mount_path(), below].concat()
    }

    pub(super) fn owner(&self) -> &'a str {
        self.mount.map_or(CLUSTER, Mount::uuid)
    }

    pub(super) fn key(&self, barrier: &Barrier, kind: Kind, segments: &[&str]) -> Vec<u8> {
        barrier.key(kind, std::iter::once(self.owner()).chain(segments.iter().copied()))
    }

    /// Refuses if the object or its folder is protected.
    pub(super) fn check_deletable(&self, found: &Found) -> Result<(), Error> {
        found.object.paths().try_for_each(|path| self.check_path_deletable(path))
    }

    pub(super) fn check_path_deletable(&self, path: &str) -> Result<(), Error> {
        match self.mount {
            Some(mount) => mount.check_deletable(path),
            None => self.table.check_deletable(path),
        }
    }

    fn object_rows(&self) -> impl Iterator<Item = &'static RecordType> + use<> {
        self.types.rows(self.mount).filter(|row| row.object().is_some())
    }

    /// Returns the type of the objects in the record at `key`, if it holds objects. For most kinds of
    /// records, this computes no hash.
    pub(super) fn object_type(&self, barrier: &Barrier, key: &[u8]) -> Option<&'static ObjectType> {
        let contains_key =
            |row: &&RecordType| row.kind.matches(key) && key.starts_with(&row.prefix(barrier, self.mount));
        self.object_rows().find(contains_key)?;
        self.types.rows(self.mount).filter(contains_key).max_by_key(|row| row.area.len())?.object()
    }

    /// Whether an object can have this path.
    pub fn is_object_path(&self, path: &str) -> bool {
        let mut patterns = self.object_rows().filter_map(RecordType::object).flat_map(|found| found.patterns);
        patterns.any(|pattern| endpoint::capture(pattern, path).is_some())
    }

    /// Returns the key prefixes of the records whose objects may be at or below `path`.
    pub fn prefixes(&self, barrier: &Barrier, path: &str) -> Vec<Vec<u8>> {
        let fits = |pattern: &&str| {
            path.is_empty() || is_at_or_below(pattern, path) || endpoint::capture(pattern, path).is_some()
        };
        let rows = self
            .object_rows()
            .filter(|row| row.object().is_some_and(|found| found.patterns.iter().any(fits)));
        rows.map(|row| row.prefix(barrier, self.mount)).collect()
    }

    /// Reads the objects in the record at `key`.
    pub(super) fn read(&self, ctx: &Context<'_>, key: &[u8]) -> Result<Vec<Found>, Error> {
        ctx.view.get(key)?.map_or_else(|| Ok(Vec::new()), |record| self.open(ctx, key, &record))
    }

    pub(super) fn read_one(
        &self,
        ctx: &Context<'_>,
        home: &Home,
        path: &str,
    ) -> Result<Option<Found>, Error> {
        Ok(self.read(ctx, &home.key)?.into_iter().find(|found| found.object.path == path))
    }

    fn open(&self, ctx: &Context<'_>, key: &[u8], record: &Record) -> Result<Vec<Found>, Error> {
        let expires_at_ms = record.expires_at_ms;
        if stored::has_expired(expires_at_ms, ctx.now_ms) {
            return Ok(Vec::new());
        }
        let Some(object_type) = self.object_type(ctx.barrier, key) else { return Ok(Vec::new()) };

        let opened = ctx.barrier.open(key, &record.sealed)?;
        let mount_uuid = self.mount.map_or("", Mount::uuid);
        let source =
            Source { mount_uuid, sealed_path: &opened.path, payload: &opened.payload, expires_at_ms };
        let objects = (object_type.read)(ctx, &source)?;
        let home = Home { key: key.to_vec(), sealed_path: opened.path };
        Ok(objects.into_iter().map(|object| Found { object, home: home.clone(), expires_at_ms }).collect())
    }

    /// Visits the objects at and below a path, until `visit` breaks. It reads all records of their types.
    pub(super) fn each(
        &self,
        ctx: &Context<'_>,
        path: &str,
        visit: &mut dyn FnMut(Found) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        for prefix in self.prefixes(ctx.barrier, path) {
            let stopped = scan(ctx.view, &prefix, None, |key, record| {
                let objects = self.open(ctx, key, record)?.into_iter();
                Ok(objects.filter(|found| found.is_within(path)).try_for_each(&mut *visit))
            })?;
            if stopped.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// Compares the objects that both states have, in the records that differ. Returns each object's full path, and
    /// the fields that differ.
    pub(crate) fn changed_fields(
        &self,
        ctx: &mut Context<'_>,
        before: &dyn View,
        after: &dyn View,
    ) -> Result<Vec<(String, Vec<String>)>, Error> {
        let mut changed = Vec::new();
        for prefix in self.prefixes(ctx.barrier, "") {
            scan(after, &prefix, None, |key, record| {
                if before.get(key)?.is_none_or(|old| old.sealed == record.sealed) {
                    return Ok(ControlFlow::Continue(()));
                }

                for Found { object, home, .. } in self.open(&on_view(ctx, after), key, record)? {
                    let Some(old) = self.read_one(&on_view(ctx, before), &home, &object.path)? else {
                        continue;
                    };
                    let fields = [&old.object.shown, &object.shown]
                        .into_iter()
                        .filter_map(|shown| shown.as_object())
                        .flat_map(|fields| fields.keys());
                    let differing: BTreeSet<_> = fields
                        .filter(|field| old.object.shown[field] != object.shown[field])
                        .cloned()
                        .collect();
                    changed.push((self.full_path(&object.path), differing.into_iter().collect()));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(changed)
    }

    /// Finds the object with this path or alias.
    pub(super) fn find(&self, ctx: &Context<'_>, path: &str) -> Result<Option<Found>, Error> {
        let mut wanted = None;
        self.each(ctx, path, &mut |found| {
            wanted = Some(found).filter(|found| found.is_at(path));
            if wanted.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(wanted)
    }

    /// Returns the permanent path of the object at `path`, which may be an alias. If `path` is a folder with
    /// objects, returns `path` itself.
    pub fn resolve(&self, ctx: &Context<'_>, path: &str) -> Result<Option<String>, Error> {
        let mut resolved = None;
        self.each(ctx, path, &mut |found| {
            let is_exact = found.is_at(path);
            resolved = Some(if is_exact { found.object.path } else { path.to_owned() });
            if is_exact { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(resolved)
    }
}

/// Returns the same context with another view.
pub fn on_view<'v>(ctx: &'v mut Context<'_>, view: &'v dyn View) -> Context<'v> {
    Context { view, barrier: ctx.barrier, now_ms: ctx.now_ms, agreed_ms: ctx.agreed_ms, rng: &mut *ctx.rng }
}
