//! The kind of a record: the first byte of its key. The bytes are on every disk, so they never
//! change and are never used again for something else.
//!
//! To add a kind of record:
//!
//! 1. Add a `Kind` with an unused byte here, and to the list `BYTES` of the test. `lifecycle.rs` does not
//!    compile until it classifies the kind. An engine needs no kind, only a row from `RecordType::engine`.
//! 2. If backups restore the record, add a `RecordType` with its class: to the `record_types` of its engine
//!    or login method, or to a list that `record_types.rs` of the crate `system` or `teams` names.
//! 3. If the record grants access, add a `CredentialType` to `credential_types`, or to `credentials.rs` of
//!    the crate `system`.
//! 4. Write the record only when all members can read it. Use the newest format of `storage/src/format.rs`,
//!    or add one if that is released. The server refuses the request until then (its `cluster/format.rs`).
//! 5. Give a new credential or object a row in `credential_rows.py` or `object_rows.py` of
//!    `node/tests/wire/`, or `make test-external` fails.

macro_rules! kinds {
    ($($(#[doc = $doc:literal])* $name:ident = $byte:literal,)*) => {
        /// The kind of a record.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum Kind {
            $($(#[doc = $doc])* $name = $byte,)*
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];
        }
    };
}

kinds! {
    /// How the root key is wrapped. It is not encrypted, because a sealed node must read it, and contains no
    /// secret.
    SealConfig = 0x01,
    /// The keyring, wrapped by the root key. The barrier cannot seal it, because the barrier is built from
    /// it.
    Keyring = 0x02,
    /// An upper bound on the number of encryptions under the active key term, which leaders reserve ahead.
    SealCount = 0x03,
    /// The bookkeeping of restores and promotions, above all the marker that says which restored state is in use.
    RestoreMarker = 0x04,
    /// The key and certificate of the cluster's own certificate authority.
    ClusterCa = 0x05,
    /// The cluster's data about each member beyond Raft's membership.
    NodeRegistry = 0x06,
    /// A join token that was not used yet.
    JoinToken = 0x07,
    /// When the keyring is rotated automatically.
    RotateConfig = 0x08,
    /// The due work that waits until an operator activates the cluster.
    Hold = 0x09,
    /// Which backups a restored or recovered state descends from.
    Lineage = 0x0a,
    /// A note of a record that a restore removed only because it was newer than the backup. The note's key is
    /// this byte followed by the record's key.
    RolledBack = 0x0b,
    /// The progress of the requests in a new cluster's `initialize` blocks.
    Initialization = 0x0f,
    /// The table of mounts.
    Mounts = 0x10,
    /// A token, stored under its accessor, which is derived from the token's keyed hash.
    Token = 0x11,
    /// The answer to a request that carried an idempotency key.
    Dedup = 0x12,
    /// A policy, under its name.
    Policy = 0x13,
    /// A marker whose revision changes whenever any policy changes.
    PolicyEpoch = 0x14,
    // 0x15 was the index from a token's accessor to the token.
    /// Links a token to its parent, the token that created it. Stored below the parent's keyed hash.
    TokenChild = 0x16,
    /// A job to delete everything that was made with a token.
    TokenClearing = 0x17,
    /// A rule for passwords, under its name.
    PasswordPolicy = 0x18,
    /// The rate limits.
    Quotas = 0x19,
    /// The properties that the tokens from a user's or role's logins have in common, stored under a keyed
    /// hash of these properties.
    TokenShared = 0x1a,
    /// The CORS settings: the origins whose pages may call the API.
    Cors = 0x1b,
    /// The account, regions and mounts of the clouds' APIs.
    CloudApis = 0x1c,
    /// An access key, under its id.
    AccessKey = 0x1d,
    /// The journal of imports: which items were brought from which source.
    ImportJournal = 0x1e,
    /// An index that finds an imported token by the accessor that another server gave it.
    ImportedAccessor = 0x1f,
    /// The saved heads of the hash chains of the nodes' audit logs.
    AuditAnchors = 0x30,
    /// The audit devices that were enabled through the API.
    AuditDevices = 0x31,
    /// The request headers that are recorded in the audit log.
    AuditHeaders = 0x32,
    /// The backup schedules.
    BackupSchedules = 0x38,
    /// The status of a backup schedule, under its name.
    BackupStatus = 0x39,
    /// A secret of a KV v1 mount.
    KvV1 = 0x20,
    // 0x21 was meant for the settings of a KV v2 mount, which are in the mount table instead. Nothing was
    // ever stored under it.
    /// The metadata of a KV v2 secret.
    KvMeta = 0x22,
    /// One version of a KV v2 secret.
    KvData = 0x23,
    /// A record of any other secrets engine, stored below its mount. The first key segment after the mount
    /// says which type of record it is.
    EngineRecord = 0x24,
    /// Like `EngineRecord`, for data that is valid for one use or a short time.
    EngineMoment = 0x25,
    /// The hour in which a KV secret was last read. The record without a path has the time since which reads
    /// are recorded.
    KvLastRead = 0x26,
    /// A KV secret in the trash, below its former path.
    TrashedSecret = 0x27,
    /// A version of a secret in the trash, or its metadata.
    TrashedVersion = 0x28,
    /// Work that has fallen due while its mount is in the trash.
    ParkedDue = 0x29,
    /// The history of an object, stored below its mount or below `sys`.
    ObjectVersion = 0x2a,
    /// An object in the trash, stored below its mount or below `sys`.
    TrashedObject = 0x2b,
    /// A revocation, or the hash of a credential, that is kept from a purged mount, so that restoring the
    /// mount from a backup revives nothing.
    PurgedRecord = 0x2c,
    /// An index entry for a reference from one secret to another, stored below the referrer's mount and the
    /// target's path.
    KvReference = 0x2d,
    /// A value that was declared leaked, stored below the mount and the folder that it is kept out of.
    Leak = 0x2e,
    /// A user of a userpass mount.
    UserpassUser = 0x40,
    /// The recent failed logins of a user name.
    UserpassFailures = 0x41,
    /// A role of an approle mount.
    AppRole = 0x42,
    /// An index from an approle role's ID to the role.
    AppRoleId = 0x43,
    /// A secret id, under its keyed hash, below its role.
    SecretId = 0x44,
    /// An index from a secret ID's accessor to the secret ID, stored below its role.
    SecretIdAccessor = 0x45,
    /// A job to delete the secret IDs of a deleted role.
    AppRoleClearing = 0x46,
    /// When a secret ID of a project's service last logged in.
    SecretIdLogin = 0x47,
    /// The state of a running generation of a root token from key shares.
    RootGeneration = 0x50,
    /// The state of a running rekey, which replaces the key shares.
    Rekey = 0x51,
    /// The state of a running change that adds a static key to the seal or removes one.
    StaticSealChange = 0x53,
    /// The key shares of a rekey, each encrypted to its holder's PGP key.
    RekeyBackup = 0x54,
    /// A token's private storage, under its keyed hash.
    Cubbyhole = 0x52,
    /// A role for making tokens, under its name.
    TokenRole = 0x60,
    /// The progress of a tidy operation through all tokens.
    TokenTidying = 0x61,
    /// An entity, or a pointer to the entity that it was merged into, under its ID.
    Entity = 0x62,
    /// An index from an entity's name to its ID.
    EntityName = 0x63,
    /// An index from a mount's accessor and an alias name to the entity.
    EntityAlias = 0x64,
    /// An index from the ID of an alias to its entity.
    EntityAliasId = 0x65,
    /// A group, under its id.
    Group = 0x66,
    /// An index from a group's name to its ID.
    GroupName = 0x67,
    /// An index from a mount's accessor and an alias name to the group.
    GroupAlias = 0x68,
    /// An index from the ID of an alias to its group.
    GroupAliasId = 0x69,
    /// The membership of an entity in a group, stored below the group's ID.
    GroupMember = 0x6a,
    /// A marker whose revision changes whenever any group changes.
    GroupEpoch = 0x6b,
    /// A job to delete the memberships of a deleted group.
    GroupClearing = 0x6c,
    /// The settings of a jwt mount.
    JwtConfig = 0x70,
    /// A role of a jwt mount.
    JwtRole = 0x71,
    /// Marks the `state` parameter of an OIDC login as used.
    OidcState = 0x72,
    /// The settings of a kubernetes mount.
    KubernetesConfig = 0x73,
    /// A role of a kubernetes mount.
    KubernetesRole = 0x74,
    /// The settings of a gcp login mount.
    GcpConfig = 0xb0,
    /// A role of a gcp login mount.
    GcpRole = 0xb1,
    /// The settings of an azure login mount.
    AzureConfig = 0xb2,
    /// A role of an azure login mount.
    AzureRole = 0xb3,
    /// The settings of an ldap mount.
    LdapConfig = 0xb4,
    /// The settings of a github mount.
    GithubConfig = 0xb5,
    /// The policies of a user of an ldap or github mount.
    MappedUser = 0xb6,
    /// The policies of a group or team of an ldap or github mount.
    MappedGroup = 0xb7,
    /// A marker whose revision changes whenever a token's record may have been replaced by another record.
    TokenReplaced = 0x6d,
    /// Revokes the credentials that an entity holds, or that an entity or a credential made, up to a certain time.
    Revocation = 0x6e,
    /// What is still known of an entity that was deleted or merged.
    FormerEntity = 0x6f,
    /// The generations of a name that resource policies can use, which tell its present holder from former
    /// ones.
    PrincipalName = 0x55,
    /// An index from the keyed hash of an imported token to its accessor. The entry outlives the token.
    ImportedToken = 0x57,
    /// The status of certificates that the cluster has issued, for certificate logins. The status outlives
    /// the mount that issued them.
    CertificateStatus = 0x56,
    /// An entry in the index of due work, which is ordered by time.
    Due = 0x75,
    /// An index entry for a lease that must not outlast its owner, such as its mount or token. Stored below the
    /// owner's name. The progress of ending an owner's leases and the lists of failing work also use this kind.
    LeaseOwner = 0x76,
    /// The quotas on the number of leases.
    LeaseQuotas = 0x78,
    /// A job to revoke the leases below a path.
    LeaseRevoking = 0x79,
    /// A lease, below the path that it was issued at. These records are counted (`conclave_proto::counted`).
    Lease = 0x7c,
    /// A lease of a login, below its mount and role. These records are counted too.
    LeaseOfRole = 0x7d,
    // 0x7e and 0x7f are the counts of `Lease` and `LeaseOfRole`.
    /// The methods and enforcements of login MFA.
    LoginMfa = 0x80,
    /// The TOTP secret that an entity's device shares with the cluster, stored below its MFA method.
    TotpSecret = 0x81,
    /// An entity's recent wrong TOTP codes, stored below the MFA method.
    TotpAttempts = 0x82,
    /// A login that waits for its second factor, under its id.
    PendingMfaLogin = 0x83,
    /// A job to delete the TOTP secrets of a deleted MFA method.
    TotpClearing = 0x84,
    /// A role of a cert mount.
    CertRole = 0x85,
    /// The settings of a cert mount.
    CertConfig = 0x86,
    /// The revoked certificates that a cert mount refuses.
    CertCrl = 0x87,
    /// The client settings of an aws mount.
    AwsClient = 0x88,
    /// The identity settings of an aws mount: which name becomes the alias of a login.
    AwsIdentity = 0x89,
    /// A role of an aws mount.
    AwsRole = 0x8a,
    /// Keys, roles and clients of identity tokens.
    IdentityTokens = 0x90,
    /// Marks an authorization code as used.
    AuthorizationCode = 0x91,
    /// The rules, silences and webhook of alerts.
    AlertSettings = 0x98,
    /// An alert, stored under its slot in the ring of alerts that are kept.
    Alert = 0x99,
    /// The baseline of clients' behaviour: keyed hashes, in batches.
    AlertUsual = 0x9a,
    /// A record of one receiver's outbox: a queued message, the receiver's last failure, or the findings and
    /// changes that were sent to it.
    Outbox = 0x9b,
    /// A deploy hook that belongs to a project, stored below the fixed names of the project and the environment.
    ProjectHook = 0x9c,
    /// The private networks and the CA that are open to destinations which members of projects choose.
    Outbound = 0x9d,
    /// The settings of a sync, stored below the fixed names of its project and its environment.
    ProjectSync = 0x9e,
    /// The progress of a sync, or a key that a sync has written at a platform.
    SyncLedger = 0x9f,
    /// A project, under the name that it was created with.
    Project = 0xc0,
    /// The sponsors of an entity or a group: the people who gave it its account or its roles in projects.
    Sponsors = 0xc1,
    /// An invitation. The record is kept for a while after the invitation is used.
    Invitation = 0xc2,
    /// A request for access or for a change.
    Request = 0xc3,
    /// The values that a request proposes.
    Proposal = 0xc4,
    /// Access that was granted for a time.
    TimedAccess = 0xc5,
    /// A queued message about a request for access or for a change.
    RequestNotice = 0xc6,
    /// An alert that a transaction has raised, until the leader takes it.
    QueuedAlert = 0xc7,
    /// The maker of a project's grant, or the withdrawal of that grant.
    Grant = 0xc8,
    /// The other names of projects, and when their previews expire.
    ProjectIndex = 0xc9,
    /// The roles that a deleted entity had in projects, or the values that an offboarded person knew.
    Leaver = 0xca,
}

impl Kind {
    /// The first byte of the record's key.
    pub fn byte(self) -> u8 {
        self as u8
    }

    /// Whether the record at `key` is of this kind.
    pub fn matches(self, key: &[u8]) -> bool {
        key.first() == Some(&self.byte())
    }
}

/// Returns the key of the record of `kind` that has no path. It is also the prefix of all keys of that kind.
/// Computing it needs no key material, so a sealed node can find the record.
///
/// The key equals [`Barrier::key`](crate::crypto::Barrier::key) without segments. The records that a sealed
/// node must read ([`Kind::SealConfig`], [`Kind::Keyring`]) have such keys, and are not sealed by the
/// barrier.
pub fn plain_key(kind: Kind) -> Vec<u8> {
    vec![kind.byte()]
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: &[(Kind, u8)] = &[
        (Kind::SealConfig, 0x01),
        (Kind::Keyring, 0x02),
        (Kind::SealCount, 0x03),
        (Kind::RestoreMarker, 0x04),
        (Kind::ClusterCa, 0x05),
        (Kind::NodeRegistry, 0x06),
        (Kind::JoinToken, 0x07),
        (Kind::RotateConfig, 0x08),
        (Kind::Hold, 0x09),
        (Kind::Lineage, 0x0a),
        (Kind::RolledBack, 0x0b),
        (Kind::Initialization, 0x0f),
        (Kind::Mounts, 0x10),
        (Kind::Token, 0x11),
        (Kind::Dedup, 0x12),
        (Kind::Policy, 0x13),
        (Kind::PolicyEpoch, 0x14),
        (Kind::TokenChild, 0x16),
        (Kind::TokenClearing, 0x17),
        (Kind::PasswordPolicy, 0x18),
        (Kind::Quotas, 0x19),
        (Kind::TokenShared, 0x1a),
        (Kind::Cors, 0x1b),
        (Kind::CloudApis, 0x1c),
        (Kind::AccessKey, 0x1d),
        (Kind::ImportJournal, 0x1e),
        (Kind::ImportedAccessor, 0x1f),
        (Kind::AuditAnchors, 0x30),
        (Kind::AuditDevices, 0x31),
        (Kind::AuditHeaders, 0x32),
        (Kind::BackupSchedules, 0x38),
        (Kind::BackupStatus, 0x39),
        (Kind::KvV1, 0x20),
        (Kind::KvMeta, 0x22),
        (Kind::KvData, 0x23),
        (Kind::EngineRecord, 0x24),
        (Kind::EngineMoment, 0x25),
        (Kind::KvLastRead, 0x26),
        (Kind::TrashedSecret, 0x27),
        (Kind::TrashedVersion, 0x28),
        (Kind::ParkedDue, 0x29),
        (Kind::ObjectVersion, 0x2a),
        (Kind::TrashedObject, 0x2b),
        (Kind::PurgedRecord, 0x2c),
        (Kind::KvReference, 0x2d),
        (Kind::Leak, 0x2e),
        (Kind::UserpassUser, 0x40),
        (Kind::UserpassFailures, 0x41),
        (Kind::AppRole, 0x42),
        (Kind::AppRoleId, 0x43),
        (Kind::SecretId, 0x44),
        (Kind::SecretIdAccessor, 0x45),
        (Kind::AppRoleClearing, 0x46),
        (Kind::SecretIdLogin, 0x47),
        (Kind::RootGeneration, 0x50),
        (Kind::Rekey, 0x51),
        (Kind::Cubbyhole, 0x52),
        (Kind::StaticSealChange, 0x53),
        (Kind::RekeyBackup, 0x54),
        (Kind::TokenRole, 0x60),
        (Kind::TokenTidying, 0x61),
        (Kind::Entity, 0x62),
        (Kind::EntityName, 0x63),
        (Kind::EntityAlias, 0x64),
        (Kind::EntityAliasId, 0x65),
        (Kind::Group, 0x66),
        (Kind::GroupName, 0x67),
        (Kind::GroupAlias, 0x68),
        (Kind::GroupAliasId, 0x69),
        (Kind::GroupMember, 0x6a),
        (Kind::GroupEpoch, 0x6b),
        (Kind::GroupClearing, 0x6c),
        (Kind::JwtConfig, 0x70),
        (Kind::JwtRole, 0x71),
        (Kind::OidcState, 0x72),
        (Kind::KubernetesConfig, 0x73),
        (Kind::KubernetesRole, 0x74),
        (Kind::GcpConfig, 0xb0),
        (Kind::GcpRole, 0xb1),
        (Kind::AzureConfig, 0xb2),
        (Kind::AzureRole, 0xb3),
        (Kind::LdapConfig, 0xb4),
        (Kind::GithubConfig, 0xb5),
        (Kind::MappedUser, 0xb6),
        (Kind::MappedGroup, 0xb7),
        (Kind::TokenReplaced, 0x6d),
        (Kind::Revocation, 0x6e),
        (Kind::FormerEntity, 0x6f),
        (Kind::PrincipalName, 0x55),
        (Kind::ImportedToken, 0x57),
        (Kind::CertificateStatus, 0x56),
        (Kind::Due, 0x75),
        (Kind::LeaseOwner, 0x76),
        (Kind::LeaseQuotas, 0x78),
        (Kind::LeaseRevoking, 0x79),
        (Kind::Lease, 0x7c),
        (Kind::LeaseOfRole, 0x7d),
        (Kind::LoginMfa, 0x80),
        (Kind::TotpSecret, 0x81),
        (Kind::TotpAttempts, 0x82),
        (Kind::PendingMfaLogin, 0x83),
        (Kind::TotpClearing, 0x84),
        (Kind::CertRole, 0x85),
        (Kind::CertConfig, 0x86),
        (Kind::CertCrl, 0x87),
        (Kind::AwsClient, 0x88),
        (Kind::AwsIdentity, 0x89),
        (Kind::AwsRole, 0x8a),
        (Kind::IdentityTokens, 0x90),
        (Kind::AuthorizationCode, 0x91),
        (Kind::AlertSettings, 0x98),
        (Kind::Alert, 0x99),
        (Kind::AlertUsual, 0x9a),
        (Kind::Outbox, 0x9b),
        (Kind::ProjectHook, 0x9c),
        (Kind::Outbound, 0x9d),
        (Kind::ProjectSync, 0x9e),
        (Kind::SyncLedger, 0x9f),
        (Kind::Project, 0xc0),
        (Kind::Sponsors, 0xc1),
        (Kind::Invitation, 0xc2),
        (Kind::Request, 0xc3),
        (Kind::Proposal, 0xc4),
        (Kind::TimedAccess, 0xc5),
        (Kind::RequestNotice, 0xc6),
        (Kind::QueuedAlert, 0xc7),
        (Kind::Grant, 0xc8),
        (Kind::ProjectIndex, 0xc9),
        (Kind::Leaver, 0xca),
    ];

    #[test]
    fn the_bytes_on_disk_never_change() {
        assert_eq!(BYTES.len(), Kind::ALL.len());
        for &(kind, byte) in BYTES {
            assert_eq!(kind.byte(), byte, "{kind:?}");
            assert_eq!(plain_key(kind), [byte]);
        }
    }
}
