//! KV v2: versioned secrets with check-and-set, soft deletion, metadata and patches.
//!
//! ```text
//! KvMeta  [mount uuid, path...]           per secret: its settings and the state of each version
//! KvData  [mount uuid, path..., version]  the JSON text of one version, with its references unexpanded
//! ```
//!
//! A read decrypts both records and splices the text into the response without parsing it, unless it has references to
//! expand. A write reads the metadata and encrypts both. A version's record is deleted, or replaced as by an import,
//! only in a transaction that also writes or deletes the metadata. So the metadata's revision also guards all versions.

mod authors;
mod config;
pub(crate) mod data;
pub(crate) mod destroyed;
pub(crate) mod details;
pub(crate) mod divergence;
mod endpoints;
pub(crate) mod event;
pub(crate) mod expansion;
pub(crate) mod guards;
pub(crate) mod import;
pub(crate) mod key_labels;
pub(crate) mod leaked;
mod meta;
mod metadata;
mod metadata_fields;
mod patch;
mod project;
pub(crate) mod reference_target;
pub(crate) mod referrers;
pub(crate) mod removal;
pub(crate) mod replaced;
pub(crate) mod replacing;
pub(crate) mod replicas;
pub(crate) mod resource_policy;
mod retention;
pub(crate) mod rotation;
pub(crate) mod rule_warnings;
pub(crate) mod subkeys;
pub(crate) mod value;
pub(crate) mod value_authors;
pub(crate) mod versions;
pub(crate) mod whole;
pub(crate) mod write_back;

use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, Request};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

pub(crate) use self::authors::Author;
pub(crate) use self::endpoints::{ENDPOINTS, wrong_path_warning};
use self::guards::Guards;
pub(crate) use self::meta::Meta;
use self::metadata_fields::CUSTOM_METADATA_KEY_BYTES_MAX;
pub use self::metadata_fields::CUSTOM_METADATA_KEYS_MAX;
use crate::records::{self, Address};
use crate::v1::Secret;

/// Number of versions that a secret keeps unless it or its mount is configured otherwise.
pub const VERSIONS_DEFAULT: u32 = 10;
/// Maximum number of versions that a secret or mount can be configured to keep. Each version costs some bytes
/// in the secret's metadata record.
pub const VERSIONS_MAX: u32 = 10_000;

/// Parses the path of the secret that a request reads.
fn path_to_read(request: &Request<'_>) -> Result<SecretPath, Error> {
    crate::path_to_read(request.param("path"))
}

/// Parses the path of the secret that a request changes.
fn path_to_change(request: &Request<'_>) -> Result<SecretPath, Error> {
    crate::path_to_change(request.param("path"))
}

/// One path of a KV v2 mount, loaded for a read or a change. It has the secret's metadata if the secret
/// exists, and the revisions that a transaction must require.
pub(crate) struct Slot<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) path: &'a SecretPath,
    address: Address,
    /// Revision of the metadata record, or 0 if there is no such record.
    revision: u64,
    pub(crate) meta: Option<Meta>,
    /// Whether the next write must keep all older versions, as an emergency change does.
    pub(crate) keeps_all_versions: bool,
    /// Whether the next version is written by a project's route.
    pub(crate) is_project_change: bool,
    /// How the next version is written.
    pub(crate) writing: replacing::Writing,
    /// The authors of the values that the next version takes from another secret.
    pub(crate) copied_authors: value_authors::KeyAuthors,
    /// The secret's guarded keys, with those that the next version adds.
    pub(crate) guards: Guards,
    /// Whether any version has references, according to the stored metadata.
    has_references: bool,
    /// Set if the mount was upgraded from KV v1 and the secret is still stored in the old format. The
    /// secret's first change converts it, unless the background job has already done so.
    unversioned: Option<Unversioned>,
}

/// A KV v1 record that serves as the first version of a KV v2 secret.
struct Unversioned {
    key: Vec<u8>,
    revision: u64,
    secret: Secret,
}

impl Unversioned {
    fn load(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Option<Self>, Error> {
        let key = Address::new(ctx.barrier, Kind::KvV1, mount.uuid(), path).key;
        let Some(stored) = records::read(ctx, &key)? else { return Ok(None) };
        Ok(Some(Self { key, revision: stored.revision, secret: Secret::decode(stored.payload)? }))
    }
}

impl<'a> Slot<'a> {
    pub(crate) fn load(ctx: &Context<'_>, mount: &'a Mount, path: &'a SecretPath) -> Result<Self, Error> {
        let address = Address::new(ctx.barrier, Kind::KvMeta, mount.uuid(), path);
        let stored = records::read(ctx, &address.key)?;
        let revision = stored.as_ref().map_or(0, |stored| stored.revision);
        let mut meta = stored.map(|stored| Meta::from_payload(&stored.payload)).transpose()?;

        // While the mount is being upgraded, a secret without metadata may still have a KV v1 record.
        let mut unversioned = None;
        if meta.is_none() && mount.is_upgrading() {
            unversioned = Unversioned::load(ctx, mount, path)?;
            if unversioned.is_some() {
                meta = Some(Meta::for_upgraded_secret(mount.upgraded_ms()));
            }
        }

        let has_references = meta.as_ref().is_some_and(|meta| !meta.references.is_empty());
        let guards = meta.as_ref().map(|meta| Guards::from_meta(meta, ctx.now_ms)).unwrap_or_default();
        Ok(Self {
            mount,
            path,
            address,
            revision,
            meta,
            keeps_all_versions: false,
            is_project_change: false,
            writing: replacing::Writing::Unknown,
            copied_authors: value_authors::KeyAuthors::new(),
            guards,
            has_references,
            unversioned,
        })
    }

