//! The checks that must notice each planted bug.
//!
//! A test finds one bug within a second or a minute, and names it. Chaos sees the bug as users would. A bug
//! has a test wherever a test can see it, and a way through chaos wherever clients can. Each way that is
//! listed here must work.

use conclave_faults::Bug;

/// How a bug is noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// A test passes without the bug and fails with it.
    Test { program: &'static str, name: &'static str },
    /// A run of `conclave-chaos` ends with a violation from a checker that the bug names, and with none if no node has the bug.
    Chaos { faults: &'static str, clients: u8 },
    /// Like `Chaos`, but with `--soak` and without faults.
    Soak,
    /// In the simulation, some seed has a violation from a checker that the bug names, and all seeds are
    /// clean without the bug.
    Sim,
    /// Like `Sim`, but with only this part of the simulation.
    SimOnly(&'static str),
    /// Like `Sim`, but with only this drill of sites.
    Drill(&'static str),
}

/// The faults of a calm chaos run: there are only clients, and an operator who fetches snapshots now and
/// then.
pub const CALM: &str = "snapshot-save";

/// Chaos plants these bugs only once its clients work, because it would otherwise end before any checker has
/// run.
pub const BREAK_THE_SETUP: [Bug; 3] = [Bug::CacheNotUpdated, Bug::RevisionsRounded, Bug::AckBeforeQuorum];

/// The number of clients at each node.
pub const FEW: u8 = 3;

const STORAGE: &str = "conclave_storage";
const KERNEL: &str = "conclave_kernel";
const ACCESS: &str = "conclave_access";
const CORE: &str = "conclave_system";
const LOGINS: &str = "conclave_logins";
const TRANSIT: &str = "conclave_transit";
const DATABASE: &str = "conclave_database";
const PKI: &str = "conclave_pki";
const RAFT: &str = "conclave_node_raft";
const SERVER: &str = "conclave_server";

/// The two tests that check a promise for every type of credential, and for every type of object.
const CREDENTIALS: Way =
    test("compat", "external::every_type_of_credential_ends_or_is_named_and_stays_ended");
const OBJECTS: Way = test("compat", "external::every_type_of_object_is_protected_and_comes_back");

const HOLDERS: Way =
    test("compat", "slow::random_holders_keep_their_denials_and_limits_and_end_with_their_accounts");

const fn test(program: &'static str, name: &'static str) -> Way {
    Way::Test { program, name }
}

const fn chaos(faults: &'static str) -> Way {
    Way::Chaos { faults, clients: FEW }
}

/// Returns all ways in which a bug must be noticed.
pub fn ways(bug: Bug) -> Vec<Way> {
    match bug {
        Bug::AckBeforeFsync
        | Bug::SyncErrorIgnored
        | Bug::VoteUnsynced
        | Bug::VoteInTwoWrites
        | Bug::LastRecordForgotten
        | Bug::ReplayedRecordEmptied
        | Bug::WalDamageTolerated
        | Bug::LogHoleAccepted
        | Bug::LogLossAccepted => log(bug),
        Bug::PreconditionsIgnored
        | Bug::ConflictToldAsDone
        | Bug::RevisionsRounded
        | Bug::LocalClockInApply
        | Bug::TimeRunsBackwards
        | Bug::DeletesIgnored
        | Bug::AppliedToldEarly
        | Bug::CacheNotUpdated
        | Bug::GlanceNotRepeated
        | Bug::ExpiredServed => applying(bug),
        Bug::SnapshotWithoutMembership
        | Bug::SnapshotNotFlushed
        | Bug::SnapshotUnchecked
        | Bug::InstallKeepsSummary
        | Bug::InstallKeepsState => snapshots(bug),
        Bug::ContextDropped | Bug::NonceReused | Bug::PathInLog | Bug::MetadataUnguarded => core(bug),
        Bug::DataKeyKept => core(bug),
        Bug::LinksUnmeasured
        | Bug::DeadlinesFixed
        | Bug::ApplyWaitsForDisk
        | Bug::PurgeBlocksRaft
        | Bug::SlowLeaderStays
        | Bug::CutLinksIgnored
        | Bug::LonelyLeaderStays => vec![Way::SimOnly("availability")],
        Bug::SuspicionFixed => vec![test(
            RAFT,
            "timing::silence::tests::an_irregular_or_distant_leader_gets_more_time_until_it_has_been_calm",
        )],
        Bug::MembershipUnguarded
        | Bug::AnswerTakenForLife
        | Bug::SuccessorUnasked
        | Bug::MinQuorumIgnored => members(bug),
        Bug::CallersShareOneQueue | Bug::QueueUnbounded | Bug::MadeUpNamesWin | Bug::GoneClientsQueued => {
            vec![floods(bug)]
        }
        Bug::FoundedWithoutPorts
        | Bug::OwnEntryIgnored
        | Bug::JoinsBackupsCluster
        | Bug::UnknownFieldsTaken
        | Bug::TargetRightsIgnored
        | Bug::AdministratorAssumed
        | Bug::RootWithoutData
        | Bug::RootRecoveryReplayed
        | Bug::SealTokenEndUntold => owners(bug),
        Bug::CredentialsRevived | Bug::OldPasswordRestored => vec![CREDENTIALS, chaos("restore")],
        Bug::KeyVersionsRolledBack => vec![OBJECTS, chaos("restore")],
        Bug::LateChangesUnmerged => vec![chaos("restore")],
        Bug::OffboardingSkipsTrash => vec![CREDENTIALS],
        Bug::OldSiteNotFenced | Bug::EpochsMixed | Bug::PromotedWhileAnswering | Bug::PromotedFromBehind => {
            vec![Way::Drill("promotion")]
        }
        Bug::DataNotCompared | Bug::LostWritesDeleted => vec![Way::Drill("restores")],
        Bug::LostKeysUnnoticed => vec![test("compat", "slow::no_accepted_change_harms_a_service")],
        Bug::DenialShed | Bug::CeilingIgnored | Bug::AccountOutlived => vec![HOLDERS],
        Bug::MemoryLeaked => vec![Way::Soak],
        Bug::ObjectsUnprotected => vec![OBJECTS],
        Bug::CrlUnguarded
        | Bug::RevocationsNotCarried
        | Bug::RequestedNamesUnchecked
        | Bug::IssuingShared => certificates(bug),
        Bug::EndedTokenRemembered
        | Bug::PolicyRemembered
        | Bug::RenewalAdded
        | Bug::GuessUnguarded
        | Bug::UnwrapUnguarded
        | Bug::LeaseLimitUnguarded
        | Bug::TokensLeftBehind
        | Bug::CodeUnguarded
        | Bug::InviterNotRechecked
        | Bug::MaintainerUnlimited
        | Bug::SecondLoginApproves
        | Bug::ApprovalSkipped
        | Bug::SignerUnguarded
        | Bug::OldVersionForgotten
        | Bug::OpenedKeyRemembered
        | Bug::IntentForgotten
        | Bug::LeaseDroppedFirst
        | Bug::ChangeUntold
        | Bug::TrailBegunAnew => rights(bug),
        _ => cluster(bug),
    }
}

fn floods(bug: Bug) -> Way {
    match bug {
        Bug::MadeUpNamesWin => test(
            SERVER,
            "fair::tests::no_flood_from_the_same_address_delays_a_login_by_more_than_a_few_turns",
        ),
        Bug::GoneClientsQueued => {
            test(SERVER, "fair::tests::a_turn_that_is_dropped_at_any_stage_leaves_nothing_behind")
        }
        _ => test("cluster", "floods::large_requests_of_one_caller_wait_apart_and_are_refused_at_each_api"),
    }
}

fn members(bug: Bug) -> Vec<Way> {
    let name = match bug {
        Bug::MembershipUnguarded => {
            "majority::a_removal_that_leaves_no_living_majority_is_refused_with_the_right_order"
        }
        Bug::AnswerTakenForLife => "majority::a_hung_disk_is_named_and_its_node_does_not_count_as_living",
        Bug::SuccessorUnasked => "majority::leadership_is_not_handed_to_a_dead_or_sealed_node",
        Bug::MinQuorumIgnored => "majority::autopilot_removes_dead_nodes_down_to_its_minimum",
        _ => return Vec::new(),
    };
    vec![test("cluster", name)]
}

fn log(bug: Bug) -> Vec<Way> {
    match bug {
        Bug::AckBeforeFsync => vec![
            test(STORAGE, "log_io::tests::after_one_failure_nothing_is_reported_as_synced"),
            test("points", "entries_are_synced_before_they_are_reported"),
        ],
        Bug::SyncErrorIgnored => {
            vec![test(STORAGE, "log_io::tests::after_one_failure_nothing_is_reported_as_synced")]
        }
        Bug::VoteUnsynced | Bug::VoteInTwoWrites => {
            vec![test("points", "a_vote_is_one_write_and_synced_before_it_is_given")]
        }
        Bug::LastRecordForgotten => vec![
            test("store", "durability::a_killed_process_has_lost_nothing_that_it_acknowledged"),
            chaos("kill-all"),
        ],
        // The state survives a kill, so hardly any of the log is read back. Chaos would need a power cut to
        // see this bug.
        Bug::ReplayedRecordEmptied => {
            vec![test("store", "durability::entries_come_back_from_disk_as_they_were_appended")]
        }
        Bug::WalDamageTolerated => {
            vec![test("store", "durability::a_log_that_is_damaged_in_the_middle_is_refused_not_shortened")]
        }
        Bug::LogHoleAccepted => vec![test(STORAGE, "log_store::tests::a_log_with_a_hole_is_refused")],
        Bug::LogLossAccepted => vec![test("store", "durability::a_log_or_a_state_from_elsewhere_is_refused")],
        _ => Vec::new(),
    }
}

fn applying(bug: Bug) -> Vec<Way> {
    let revisions = test(STORAGE, "apply::tests::a_precondition_names_the_index_that_last_wrote_the_key");
    let time = test(STORAGE, "apply::tests::time_never_runs_backwards");
    let optimistic_read =
        test("store", "reader::an_optimistic_read_sees_the_state_after_one_entry_while_others_are_applied");
    match bug {
        Bug::PreconditionsIgnored | Bug::RevisionsRounded => vec![revisions, chaos(CALM)],
        Bug::ConflictToldAsDone => {
            vec![test("cluster", "consistency::check_and_set_never_wins_twice"), chaos(CALM)]
        }
        Bug::LocalClockInApply => vec![time, chaos("clock-off")],
        Bug::TimeRunsBackwards => vec![time],
        // Chaos cannot see this bug: its clients delete versions, whose records stay.
        Bug::DeletesIgnored => {
            vec![test("store", "durability::after_a_power_loss_the_state_is_older_but_whole")]
        }
        Bug::AppliedToldEarly | Bug::GlanceNotRepeated => vec![optimistic_read],
        Bug::CacheNotUpdated => vec![
            test(STORAGE, "record_cache::tests::what_was_loaded_before_a_change_does_not_hide_it"),
            chaos(CALM),
        ],
        Bug::ExpiredServed => {
            vec![test("store", "reader::of_thousands_that_expire_at_once_none_is_answered_afterwards")]
        }
        _ => Vec::new(),
    }
}

fn snapshots(bug: Bug) -> Vec<Way> {
    let installed = test(
        "store",
        "snapshots::an_installed_snapshot_is_the_state_and_the_current_snapshot_also_after_a_restart",
    );
    match bug {
        Bug::SnapshotWithoutMembership => vec![installed],
        Bug::SnapshotNotFlushed => {
            vec![test("store", "durability::what_a_snapshot_holds_is_on_disk_in_the_state_too")]
        }
        Bug::SnapshotUnchecked => {
            vec![test(STORAGE, "snapshot_writer::tests::bad_content_is_refused")]
        }
        Bug::InstallKeepsSummary | Bug::InstallKeepsState => vec![installed],
        _ => Vec::new(),
    }
}

fn owners(bug: Bug) -> Vec<Way> {
    match bug {
        Bug::FoundedWithoutPorts | Bug::OwnEntryIgnored => {
            vec![test(
                "compat",
                "slow::nodes_take_their_addresses_from_the_list_and_wait_for_the_cluster_ports",
            )]
        }
        Bug::JoinsBackupsCluster => {
            vec![test("compat", "slow::every_way_of_joining_works_after_a_restore_elsewhere")]
        }
        Bug::UnknownFieldsTaken => vec![test("compat", "a_misspelled_first_request_can_be_corrected")],
        Bug::TargetRightsIgnored => vec![test("compat", "references_follow_their_targets")],
        Bug::AdministratorAssumed => vec![test("compat", "taking_away_the_last_administrator_is_warned_of")],
        Bug::RootWithoutData | Bug::RootRecoveryReplayed => {
            vec![test("compat", "a_nodes_data_and_seal_give_a_root_token_and_less_does_not")]
        }
        Bug::SealTokenEndUntold => {
            vec![test("compat", "slow::the_end_of_a_transit_seals_token_is_warned_of")]
        }
        _ => Vec::new(),
    }
}

fn core(bug: Bug) -> Vec<Way> {
    match bug {
        Bug::ContextDropped => {
            vec![test(KERNEL, "crypto::barrier::tests::any_two_records_that_change_places_are_both_refused")]
        }
        Bug::DataKeyKept => {
            vec![test(
                CORE,
                "seal::root_key::tests::the_old_root_key_opens_nothing_that_is_written_afterwards",
            )]
        }
        Bug::NonceReused => {
            vec![test(KERNEL, "crypto::barrier::tests::equal_records_are_sealed_to_different_bytes")]
        }
        Bug::PathInLog => {
            vec![
                test("cluster", "secrecy::no_file_that_a_node_wrote_holds_a_secret_a_path_or_the_root_token"),
                chaos(CALM),
            ]
        }
        Bug::MetadataUnguarded => vec![
            test("cluster", "consistency::many_writers_of_one_secret_all_get_their_own_version"),
            chaos(CALM),
        ],
        _ => Vec::new(),
    }
}

fn rights(bug: Bug) -> Vec<Way> {
    let both = |program, name| vec![test(program, name), chaos(CALM)];
    match bug {
        Bug::EndedTokenRemembered => {
            both(CORE, "tests::tokens::a_token_ends_at_its_time_even_before_its_record_is_dropped")
        }
        Bug::PolicyRemembered => both(
            CORE,
            "tests::tokens::a_changed_policy_holds_at_once_and_undoes_what_was_decided_by_the_old_one",
        ),
        Bug::RenewalAdded => both(CORE, "tests::tokens::a_token_is_renewed_within_its_limits"),
        Bug::GuessUnguarded => both(
            LOGINS,
            "userpass::tests::of_two_guesses_that_were_decided_on_one_state_one_is_decided_again",
        ),
        Bug::UnwrapUnguarded => both(ACCESS, "wrapping::tests::of_two_who_unwrap_at_once_one_gets_it"),
        Bug::LeaseLimitUnguarded => {
            both(CORE, "quota::lease_api::tests::of_two_logins_that_were_decided_on_one_state_one_is_let_in")
        }
        Bug::TokensLeftBehind => both(
            CORE,
            "lease::tests::a_prefix_is_revoked_whole_segments_at_a_time_and_in_pieces_if_it_is_large",
        ),
        Bug::InviterNotRechecked => {
            vec![test("conclave_teams", "invitation::tests::it_works_only_while_its_maker_could_make_it")]
        }
        Bug::MaintainerUnlimited => {
            vec![test("conclave_teams", "project::tests::a_maintainer_tightens_settings_and_loosens_none")]
        }
        Bug::SecondLoginApproves => vec![test(
            "conclave_teams",
            "request::tests::nobody_approves_themselves_by_another_login_a_service_or_a_merge",
        )],
        Bug::ApprovalSkipped => vec![test(
            "conclave_kv",
            "proposal::tests::a_write_that_was_planned_before_approval_was_demanded_conflicts",
        )],
        Bug::CodeUnguarded => both(LOGINS, "tests::mfa::of_two_who_show_one_code_at_once_one_comes_in"),
        // A node applies the new key within milliseconds, and chaos hardly ever logs in before that.
        Bug::SignerUnguarded => vec![test(LOGINS, "jwt::tests::a_login_falls_with_what_it_was_decided_from")],
        Bug::OldVersionForgotten => {
            both(TRANSIT, "tests::each_key_that_encrypts_gives_back_what_it_took_also_once_it_was_rotated")
        }
        Bug::OpenedKeyRemembered => {
            both(KERNEL, "view::values::tests::a_value_is_made_once_for_each_revision")
        }
        Bug::IntentForgotten => {
            vec![test(DATABASE, "tests::an_intent_that_nobody_completes_leaves_no_user"), Way::Sim]
        }
        Bug::LeaseDroppedFirst => {
            vec![test(DATABASE, "tests::a_lease_outlasts_a_database_that_is_down_and_is_shown"), Way::Sim]
        }
        Bug::ChangeUntold | Bug::TrailBegunAnew => vec![chaos("kill")],
        _ => Vec::new(),
    }
}

fn certificates(bug: Bug) -> Vec<Way> {
    match bug {
        Bug::CrlUnguarded => vec![test(PKI, "tests::invariants::a_crl_number_has_one_content")],
        Bug::RevocationsNotCarried => {
            vec![test(PKI, "tests::invariants::a_restore_neither_undoes_a_revocation_nor_lowers_the_number")]
        }
        Bug::RequestedNamesUnchecked => {
            vec![test(PKI, "tests::invariants::names_are_checked_wherever_they_came_from")]
        }
        Bug::IssuingShared => vec![test(PKI, "tests::invariants::issuing_writes_no_shared_record")],
        _ => Vec::new(),
    }
}

fn cluster(bug: Bug) -> Vec<Way> {
    let consensus = |name: &'static str| test(RAFT, name);
    match bug {
        Bug::AckBeforeQuorum => vec![
            consensus("tests::consensus::without_a_quorum_nothing_is_read_or_acknowledged"),
            chaos("isolate"),
        ],
        Bug::UnknownToldAsFailed => vec![consensus(
            "tests::consensus::what_was_not_taken_is_never_made_and_what_is_not_known_is_called_so",
        )],
        Bug::LeaseNeverExpires => vec![
            consensus("tests::consensus::a_leader_reads_by_its_lease_as_long_as_a_quorum_answers"),
            chaos("isolate"),
        ],
        Bug::VoteWithinLease => vec![consensus("tests::consensus::a_late_handover_overrides_no_lease")],
        Bug::LeaseWithoutVote
        | Bug::NonVoterLeads
        | Bug::HandoverWithoutDeadline
        | Bug::LongerLogFollows
        | Bug::EpochsOrderedByBallot
        | Bug::WithdrawalWhileAcknowledging
        | Bug::RepeatedPromotionTruncates
        | Bug::WriteBeforeEpochRecord => vec![test("model", "every_invariant_holds_within_the_small_bounds")],
        Bug::PromiseForgotten => vec![consensus(
            "tests::consensus::a_node_that_has_just_started_keeps_the_promise_of_its_former_life",
        )],
        Bug::LongerLeaseUntold => {
            vec![consensus("tests::long_links::a_voter_waits_for_a_lease_that_has_grown")]
        }
        Bug::ProofForLatecomers => vec![consensus(
            "tests::consensus::in_a_crowd_of_readers_everyone_sees_what_was_acknowledged_before_they_asked",
        )],
        Bug::RemovedNodeNotFenced => {
            vec![consensus("tests::members::a_removed_node_is_refused_fenced_and_stays_so")]
        }
        Bug::StrangersAdmitted => {
            vec![consensus("tests::authorisation::a_certificate_of_this_cluster_alone_lets_nobody_in")]
        }
        Bug::ReadWithoutBarrier => vec![
            // Followers mostly apply too quickly for this bug to show at them, so the test pauses a leader.
            test("cluster", "failover::a_paused_leader_never_answers_stale"),
            chaos("isolate"),
        ],
        Bug::StaleBoundIgnored => vec![
            test("cluster", "failover::without_a_quorum_answers_are_honest_and_stale_reads_go_on"),
            chaos("isolate"),
        ],
        Bug::SealedInNameOnly => vec![test(
            "cluster",
            "seal::a_sealed_node_votes_and_replicates_and_stays_sealed_until_an_operator_unseals_it",
        )],
        Bug::IdempotencyIgnored => vec![
            test(
                "cluster",
                "consistency::a_repeat_under_an_idempotency_key_is_applied_once_and_answered_the_same",
            ),
            chaos(CALM),
        ],
        Bug::SilenceTakenForEmpty => {
            vec![
                test("cluster", "founding::an_emptied_first_node_founds_no_second_cluster"),
                Way::SimOnly("first-start"),
            ]
        }
        // Only plans that met conflicts are forwarded, and hardly ever to a leader that dies right then.
        // Chaos meets this bug in only every second run of two minutes.
        Bug::AttemptIgnored => {
            vec![test("cluster", "attempt::a_write_that_was_carried_to_a_leader_that_died_is_made_once")]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use conclave_faults::{BUGS, Scope};

    use super::*;

    #[test]
    fn every_bug_has_a_way_to_be_noticed_and_no_way_twice() {
        for row in BUGS {
            let ways = ways(row.bug);
            assert!(!ways.is_empty(), "{} would never be noticed", row.name);
            for (place, way) in ways.iter().enumerate() {
                assert!(!ways[..place].contains(way), "{}: {way:?} twice", row.name);
            }
        }
    }

    #[test]
    fn a_bug_names_checkers_exactly_if_a_way_runs_them() {
        for row in BUGS {
            let has_only_tests = ways(row.bug).iter().all(|way| matches!(way, Way::Test { .. }));
            assert_eq!(row.caught_by.is_empty(), has_only_tests, "{}", row.name);
        }
    }

    /// All nodes of a run of chaos have the bug.
    #[test]
    fn chaos_is_for_bugs_that_all_nodes_may_have() {
        for row in BUGS.iter().filter(|row| row.scope == Scope::Node) {
            assert!(ways(row.bug).iter().all(|way| matches!(way, Way::Test { .. })), "{}", row.name);
        }
    }
}
