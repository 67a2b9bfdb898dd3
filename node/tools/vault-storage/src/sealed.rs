//! Copies an input and then opens it. Opening unseals it, finds its namespaces, and verifies each entry of the
//! wanted namespace and of its ancestors by decrypting it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;

use crate::barrier::{KEYRING, Keyring};
use crate::entry::Sink;
use crate::namespaces::{self, Namespace};
use crate::seal::{self, Seal, SealConfig};
use crate::snapshot::Snapshot;
use crate::store::{Origin, Store, View};
use crate::table::{Row, Table, Writer};
use crate::{Error, folder};

const CLUSTER: &str = "core/cluster/local/info";
/// Maximum total size of the UUIDs of all namespaces. It leaves room for 100,000.
const UUIDS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A callback that receives the number of entries done so far.
type Progress<'a> = &'a dyn Fn(u64);
/// A callback that supplies seals. It is asked first for the storage's seal, and then for the seal of each
/// sealed namespace from the root down to the wanted namespace.
type Unsealer<'a> = &'a mut dyn FnMut(&SealConfig) -> Result<Seal, Error>;

/// An input that has been copied, and has passed all checks that need no keys.
pub struct Sealed {
    table: Arc<Table>,
    /// How many entries each namespace has, by its UUID.
    counts: BTreeMap<String, u64>,
    snapshot: Option<Snapshot>,
    taken: jiff::Timestamp,
}

impl Sealed {
    /// Copies the input at `path`, which is a snapshot or the folder of file storage.
    pub fn read(path: &Path, progress: Progress<'_>) -> Result<Self, Error> {
        if path.is_dir() {
            return Self::copy(progress, |sink| Ok((folder::read(path, sink)?, None)));
        }
        let file = File::open(path).map_err(|error| Error(error.to_string()))?;
        Self::read_snapshot(&mut BufReader::with_capacity(64 * 1024, file), progress)
    }

    pub fn read_snapshot(input: &mut dyn BufRead, progress: Progress<'_>) -> Result<Self, Error> {
        Self::copy(progress, |sink| Snapshot::read(input, sink).map(|read| (read.taken, Some(read))))
    }

