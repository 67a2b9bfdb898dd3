//! The engine's rows in the table of record types. A restore brings back the backup's secrets, but destroyed
//! versions stay destroyed, and the values that rotations have given to services are kept.

use conclave_access::principals;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::Source;
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, MountTable};

use crate::records;
use crate::v1::purged;
use crate::v2::rotation::{self, rotators};
use crate::v2::{Meta, destroyed};

const UNVERSIONED: RecordType =
    RecordType::new(Kind::KvV1, "secrets without versions", Class::Data(Merge::Backup));
const TRASHED: RecordType =
    RecordType::new(Kind::TrashedSecret, "secrets in the trash", Class::Data(Merge::Backup));
const TRASHED_VERSIONS: RecordType =
    RecordType::new(Kind::TrashedVersion, "versions in the trash", Class::Derived(Merge::Backup));
const LAST_READS: RecordType =
    RecordType::new(Kind::KvLastRead, "times of last reads", Class::Derived(Merge::Backup));

pub(crate) const V1: &[RecordType] =
    &[UNVERSIONED, TRASHED, TRASHED_VERSIONS, LAST_READS, purged::RECORDS, purged::MOVES];

pub(crate) const V2: &[RecordType] = &[
    UNVERSIONED,
    TRASHED,
    TRASHED_VERSIONS,
    LAST_READS,
    RecordType::new(Kind::KvData, "versions of secrets", Class::Data(Merge::Backup)),
    RecordType::new(Kind::KvReference, "references between secrets", Class::Derived(Merge::Backup)),
    RecordType::new(Kind::KvMeta, "secrets", Class::Data(Merge::With(destroyed::merge_metadata)))
        .with_references(references),
    destroyed::RECORDS,
    crate::guarded_value::RECORDS,
    purged::RECORDS,
    purged::MOVES,
    rotators::RECORDS,
    rotation::RECORDS,
    rotation::ENDED_RECORDS,
    rotation::key::INDEX,
    rotation::key::RECORDS,
];

/// Returns what a secret depends on: the mounts of its replication, and the principals that its resource
/// policy names.
fn references(
    ctx: &Context<'_>,
    table: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let meta = Meta::from_payload(source.payload)?;
    let mut needed: Vec<_> = meta.links().map(|link| Reference::Mount(link.mount_uuid.clone())).collect();
    if needed.is_empty() && meta.resource_policy.is_empty() {
        return Ok(Vec::new());
    }
    let Some(mount) = table.iter().find(|mount| mount.uuid() == source.mount_uuid) else {
        return Ok(Vec::new());
    };

    // A replica's policy is skipped, because it can only be corrected at the primary.
    if !meta.resource_policy.is_empty() && meta.primary.is_none() {
        needed.extend(principals::secret_references(
            ctx,
            table,
            mount,
            &meta.resource_policy,
            &meta.principal_bindings,
        )?);
    }

    let path = format!("{}metadata/{}", mount.path(), records::secret_path(source.sealed_path)?.as_str());
    Ok(needed.into_iter().map(|reference| (path.clone(), reference)).collect())
}