    /// Returns the address of one version's record.
    pub(crate) fn version_address(&self, ctx: &Context<'_>, version: u64) -> Address {
        Address::for_version(ctx.barrier, self.mount.uuid(), self.path, version)
    }

    /// Returns a transaction without writes that requires this secret's metadata to be unchanged.
    pub(crate) fn guard(&self) -> Txn {
        let mut txn = Txn::default();
        txn.require(self.address.key.clone(), self.revision);
        txn
    }

    /// Starts a transaction that requires the mount table and this secret's metadata to be unchanged. If the
    /// secret still has a KV v1 record, the transaction converts that record to version 1.
    pub(crate) fn txn(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let mut txn = self.mount.guarded_txn(ctx);
        if !planted::is(Bug::MetadataUnguarded) {
            txn.require(self.address.key.clone(), self.revision);
        }

        if let Some(Unversioned { key, revision, secret }) = &self.unversioned {
            txn.require(key.clone(), *revision);
            txn.delete(key.clone());
            let address = self.version_address(ctx, Meta::FIRST);
            records::put(ctx, &mut txn, &address, secret.json_text())?;
        }
        Ok(txn)
    }

    /// Adds the deletion of one version's record to `txn`.
    pub(crate) fn delete_version(&self, ctx: &Context<'_>, txn: &mut Txn, version: u64) {
        let key = self.version_address(ctx, version).key;
        self.forget_write(txn, &key);
        txn.delete(key);
    }

    /// Removes from `txn` the write that converts a KV v1 record to the version at `key`. This is needed
    /// before the same transaction deletes or replaces that version, because it may write each key only once.
    fn forget_write(&self, txn: &mut Txn, key: &[u8]) {
        if self.unversioned.is_some() {
            txn.writes.retain(|write| write.key != key);
        }
    }

    /// Writes the secret's metadata, and updates its replicas. `txn` must already contain the new versions,
    /// because they are checked for leaked values, and the replicas get them too.
    pub(crate) fn put_meta(&self, ctx: &mut Context<'_>, txn: &mut Txn, meta: &Meta) -> Result<(), Error> {
        leaked::enforce(ctx, txn, self, meta)?;
        replicas::mirror(ctx, txn, self, meta)?;
        self.put_own_meta(ctx, txn, meta)
    }

    /// Refuses a change in a folder that needs approval, unless no reader of the values could notice the
    /// change, now or later.
    fn check_approval(&self, ctx: &Context<'_>, txn: &Txn, meta: &Meta) -> Result<(), Error> {
        let Err(refusal) = self.mount.check_changeable(self.path.as_str()) else { return Ok(()) };
        let Some(before) = Slot::load(ctx, self.mount, self.path)?.meta else { return Err(refusal) };

        // An import can bring other values with the same metadata.
        let versions_prefix = Address::new(ctx.barrier, Kind::KvData, self.mount.uuid(), self.path).key;
        let writes_values = txn.writes.iter().any(|write| write.key.starts_with(&versions_prefix));
        if writes_values {
            return Err(refusal);
        }

        if meta.without_annotations()? == before.without_annotations()? {
            return Ok(());
        }
        match meta.as_proposed(&before, ctx.now_ms) {
            Some(change) => self.mount.check_approved(self.path.as_str(), &change),
            None => self
                .mount
                .check_no_approval(Some(self.path.as_str()), "this change, which cannot be proposed"),
        }
    }

    /// Writes the metadata without updating replicas. Also updates the index of referrers, the mount's
    /// flag for resource policies, and the secret's guards.
    fn put_own_meta(&self, ctx: &mut Context<'_>, txn: &mut Txn, meta: &Meta) -> Result<(), Error> {
        self.mount.check_not_moved(self.path.as_str())?;
        self.check_approval(ctx, txn, meta)?;

        referrers::reindex(ctx, txn, self, Some(meta))?;
        resource_policy::note(ctx, txn, self.mount, meta)?;

        let guards = self.guards.after_write(ctx, txn, self, meta)?;
        if guards == meta.guards {
            return records::put(ctx, txn, &self.address, &meta.to_payload());
        }
        let mut meta = meta.clone();
        meta.guards = guards;
        records::put(ctx, txn, &self.address, &meta.to_payload())
    }
}

#[cfg(test)]
mod tests;
