//! One interface to the secrets of both KV v1 and KV v2, for the routes that work across mounts.

use std::ops::ControlFlow;

use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use zeroize::Zeroizing;

use crate::records::{self, Address};
use crate::v2::details::Details;
use crate::v2::value::Value;
use crate::v2::{Author, Meta, replicas};
use crate::whole::WholeSecret;
use crate::{trashed, v1, v2};

/// A secret, a folder or a whole mount.
#[derive(Clone)]
pub struct Location<'a> {
    pub mount: &'a Mount,
    /// The path below the mount, or `None` for the mount itself.
    pub path: Option<SecretPath>,
}

impl<'a> Location<'a> {
    /// Resolves a path as people type it, without `data/`, and follows renames. The error does not reveal
    /// whether something else is mounted there.
    pub fn find(table: &'a MountTable, typed: &str) -> Result<Self, Error> {
        let found = table.resolve(typed.trim_start_matches('/')).filter(|(mount, _)| mount.is_kv());
        let (mount, rest) =
            found.ok_or_else(|| Error::invalid(format!("{typed:?} is not in a key-value mount")))?;
        let moved = mount.moved_to(rest);
        Ok(Self { mount, path: crate::prefix_to_list(moved.as_deref().unwrap_or(rest))? })
    }

    /// Returns the path with its mount, as `kv get` takes it.
    pub fn shown(&self) -> String {
        format!("{}{}", self.mount.path(), self.path.as_ref().map_or("", SecretPath::as_str))
    }

    pub fn has_secrets(&self, ctx: &Context<'_>) -> Result<bool, Error> {
        Ok(self.each(ctx, None, |_| Ok(ControlFlow::Break(())))?.is_some())
    }

    /// Like [`Location::has_secrets`], but ignores secrets whose current version is deleted.
    pub fn has_readable_secrets(&self, ctx: &Context<'_>) -> Result<bool, Error> {
        let found = self.each(ctx, None, |secret| match secret.readable_version(ctx.now_ms) {
            Some(_) => Ok(ControlFlow::Break(())),
            None => Ok(ControlFlow::Continue(())),
        })?;
        Ok(found.is_some())
    }

    /// Calls `visit` with the present path and each former path of the moved secrets at and below this
    /// location.
    pub fn each_former_path(
        &self,
        ctx: &Context<'_>,
        mut visit: impl FnMut(&str, &str),
    ) -> Result<(), Error> {
        let visit_former_paths = |secret: Secret<'_>| {
            for former in secret.former_paths() {
                visit(&secret.shown(), former);
            }
            Ok(ControlFlow::Continue(()))
        };
        self.each(ctx, None, visit_former_paths).map(drop)
    }

    /// Calls `visit` for each replicated secret at and below this location, with the secret's path and its path in
    /// another region. There is one call for each other region.
    pub fn each_replica(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        mut visit: impl FnMut(&str, &str),
    ) -> Result<(), Error> {
        let visit_replicas = |secret: Secret<'_>| {
            for mount in secret.other_regions(ctx, table)? {
                visit(&secret.shown(), &[mount.path(), secret.path.as_str()].concat());
            }
            Ok(ControlFlow::Continue(()))
        };
        self.each(ctx, None, visit_replicas).map(drop)
    }

    /// Returns `path` relative to this location, without a leading slash, or `None` if it lies elsewhere.
    pub(crate) fn relative<'p>(&self, path: &'p SecretPath) -> Option<&'p str> {
        let Some(own) = &self.path else { return Some(path.as_str()) };
        let rest = path.as_str().strip_prefix(own.as_str())?;
        if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
    }

    /// Appends a relative path to this location: the inverse of [`Location::relative`].
    pub(crate) fn join(&self, relative: &str) -> Result<SecretPath, Error> {
        match (&self.path, relative) {
            (None, "") => {
                Err(Error::invalid(format!("{} is a mount: add the secret's name", self.mount.path())))
            }
            (None, _) => crate::path_to_change(relative),
            (Some(own), "") => Ok(own.clone()),
            (Some(own), _) => crate::path_to_change(&format!("{}/{relative}", own.as_str())),
        }
    }

    /// Calls `visit` with each secret at and below this location. `from` and the result are as for [`scan`].
    pub(crate) fn each(
        &self,
        ctx: &Context<'_>,
        from: Option<&[u8]>,
        mut visit: impl FnMut(Secret<'a>) -> Result<ControlFlow<()>, Error>,
    ) -> Result<Option<Vec<u8>>, Error> {
        let mount = self.mount;
        // The kinds are in the order of their keys, so that `from` works across both. A mount that is being
        // upgraded has records of both kinds.
        for kind in [Kind::KvV1, Kind::KvMeta] {
            let below = self.path.iter().flat_map(SecretPath::segments);
            let prefix = ctx.barrier.key(kind, std::iter::once(mount.uuid()).chain(below));
            let from = from.filter(|from| **from > *prefix);

            let stopped = scan(ctx.view, &prefix, from, |key, record| {
                let opened = ctx.barrier.open(key, &record.sealed)?;
                let meta = match kind {
                    Kind::KvMeta => Some(Meta::from_payload(&opened.payload)?),
                    _ => mount.is_versioned().then(|| Meta::for_upgraded_secret(mount.upgraded_ms())),
                };
                visit(Secret { mount, path: records::secret_path(&opened.path)?, meta })
            })?;
            if stopped.is_some() {
                return Ok(stopped);
            }
        }
        Ok(None)
    }
}

