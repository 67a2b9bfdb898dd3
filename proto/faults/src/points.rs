//! The table of fail points: the durable steps, and what a crash at each of them proves.

/// One row of the table.
#[derive(Debug, Clone, Copy)]
pub struct PointRow {
    pub point: Point,
    /// The name in `FAILPOINTS`.
    pub name: &'static str,
    /// What the process has done, or is about to do, at this point.
    pub at: &'static str,
    /// The state of the step after a power cut there.
    pub leaves: Leaves,
    /// The guarantee that holds after a crash there.
    pub proves: &'static str,
}

/// How much of a step is on disk after a power cut at the fail point. If only the process ends, and not the
/// machine, everything that it has written remains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaves {
    /// The step has not begun, or has no effect yet.
    Nothing,
    /// The step is written but not synced, so a power cut may lose it.
    Perhaps,
    /// The step is synced on this node, or committed by a majority.
    All,
}

macro_rules! points {
    ($($point:ident $name:literal at $at:literal leaves $leaves:ident proves $proves:literal;)+) => {
        /// Every point that a server passes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Point {
            $(#[doc = $at] $point,)+
        }

        /// All fail points, grouped by the part of the server that they are in.
        pub const POINTS: &[PointRow] =
            &[$(PointRow {
                point: Point::$point,
                name: $name,
                at: $at,
                leaves: Leaves::$leaves,
                proves: $proves,
            },)+];
    };
}

