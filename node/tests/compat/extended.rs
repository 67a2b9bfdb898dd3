//! Only `make test-all` runs these, and installs what they need (`.config/nextest.toml`).

use std::path::Path;
use std::process::Command;

use crate::suite::Suite::Extended;

const OPENAPI_PYTHON: &str = "databases/openapi-venv/bin/python";

#[test]
fn a_client_that_is_generated_from_the_description_works() {
    Extended.run_alone_with(OPENAPI_PYTHON, "openapi_client.py");
}

#[test]
fn the_sdks_of_providers_use_guarded_keys_also_on_an_old_node() {
    Extended.run_on_one_node(&["run_guarded_sdks.py"]);
}

#[test]
fn the_sdks_of_providers_accept_the_stand_ins_that_keys_are_rotated_at() {
    Extended.run_alone_with("databases/provider-venv/bin/python", "key_provider_sdks.py");
}

#[test]
fn vault_gives_the_same_logins_by_ldap_and_github() {
    Extended.run_on_one_node(&["ldap_logins.py vault"]);
}

#[test]
fn snapshots_of_vault_bring_everything_and_then_the_difference() {
    Extended.run_on_one_node(&["moving_stores.py vault"]);
}

#[test]
fn after_a_random_history_and_a_move_the_same_requests_get_the_same_verdicts() {
    Extended.run_on_one_node(&["seeded_move.py openbao 1"]);
    Extended.run_on_one_node(&["seeded_move.py vault 2"]);
}

#[test]
fn a_rehearsal_names_what_keeps_an_untidy_vault_from_moving() {
    Extended.run_on_one_node(&["untidy_move.py vault"]);
}

#[test]
fn the_verdict_on_a_move_from_vault_is_true() {
    Extended.run_on_one_node(&["true_verdicts.py vault"]);
}

#[test]
fn later_imports_from_vault_follow_restores_and_external_groups() {
    Extended.run_on_one_node(&["later_imports.py vault"]);
}

#[test]
fn the_file_storage_of_vault_is_imported_and_then_the_difference() {
    Extended.run_on_one_node(&["moving_files.py"]);
}

#[test]
fn the_manuals_drill_with_two_sites_works_as_shown() {
    Extended.run_alone("../manual/guides.py ../../docs/operating/regions.md");
}

#[test]
fn lost_secrets_and_mounts_are_fetched_for_all_apis_and_the_agent() {
    Extended.run_at_two_sites("lost_secrets.py");
}

#[test]
fn lost_revocations_of_every_type_of_credential_are_listed_and_repeated() {
    Extended.run_at_two_sites("lost_credentials.py");
}

#[test]
fn lost_changes_of_every_type_of_object_are_listed_and_fetched() {
    Extended.run_at_two_sites("lost_objects.py");
}

#[test]
fn an_application_does_not_notice_the_manuals_move_from_vault() {
    Extended.run_alone("../manual/moving.py vault renewals");
}

#[test]
fn secrets_and_policies_are_exported_to_vault() {
    Extended.run_on_one_node(&["exporting.py vault"]);
}

#[test]
fn the_storage_of_vault_and_openbao_opens_with_each_seal() {
    Extended.run_on_one_node(&["moving_seals.py"]);
}

#[test]
fn openbao_accepts_and_refuses_the_same_certificates() {
    Extended.run_alone("trust.py BAO");
}

#[test]
fn nginx_and_the_certificate_login_go_through_three_renewals() {
    Extended.run(&["pki_verifiers.py renewals"]);
}

#[test]
fn schemathesis_finds_no_internal_error() {
    Extended.run_alone_with(OPENAPI_PYTHON, "openapi_fuzz.py");
}

#[test]
fn token_roles_batch_tokens_and_identity_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_identity.py"]);
}

#[test]
fn tokens_last_as_long_as_in_openbao_by_the_settings_of_their_mount() {
    Extended.run(&["same_lifetimes.py"]);
}

#[test]
fn policies_passwords_and_rights_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_policies.py"]);
}

#[test]
fn logins_by_tokens_of_others_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_jwt.py"]);
}