/// A secret that exists, without its data.
pub(crate) struct Secret<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) path: SecretPath,
    /// The metadata, or `None` if the secret's mount has no versions.
    pub(crate) meta: Option<Meta>,
}

impl<'a> Secret<'a> {
    pub(crate) fn find(ctx: &Context<'_>, mount: &'a Mount, path: SecretPath) -> Result<Option<Self>, Error> {
        if mount.is_versioned() {
            let meta = v2::whole::meta(ctx, mount, &path)?;
            return Ok(meta.map(|meta| Self { mount, path, meta: Some(meta) }));
        }

        let key = Address::new(ctx.barrier, Kind::KvV1, mount.uuid(), &path).key;
        Ok(ctx.view.stamp(&key)?.map(|_| Self { mount, path, meta: None }))
    }

    /// Describes a secret in the trash, which was at `path`, from its loaded content.
    pub(crate) fn from_whole(mount: &'a Mount, path: SecretPath, whole: &WholeSecret) -> Result<Self, Error> {
        let meta = whole.metadata.as_ref().map(|payload| Meta::from_payload(payload)).transpose()?;
        Ok(Self { mount, path, meta })
    }

    /// Describes a secret in the trash, which was at `path`, without reading its versions.
    pub(crate) fn from_trash_entry(
        ctx: &Context<'_>,
        mount: &'a Mount,
        path: &SecretPath,
        entry: &trashed::Entry,
    ) -> Result<Self, Error> {
        let without_versions =
            WholeSecret { metadata: entry.metadata(ctx, mount)?, ..WholeSecret::default() };
        Self::from_whole(mount, path.clone(), &without_versions)
    }

    /// Returns the path with its mount, as `kv get` takes it.
    pub(crate) fn shown(&self) -> String {
        format!("{}{}", self.mount.path(), self.path.as_str())
    }