points! {
    // The log.
    LogAppend "log-append" at "Before entries are written to the log."
        leaves Nothing proves "what was only proposed is never acknowledged";
    LogAppended "log-appended" at "Entries are written to the log, unsynced."
        leaves Perhaps proves "an unsynced entry may survive or not, and was not acknowledged";
    LogSync "log-sync" at "The log thread is about to sync what was written."
        leaves Perhaps proves "a group that was not synced was not reported";
    LogSynced "log-synced" at "The log is synced, but not reported as durable."
        leaves All proves "a durable entry without an answer is unknown to its client, not failed";
    VoteSave "vote-save" at "Before a vote is written."
        leaves Nothing proves "a vote that was not saved was not given";
    VoteWritten "vote-written" at "A vote is written, unsynced."
        leaves Perhaps proves "term and candidate come together or not at all";
    VoteSynced "vote-synced" at "A vote is on disk, not answered."
        leaves All proves "the node does not vote for another in that term after a restart";
    TruncateBegin "truncate" at "Before entries that conflict are deleted."
        leaves Nothing proves "a follower still has its old tail and loses it later";
    TruncateWritten "truncate-written" at "The deletion is written, unsynced."
        leaves Perhaps proves "the log has its old or its new end, and no hole";
    TruncateSynced "truncate-synced" at "The deletion is on disk."
        leaves All proves "the log ends where it was cut and goes on from the leader's";
    PurgeBegin "purge" at "Before old entries are deleted."
        leaves Nothing proves "a snapshot together with the whole log is accepted";
    PurgeWritten "purge-written" at "The deletion of old entries is written, unsynced."
        leaves Perhaps proves "entries and the purged id go together";
    PurgeSynced "purge-synced" at "Old entries are gone from disk."
        leaves All proves "state and snapshot reach at least the purged id";
    CommittedSave "committed-save" at "Before the committed id is written."
        leaves Nothing proves "the committed id is a hint: without it the node learns it anew";
    CommittedWritten "committed-written" at "The committed id is written, unsynced."
        leaves Perhaps proves "the node replays up to it and not beyond its log";

    // The state.
    ChunkCommit "chunk-commit" at "A chunk of entries is applied in memory only."
        leaves Nothing proves "the same entries are applied again to the same state";
    ChunkCommitted "chunk-committed" at "The chunk is in the database, but not visible to readers."
        leaves Perhaps proves "no entry is applied twice";
    ChunkPublished "chunk-published" at "The chunk is visible to readers, but its proposers have no result."
        leaves Perhaps proves "a write that others can read is unknown to its client, not failed";

    // Making a snapshot.
    Checkpoint "checkpoint" at "Before a checkpoint of the state is made."
        leaves Nothing proves "nothing depends on a snapshot that was not begun";
    Checkpointed "checkpointed" at "The checkpoint's files are there, as a draft."
        leaves Perhaps proves "a draft is removed at the next start";
    SnapshotFlush "snapshot-flush" at "Before the state itself is flushed."
        leaves Nothing proves "a snapshot is not reported before the state it stands for is on disk";
    SnapshotFlushed "snapshot-flushed" at "The state is flushed, Raft was not told."
        leaves All proves "a log that is longer than necessary does no harm";

    // Keeping a snapshot that came from another node.
    ManifestWrite "manifest-write" at "Before a manifest is written."
        leaves Nothing proves "a manifest comes last";
    ManifestWritten "manifest-written" at "The manifest is on disk, the folder has its draft name."
        leaves All proves "a whole draft is removed, not taken for a snapshot";
    SnapshotRename "snapshot-rename" at "Before the folder gets its final name."
        leaves Nothing proves "the older snapshot still serves";
    SnapshotRenamed "snapshot-renamed" at "The folder has its final name, durably."
        leaves All proves "of two whole snapshots the newer is found at start";

    // Receiving and installing a snapshot.
    IncomingBegin "incoming-begin" at "A folder for an arriving snapshot was made."
        leaves Perhaps proves "what is not finished is removed at start";
    IncomingChunk "incoming-chunk" at "Before a received chunk is written."
        leaves Nothing proves "a partly received snapshot is never installed";
    IncomingChunkWritten "incoming-chunk-written" at "A received chunk is written."
        leaves Perhaps proves "the sender begins anew";
    IncomingFileSynced "incoming-file-synced" at "A received file is whole and synced."
        leaves Perhaps proves "whole files alone are no snapshot";
    IncomingFinish "incoming-finish" at "All files are received, but there is no manifest."
        leaves All proves "a received folder without a manifest is removed";
    IncomingFinished "incoming-finished" at "The received snapshot is whole on disk, not installed."
        leaves All proves "the state is as before, and the snapshot is sent again";
    InstallBegin "install" at "Before the files of a snapshot are put where a state is."
        leaves Nothing proves "the active state is untouched";
    InstallFilled "install-filled" at "The new state's folder is filled and synced."
        leaves All proves "a folder that the pointer does not name is removed";
    InstallOpened "install-opened" at "The new state was opened and checked."
        leaves All proves "opening it changed nothing of the old one";
    InstallKept "install-kept" at "The snapshot is kept, the pointer still names the old state."
        leaves All proves "a snapshot that is ahead of the state is dropped, and received again";
    InstallSwitched "install-switched" at "The pointer names the new state."
        leaves All proves "the node starts with the installed state";
    InstallDone "install-done" at "State and snapshot are in place, readers still have the old state."
        leaves All proves "no data is lost that was only in memory";

    // Small files.
    FileWritten "file-written" at "A small file is synced under its draft name."
        leaves Nothing proves "the old content stands, whole";
    FileRenamed "file-renamed" at "A small file was replaced, its folder not synced."
        leaves Perhaps proves "the old or the new content stands, whole";
    FileReplaced "file-replaced" at "A small file was replaced, durably."
        leaves All proves "the new content stands";
    FormatWrite "format-write" at "A new data directory is made but for its last file."
        leaves Nothing proves "a directory that was not made completely is made anew, if nothing is in it";
    FormatWritten "format-written" at "A new data directory is complete."
        leaves All proves "it is opened as an empty one";
    EraseBegin "erase" at "Before the store of a node that left is erased."
        leaves Nothing proves "leaving is finished at the next start";
    EraseHalf "erase-half" at "The format is gone, some of the data is not."
        leaves Perhaps proves "a half erased store is never opened";

    // A node's own files.
    FenceSave "fence-save" at "Before the fence is written."
        leaves Nothing proves "a removed node is told again";
    DraftWritten "draft-written" at "A small file, such as the fence, is synced under its draft name."
        leaves Nothing proves "a small file is whole or as it was";
    FenceSaved "fence-saved" at "The fence is on disk."
        leaves All proves "a fenced node stays fenced";
    IdentityAdopt "identity-adopt" at "Before the file of a new identity is written."
        leaves Nothing proves "the old identity stands";
    IdentityKeyWritten "identity-key-written" at "The draft of a new identity is written, not synced."
        leaves Perhaps proves "a draft is never loaded, and is removed";
    IdentityWritten "identity-written" at "The draft of a new identity is synced."
        leaves All proves "the old identity stands, the new one is removed";
    IdentitySwitched "identity-switched" at "The new identity's file is renamed, its folder is not synced."
        leaves Perhaps proves "the old or the new identity stands, whole";
    IdentityAdopted "identity-adopted" at "The new identity stands, the copies of its parts are still the old one's."
        leaves All proves "an old key does not stay behind";
    IdentityCopied "identity-copied" at "Some copies of a new identity's parts are replaced, others are not."
        leaves Perhaps proves "the copies are made again from the identity's file";
    IdentityWipe "identity-wipe" at "Before the identity of a node that left is forgotten."
        leaves Nothing proves "leaving is finished at the next start";
    IdentityUnlinked "identity-unlinked" at "The certificates for clients are removed, the key is still there."
        leaves All proves "the key is removed at the next start";
    SealMark "seal-mark" at "An operator's seal is in memory only."
        leaves Nothing proves "a seal that was not answered may be lost";
    SealMarked "seal-marked" at "An operator's seal is on disk, not answered."
        leaves All proves "the node stays sealed";
    UnsealMark "unseal-mark" at "Before the mark of an operator's seal is removed."
        leaves Nothing proves "the next start is sealed";
    UnsealMarked "unseal-marked" at "The mark of an operator's seal is gone, the unsealing is not answered."
        leaves All proves "the next start is unsealed by its peers";
    LeaveMark "leave-mark" at "A node was removed, but has not recorded that it left."
        leaves Nothing proves "it is fenced";
    LeaveMarked "leave-marked" at "A node has recorded that it left, but still has its data."
        leaves All proves "the data goes at the next start";
    LeaveErased "leave-erased" at "The data of a node that left is deleted, but the record that it left is \
        not."
        leaves All proves "erasing again does no harm";

    // Bootstrap, joining, keys, restoring.
    InitIdentity "init-identity" at "The first node has its identity, Raft was not started."
        leaves All proves "init can be repeated, and finishes the same cluster";
    InitRaft "init-raft" at "Raft of the new cluster was started, it has no membership."
        leaves Nothing proves "init can be repeated";
    InitMembership "init-membership" at "The new cluster has its member and no records."
        leaves All proves "init can be repeated, and no keys were given out";
    InitRecords "init-records" at "The first records are proposed next."
        leaves Nothing proves "keys that were not returned unseal nothing";
    InitCommitted "init-committed" at "The cluster has its records, the keys were not answered."
        leaves All proves "a cluster whose keys nobody received reports that it is initialised";
    FoundingVoted "founding-voted" at "A node has recorded the founder's cluster id, and has not answered."
        leaves All proves "it is still bound to that id, and the founder goes on under it";
    FoundingAgreed "founding-agreed" at "All listed nodes have agreed to a founding, and its mark exists."
        leaves All proves "the founding is resumed under the same id";
    InitializeAnswered "initialize-answered" at "A request of an initialize block is applied, but not \
        recorded as done."
        leaves All proves "the request takes effect once";
    InitializeFinish "initialize-finish" at "All requests of the initialize blocks are done, the root \
        token is still valid."
        leaves All proves "the root token is revoked after the restart";
    JoinAsk "join-ask" at "A node is about to send its join token."
        leaves Nothing proves "the token is unused";
    JoinAnswered "join-answered" at "A node was admitted and has stored nothing."
        leaves Nothing proves "it asks again with the same token and key, and gets the same id";
    JoinAdopted "join-adopted" at "A node has its identity and has not started Raft."
        leaves All proves "it starts as the member it is";
    AdmitCommitted "admit-committed" at "The leader has used up a join token, the node is in no membership."
        leaves All proves "the same node is added when it asks again";
    AdmitAdded "admit-added" at "The node is a learner, and was not answered."
        leaves All proves "asking again gives the same answer";
    RotatePropose "rotate-propose" at "A key term is about to be proposed."
        leaves Nothing proves "the old term stays in use";
    RotateCommitted "rotate-committed" at "The state has a new key term, this node does not use it yet."
        leaves All proves "no node encrypts with a retired key, and all decrypt with the new one";
    ExternalChange "external-change" at "An intent is committed, and the other system, such as a database, is not \
        changed."
        leaves All proves "an intent without an effect falls due, and leaves nothing behind";
    ExternalChanged "external-changed" at "Another system is changed, and the result is not committed."
        leaves All proves "a user whom nobody was told is dropped, and a password that was set is known";
    RestoreMarked "restore-marked" at "A restore has recorded that it has begun."
        leaves All proves "the cluster serves what it had";
    RestoreDeleted "restore-deleted" at "A restore has deleted old records in the slot that it will fill."
        leaves All proves "the cluster serves what it had";
    RestoreFinish "restore-finish" at "A restore has written all records, but not switched to them."
        leaves All proves "the cluster serves what it had, and running it again makes the same state";
    RestoreFinished "restore-finished" at "A restore is complete, but not answered."
        leaves All proves "the cluster serves what was restored";
    EpochVoted "epoch-voted" at "A node has left its epoch for a promotion, and not entered the new one."
        leaves All proves "it takes no message of the old epoch, and a repeated promotion includes it";
    EpochEntered "epoch-entered" at "A node has entered the epoch of a promotion."
        leaves All proves "the promotion goes on after the restart, or is repeated";
    EpochAppended "epoch-appended" at "Only the founder has the membership of a promotion."
        leaves All proves "the entry is committed later, or a higher ballot replaces it";
    EpochCommitted "epoch-committed" at "A promotion is committed, and this node has not recorded that."
        leaves All proves "the node learns it again, and the old site is fenced";
    EpochDeparted "epoch-departed" at "A node has recorded that a promotion has left it behind."
        leaves All proves "it starts fenced, sets its data aside and rejoins";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_can_be_typed() {
        let names: BTreeSet<&str> = POINTS.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), POINTS.len());
        for name in names {
            assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{name}");
        }
    }
}
