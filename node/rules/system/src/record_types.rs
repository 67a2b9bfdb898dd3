//! The record types that no engine or login method declares, except for those of projects.

use conclave_access::policy::objects::{PASSWORD_POLICY, POLICY};
use conclave_access::{identity, mfa, principals, token};
use conclave_kernel::backend::Class::{Configuration, Data, Derived, Revocation};
use conclave_kernel::backend::{Engines, RecordType, RecordTypes};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::{Difference, Merge};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

use crate::quota::references::{of_lease_quotas, of_rate_limits};
use crate::{cloud_api, import, invitation};

pub const COMMON: &[&[RecordType]] = &[
    token::RECORD_TYPES,
    identity::RECORD_TYPES,
    identity::oidc::RECORD_TYPES,
    mfa::RECORD_TYPES,
    cloud_api::RECORD_TYPES,
    OWN,
];

pub const OWN: &[RecordType] = &[
    RecordType::new(Kind::Policy, "policies", Configuration(&POLICY, Merge::Backup))
        .with_references(principals::policy_references),
    RecordType::new(Kind::PolicyEpoch, "epochs of policies", Derived(Merge::Backup)),
    RecordType::new(
        Kind::PasswordPolicy,
        "password policies",
        Configuration(&PASSWORD_POLICY, Merge::Backup),
    ),
    principals::RECORDS,
    invitation::RECORDS,
    RecordType::new(Kind::Quotas, "rate limits", Data(Merge::Backup)).with_references(of_rate_limits),
    RecordType::new(Kind::LeaseQuotas, "lease quotas", Data(Merge::Backup)).with_references(of_lease_quotas),
    RecordType::new(Kind::Cors, "CORS settings", Data(Merge::Backup)),
    RecordType::new(Kind::Outbound, "outbound settings", Data(Merge::With(keep_present))),
    RecordType::new(Kind::ProjectHook, "deploy hooks", Derived(Merge::With(keep_present))),
    RecordType::new(Kind::Dedup, "answers to repeatable writes", Derived(Merge::Backup)),
    RecordType::new(Kind::CertificateStatus, "certificate statuses", Revocation(Merge::Union)),
    RecordType::new(Kind::LeaseRevoking, "revocations of leases", Revocation(Merge::Union)),
    RecordType::new(Kind::LeaseOfRole, "leases by role", Derived(Merge::Intersection)),
    RecordType::new(Kind::LeaseOwner, "leases by owner", Derived(Merge::Backup)),
    RecordType::new(Kind::ParkedDue, "parked work", Derived(Merge::Backup)),
    RecordType::new(Kind::PurgedRecord, "records of purged mounts", Derived(Merge::Union)),
    RecordType::new(Kind::ImportJournal, "journals of imports", Derived(Merge::Backup)),
    import::REMOVALS,
    VERSIONS,
    TRASHED,
    RecordType { area: &["sys"], ..VERSIONS },
    RecordType { area: &["sys"], ..TRASHED },
    // `crate::restore` merges the following types in steps of its own. Only the leases of tokens use the rule here.
    RecordType::new(Kind::Lease, "leases", Derived(Merge::Intersection)),
    RecordType::new(Kind::Due, "due work", Derived(Merge::Backup)),
    RecordType::new(Kind::Mounts, "tables of mounts", Data(Merge::Backup)),
    RecordType::new(Kind::Lineage, "lineages", Derived(Merge::Backup)),
    RecordType::new(Kind::RolledBack, "rolled-back records", Derived(Merge::Backup)),
];

const VERSIONS: RecordType = RecordType::new(Kind::ObjectVersion, "versions of objects", Data(Merge::Backup));
const TRASHED: RecordType =
    RecordType::new(Kind::TrashedObject, "objects in the trash", Derived(Merge::With(keep_present)));

/// Lets the present record, or its absence, win if it is newer, or if the backup has none. So no purge or removal is
/// undone, and a key that is only in the trash is not lost.
pub fn keep_present(_: &mut Context<'_>, txn: &mut Txn, record: &mut Difference<'_>) -> Result<(), Error> {
    if record.is_present_newer || record.restored.is_none() {
        record.take_present(txn);
    }
    Ok(())
}

/// Returns the record types of a server without login methods.
pub const fn of_engines(engines: Engines) -> RecordTypes {
    RecordTypes { common: COMMON, engines, of_login_mount: |_| &[] }
}
