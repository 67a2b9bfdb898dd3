//! Replicas of a secret at the same path in other mounts. The transaction that changes the primary also
//! changes its replicas, whichever API asked for the change. No request can change a replica directly, except to
//! promote it to a secret of its own. `stale_replicas.rs` updates the replicas in a trashed mount that have missed a
//! change.
//!
//! Both ends store the link in their metadata, and a replica is written only if both agree. A replica stays
//! current while its mount is in the trash, so that versions that are destroyed meanwhile do not come back
//! with the mount.

use std::collections::BTreeMap;

use conclave_kernel::mount::KvConfig;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use prost::Message;

use super::meta::Version;
use super::{Meta, Slot, data};
use crate::records;

/// Maximum size of all records that one transaction writes, in bytes.
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// Number of bytes that take as long to decrypt and encrypt as one record takes to read.
const BYTES_PER_STEP: usize = 1_024;

/// The other end of a replication.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Link {
    /// The link's ID, which is the same at both ends. It distinguishes a replica from the replica of an
    /// earlier secret at the path.
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) mount_uuid: String,
    /// The region that the other end's mount had when the link was made.
    #[prost(string, tag = "3")]
    pub(crate) region: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    InSync,
    /// The replica differs from the primary, because an earlier release did not write to mounts in the trash,
    /// or because one end is from a backup.
    Behind,
    /// The replica's mount is gone or in the trash.
    NoMount,
    /// The mount has another secret at the path, or none.
    NotLinked,
}

impl Link {
    /// Returns the mount of the other end, even if it is in the trash.
    pub(crate) fn mount(&self, table: &MountTable) -> Option<Mount> {
        records::find_mount(table, &self.mount_uuid)
    }

    /// Whether `replica` is the replica of this link, with its primary in `mount`. The mount is compared too,
    /// because a restored copy of that mount has the same link.
    pub(crate) fn joins(&self, mount: &Mount, replica: &Meta) -> bool {
        replica
            .primary
            .as_ref()
            .is_some_and(|primary| primary.id == self.id && primary.mount_uuid == mount.uuid())
    }

    /// Compares this link's replica with its primary, which has the metadata `primary` and is in the mount
    /// `own`.
    pub(crate) fn status(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        (own, path, primary): (&Mount, &SecretPath, &Meta),
    ) -> Result<Status, Error> {
        let Some(mount) = &self.mount(table).filter(|mount| !table.is_trashed(mount.uuid())) else {
            return Ok(Status::NoMount);
        };
        Ok(match Slot::load(ctx, mount, path)?.meta.filter(|replica| self.joins(own, replica)) {
            Some(replica) if replica == as_replica(primary, replica.primary.clone()) => Status::InSync,
            Some(_) => Status::Behind,
            None => Status::NotLinked,
        })
    }
}

/// Returns the metadata that a replica of `meta` must have: the same, but linked to the primary instead of to
/// replicas.
pub(crate) fn as_replica(meta: &Meta, primary: Option<Box<Link>>) -> Meta {
    let mut replica = meta.clone();
    replica.primary = primary;
    replica.replicas = Vec::new();
    replica.guards = Vec::new();
    replica
}

impl Meta {
    /// Returns the links to the secret's primary or to its replicas.
    pub(crate) fn links(&self) -> impl Iterator<Item = &Link> {
        self.primary.as_deref().into_iter().chain(&self.replicas)
    }

    /// Whether the change from `before` loses values in a way that protection against deletion forbids. Pruning does
    /// not count.
    fn loses_values(&self, before: &Self, config: &KvConfig, now_ms: u64) -> bool {
        let is_lost = |was: Version| match self.version(was.number) {
            Some(is) => {
                is.created_ms != was.created_ms
                    || (is.destroyed && !was.destroyed)
                    || (was.is_readable(now_ms) && !is.is_readable(now_ms))
            }
            None => was.number > self.current_version,
        };
        let loses_current =
            before.readable_version(now_ms).is_some() && self.readable_version(now_ms).is_none();
        let is_another_secret = self.created_ms != before.created_ms;
        before.versions().any(is_lost)
            || loses_current
            || is_another_secret
            || self.keeps_less(config, (before, config))
    }

    /// Returns the primary's region for either end of a replication, or `None` if the secret is not
    /// replicated. `own` is the region of this secret.
    pub(crate) fn primary_region<'a>(&'a self, own: &'a str) -> Option<&'a str> {
        match &self.primary {
            Some(primary) => Some(&primary.region),
            None if self.replicas.is_empty() => None,
            None => Some(own),
        }
    }

    pub(crate) fn check_not_replica(&self) -> Result<(), Error> {
        let Some(primary) = &self.primary else { return Ok(()) };
        Err(Error::invalid(format!(
            "Operation not permitted on a replica secret. Make the call in the primary secret's region, {}, or \
             promote the replica with StopReplicationToReplica.",
            primary.region
        )))
    }

    /// Refuses to delete either end of a replication.
    pub(crate) fn check_not_replicated(&self) -> Result<(), Error> {
        self.check_not_replica()?;
        if self.replicas.is_empty() {
            return Ok(());
        }
        let regions: Vec<&str> = self.replicas.iter().map(|link| link.region.as_str()).collect();
        Err(Error::invalid(format!(
            "A secret that has replica regions [{}] can't be deleted, be moved or expire. Remove them with \
             RemoveRegionsFromReplication first.",
            regions.join(", ")
        )))
    }
}