#[test]
fn login_mfa_and_certificate_roles_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_mfa.py"]);
}

#[test]
fn leases_are_those_of_openbao_but_for_the_listed_differences_and_bao_works_with_them() {
    Extended.run(&["same_leases.py"]);
}

#[test]
fn audit_logs_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_audit.py"]);
}

#[test]
fn transit_totp_databases_and_rabbitmq_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_transit.py", "same_totp.py", "same_database.py", "same_rabbitmq.py"]);
}

#[test]
fn pki_and_ssh_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_pki.py", "same_ssh.py"]);
}

#[test]
fn identity_tokens_and_openid_providers_are_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_oidc.py"]);
}

/// To draw other requests by hand: `SPELLINGS_SEED=7`.
#[test]
fn spellings_of_values_are_stored_as_in_openbao_but_for_the_listed_differences() {
    Extended.run_on_one_node(&["same_spellings.py"]);
}

#[test]
fn templates_are_rendered_as_by_the_agent_of_openbao() {
    Extended.run(&["same_agent.py"]);
}

#[test]
fn mounts_of_logins_move_as_those_of_openbao_but_for_the_listed_differences() {
    Extended.run(&["same_moves.py"]);
}

#[test]
fn bao_and_hvac_go_through_policies_leases_wrapping_and_audit_at_every_node() {
    Extended.run(&["rounds.py"]);
}

#[test]
fn bao_and_hvac_log_in_by_passwords_signed_tokens_certificates_and_second_factors_at_every_node() {
    Extended.run(&["logins.py", "vouched_logins.py", "proofs.py"]);
}

#[test]
fn bao_and_hvac_do_with_tokens_at_every_node_all_that_there_is_to_do() {
    Extended.run(&["token_rounds.py"]);
}

#[test]
fn bao_and_hvac_use_transit_at_every_node_and_keys_move_to_openbao_and_back() {
    Extended.run(&["transit.py"]);
}

#[test]
fn users_of_a_real_database_live_as_long_as_their_leases() {
    Extended.run(&["database.py"]);
}

#[test]
fn users_live_as_long_as_their_leases_in_all_kinds_of_databases() {
    Extended.run(&["database_kinds.py"]);
}

#[test]
fn users_of_a_real_broker_live_as_long_as_their_leases() {
    Extended.run(&["rabbitmq.py"]);
}

/// Where Chromium is no package of the system's, this says so and checks nothing.
#[test]
fn people_log_in_on_the_page_of_an_openid_provider_in_a_browser() {
    let is_there = |program| {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .any(|folder| folder.join(program).exists())
    };
    if is_there("chromium") && is_there("chromedriver") {
        Extended.run(&["login_page.py"]);
    } else {
        println!("SKIPPED: chromium and chromedriver are not on this machine");
    }
}

/// It kills all nodes.
#[test]
fn pods_of_a_real_kubernetes_get_secrets_also_without_any_node() {
    Extended.run_with_faults(&["in_kubernetes.py"]);
}

#[test]
fn a_csi_provider_keeps_a_thousand_volumes_in_little_memory() {
    Extended.run_on_one_node(&["many_volumes.py"]);
}

#[test]
fn misbehaving_proxies_before_the_cluster_and_kubernetes_disturb_no_secret_and_no_volume() {
    Extended.run_on_one_node(&["behind_proxies.py seeded kubernetes"]);
}

#[test]
fn refreshes_without_a_change_touch_no_secret_of_kubernetes() {
    Extended.run_on_one_node(&["steady_deliveries.py kubernetes"]);
}

#[test]
fn the_charts_sync_csi_and_injected_agents_keep_valid_what_a_pod_was_given() {
    Extended.run_alone("delivery_in_pods.py");
}

#[test]
fn the_charts_pods_form_a_cluster_and_serve_through_upgrades_and_scaling() {
    Extended.run_alone("in_pods.py serving");
}

#[test]
fn the_charts_pods_lose_volumes_and_their_network_and_never_found_a_second_cluster() {
    Extended.run_alone("in_pods.py losses");
}

