//! Clients that were not written for Conclave (OpenBao's `bao`, Python's `hvac`) against real nodes.
//!
//! The scripts are in `wire/`; each names a failed check on its last line. The clients are pinned in `wire/requirements.txt`.
//!
//! The scripts of one test share a cluster. A script has a test of its own if it kills nodes, compares
//! lists, changes settings of the whole cluster, or takes long.

mod extended;
mod external;
mod scripts;
mod slow;
#[path = "../common/suite.rs"]
mod suite;

use suite::Suite::Basic;

#[test]
fn the_sdks_of_google_and_azure_keep_secrets_at_a_follower_and_share_them_with_all_apis() {
    Basic.run(&["gcp_secrets.py", "azure_secrets.py", "four_apis.py"]);
}

#[test]
fn random_people_get_only_the_access_that_a_model_gives_them() {
    Basic.run_on_one_node(&["access_model_run.py --tour"]);
}

#[test]
fn denials_hold_in_scans_and_restores_and_logins_last_as_they_say() {
    Basic.run_on_one_node(&["access_rules.py"]);
}

#[test]
fn an_invited_administrator_may_use_every_route_that_root_may() {
    Basic.run_on_one_node(&["administrator_routes.py"]);
}

#[test]
fn purged_values_stay_purged_and_denials_stay_in_force() {
    Basic.run_on_one_node(&["purged_secrets.py"]);
}

#[test]
fn requests_are_recorded_without_a_device_and_a_flood_pushes_out_no_record() {
    Basic.run_alone("built_in_audit.py");
}

#[test]
fn a_team_works_with_projects_invitations_and_approvals() {
    Basic.run(&["team_projects.py", "team_requests.py", "team_changes.py", "team_people.py"]);
}

#[test]
fn one_person_cannot_change_what_a_guarded_environment_reads() {
    Basic.run_on_one_node(&["team_guards.py"]);
}

#[test]
fn teams_give_their_people_roles() {
    Basic.run_on_one_node(&["team_teams.py"]);
}

#[test]
fn services_rotate_credentials_write_and_log_in_from_gitlab() {
    Basic.run_on_one_node(&["team_services.py"]);
}

#[test]
fn every_reader_of_an_environment_gets_the_same_keys() {
    Basic.run_on_one_node(&["environments.py"]);
}

#[test]
fn previews_inherit_and_expire() {
    Basic.run(&["team_previews.py", "lists_and_actions.py", "dry_runs.py"]);
}

#[test]
fn a_narrow_token_stays_within_the_rights_of_its_maker() {
    Basic.run_on_one_node(&["narrow_tokens.py"]);
}

#[test]
fn an_installed_hook_is_proven_to_run() {
    Basic.run_on_one_node(&["scan_hooks.py"]);
}

/// It pauses the node.
#[test]
fn a_team_works_by_keys_at_the_command_line() {
    Basic.run_on_one_node(&["team_key_commands.py", "team_one_change.py"]);
}

#[test]
fn shares_promotions_conflicts_and_history_go_by_key() {
    Basic.run_on_one_node(&["team_keys.py"]);
}

#[test]
fn no_change_stops_a_service_by_surprise() {
    Basic.run_on_one_node(&["team_lockouts.py"]);
}

#[test]
fn without_an_answer_a_question_means_no() {
    Basic.run_on_one_node(&["consent.py"]);
}

#[test]
fn an_ordinary_week_needs_no_force() {
    Basic.run_on_one_node(&["ordinary_week.py"]);
}

#[test]
fn a_typo_or_an_omitted_field_drops_no_restriction() {
    Basic.run_on_one_node(&["dropped_restrictions.py"]);
}

#[test]
fn files_are_imported_as_they_were_meant() {
    Basic.run_on_one_node(&["importing_files.py"]);
}

#[test]
fn writes_keep_replaced_values_labels_and_urls() {
    Basic.run_on_one_node(&["kept_values.py"]);
}

#[test]
fn every_suggested_command_parses() {
    Basic.run_alone("advice_parses.py");
}

#[test]
fn errors_have_their_codes_at_every_node() {
    Basic.run(&["error_codes.py"]);
}

#[test]
fn references_follow_their_targets() {
    Basic.run_on_one_node(&["team_refs.py"]);
}

#[test]
fn a_misspelled_first_request_can_be_corrected() {
    Basic.run_alone("owners.py misspelled");
}

#[test]
fn taking_away_the_last_administrator_is_warned_of() {
    Basic.run_alone("owners.py warned");
}

#[test]
fn a_nodes_data_and_seal_allow_a_promotion() {
    Basic.run_alone("owners.py promoted");
}

#[test]
fn a_nodes_data_and_seal_give_a_root_token_and_less_does_not() {
    Basic.run_alone("owners.py recovered");
}

#[test]
fn what_people_do_each_day_takes_few_commands() {
    Basic.run(&["everyday.py"]);
}

#[test]
fn boto3_and_vaults_api_share_the_values_versions_labels_and_deletions_of_secrets() {
    Basic.run(&["aws_secrets.py"]);
}

#[test]
fn answers_are_those_of_openbao_but_for_the_listed_differences() {
    Basic.run(&["same_answers.py"]);
}

#[test]
fn openssl_and_pkilint_accept_certificates_until_they_are_revoked() {
    Basic.run(&["pki.py p256"]);
}

/// It kills the node.
#[test]
fn run_masks_output_and_takes_the_flags_of_get() {
    Basic.run_on_one_node(&["run_flags.py"]);
}

#[test]
fn the_agent_writes_files_and_runs_commands_as_that_of_vault() {
    Basic.run(&["agent_files.py"]);
}

#[test]
fn values_keep_their_bytes_and_form_through_all_apis_and_commands() {
    Basic.run_on_one_node(&["one_store.py", "store_model.py"]);
}

#[test]
fn the_references_of_the_manual_are_what_the_program_says() {
    Basic.run(&["../manual/reference.py"]);
}

/// The script starts a new cluster for each page.
#[test]
fn the_commands_of_the_tutorial_and_the_guides_work_as_shown() {
    Basic.run_alone("../manual/guides.py");
}

#[test]
fn nulls_blanks_and_lists_of_objects_are_read_and_lift_no_restriction() {
    Basic.run_on_one_node(&["spellings.py"]);
}