    /// Returns `None` for a secret without versions.
    pub(crate) fn holder(&self) -> Option<v2::leaked::Holder<'_>> {
        Some(v2::leaked::Holder { mount: self.mount, path: &self.path, meta: self.meta.as_ref()? })
    }

    pub(crate) fn former_paths(&self) -> &[String] {
        self.meta.as_ref().map_or(&[], |meta| &meta.former_paths)
    }

    /// Returns the mounts of the secret's replicas. For a replica, returns the mounts of its primary and of
    /// the other replicas.
    pub(crate) fn other_regions(&self, ctx: &Context<'_>, table: &MountTable) -> Result<Vec<Mount>, Error> {
        let Some(meta) = &self.meta else { return Ok(Vec::new()) };
        let primary = replicas::primary(ctx, table, (self.mount, &self.path), meta)?;
        let mut mounts = Vec::new();
        let (primary_mount, primary_meta) = match &primary {
            Some((mount, meta)) => {
                mounts.push(mount.clone());
                (mount, meta)
            }
            None => (self.mount, meta),
        };

        for link in primary_meta.replicas.iter().filter(|link| link.mount_uuid != self.mount.uuid()) {
            if let Some(mount) = link.mount(table)
                && v2::whole::meta(ctx, &mount, &self.path)?
                    .is_some_and(|replica| link.joins(primary_mount, &replica))
            {
                mounts.push(mount);
            }
        }
        Ok(mounts)
    }

    /// Adds this secret's path to the former paths in `whole`, which must be this secret's content.
    pub(crate) fn note_move(&self, whole: &mut WholeSecret) {
        let Some(mut meta) = self.meta.clone() else { return };
        let shown = self.shown();

        meta.former_paths.retain(|former| *former != shown);
        meta.former_paths.push(shown);
        meta.former_paths.drain(..meta.former_paths.len().saturating_sub(crate::records::FORMER_PATHS_MAX));
        whole.metadata = Some(meta.to_payload());
        whole.moved_from = Some(self.path.as_str().to_owned());
    }

    /// Returns the number of the version that a read returns, unless that version is deleted or destroyed.
    pub(crate) fn readable_version(&self, now_ms: u64) -> Option<u64> {
        self.meta.as_ref().map_or(Some(Meta::FIRST), |meta| meta.readable_version(now_ms))
    }

    /// Returns the numbers of the versions that are not destroyed.
    pub(crate) fn stored_versions(&self) -> Vec<u64> {
        self.meta.as_ref().map_or_else(|| vec![Meta::FIRST], |meta| meta.stored_versions().collect())
    }

    pub(crate) fn is_readable(&self, number: u64, now_ms: u64) -> bool {
        self.meta.as_ref().map_or(number == Meta::FIRST, |meta| meta.is_readable(number, now_ms))
    }

    pub(crate) fn details(&self) -> Result<Details, Error> {
        self.meta.as_ref().map_or_else(|| Ok(Details::default()), Meta::details)
    }

    /// Reads one stored version as a value. `details` must be this secret's.
    pub(crate) fn value(&self, ctx: &Context<'_>, details: &Details, number: u64) -> Result<Value, Error> {
        let has_references = self.meta.as_ref().is_some_and(|meta| meta.has_references(number));
        let value = Value::from_stored(self.read(ctx, number)?, details.versions.get(&number));
        Ok(value.with_references(has_references))
    }

    /// Reads the JSON text of one stored version.
    pub(crate) fn read(&self, ctx: &Context<'_>, number: u64) -> Result<Zeroizing<Vec<u8>>, Error> {
        if self.meta.is_some() {
            let address = Address::for_version(ctx.barrier, self.mount.uuid(), &self.path, number);
            if let Some(stored) = records::read(ctx, &address.key)? {
                return Ok(stored.payload);
            }
        }

        // The secret has a KV v1 record: its mount has no versions, or is still being upgraded.
        let found =
            v1::export(ctx, self.mount, &self.path)?.and_then(|mut whole| whole.versions.remove(&number));
        found.ok_or_else(|| Error::Corrupt("a version that the metadata lists has no record".to_owned()))
    }

    /// Whether the newest stored version has the fields of the client library's encryption, which binds a
    /// secret to its path below the mount.
    pub(crate) fn is_client_encrypted(&self, ctx: &Context<'_>) -> Result<bool, Error> {
        let Some(newest) = self.stored_versions().pop() else { return Ok(false) };
        Ok(crate::envelope::is_envelope(&self.read(ctx, newest)?))
    }

    /// Reads the secret's metadata and all its stored versions.
    pub(crate) fn export(&self, ctx: &Context<'_>) -> Result<WholeSecret, Error> {
        let export = if self.mount.is_versioned() { v2::whole::export } else { v1::export };
        export(ctx, self.mount, &self.path)?.ok_or(Error::NotFound)
    }

    /// Makes `txn` require that the secret is unchanged.
    pub(crate) fn require(&self, ctx: &Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        for kind in [Kind::KvMeta, Kind::KvV1] {
            let key = Address::new(ctx.barrier, kind, self.mount.uuid(), &self.path).key;
            if let Some(stamp) = ctx.view.stamp(&key)? {
                txn.require(key, stamp.revision);
                break;
            }
        }
        Ok(())
    }

    /// Adds the permanent deletion of the secret to `txn`.
    pub(crate) fn remove(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        if self.mount.is_versioned() {
            v2::whole::remove(ctx, txn, self.mount, &self.path).map(drop)
        } else {
            v1::remove(ctx, txn, self.mount, &self.path).map(drop)
        }
    }

    /// Writes `whole`, which must be this secret's content, at a path that must be free. A mount without
    /// versions gets only the current version.
    pub(crate) fn copy_to(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        (mount, path): (&Mount, &SecretPath),
        whole: &WholeSecret,
        author: &Author,
    ) -> Result<(), Error> {
        let without_leaks = v2::leaked::for_arrival(ctx, self.holder(), (mount, path), whole)?;
        let whole = without_leaks.as_ref().unwrap_or(whole);
        if mount.is_versioned() {
            return v2::whole::create(ctx, txn, (mount, path), whole, author);
        }

        let newest = self.readable_version(ctx.now_ms).and_then(|number| whole.versions.get(&number));
        let newest = newest.ok_or_else(|| {
            Error::invalid(format!(
                "the newest version of {} is deleted, and the target keeps no versions",
                self.shown()
            ))
        })?;
        v1::create(ctx, txn, (mount, path), newest)
    }
}