#[test]
fn the_charts_pods_fit_into_ipv6_a_quota_and_a_given_certificate() {
    Extended.run_alone("in_pods.py fitting non_voters ipv6");
}

#[test]
fn the_image_starts_as_that_of_vault_and_runs_the_compose_example() {
    Extended.run_alone("in_pods.py image compose");
}

#[test]
fn lego_and_caddy_get_and_renew_certificates_through_a_balancer_while_the_leader_is_killed() {
    Extended.run_alone("acme_clients.py");
}

/// It kills the leader.
#[test]
fn the_aws_engine_is_that_of_vault_and_leaves_nothing_behind_when_its_leader_dies() {
    Extended.run_with_faults(&["same_aws_engine.py", "aws_engine.py losses"]);
}

/// It kills the leader.
#[test]
fn service_accounts_of_a_real_kubernetes_live_as_long_as_their_leases() {
    Extended.run_with_faults(&["kubernetes_engine.py"]);
}

/// It restores backups, and kills the leader.
#[test]
fn a_request_is_decided_once_and_announced_through_restores_and_a_failover() {
    Extended.run_with_faults(&["team_requests.py losses"]);
}

#[test]
fn a_real_kubernetes_takes_the_labels_of_pods() {
    Extended.run_with_faults(&["pod_labels.py real"]);
}

#[test]
fn revocations_and_rotations_follow_the_switchover_of_each_database() {
    Extended.run(&["database_switchovers.py"]);
}

#[test]
fn access_to_mysql_and_to_a_replica_set_of_mongodb_ends_with_its_lease() {
    Extended.run(&["database_access.py mysql replicas", "strained_databases.py mysql"]);
}

#[test]
fn references_are_written_and_followed_while_the_leader_is_killed() {
    Extended.run_with_faults(&["team_refs.py failover"]);
}

/// It restores a backup, and kills the leader.
#[test]
fn an_approved_change_is_written_once_through_a_restore_and_a_failover() {
    Extended.run_with_faults(&["team_changes.py faults"]);
}

#[test]
fn projects_and_services_stay_whole_through_a_restore_and_a_failover() {
    Extended.run_with_faults(&["team_projects.py faults"]);
}

#[test]
fn an_invitation_is_accepted_once_while_the_leader_is_killed() {
    Extended.run_with_faults(&["team_people.py failover"]);
}

#[test]
fn a_cluster_is_founded_with_non_voters() {
    Extended.run_on_one_node(&["forming.py with_non_voters"]);
}

#[test]
fn every_way_of_joining_works_after_every_way_of_restoring() {
    Extended.run_alone("joining_restored.py");
}

#[test]
fn each_kind_of_certificate_is_accepted_or_refused_at_every_place() {
    Extended.run_alone("trust.py CONCLAVE");
}

#[test]
fn openssl_and_pkilint_accept_certificates_of_every_kind_of_key() {
    Extended.run(&["pki.py"]);
}

#[test]
fn certificates_keys_issuers_and_tokens_roll_over_for_years() {
    Extended.run_alone("years.py");
}

#[test]
fn an_application_does_not_notice_the_manuals_move_from_openbao() {
    Extended.run_alone("../manual/moving.py openbao");
}

/// `make test-all` runs it in place of the daily journeys.
#[test]
fn every_journey_in_the_console_works() {
    Extended.run_journeys(&[]);
}

/// Needs root and Debian.
#[test]
fn the_package_keeps_a_secret_in_a_bare_debian() {
    if Extended.is_skipped() {
        return;
    }
    let is_debian = std::fs::read_to_string("/etc/os-release").is_ok_and(|text| text.contains("\nID=debian"));
    if !rustix::process::geteuid().is_root() || !is_debian {
        println!("SKIPPED: it takes root, and Debian, to make a bare Debian");
        return;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(root.join("tests/package/first-secret"))
        .args([env!("CARGO_BIN_EXE_conclave").as_ref(), folder.path()])
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stdout);
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && told.ends_with("sk-123"), "{told}\n{log}");
}

#[test]
fn halted_restarts_outlast_a_leader_and_are_reported() {
    Extended.run_with_faults(&["replicas.py slow"]);
}
