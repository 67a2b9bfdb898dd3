//! KV v2: versioned secrets with check-and-set, soft deletion, metadata and patches.
//!
//! ```text
//! KvMeta  [mount uuid, path...]           per secret: its settings and the state of each version
//! KvData  [mount uuid, path..., version]  the JSON text of one version, exactly as it is returned
//! ```
//!
//! Reading opens the two and splices the text into the answer, without parsing it; writing reads
//! the first and seals both. A version's record is never rewritten, only deleted, and always
//! together with the secret's metadata: so the metadata's revision stands for all of them.

mod config;
mod data;
pub(crate) mod event;
mod import;
mod meta;
mod metadata;
mod metadata_fields;
mod patch;
pub(crate) mod rotation;
pub(crate) mod rule_warnings;
mod subkeys;
mod versions;

use conclave_faults::{Bug, planted};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_kernel::crypto::Kind;
use conclave_kernel::backend::{Endpoint, Request};
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Patch, Read, Scan, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::Plan;

pub(crate) use self::meta::Meta;
pub use self::metadata_fields::CUSTOM_METADATA_KEYS_MAX;
use crate::v1::Secret;
use crate::records::{self, Address};

/// Versions kept of a secret unless it or its mount is configured otherwise.
pub const VERSIONS_DEFAULT: u32 = 10;
/// Most versions that a secret or mount can ask to keep: each costs some bytes in the secret's
/// metadata record.
pub const VERSIONS_MAX: u32 = 10_000;

/// The folders between a mount's path and a secret's.
pub(crate) const VERSIONED_FOLDERS: [&str; 13] = [
    "data",
    "metadata",
    "delete",
    "undelete",
    "destroy",
    "subkeys",
    "detailed-metadata",
    "import",
    "rotation",
    "rotate",
    "confirm-rotation",
    "consumers",
    "config",
];

const ROOT_WARNING: &str = "Non-listing operations on the root of a K/V v2 mount are not supported.";

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(&[Read, Write], "config", "Read or change the settings of the mount."),
    Endpoint::new(
        &[Read, Write, Patch, Delete],
        "data/{path}",
        "Read, write, patch or delete a version of a secret.",
    ),
    Endpoint::new(&[Write], "delete/{path}", "Delete versions of a secret. They can be undeleted."),
    Endpoint::new(&[Write], "undelete/{path}", "Undelete versions of a secret."),
    Endpoint::new(&[Write], "destroy/{path}", "Permanently destroy versions of a secret."),
    Endpoint::new(&[Write], "import/{path}", "Import a secret with its versions from another server."),
    Endpoint::new(&[Read], "subkeys/{path}", "Read the keys of a secret without their values."),
    Endpoint::new(
        &[Read, Write, Patch, Delete, List, Scan],
        "metadata/{path}",
        "Read, change or delete the metadata of a secret and all its versions, or list secrets.",
    ),
    Endpoint::new(&[List, Scan], "detailed-metadata/{path}", "List secrets with their metadata."),
    Endpoint::new(
        &[Read, Write, Delete, List],
        "rotation/{path}",
        "Have a secret replaced through a webhook, or follow a static role of a database, or see how far that is.",
    ),
    Endpoint::new(&[Write], "rotate/{path}", "Begin the rotation of a secret now."),
    Endpoint::new(
        &[Write],
        "confirm-rotation/{path}",
        "End the earlier value of a secret: all consumers have the new one.",
    ),
    Endpoint::new(&[Write], "consumers/{path}", "Tell which version of a rotated secret a consumer has."),
];

pub(crate) fn handle(context: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (area, path) = request.path.split_once('/').unwrap_or((request.path, ""));
    let lists = matches!(request.operation, Operation::List | Operation::Scan);
    match (area, request.operation) {
        ("config", _) if path.is_empty() && !lists => config::handle(context, mount, request),
        ("metadata", Operation::List | Operation::Scan) => {
            metadata::list(context, mount, path, request, false)
        }
        ("detailed-metadata", Operation::List | Operation::Scan) => {
            metadata::list(context, mount, path, request, true)
        }
        (rotation::AREA, Operation::List) => rotation::list(context, mount, path, request),
        (area, _) if area != "config" && VERSIONED_FOLDERS.contains(&area) => {
            // Vault's router tells the bare area (no such path) from the area with a slash (nothing there).
            if request.path == area && !lists {
                return Ok(crate::not_found_with(ROOT_WARNING.to_owned()));
            }
            on_secret(context, mount, area, path, request)
        }
        _ => Ok(crate::not_found_with(invalid_path_warning(request.operation))),
    }
}

