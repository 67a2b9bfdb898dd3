//! Clients that were not written for Conclave (OpenBao's `bao`, Python's `hvac`) against real nodes.
//!
//! The scripts are in `wire/`; each names a failed check on its last line. The clients are pinned in `wire/requirements.txt`.
//!
//! The scripts of one test share a cluster. A script has a test of its own if it kills nodes, compares
//! lists, changes settings of the whole cluster, or takes long.

mod extended;
mod external;
mod scripts;
#[path = "../common/suite.rs"]
mod suite;

use suite::Suite::Basic;

#[test]
fn bao_and_hvac_keep_secrets_and_manage_mounts_at_every_node() {
    Basic.run(&["bao_kv.py", "bao_sys.py", "hvac_kv.py"]);
}

#[test]
fn the_sdks_of_google_and_azure_keep_secrets_at_a_follower_and_share_them_with_all_apis() {
    Basic.run(&["gcp_secrets.py", "azure_secrets.py", "four_apis.py"]);
}

#[test]
fn random_people_get_only_the_access_that_a_model_gives_them() {
    Basic.run_on_one_node(&["access_model_run.py --tour"]);
}

#[test]
fn random_holders_keep_their_denials_and_limits_and_end_with_their_accounts() {
    Basic.run_on_one_node(&["access_model_holders.py"]);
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
fn a_cluster_is_created_at_a_terminal_and_by_a_script() {
    Basic.run_alone("cluster_creation.py at_a_terminal resumed_at_a_terminal with_an_automatic_seal from_a_script with_bad_input with_a_wrong_fingerprint with_emptied_nodes");
}

#[test]
fn an_interrupted_creation_is_finished_by_repeating_it() {
    Basic.run_alone("cluster_creation.py with_corrections with_corrections_to_none with_another_administrator with_a_full_disk with_a_closed_pipe with_a_killed_command with_a_killed_server");
}

#[test]
fn nodes_keep_backups_by_themselves_and_no_restore_loses_the_present() {
    Basic.run_alone("local_backups.py");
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
fn machines_that_are_restored_from_copied_files_are_held() {
    Basic.run_alone("restored_machines.py with_an_overdue_schedule by_copied_files");
}

#[test]
fn machines_that_are_restored_from_images_are_held_on_evidence_outside_them() {
    Basic.run_alone("restored_machines.py by_a_newer_backup by_the_audit_folder");
}

#[test]
fn a_copied_disk_gets_no_key_and_lost_shares_are_noticed() {
    Basic.run_alone("copied_disk.py");
}

#[test]
fn every_command_works_while_the_first_address_is_dead() {
    Basic.run_on_one_node(&["first_address_dead.py"]);
}

#[test]
fn grants_end_with_their_makers_and_stay_withdrawn() {
    Basic.run(&["team_grants.py"]);
}

#[test]
fn a_team_works_with_projects_invitations_and_approvals() {
    Basic.run(&["team_projects.py", "team_requests.py", "team_changes.py", "team_people.py"]);
}

#[test]
fn logins_of_jobs_and_reset_accounts_admit_nobody_else() {
    Basic.run_on_one_node(&["team_github.py", "team_resets.py"]);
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
fn an_earlier_service_keeps_its_variables_and_project_files_work_with_openbao() {
    Basic.run_alone("environments_elsewhere.py");
}

#[test]
fn a_deploy_hook_is_called_exactly_when_values_change() {
    Basic.run_alone("deploy_hooks.py");
}

#[test]
fn a_secret_is_the_same_by_each_of_its_names() {
    Basic.run_on_one_node(&["team_names.py"]);
}

#[test]
fn projects_and_environments_are_renamed_while_services_read() {
    Basic.run(&["team_renames.py"]);
}

#[test]
fn shares_keep_their_identity_and_values_their_authors() {
    Basic.run_on_one_node(&["team_shares.py"]);
}

#[test]
fn previews_inherit_and_expire() {
    Basic.run(&["team_previews.py"]);
}

#[test]
fn scans_of_history_name_what_they_skip() {
    Basic.run_on_one_node(&["scan_history.py"]);
}

#[test]
fn an_installed_hook_is_proven_to_run() {
    Basic.run_on_one_node(&["scan_hooks.py"]);
}

/// It removes a node.
#[test]
fn a_check_that_checked_nothing_fails() {
    Basic.run_with_faults(&["verdicts.py"]);
}

/// It pauses the node.
#[test]
fn a_team_works_by_keys_at_the_command_line() {
    Basic.run_on_one_node(&["team_key_commands.py"]);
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
fn a_harmful_change_is_refused_at_every_api() {
    Basic.run(&["guard.py"]);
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
fn no_accepted_change_harms_a_service() {
    Basic.run_on_one_node(&["guard_model.py"]);
}

#[test]
fn every_suggested_command_parses() {
    Basic.run_alone("advice_parses.py");
}

#[test]
fn advice_solves_its_problem_and_grants_no_more_than_needed() {
    Basic.run_on_one_node(&["advice_works.py"]);
}

#[test]
fn errors_have_their_codes_at_every_node() {
    Basic.run(&["error_codes.py"]);
}

#[test]
fn a_misbehaving_proxy_disturbs_no_delivery() {
    Basic.run_on_one_node(&["behind_proxies.py seeded"]);
}

#[test]
fn deliverers_follow_their_role_and_replace_what_ends_with_their_token() {
    Basic.run_on_one_node(&["changing_tokens.py"]);
}

#[test]
fn references_follow_their_targets() {
    Basic.run_on_one_node(&["team_refs.py"]);
}

/// The KMS is the transit engine of a real OpenBao, and of another cluster.
#[test]
fn seals_in_a_kms_unseal_and_are_changed_while_it_fails() {
    Basic.run_on_one_node(&["seals.py"]);
}

#[test]
fn nodes_with_one_configuration_form_a_cluster_that_grows_shrinks_and_heals() {
    Basic.run_on_one_node(&["forming.py grows_and_heals is_marked names_mistakes"]);
}

#[test]
fn nodes_take_their_addresses_from_the_list_and_wait_for_the_cluster_ports() {
    Basic.run_alone("own_addresses.py");
}

#[test]
fn every_way_of_joining_works_after_a_restore_elsewhere() {
    Basic.run_alone("joining_restored.py 3 4");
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
fn the_end_of_a_transit_seals_token_is_warned_of() {
    Basic.run_alone("seal_tokens.py");
}

#[test]
fn secrets_and_policies_are_exported_to_openbao_and_to_files() {
    Basic.run_on_one_node(&["exporting.py openbao"]);
}

#[test]
fn boto3_replicates_secrets() {
    Basic.run(&["aws_replication.py"]);
}

#[test]
fn the_server_starts_as_vault_does_from_its_files_and_in_development_mode() {
    Basic.run_alone("in_vaults_place.py");
}

#[test]
fn what_people_do_each_day_takes_few_commands() {
    Basic.run(&["everyday.py"]);
}

#[test]
fn bao_agent_writes_files_for_applications_as_documented() {
    Basic.run(&["agent.py"]);
}

#[test]
fn workloads_log_in_with_identities_of_google_and_azure() {
    Basic.run(&["platform_logins.py"]);
}

#[test]
fn people_log_in_by_oidc_providers_and_the_device_flow_with_their_groups() {
    Basic.run_on_one_node(&["oidc_providers.py"]);
}

#[test]
fn requests_to_other_servers_use_the_proxy() {
    Basic.run(&["egress.py"]);
}

#[test]
fn boto3_and_vaults_api_share_the_values_versions_labels_and_deletions_of_secrets() {
    Basic.run(&["aws_secrets.py"]);
}

#[test]
fn policies_in_iams_language_allow_and_deny_at_every_api_and_route() {
    Basic.run(&["iam_policies.py"]);
}

#[test]
fn only_right_signatures_of_valid_access_keys_and_sessions_are_served() {
    Basic.run(&["aws_callers.py"]);
}

#[test]
fn answers_are_those_of_openbao_but_for_the_listed_differences() {
    Basic.run(&["same_answers.py"]);
}

/// Random policies and requests. To run more of them by hand: `RIGHTS_SEED=7 RIGHTS_REQUESTS=20000`.
#[test]
fn access_decisions_are_those_of_openbao_but_for_the_listed_reasons() {
    Basic.run(&["same_rights.py"]);
}

#[test]
fn openssl_and_pkilint_accept_certificates_until_they_are_revoked() {
    Basic.run(&["pki.py p256"]);
}

#[test]
fn people_log_in_through_conclave_by_a_client_library_and_by_its_own_logins() {
    Basic.run(&["openid_provider.py"]);
}

/// It kills a node.
#[test]
fn watchers_miss_nothing_and_see_nothing_that_they_may_not() {
    Basic.run_with_faults(&["watching.py"]);
}

/// It kills all nodes.
#[test]
fn any_client_reads_through_the_agent_also_without_any_node() {
    Basic.run_with_faults(&["proxying.py"]);
}

/// It kills all nodes.
#[test]
fn commands_run_with_secrets_as_variables_also_without_any_node() {
    Basic.run_with_faults(&["running.py"]);
}

/// It kills the node.
#[test]
fn run_masks_output_and_takes_the_flags_of_get() {
    Basic.run_on_one_node(&["run_flags.py"]);
}

/// It kills the leader.
#[test]
fn a_clone_runs_with_its_project_file_and_keeps_secrets_out_of_git() {
    Basic.run_with_faults(&["team_dev.py"]);
}

#[test]
fn the_agent_writes_files_and_runs_commands_as_that_of_vault() {
    Basic.run(&["agent_files.py"]);
}

#[test]
fn commands_that_change_nothing_say_so() {
    Basic.run(&["mistakes.py"]);
}

#[test]
fn harmful_changes_to_mounts_and_secrets_warn() {
    Basic.run(&["harm_warnings_engines.py"]);
}

/// It replaces the key shares.
#[test]
fn harmful_changes_to_logins_and_operation_warn() {
    Basic.run_on_one_node(&["harm_warnings_access.py"]);
}

/// It stops a node.
#[test]
fn operators_look_into_a_cluster_with_bao_as_with_conclave() {
    Basic.run_with_faults(&["operator_commands.py"]);
}

/// It adds a node.
#[test]
fn clients_nodes_and_other_servers_agree_on_a_post_quantum_key_exchange() {
    Basic.run_with_faults(&["key_exchange.py"]);
}

#[test]
fn nodes_keep_the_labels_of_their_pods_current() {
    Basic.run(&["pod_labels.py"]);
}

#[test]
fn each_kind_of_certificate_is_accepted_or_refused_by_commands_logins_and_databases() {
    Basic.run_alone("trust.py CONCLAVE command oidc postgresql");
}

#[test]
fn a_leaked_credential_is_followed_and_ended() {
    Basic.run(&["leaked.py"]);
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
fn the_commands_of_the_guides_of_earlier_releases_exit_as_they_did() {
    Basic.run_alone("../manual/released_guides.py");
}

#[test]
fn nulls_blanks_and_lists_of_objects_are_read_and_lift_no_restriction() {
    Basic.run_on_one_node(&["spellings.py"]);
}

#[test]
fn bao_makes_root_tokens_replaces_keys_and_unwraps() {
    Basic.run(&["bao_roots.py"]);
}

#[test]
fn founding_is_resumed_after_crashes_and_strangers_are_not_admitted() {
    Basic.run_on_one_node(&["forming.py resumes refuses_and_waits"]);
}

#[test]
fn bao_joins_nodes_by_key_shares_and_by_the_seal() {
    Basic.run_on_one_node(&["forming.py joins"]);
}

#[test]
fn everything_readable_in_a_running_openbao_is_imported() {
    Basic.run(&["moving_in.py"]);
}

#[test]
fn consul_and_cert_manager_get_certificates_and_authorities_are_set_up_and_imported() {
    Basic.run(&["pki_clients.py"]);
}

#[test]
fn services_talk_mutual_tls_through_ten_renewals_and_agents_replace_what_is_revoked() {
    Basic.run(&["pki_agent.py"]);
}

/// The documentation's webhook is one of those that it calls. It kills the leader.
#[test]
fn secrets_are_rotated_through_webhooks_without_a_failed_request() {
    Basic.run_with_faults(&["rotation.py"]);
}

#[test]
fn key_shares_and_root_tokens_are_encrypted_to_keys_of_gpg() {
    Basic.run(&["pgp.py"]);
}

/// It kills the leader.
#[test]
fn changes_are_listed_and_reach_a_deploy_hook_once() {
    Basic.run_with_faults(&["team_activity.py"]);
}

/// It kills nodes.
#[test]
fn chats_get_alerts_requests_and_findings_also_after_a_failover() {
    Basic.run_with_faults(&["receivers.py"]);
}
