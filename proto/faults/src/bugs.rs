//! The table of planted bugs: what each breaks, and which checkers must notice it.

use crate::checker::Checker;

/// The nodes on which a bug must be active to be noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All nodes.
    Cluster,
    /// One node or some, so that the others can be compared with it.
    Node,
}

/// One row of the table.
#[derive(Debug, Clone, Copy)]
pub struct PlantedBug {
    pub bug: Bug,
    /// The value of [`crate::planted::VARIABLE`] that activates the bug.
    pub name: &'static str,
    pub scope: Scope,
    /// The conditions in which the bug does harm.
    pub needs: &'static str,
    /// The effect of the bug, and the guarantee that it breaks.
    pub breaks: &'static str,
    /// The checkers of which at least one must report the bug in a chaos run, a drill or the simulation. Empty if
    /// only a test catches the bug.
    pub caught_by: &'static [Checker],
}

macro_rules! bugs {
    ($($bug:ident $name:literal on $scope:ident needs $needs:literal breaks $breaks:literal $(caught by $($checker:ident),+)?;)+) => {
        /// Every bug that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Bug {
            $(#[doc = $breaks] $bug,)+
        }

        /// All planted bugs, grouped by the part of the server that they are in.
        pub const BUGS: &[PlantedBug] = &[$(PlantedBug {
            bug: Bug::$bug,
            name: $name,
            scope: Scope::$scope,
            needs: $needs,
            breaks: $breaks,
            caught_by: &[$($(Checker::$checker),+)?],
        },)+];
    };
}

