//! What happens to the records of each kind when their mount is disabled, when a backup is made, and when a
//! backup is restored.
//!
//! The matches are exhaustive, so a new kind does not compile until it is classified here.

use super::Kind;

/// The owner of the records of a kind, and their place in backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifecycle {
    pub owner: Owner,
    pub backup: Backup,
}

/// The owner of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The record belongs to a secrets engine's or login method's mount. It is stored below the mount's uuid,
    /// and is deleted after the mount is disabled.
    Mount,
    /// The record belongs to the cluster, whatever is mounted.
    Cluster,
}

/// The place of a record in backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backup {
    /// Data that a backup brings back: secrets, mounts, policies, and tokens with their leases. Deletion jobs
    /// are included, because a present job would delete restored records. The string is the name that
    /// operators see.
    ///
    /// Each such kind has a [`RecordType`](crate::backend::RecordType), which says how it merges with the
    /// present state.
    Restored(&'static str),
    /// The keys that open the other records. They are restored only into a cluster that has other keys, and
    /// replace those.
    Keys,
    /// The running cluster's own data, which no restore takes from the backup: its CA, its register of nodes, its
    /// monitoring, its backup schedules and its hold. Backups do not contain these records. When a backup with
    /// other keys is restored, only each kind's record without a path is handed over to those keys, so a kind must
    /// keep such data there.
    Own,
    /// Records that must not come back from an earlier time, such as single-use codes, running operations,
    /// requests and alerts. Backups do not contain them.
    Transient,
}

impl Kind {
    pub const fn lifecycle(self) -> Lifecycle {
        Lifecycle { owner: self.owner(), backup: self.backup() }
    }

    #[rustfmt::skip]
    const fn owner(self) -> Owner {
        match self {
            Self::KvV1 | Self::KvMeta | Self::KvData | Self::KvReference | Self::KvLastRead | Self::TrashedSecret
            | Self::TrashedVersion | Self::ParkedDue | Self::ObjectVersion | Self::TrashedObject
            | Self::EngineRecord | Self::EngineMoment | Self::UserpassUser | Self::UserpassFailures
            | Self::AppRole | Self::AppRoleId | Self::SecretId | Self::SecretIdAccessor | Self::SecretIdLogin
            | Self::AppRoleClearing | Self::AwsClient | Self::AwsIdentity | Self::AwsRole
            | Self::JwtConfig | Self::JwtRole | Self::OidcState | Self::KubernetesConfig
            | Self::KubernetesRole | Self::GcpConfig | Self::GcpRole | Self::AzureConfig
            | Self::LdapConfig | Self::GithubConfig | Self::MappedUser | Self::MappedGroup
            | Self::AzureRole | Self::CertRole | Self::CertConfig | Self::CertCrl => Owner::Mount,

            Self::SealConfig | Self::Keyring | Self::SealCount | Self::RestoreMarker
            | Self::ClusterCa | Self::NodeRegistry | Self::JoinToken | Self::Initialization
            | Self::RotateConfig | Self::Hold | Self::Lineage | Self::RolledBack | Self::Revocation
            | Self::FormerEntity | Self::PurgedRecord | Self::CertificateStatus
            | Self::PrincipalName | Self::Cors | Self::CloudApis | Self::AccessKey | Self::Mounts
            | Self::Token | Self::Dedup | Self::Policy | Self::PolicyEpoch | Self::TokenChild
            | Self::TokenClearing | Self::PasswordPolicy | Self::Quotas | Self::TokenShared
            | Self::AuditAnchors | Self::AuditDevices | Self::AuditHeaders | Self::BackupSchedules
            | Self::BackupStatus | Self::RootGeneration | Self::Rekey | Self::RekeyBackup
            | Self::StaticSealChange | Self::Cubbyhole | Self::TokenRole | Self::TokenTidying
            | Self::Entity | Self::EntityName | Self::EntityAlias | Self::EntityAliasId
            | Self::Group | Self::GroupName | Self::GroupAlias | Self::GroupAliasId
            | Self::GroupMember | Self::GroupEpoch | Self::GroupClearing | Self::TokenReplaced
            | Self::Due | Self::LeaseOwner | Self::LeaseQuotas | Self::LeaseRevoking | Self::Lease
            | Self::LeaseOfRole | Self::LoginMfa | Self::TotpSecret | Self::TotpAttempts
            | Self::PendingMfaLogin | Self::TotpClearing | Self::IdentityTokens
            | Self::ImportJournal | Self::ImportedAccessor | Self::ImportedToken
            | Self::Project | Self::ProjectIndex | Self::Sponsors | Self::Grant | Self::Invitation
            | Self::Leak | Self::Leaver | Self::ProjectHook | Self::ProjectSync | Self::SyncLedger | Self::Outbound
            | Self::Request | Self::Proposal | Self::TimedAccess | Self::RequestNotice | Self::QueuedAlert
            | Self::AuthorizationCode | Self::AlertSettings | Self::Alert | Self::AlertUsual | Self::Outbox => Owner::Cluster,
        }
    }