/// Gives all replicas the metadata `meta` and its versions, and refuses if the secret is itself a replica.
/// `txn` must already contain the primary's new versions.
pub(super) fn mirror(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    slot: &Slot<'_>,
    meta: &Meta,
) -> Result<(), Error> {
    meta.check_not_replica()?;
    if meta.replicas.is_empty() {
        return Ok(());
    }
    // A secret that has replicas must not get a time of removal.
    if meta.removal_ms().is_some() {
        meta.check_not_replicated()?;
    }

    let table = MountTable::load(ctx.view, ctx.barrier)?;
    for link in &meta.replicas {
        let Some(mount) = &link.mount(&table) else { continue };
        let replica = Slot::load(ctx, mount, slot.path)?;
        if let Some(before) = replica.meta.as_ref().filter(|before| link.joins(slot.mount, before)) {
            // A protected replica must not lose values through a change of its primary.
            if let Err(protected) = mount.check_deletable(slot.path.as_str())
                && let Some(stored) = Slot::load(ctx, slot.mount, slot.path)?.meta
                && meta.loses_values(&stored, slot.mount.kv_config(), ctx.now_ms)
            {
                return Err(Error::invalid(format!(
                    "this would reach the replica in {}, and {protected}",
                    link.region
                )));
            }
            copy(ctx, txn, slot, (&replica, Some(before)), &as_replica(meta, before.primary.clone()))?;
        }
    }
    Ok(())
}

/// Returns the mount and metadata of a replica's primary, if the primary still links to this replica.
pub(crate) fn primary(
    ctx: &Context<'_>,
    table: &MountTable,
    (mount, path): (&Mount, &SecretPath),
    replica: &Meta,
) -> Result<Option<(Mount, Meta)>, Error> {
    let Some(primary_mount) = replica.primary.as_ref().and_then(|link| link.mount(table)) else {
        return Ok(None);
    };
    let leads_here = |link: &Link| link.mount_uuid == mount.uuid() && link.joins(&primary_mount, replica);
    let meta =
        Slot::load(ctx, &primary_mount, path)?.meta.filter(|meta| meta.replicas.iter().any(leads_here));
    Ok(meta.map(|meta| (primary_mount, meta)))
}

/// Writes a whole replica. `txn` must already contain the primary's new versions, and the removal of any
/// other secret at the replica's path.
pub(crate) fn create(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (slot, meta): (&Slot<'_>, &Meta),
    mount: &Mount,
    primary: Link,
) -> Result<(), Error> {
    let replica = Slot::load(ctx, mount, slot.path)?;
    let before = replica.meta.as_ref().filter(|before| primary.joins(slot.mount, before));
    copy(ctx, txn, slot, (&replica, before), &as_replica(meta, Some(Box::new(primary))))?;

    // A transaction may write each key only once, so keep the last write of each key.
    let last: BTreeMap<_, _> = txn.writes.drain(..).map(|write| (write.key.clone(), write)).collect();
    txn.writes.extend(last.into_values());
    Ok(())
}

/// Changes a replica's metadata from `before` to `meta`, and copies the versions that it lacks from the
/// primary in `slot`.
pub(crate) fn copy(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    slot: &Slot<'_>,
    (replica, before): (&Slot<'_>, Option<&Meta>),
    meta: &Meta,
) -> Result<(), Error> {
    // A version's creation time tells it from another version with the same number.
    let stored_at_ms = |meta: &Meta, number| {
        meta.own_version(number).filter(|version| !version.destroyed).map(|version| version.created_ms)
    };

    let mut versions_txn = replica.guard();
    for number in before.into_iter().flat_map(Meta::stored_versions) {
        if stored_at_ms(meta, number).is_none() {
            replica.delete_version(ctx, &mut versions_txn, number);
        }
    }

    // The primary's new versions are not in the view yet, so they are taken from the transaction.
    let written: BTreeMap<&[u8], &[u8]> =
        txn.writes.iter().filter_map(|write| Some((&write.key[..], write.value.as_deref()?))).collect();
    let mut bytes: usize = written.values().map(|sealed| sealed.len()).sum();
    for number in meta.stored_versions() {
        let key = slot.version_address(ctx, number).key;
        let text = match written.get(&key[..]) {
            Some(sealed) => ctx.barrier.open(&key, sealed)?.payload,
            None if before.and_then(|before| stored_at_ms(before, number)) == stored_at_ms(meta, number) => {
                continue;
            }
            None => data::read_version(ctx, slot, number)?.payload,
        };

        bytes += text.len();
        if bytes > BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "the versions to write have more than {} MiB in all regions together: destroy old versions, or \
                 replicate to fewer regions",
                BYTES_MAX >> 20
            )));
        }
        ctx.view.spend(1 + text.len() / BYTES_PER_STEP)?;
        records::put(ctx, &mut versions_txn, &replica.version_address(ctx, number), &text)
            .map_err(crate::reword_too_large)?;
    }

    txn.append(versions_txn);
    replica.put_own_meta(ctx, txn, meta)
}

/// Permanently deletes a replica.
pub(crate) fn remove(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
) -> Result<(), Error> {
    let mut slot = Slot::load(ctx, mount, path)?;
    // Without its link, the replica passes the check that refuses to delete replicated secrets.
    if let Some(meta) = &mut slot.meta {
        meta.primary = None;
    }
    super::whole::remove_loaded(ctx, txn, &slot).map(drop)
}
