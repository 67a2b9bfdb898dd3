//! These need no more than `make test-external` installs, but together they take longer than all other tests. `make test-slow` runs them.

use crate::suite::Suite::{Basic, External};

#[test]
fn bao_and_hvac_keep_secrets_and_manage_mounts_at_every_node() {
    Basic.run(&["bao_kv.py", "bao_sys.py", "hvac_kv.py"]);
}

#[test]
fn random_holders_keep_their_denials_and_limits_and_end_with_their_accounts() {
    Basic.run_on_one_node(&["access_model_holders.py"]);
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
fn nobody_reads_a_guarded_key_and_no_copy_or_restore_widens_its_use() {
    Basic.run_on_one_node(&["guarded_keys.py"]);
}

#[test]
fn a_leaked_value_never_comes_back_and_the_list_of_a_leaver_ends() {
    Basic.run_on_one_node(&["leaked_values.py"]);
}

#[test]
fn nodes_keep_backups_by_themselves_and_no_restore_loses_the_present() {
    Basic.run_alone("local_backups.py");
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
fn logins_of_jobs_and_reset_accounts_admit_nobody_else() {
    Basic.run_on_one_node(&["team_github.py", "team_resets.py"]);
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
fn a_sync_delivers_its_keys_and_touches_no_other() {
    Basic.run_alone(
        "syncs.py every_platform refusals unreadable_is_not_empty deployments approvals_and_leavers",
    );
}

#[test]
fn foreign_keys_survive_rate_limits_partial_failures_and_restores() {
    Basic.run_alone("syncs.py pages_limits_and_partial_failures restores_and_copies leaks");
}

#[test]
fn a_sync_waits_for_a_release_and_stops_with_the_role_of_its_maker() {
    Basic.run_alone("syncs.py release_commands lost_roles");
}

#[test]
fn a_rotation_finds_a_skipped_key_and_stops_with_the_role_of_its_maker() {
    Basic.run_alone("key_rotation.py keys_that_a_list_skips lost_roles");
}

#[test]
fn foreign_keys_survive_a_leader_that_is_killed_at_each_call_of_a_sync() {
    Basic.run_alone("syncs.py killed_leaders");
}

#[test]
fn a_provider_gets_a_guarded_key_once_and_never_shows_it() {
    External.run(&["relay.py"]);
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
fn scans_of_history_name_what_they_skip() {
    Basic.run_on_one_node(&["scan_history.py"]);
}

/// It removes a node.
#[test]
fn a_check_that_checked_nothing_fails() {
    Basic.run_with_faults(&["verdicts.py"]);
}

#[test]
fn a_harmful_change_is_refused_at_every_api() {
    Basic.run(&["guard.py"]);
}

#[test]
fn no_accepted_change_harms_a_service() {
    Basic.run_on_one_node(&["guard_model.py"]);
}

#[test]
fn advice_solves_its_problem_and_grants_no_more_than_needed() {
    Basic.run_on_one_node(&["advice_works.py"]);
}

#[test]
fn a_misbehaving_proxy_disturbs_no_delivery() {
    Basic.run_on_one_node(&["behind_proxies.py seeded"]);
}

#[test]
fn deliverers_follow_their_role_and_replace_what_ends_with_their_token() {
    Basic.run_on_one_node(&["changing_tokens.py"]);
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
fn policies_in_iams_language_allow_and_deny_at_every_api_and_route() {
    Basic.run(&["iam_policies.py"]);
}

#[test]
fn only_right_signatures_of_valid_access_keys_and_sessions_are_served() {
    Basic.run(&["aws_callers.py"]);
}

/// Random policies and requests. To run more of them by hand: `RIGHTS_SEED=7 RIGHTS_REQUESTS=20000`.
#[test]
fn access_decisions_are_those_of_openbao_but_for_the_listed_reasons() {
    Basic.run(&["same_rights.py"]);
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

/// It kills the leader.
#[test]
fn a_clone_runs_with_its_project_file_and_keeps_secrets_out_of_git() {
    Basic.run_with_faults(&["team_dev.py"]);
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
fn the_commands_of_the_guides_of_earlier_releases_exit_as_they_did() {
    Basic.run_alone("../manual/released_guides.py");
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
fn keys_are_rotated_and_old_ones_revoked_only_when_unused() {
    Basic
        .run_alone("key_rotation.py every_rotator old_keys_wait_until_they_are_unused refusals_and_failures");
}

#[test]
fn the_rotation_of_a_key_survives_renames_guards_and_restores() {
    Basic.run_alone("key_rotation.py renames_approvals_and_deletions guarded_keys restores");
}

#[test]
fn no_key_is_orphaned_by_a_leader_that_is_killed_at_each_step_of_its_rotation() {
    Basic.run_alone("key_rotation.py killed_leaders");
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

#[test]
fn the_commands_of_earlier_guides_that_need_outside_servers_exit_as_they_did() {
    External.run_alone("../manual/released_guides.py --external");
}

#[test]
fn a_rehearsal_names_what_keeps_an_untidy_openbao_from_moving() {
    External.run_on_one_node(&["untidy_move.py openbao"]);
}

#[test]
fn the_verdict_on_a_move_from_openbao_is_true() {
    External.run_on_one_node(&["true_verdicts.py openbao"]);
}

#[test]
fn later_imports_from_openbao_follow_restores_and_external_groups() {
    External.run_on_one_node(&["later_imports.py openbao"]);
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn bao_hvac_and_conclave_log_in_by_aws_iam_at_every_node() {
    External.run(&["aws_logins.py"]);
}

#[test]
fn acme_proves_names_by_each_challenge_and_refuses_local_addresses_floods_and_bad_input() {
    External.run_alone("acme_server.py");
}

#[test]
fn the_agent_replaces_passwords_and_certificates_in_time() {
    External.run(&["expiring.py"]);
}

#[test]
fn the_agent_takes_what_the_injector_of_kubernetes_generates() {
    External.run(&["agent_injected.py"]);
}

#[test]
fn the_agent_and_run_come_back_from_revocations_restores_and_outages() {
    External.run_with_faults(&["recovering.py"]);
}

#[test]
fn the_agent_and_run_keep_valid_what_an_application_was_given() {
    External.run_with_faults(&["delivery_on_host.py"]);
}

#[test]
fn refreshes_without_a_change_restart_nothing() {
    External.run_on_one_node(&["steady_deliveries.py"]);
}

#[test]
fn traefik_without_a_route_disturbs_no_delivery() {
    External.run_on_one_node(&["behind_proxies.py traefik"]);
}

#[test]
fn a_leader_without_a_majority_drops_no_database_user() {
    External.run_with_faults(&["unconfirmed_leader.py"]);
}

#[test]
fn access_to_a_database_ends_with_its_lease_and_passwords_are_tried() {
    External.run(&["database_access.py postgresql mariadb redis", "database_switchovers.py mariadb"]);
}

#[test]
fn a_full_database_leaves_no_dead_password_in_service_and_a_named_ca_binds() {
    External.run(&["strained_databases.py postgresql mariadb redis"]);
}

#[test]
fn a_restored_copy_changes_nothing_outside_until_it_is_activated() {
    External.run(&["rehearsal.py"]);
}

#[test]
fn boto3_rotates_secrets_by_functions_webhooks_and_databases() {
    External.run(&["aws_rotation.py"]);
}

#[test]
fn seals_in_an_hsm_and_in_clouds_need_the_right_key() {
    External.run(&["cloud_seals.py"]);
}

#[test]
fn four_commands_make_a_production_cluster_on_three_machines() {
    External.run_alone("production_recipe.py");
}

#[test]
fn restarts_power_cuts_and_new_addresses_start_no_hold() {
    External.run_alone("restored_machines.py restarts");
}

#[test]
fn a_clone_leaves_the_database_users_and_backups_of_production_alone() {
    External.run_alone("clone_beside_production.py");
}

#[test]
fn the_commands_of_the_guides_with_outside_servers_work_as_shown() {
    External.run_alone("../manual/guides.py --external");
}

/// From moto, and from the APIs of Google and Azure of a second cluster.
#[test]
fn the_secrets_of_aws_google_and_azure_are_imported_with_their_versions() {
    External.run(&["importing_clouds.py"]);
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn each_source_of_aws_credentials_serves_seal_backup_and_login() {
    External.run(&["cloud_credentials.py"]);
}

#[test]
fn the_clients_of_aws_see_at_a_follower_what_they_see_at_moto_but_for_the_listed_differences() {
    External.run(&["aws_rounds.py"]);
}

#[test]
fn certbot_gets_renews_and_revokes_through_a_balancer_while_the_leader_is_killed() {
    External.run_alone("acme_server.py certbot");
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn users_and_sessions_of_aws_live_as_long_as_their_leases() {
    External.run(&["aws_engine.py"]);
}

#[test]
fn an_import_keeps_what_policies_and_ids_mean_and_names_what_stays_behind() {
    External.run(&["import_meanings.py"]);
}

#[test]
fn a_database_that_hangs_delays_no_revocation_in_another() {
    External.run_on_one_node(&["hanging_database.py"]);
}

#[test]
fn a_promoted_site_is_production_at_once() {
    External.run_at_two_sites("promoted_site.py");
}

#[test]
fn the_hook_runs_under_husky_lefthook_and_pre_commit() {
    External.run_on_one_node(&["scan_hooks.py tools"]);
}

#[test]
fn run_selects_keys_gives_files_and_masks_what_real_encoders_print() {
    External.run_on_one_node(&["run_keys.py"]);
}

#[test]
fn replicas_behind_nginx_serve_every_request_through_a_good_and_a_bad_change() {
    External.run(&["replicas.py"]);
}

#[test]
fn commands_use_guarded_keys_through_the_proxy_of_run() {
    Basic.run_on_one_node(&["run_guarded.py"]);
}