    pub(crate) fn copy(
        progress: Progress<'_>,
        read: impl FnOnce(Sink<'_>) -> Result<(jiff::Timestamp, Option<Snapshot>), Error>,
    ) -> Result<Self, Error> {
        let mut writer = Writer::new()?;
        let mut counts = BTreeMap::<String, u64>::new();
        let mut done = 0;
        let mut uuids_bytes = 0;
        let (taken, snapshot) = read(&mut |key, value| {
            let count = counts.entry(namespaces::owner(key).to_owned()).or_insert_with_key(|uuid| {
                uuids_bytes += uuid.len().max(36);
                0
            });
            *count += 1;
            if uuids_bytes > UUIDS_BYTES_MAX {
                return Err(Error("it has too many namespaces: the limit is 100,000".to_owned()));
            }

            done += 1;
            progress(done);
            writer.push(Row { key, number: *count - 1, value: &seal::without_wrapping(key, value)? })
        })?;
        Ok(Self { table: writer.finish()?, counts, snapshot, taken })
    }

    /// Unseals and verifies the input, and returns one of its namespaces. `namespace` is a path, or empty for
    /// the root.
    pub fn open(
        self,
        namespace: &str,
        unsealer: Unsealer<'_>,
        progress: Progress<'_>,
    ) -> Result<Store, Error> {
        let config = self.table.get(seal::CONFIG)?.ok_or_else(|| Error::missing(seal::CONFIG))?;
        let seal = unsealer(&SealConfig::parse(&config, "")?)?;
        let keyring = self.unseal(&seal, "")?;
        if let Some(snapshot) = &self.snapshot {
            snapshot.authenticate(&seal)?;
        }

        // Decrypt every entry of the namespace and its ancestors now, so that an import does not fail
        // halfway.
        let store = self.into_store(keyring, &namespaces::canonical(namespace), unsealer)?;
        let entries = store.ancestors().into_iter().flat_map(|above| above.scan("")).chain(store.scan(""));
        for (entry, done) in entries.zip(1..) {
            entry?.check_compression()?;
            progress(done);
        }

        // Without this check, a missing mount table would make a later import treat all mounts as deleted.
        for (table, kind) in [("core/mounts", "system"), ("core/auth", "token")] {
            if store.mounts().iter().all(|mount| mount.kind != kind) {
                return Err(Error::missing(table));
            }
        }
        if store.origin().cluster_id.is_empty() { Err(Error::missing(CLUSTER)) } else { Ok(store) }
    }

    fn unseal(&self, seal: &Seal, prefix: &str) -> Result<Keyring, Error> {
        let path = format!("{prefix}{KEYRING}");
        let keyring = self.table.get(&path)?.ok_or_else(|| Error::missing(&path))?;
        let root_key = self.table.get(&format!("{prefix}{}", seal::ROOT_KEY))?;
        Keyring::unseal(seal, &path, &keyring, root_key.as_deref())
    }

    pub(crate) fn into_store(
        mut self,
        keyring: Keyring,
        wanted: &str,
        unsealer: Unsealer<'_>,
    ) -> Result<Store, Error> {
        let namespace = Namespace { keys: self.counts.remove("").unwrap_or_default(), ..Namespace::root() };
        let root = View { table: self.table.clone(), keyring: keyring.into(), namespace: namespace.into() };
        let (views, namespaces) = self.walk_namespaces(&root, wanted, unsealer)?;

        let cluster = root.entry(CLUSTER)?.map(|entry| entry.json()).transpose()?.unwrap_or_default();
        let origin = Arc::new(Origin {
            cluster_id: cluster["id"].as_str().unwrap_or_default().to_owned(),
            index: self.snapshot.map(|snapshot| snapshot.index),
            taken: self.taken,
        });

        // Build a store for each namespace from the root down, each linked to its parent.
        let mounts = root.mounts(&root)?.into();
        let mut store =
            Store { view: root.clone(), mounts, origin, namespaces: namespaces.into(), parent: None };
        for view in views.into_iter().skip(1) {
            store = Store {
                mounts: view.mounts(&root)?.into(),
                view,
                parent: Some(store.clone().into()),
                ..store
            };
        }
        Ok(store)
    }

    /// Walks the tree of namespaces. Returns the views from the root to the wanted namespace, and the list of
    /// all namespaces.
    fn walk_namespaces(
        &mut self,
        root: &View,
        wanted: &str,
        unsealer: Unsealer<'_>,
    ) -> Result<(Vec<View>, Vec<Namespace>), Error> {
        let mut all = vec![Namespace::clone(&root.namespace)];
        let mut parents = vec![root.clone()];
        let mut found = Vec::new();
        while let Some(parent) = parents.pop() {
            for stored in parent.scan(namespaces::CHILDREN) {
                let Some(child) = Namespace::parse(&stored?) else { continue };
                // Each namespace's count is removed at its visit, so that no namespace is visited twice.
                let Some(keys) = self.counts.remove(&child.uuid) else { continue };
                let child = Namespace { keys, ..child };
                let mut view = View { namespace: child.clone().into(), ..parent.clone() };

                // The parent's keys encrypt the configuration of a child's seal.
                match view.entry(seal::CONFIG)? {
                    None => parents.push(view),
                    Some(config) if wanted.starts_with(&child.path) => {
                        let seal = unsealer(&SealConfig::parse(&config.value, &child.path)?)?;
                        let keyring = self.unseal(&seal, &child.prefix());
                        let keyring = keyring
                            .map_err(|error| Error(format!("the namespace {}: {error}", child.path)))?;
                        view.keyring = keyring.with_parent(parent.keyring.clone()).into();
                        parents.push(view);
                    }
                    Some(_) => {}
                }
                all.push(child);
            }

            if wanted.starts_with(&parent.namespace.path) {
                found.push(parent);
            }
        }

        // The counts that remain belong to namespaces that no readable parent lists.
        all.extend(self.counts.iter().map(|(uuid, keys)| Namespace::unnamed(uuid, *keys)));
        all.sort_by(|a, b| a.path.cmp(&b.path));
        if found.last().is_none_or(|last| last.namespace.path != wanted) {
            return Err(namespaces::not_found(wanted, &all));
        }
        Ok((found, all))
    }
}