bugs! {
    // The log.
    AckBeforeFsync "ack-before-fsync" on Cluster
        needs "power cut on all nodes"
        breaks "The log reports an append as durable before it is synced (I6).";
    SyncErrorIgnored "sync-error-ignored" on Cluster
        needs "EIO at a sync, then a power cut"
        breaks "A sync that failed is reported as done, and the log goes on (I12).";
    VoteUnsynced "vote-unsynced" on Cluster
        needs "power cuts during elections"
        breaks "A vote is answered before it is on disk: a node can vote twice in one term (I6).";
    VoteInTwoWrites "vote-in-two-writes" on Cluster
        needs "power cuts during elections"
        breaks "The term is synced with the candidate of the term before, the new candidate comes in a write of its own (I6).";
    LastRecordForgotten "last-record-forgotten" on Cluster
        needs "kill of all nodes under load"
        breaks "A restarted node believes that its log ends one entry earlier than it does (I6)."
        caught by AllServed, LostWrites;
    ReplayedRecordEmptied "replayed-record-emptied" on Node
        needs "a restart, or a follower that lags"
        breaks "Every eighth entry that is read back from disk has lost its transactions.";
    WalDamageTolerated "wal-damage-tolerated" on Node
        needs "flipped bits in the log"
        breaks "Damage in the middle of the write-ahead log ends it silently: the node votes with a shortened log (I12).";
    LogHoleAccepted "log-hole-accepted" on Node
        needs "a log file that was truncated or swapped"
        breaks "A log with a hole near its end is opened as if it were whole (I12).";
    LogLossAccepted "log-loss-accepted" on Node
        needs "a log that is gone or older than the state"
        breaks "A starting node does not check that log, state and snapshot are consistent (I12).";

    // Applying.
    PreconditionsIgnored "preconditions-ignored" on Cluster
        needs "writers of one key at several nodes"
        breaks "The preconditions of a transaction are checked when it is planned, but not when it is \
            applied (I7)."
        caught by CasOnce, Linearizability;
    ConflictToldAsDone "conflict-told-as-done" on Cluster
        needs "writers of one key at several nodes"
        breaks "A proposer is told that its transaction was applied though it conflicted (I7)."
        caught by CasOnce, LostWrites;
    RevisionsRounded "revisions-rounded" on Cluster
        needs "writers of one key at several nodes"
        breaks "Writes close to each other get the same revision, so that a transaction is applied although \
            its precondition no longer holds (I7)."
        caught by CasOnce, Linearizability;
    LocalClockInApply "local-clock-in-apply" on Cluster
        needs "clocks that differ"
        breaks "Entries are applied with the node's own time instead of theirs (I2)."
        caught by StateHash, Expiry;
    TimeRunsBackwards "time-runs-backwards" on Cluster
        needs "clocks that differ, and a new leader"
        breaks "The cluster's time is that of the last entry, whatever came before (I2).";
    DeletesIgnored "deletes-ignored" on Node
        needs "deletes"
        breaks "Deletes are not applied on this node (I2).";
    AppliedToldEarly "applied-told-early" on Cluster
        needs "reads beside writes"
        breaks "Readers are told that entries are applied before the state has them (I4).";

    // Reading.
    CacheNotUpdated "cache-not-updated" on Cluster
        needs "reads beside writes"
        breaks "A write does not update the cache, which keeps the old record (I4)."
        caught by Linearizability;
    GlanceNotRepeated "glance-not-repeated" on Cluster
        needs "reads beside writes"
        breaks "A decision may mix records of two states, because the reader does not check whether the \
            state has changed meanwhile (I7).";
    ExpiredServed "expired-served" on Cluster
        needs "more than 256 records that expire at once"
        breaks "A record is still answered after it has expired, until it is dropped.";

    // Snapshots.
    SnapshotWithoutMembership "snapshot-without-membership" on Cluster
        needs "a snapshot that is installed, or a restart from one"
        breaks "A snapshot lacks the membership as of its last log entry (I6).";
    SnapshotNotFlushed "snapshot-not-flushed" on Cluster
        needs "power cut after a snapshot"
        breaks "The log is purged up to a snapshot before the state it was made from is on disk (I6).";
    SnapshotUnchecked "snapshot-unchecked" on Node
        needs "a damaged snapshot, sent"
        breaks "A received snapshot is installed without verifying its checksums (I12).";
    InstallKeepsSummary "install-keeps-summary" on Cluster
        needs "a snapshot that is installed"
        breaks "After a snapshot is installed, the old time and state hash are kept (I2).";
    InstallKeepsState "install-keeps-state" on Cluster
        needs "a snapshot that is installed"
        breaks "After a snapshot is installed, readers still use the old state (I4).";

    // Secrets.
    ContextDropped "context-dropped" on Cluster
        needs "records swapped on disk"
        breaks "The context is left out of the AEAD: a record opens under another key or path (I1).";
    NonceReused "nonce-reused" on Cluster
        needs "two writes of one value"
        breaks "Every record is sealed under the same nonce (I1).";
    PathInLog "path-in-log" on Cluster
        needs "any request"
        breaks "The path of every request is written to the server's log (I1)."
        caught by Secrecy;
    MetadataUnguarded "metadata-unguarded" on Cluster
        needs "writers of one key at several nodes"
        breaks "A KV v2 write has no precondition on the metadata that it was planned from (I7)."
        caught by CasOnce, LostWrites;

    // Raft, except for the log.
    AckBeforeQuorum "ack-before-quorum" on Cluster
        needs "a leader that dies or is cut off"
        breaks "A write is answered after a few milliseconds, committed or not (I6)."
        caught by LostWrites, Linearizability;
    UnknownToldAsFailed "unknown-told-as-failed" on Cluster
        needs "a quorum lost for longer than a request waits"
        breaks "A write whose outcome is unknown counts as failed: the client is told so, or the write is \
            made again (I5).";
    LeaseNeverExpires "lease-never-expires" on Cluster
        needs "a leader that is paused or cut off"
        breaks "A leader serves reads by its lease, however long no quorum has answered it (I4)."
        caught by Linearizability;
    VoteWithinLease "vote-within-lease" on Cluster
        needs "a late request for a vote"
        breaks "A follower's vote counts at once, while its leader may still read by its lease (I4).";
    LeaseWithoutVote "lease-without-vote" on Cluster
        needs "a leader that was elected while it lost its vote, and a sole voter"
        breaks "A leader without a vote reads by a lease, which a sole voter does not wait for (I4).";
    NonVoterLeads "non-voter-leads" on Cluster
        needs "a leader that was elected while it lost its vote"
        breaks "A leader without a vote stays.";
    HandoverWithoutDeadline "handover-without-deadline" on Cluster
        needs "a handover beside the removal of the successor"
        breaks "A leader whose successor does not take over serves nothing, for ever.";
    PromiseForgotten "promise-forgotten" on Cluster
        needs "restarts within an election timeout while a leader is paused"
        breaks "A restarted node votes at once, although it had promised a leader not to before the restart \
            (I4).";
    LongerLeaseUntold "longer-lease-untold" on Cluster
        needs "long links, and a leader that is cut off"
        breaks "A leader lengthens its lease over long links, but asks the voters only for the short promise \
            (I4).";
    ProofForLatecomers "proof-for-latecomers" on Cluster
        needs "reads at followers beside writes"
        breaks "A read index is also given to reads that arrived after its confirmation had begun (I4).";
    RemovedNodeNotFenced "removed-node-not-fenced" on Cluster
        needs "removal of a node"
        breaks "A node that learns that it was removed goes on answering from its state (I10).";
    MembershipUnguarded "membership-unguarded" on Cluster
        needs "a dead node, and the removal of a living one"
        breaks "Voters are removed without a look at which of the others live.";
    AnswerTakenForLife "answer-taken-for-life" on Cluster
        needs "a disk that hangs, and the removal of another node"
        breaks "A node that answers counts as living, although it stores nothing.";
    SuccessorUnasked "successor-unasked" on Cluster
        needs "a dead or sealed node, and a leader that steps down"
        breaks "Leadership is handed to a voter without asking whether it can lead.";
    MinQuorumIgnored "min-quorum-ignored" on Cluster
        needs "dead nodes, with the cleanup of dead servers turned on"
        breaks "Autopilot removes dead voters below its configured minimum.";
    StrangersAdmitted "strangers-admitted" on Cluster
        needs "removal of a node"
        breaks "A valid certificate is enough to call a node: membership is not checked (I10).";

    // Request handling.
    ReadWithoutBarrier "read-without-barrier" on Cluster
        needs "a follower that lags"
        breaks "A linearizable read is answered from the node's own state, without a read index (I4)."
        caught by Linearizability;
    StaleBoundIgnored "stale-bound-ignored" on Cluster
        needs "a node that is cut off, and stale reads"
        breaks "A stale read is answered however old the state is."
        caught by StaleBound;
    SealedInNameOnly "sealed-in-name-only" on Cluster
        needs "a seal"
        breaks "A seal request succeeds, but the node keeps its keys in memory and continues to answer (I1).";
    IdempotencyIgnored "idempotency-ignored" on Cluster
        needs "repeated requests"
        breaks "A repeat under an idempotency key is applied again (I5)."
        caught by IdempotentOnce;
    AttemptIgnored "attempt-ignored" on Cluster
        needs "a leader that dies with a forwarded write"
        breaks "A forwarded write that is sent again to the next leader is applied again (I5).";

    // Permissions.
    EndedTokenRemembered "ended-token-remembered" on Cluster
        needs "tokens that are used, revoked, and used again"
        breaks "A node continues to accept a token that it has cached, although its record is deleted (I7)."
        caught by Revocation, TokenLife;
    PolicyRemembered "policy-remembered" on Cluster
        needs "a policy that is changed while tokens have it"
        breaks "Compiled policies stay cached after the policies have changed (I7)."
        caught by Revocation;
    RenewalAdded "renewal-added" on Cluster
        needs "tokens that are renewed and then left alone"
        breaks "A renewal is added to the remaining lifetime, so that a token lives longer than its TTL."
        caught by TokenLife;
    GuessUnguarded "guess-unguarded" on Cluster
        needs "wrong passwords for one user at several nodes at once"
        breaks "A failed login has no precondition on the count of wrong passwords: of several concurrent \
            ones, only one is counted (I7)."
        caught by Lockout;
    UnwrapUnguarded "unwrap-unguarded" on Cluster
        needs "one wrapped response that is unwrapped at several nodes at once"
        breaks "Unwrapping has no precondition on the record of the wrapping token: concurrent requests all \
            get the response (I7)."
        caught by Wrapping;
    LeaseLimitUnguarded "lease-limit-unguarded" on Cluster
        needs "tokens made at several nodes at once, where a quota limits their leases"
        breaks "A new lease has no precondition on the count of leases: concurrent requests all get the last \
            one that the quota allows (I7)."
        caught by LeaseCount;
    TokensLeftBehind "tokens-left-behind" on Cluster
        needs "a revocation of all leases below a path, and uses of the tokens that they were of"
        breaks "Revoking by path deletes the leases, but not their tokens (I7)."
        caught by Revocation;
    CodeUnguarded "code-unguarded" on Cluster
        needs "one code that is used at several nodes at once"
        breaks "An MFA code is accepted without a precondition on the record of used codes: concurrent \
            logins with it all succeed (I7)."
        caught by SecondFactor;
    SignerUnguarded "signer-unguarded" on Cluster
        needs "a signer's key that is replaced, and tokens signed by the old one at other nodes right \
            afterwards"
        breaks "A login with a signed token has no precondition on the settings that it was verified with: a \
            replaced key is still accepted (I7).";
    OldVersionForgotten "old-version-forgotten" on Cluster
        needs "a transit key that is rotated"
        breaks "A rotation forgets the oldest version of a transit key: its ciphertexts cannot be decrypted any more."
        caught by TransitKeys;
    OpenedKeyRemembered "opened-key-remembered" on Cluster
        needs "a transit key that is trimmed at another node"
        breaks "A node caches a transit key at its first use and never updates it: trimmed versions still \
            decrypt there (I4)."
        caught by TransitKeys;
    IntentForgotten "intent-forgotten" on Cluster
        needs "database users, and a leader that fails while it creates one"
        breaks "The intent to create a database user never falls due: if it is not completed, the user is never dropped (I8)."
        caught by ExternalUsers;
    LeaseDroppedFirst "lease-dropped-first" on Cluster
        needs "leases of database users, and a database that fails to drop one"
        breaks "A lease is deleted although its database user could not be dropped (I8)."
        caught by ExternalUsers;
    CrlUnguarded "crl-unguarded" on Cluster
        needs "certificates of one issuer that are revoked at several nodes at once"
        breaks "A CRL is published without a precondition on the previous one: two lists get one number (I7).";
    RevocationsNotCarried "revocations-not-carried" on Cluster
        needs "a certificate that is revoked after a backup, and a restore of that backup"
        breaks "A restore makes certificates valid again that were revoked since the backup (I8).";
    RequestedNamesUnchecked "requested-names-unchecked" on Cluster
        needs "a CSR with an alternative name that the role does not allow"
        breaks "The alternative names of a CSR enter the certificate after the role's check.";
    IssuingShared "issuing-shared" on Cluster
        needs "certificates that are issued at several nodes at once"
        breaks "Issuing rewrites the record of the mount's issuers, so concurrent requests conflict.";
    ChangeUntold "change-untold" on Cluster
        needs "a secret that is watched"
        breaks "Of the changes that a node applies, one in sixteen is not told to its watchers."
        caught by Events;
    TrailBegunAnew "trail-begun-anew" on Cluster
        needs "a restart"
        breaks "A restarted node begins a new hash chain in its audit log, as if the log had been empty (I9)."
        caught by Trail;

    // Faults that kill nothing.
    LinksUnmeasured "links-unmeasured" on Cluster
        needs "long links"
        breaks "No timeout follows the measured round trips."
        caught by Availability;
    SuspicionFixed "suspicion-fixed" on Cluster
        needs "a distant or irregular leader"
        breaks "A leader counts as lost after 300 ms, whatever was measured.";
    DeadlinesFixed "deadlines-fixed" on Cluster
        needs "slow disks and an election"
        breaks "Requests fail after the usual wait, although a majority works slowly."
        caught by Availability;
    ApplyWaitsForDisk "apply-waits-for-disk" on Cluster
        needs "a slow disk"
        breaks "Committed entries are not applied before this node's own sync, so reads wait for it."
        caught by Availability;
    PurgeBlocksRaft "purge-blocks-raft" on Cluster
        needs "slow disks"
        breaks "Raft waits for the sync of a purge, and sends no heartbeats meanwhile."
        caught by Availability;
    SlowLeaderStays "slow-leader-stays" on Cluster
        needs "a slow or hung disk at the leader"
        breaks "A leader whose disk is slow or hangs does not hand over."
        caught by Availability;
    CutLinksIgnored "cut-links-ignored" on Cluster
        needs "a cut between the leader and one follower"
        breaks "A leader does not hand over to the node that reaches all voters."
        caught by Availability;
    LonelyLeaderStays "lonely-leader-stays" on Cluster
        needs "a leader that reaches only a minority"
        breaks "A leader without a quorum keeps its last followers from electing another."
        caught by Availability;

    // Floods.
    CallersShareOneQueue "callers-share-one-queue" on Cluster
        needs "a client that floods a node"
        breaks "Requests for what is scarce are served in the order of their arrival, so all clients wait behind a flood.";
    MadeUpNamesWin "made-up-names-win" on Cluster
        needs "a flood of logins with ever new names"
        breaks "Each name of a login counts as a caller, so a client gets as many shares as it makes up names.";
    QueueUnbounded "queue-unbounded" on Cluster
        needs "a flood of large requests"
        breaks "A full queue refuses nobody (I11).";
    GoneClientsQueued "gone-clients-queued" on Cluster
        needs "clients that give up while they wait"
        breaks "A request keeps its place in a queue after its client has gone.";
    MemoryLeaked "memory-leaked" on Cluster
        needs "minutes of requests"
        breaks "Each request leaves memory behind (I11)."
        caught by Growth;

    // Founding, joining, and the way back in.
    FoundedWithoutPorts "founded-without-ports" on Cluster
        needs "a listed node whose cluster port cannot be reached"
        breaks "A cluster is founded although its nodes cannot reach each other's cluster ports.";
    OwnEntryIgnored "own-entry-ignored" on Cluster
        needs "a host that is listed under another name than its own"
        breaks "A new node takes its addresses from its host's name, not from its entry in the list.";
    JoinsBackupsCluster "joins-backups-cluster" on Cluster
        needs "a join by key shares after a restore into a new cluster"
        breaks "A node that was given key shares asks to join the cluster that made the backup.";
    UnknownFieldsTaken "unknown-fields-taken" on Cluster
        needs "a misspelled field in an initialize block"
        breaks "A request of an initialize block takes effect without its unknown fields.";
    LostKeysUnnoticed "lost-keys-unnoticed" on Cluster
        needs "a write of a whole secret that a service reads"
        breaks "A write takes keys from a service, although it does not name them.";
    TargetRightsIgnored "target-rights-ignored" on Cluster
        needs "a reference to a secret that the caller may not read"
        breaks "References are expanded without the right to read their targets.";
    AdministratorAssumed "administrator-assumed" on Cluster
        needs "a change that takes away the last administrator"
        breaks "An administrator who was found once is taken to remain after every change.";
    RootWithoutData "root-without-data" on Cluster
        needs "somebody who has the seal and not the node's data"
        breaks "The seal alone gives a root token.";
    RootRecoveryReplayed "root-recovery-replayed" on Cluster
        needs "a recorded request for a root token"
        breaks "A request that has recovered a root token makes another when it is repeated.";
    SealTokenEndUntold "seal-token-end-untold" on Cluster
        needs "a transit seal whose token has a maximum lifetime"
        breaks "Nothing warns before the token of a transit seal ends.";
    SilenceTakenForEmpty "silence-taken-for-empty" on Cluster
        needs "a first node whose disk is emptied while the others cannot be reached"
        breaks "The first listed node founds a cluster although other listed nodes have not answered."
        caught by OneCluster;

    // Withdrawals and keys.
    CredentialsRevived "credentials-revived" on Cluster
        needs "a revocation after a backup, and a restore of that backup"
        breaks "A restore takes credentials from the backup that the present state no longer has."
        caught by NeverRevived;
    OldPasswordRestored "old-password-restored" on Cluster
        needs "a new password after a backup, and a restore of that backup"
        breaks "A restore gives a user the password that they had in the backup."
        caught by NeverRevived;
    KeyVersionsRolledBack "key-versions-rolled-back" on Cluster
        needs "a rotation after a backup, and a restore of that backup"
        breaks "A restore takes a transit key as the backup has it, without its newer versions."
        caught by NeverLost;
    LateChangesUnmerged "late-changes-unmerged" on Cluster
        needs "revocations or rotations during a restore"
        breaks "A restore merges the backup with the state at its begin, and ignores what changes until the switch."
        caught by NeverRevived, NeverLost;
    OffboardingSkipsTrash "offboarding-skips-trash" on Cluster
        needs "an offboarding while a mount is in the trash"
        breaks "Offboarding ends no credential of a mount that is in the trash.";
    InviterNotRechecked "inviter-not-rechecked" on Cluster
        needs "an invitation whose maker has lost the right to it"
        breaks "An invitation is accepted without a look at its maker's present rights.";
    DenialShed "denial-shed" on Cluster
        needs "a holder of a deny who creates a token without it"
        breaks "A new token inherits none of its maker's denials.";
    CeilingIgnored "ceiling-ignored" on Cluster
        needs "a member or administrator who creates a token with named policies"
        breaks "A token with named policies also has those of its entity.";
    AccountOutlived "account-outlived" on Cluster
        needs "a user or role that is deleted and created again"
        breaks "The tokens of a deleted user or role work for a namesake.";
    MaintainerUnlimited "maintainer-unlimited" on Cluster
        needs "a maintainer who loosens a setting of their project"
        breaks "A maintainer may do in a project what only administrators may.";
    SecondLoginApproves "second-login-approves" on Cluster
        needs "a requester with a second login"
        breaks "An approver counts as somebody else if their entity is another.";
    ApprovalSkipped "approval-skipped" on Cluster
        needs "a write to an environment that demands approval"
        breaks "Secrets change without the approval that their environment demands.";
    ObjectsUnprotected "objects-unprotected" on Cluster
        needs "the deletion of a key in a protected mount"
        breaks "Protection does not cover keys, roles and other objects.";
    DataKeyKept "data-key-kept" on Cluster
        needs "a replaced root key, and a backup from before"
        breaks "After the root key is replaced, records are still encrypted by a key that the old one opens.";
    OldSiteNotFenced "old-site-not-fenced" on Cluster
        needs "an old site that returns after a promotion"
        breaks "A node goes on although it has met a committed later epoch."
        caught by Fencing;
    EpochsMixed "epochs-mixed" on Cluster
        needs "an old site that returns after a promotion"
        breaks "Nodes act on messages of other epochs."
        caught by EpochIsolation;
    PromotedWhileAnswering "promoted-while-answering" on Cluster
        needs "a promotion while the first site works"
        breaks "A zone is promoted although the voters still answer."
        caught by Refusal;
    DataNotCompared "data-not-compared" on Cluster
        needs "most machines restored from different moments"
        breaks "Restored nodes never choose the newest data among themselves."
        caught by Availability;
    LostWritesDeleted "lost-writes-deleted" on Cluster
        needs "a node that returns to a restored majority which has served writes"
        breaks "The data that a node has set aside is deleted, although only it has some writes."
        caught by LostWrites;
    PromotedFromBehind "promoted-from-behind" on Cluster
        needs "a promotion of a zone in which one node lags"
        breaks "A promotion begins from the zone's shortest log."
        caught by LostWrites;
    LongerLogFollows "longer-log-follows" on Cluster
        needs "a node of a promoted zone that was away, and has more of the old site's log"
        breaks "A node truncates what may be the only copy of acknowledged writes.";
    EpochsOrderedByBallot "epochs-ordered-by-ballot" on Cluster
        needs "two zones that are promoted one after the other"
        breaks "A node of an earlier promotion fences the later one.";
    WriteBeforeEpochRecord "write-before-epoch-record" on Cluster
        needs "a power cut just after a promotion, and an old site that returns"
        breaks "A promotion is given up although it has acknowledged a write.";
    WithdrawalWhileAcknowledging "withdrawal-while-acknowledging" on Cluster
        needs "a promotion that commits while one of its nodes withdraws"
        breaks "A node acknowledges writes of a promotion that it has decided to give up.";
    RepeatedPromotionTruncates "repeated-promotion-truncates" on Cluster
        needs "an interrupted promotion, and a node with more of the old log"
        breaks "A repeated promotion truncates what may be the only copy of acknowledged writes.";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_can_be_typed() {
        let names: BTreeSet<&str> = BUGS.iter().map(|bug| bug.name).collect();
        assert_eq!(names.len(), BUGS.len());
        for name in names {
            assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{name}");
        }
    }
}