    #[rustfmt::skip]
    const fn backup(self) -> Backup {
        match self {
            Self::KvV1 | Self::KvMeta => Backup::Restored("secrets"),
            Self::KvData => Backup::Restored("versions of secrets"),
            Self::TrashedSecret => Backup::Restored("secrets in the trash"),
            Self::EngineRecord => Backup::Restored("records of other engines"),
            Self::Mounts => Backup::Restored("tables of mounts"),
            Self::Policy | Self::PasswordPolicy => Backup::Restored("policies"),
            Self::Token => Backup::Restored("tokens"),
            Self::Lease => Backup::Restored("leases"),
            Self::UserpassUser | Self::AppRole | Self::JwtRole | Self::KubernetesRole
            | Self::MappedUser | Self::MappedGroup
            | Self::GcpRole | Self::AzureRole | Self::CertRole | Self::AwsRole | Self::TokenRole => Backup::Restored("users and roles"),
            Self::SecretId => Backup::Restored("secret IDs"),
            Self::Entity | Self::Group => Backup::Restored("entities and groups"),

            Self::PolicyEpoch | Self::Cors | Self::CloudApis | Self::AccessKey | Self::Quotas
            | Self::LeaseQuotas | Self::AppRoleId | Self::AppRoleClearing | Self::SecretIdAccessor | Self::SecretIdLogin
            | Self::JwtConfig | Self::KubernetesConfig | Self::GcpConfig | Self::AzureConfig
            | Self::CertConfig | Self::CertCrl | Self::AwsClient | Self::AwsIdentity
            | Self::LoginMfa | Self::IdentityTokens | Self::TotpSecret | Self::TotpClearing
            | Self::EntityName | Self::EntityAlias | Self::EntityAliasId | Self::GroupName
            | Self::GroupAlias | Self::GroupAliasId | Self::GroupMember | Self::GroupEpoch
            | Self::GroupClearing | Self::TokenClearing | Self::LeaseRevoking | Self::LeaseOfRole
            | Self::LeaseOwner | Self::Due | Self::ParkedDue | Self::KvLastRead | Self::KvReference
            | Self::TrashedVersion | Self::ObjectVersion | Self::TrashedObject | Self::Lineage
            | Self::RolledBack | Self::Revocation | Self::FormerEntity | Self::PrincipalName
            | Self::CertificateStatus | Self::PurgedRecord | Self::TokenShared | Self::TokenChild
            | Self::LdapConfig | Self::GithubConfig | Self::ImportJournal | Self::ImportedAccessor | Self::ImportedToken
            | Self::Project | Self::ProjectIndex | Self::Sponsors | Self::Grant | Self::Invitation
            | Self::Leak | Self::Leaver | Self::ProjectHook | Self::ProjectSync | Self::SyncLedger | Self::Outbound
            // The answer to a repeated request must be rolled back together with that request's change.
            | Self::Dedup => Backup::Restored("others"),

            Self::SealConfig | Self::Keyring | Self::SealCount | Self::RotateConfig | Self::RekeyBackup => Backup::Keys,

            Self::ClusterCa | Self::NodeRegistry | Self::RestoreMarker | Self::Hold
            | Self::AuditAnchors | Self::AuditDevices | Self::AuditHeaders | Self::BackupSchedules
            | Self::AlertSettings => Backup::Own,

            Self::JoinToken | Self::Initialization | Self::UserpassFailures | Self::RootGeneration
            | Self::Rekey | Self::StaticSealChange | Self::Cubbyhole | Self::TokenTidying
            | Self::BackupStatus | Self::OidcState | Self::TokenReplaced | Self::TotpAttempts
            | Self::EngineMoment | Self::AuthorizationCode | Self::PendingMfaLogin | Self::Alert
            | Self::Request | Self::Proposal | Self::TimedAccess | Self::RequestNotice | Self::QueuedAlert
            | Self::AlertUsual | Self::Outbox => Backup::Transient,
        }
    }
}