fn on_secret(
    context: &mut Context<'_>,
    mount: &Mount,
    area: &str,
    path: &str,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let read = || crate::path_to_read(path);
    let change = || crate::path_to_change(path);
    match (area, request.operation) {
        ("data", Operation::Read) => data::read(context, mount, &read()?, request),
        ("data", Operation::Write) => data::write(context, mount, &change()?, request),
        ("data", Operation::Patch) => patch::patch(context, mount, &change()?, request),
        ("data", Operation::Delete) => versions::delete_current(context, mount, &change()?),
        ("delete", Operation::Write) => versions::delete(context, mount, &change()?, request),
        ("undelete", Operation::Write) => versions::undelete(context, mount, &change()?, request),
        ("destroy", Operation::Write) => versions::destroy(context, mount, &change()?, request),
        ("import", Operation::Write) => import::write(context, mount, &change()?, request),
        ("subkeys", Operation::Read) => subkeys::read(context, mount, &read()?, request),
        ("metadata", Operation::Read) => metadata::read(context, mount, &read()?, request),
        ("metadata", Operation::Write) => metadata::write(context, mount, &change()?, request),
        ("metadata", Operation::Patch) => metadata::patch(context, mount, &change()?, request),
        ("metadata", Operation::Delete) => metadata::delete(context, mount, &change()?),
        (rotation::AREA, Operation::Read) => rotation::read(context, mount, &read()?),
        (rotation::AREA, Operation::Write) => rotation::write(context, mount, &change()?, request),
        (rotation::AREA, Operation::Delete) => rotation::delete(context, mount, &change()?),
        ("rotate", Operation::Write) => rotation::rotate(context, mount, &change()?),
        ("confirm-rotation", Operation::Write) => rotation::confirm(context, mount, &change()?),
        ("consumers", Operation::Write) => rotation::report(context, mount, &change()?, request),
        _ => Err(Error::Unsupported),
    }
}

fn invalid_path_warning(operation: Operation) -> String {
    let verb = match operation {
        Operation::Read => "get",
        Operation::Write => "put",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
        Operation::List => "list",
        Operation::Scan => "scan",
    };
    format!(
        "Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API \
         endpoints to use. If using the Conclave CLI, use 'conclave kv {verb}' for this operation."
    )
}

/// A secret's metadata in the view, and what a plan needs to change it.
struct Slot<'a> {
    mount: &'a Mount,
    path: &'a SecretPath,
    address: Address,
    /// 0: there is none.
    revision: u64,
    meta: Option<Meta>,
    /// The mount was upgraded from KV v1, and the secret is still stored in the old format. Its first change
    /// converts it, unless the background job has already done so.
    unversioned: Option<Unversioned>,
}

/// A KV v1 record, which is the first version of a KV v2 secret.
struct Unversioned {
    key: Vec<u8>,
    revision: u64,
    secret: Secret,
}

impl Unversioned {
    fn load(context: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Option<Self>, Error> {
        let key = Address::of(context.barrier, Kind::KvV1, mount.uuid(), path).key;
        let Some(stored) = records::read(context, &key)? else { return Ok(None) };
        Ok(Some(Self { key, revision: stored.revision, secret: Secret::decode(stored.payload)? }))
    }
}

impl<'a> Slot<'a> {
    fn load(context: &Context<'_>, mount: &'a Mount, path: &'a SecretPath) -> Result<Self, Error> {
        let address = Address::of(context.barrier, Kind::KvMeta, mount.uuid(), path);
        let stored = records::read(context, &address.key)?;
        let revision = stored.as_ref().map_or(0, |stored| stored.revision);
        let mut meta = stored.map(|stored| Meta::from_payload(&stored.payload)).transpose()?;
        let mut unversioned = None;
        if meta.is_none() && mount.is_upgrading() {
            unversioned = Unversioned::load(context, mount, path)?;
            meta = unversioned.as_ref().map(|_| Meta::of_one(mount.upgraded_ms()));
        }
        Ok(Self { mount, path, address, revision, meta, unversioned })
    }

    /// The record of one version.
    fn version_address(&self, context: &Context<'_>, version: u64) -> Address {
        Address::of_version(context.barrier, self.mount.uuid(), self.path, version)
    }

    /// A transaction that requires the mount and this secret's metadata to be unchanged.
    fn txn(&self, context: &mut Context<'_>) -> Result<Txn, Error> {
        let mut txn = records::txn_guarded_by(context, self.mount);
        if !planted::is(Bug::MetadataUnguarded) {
            txn.require(self.address.key.clone(), self.revision);
        }
        if let Some(Unversioned { key, revision, secret }) = &self.unversioned {
            txn.require(key.clone(), *revision);
            txn.delete(key.clone());
            let address = self.version_address(context, Meta::FIRST);
            records::put(context, &mut txn, &address, secret.json_text())?;
        }
        Ok(txn)
    }

    fn delete_version(&self, context: &Context<'_>, txn: &mut Txn, version: u64) {
        let key = self.version_address(context, version).key;
        self.forget_write(txn, &key);
        txn.delete(key);
    }

    /// Cancels the conversion of the first version, if the request deletes or destroys it.
    fn forget_write(&self, txn: &mut Txn, key: &[u8]) {
        if self.unversioned.is_some() {
            txn.writes.retain(|write| write.key != key);
        }
    }

    fn put_meta(&self, context: &mut Context<'_>, txn: &mut Txn, meta: &Meta) -> Result<(), Error> {
        records::put(context, txn, &self.address, &meta.to_payload())
    }
}

#[cfg(test)]
mod tests;
