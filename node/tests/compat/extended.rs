//! Only `make test-all` runs these, and installs what they need (`.config/nextest.toml`).

use super::{DevCluster, run, run_alone, run_alone_with, run_on, run_on_one_node, run_with_faults, venv};

const OPENAPI_PYTHON: &str = "../databases/openapi-venv/bin/python";

#[test]
fn a_client_that_is_generated_from_the_description_works() {
    run_alone_with(OPENAPI_PYTHON, "openapi_client.py");
}

#[test]
fn vault_gives_the_same_logins_by_ldap_and_github() {
    run_on_one_node(&["ldap_logins.py vault"]);
}

#[test]
fn snapshots_of_vault_bring_everything_and_then_the_difference() {
    run_on_one_node(&["moving_stores.py vault"]);
}

#[test]
fn the_file_storage_of_vault_is_imported_and_then_the_difference() {
    run_on_one_node(&["moving_files.py"]);
}

#[test]
fn the_manuals_drill_with_two_sites_works_as_shown() {
    run_alone("../manual/guides.py ../../docs/operating/regions.md");
}

#[track_caller]
fn run_at_two_sites(script: &str) {
    run_on(&DevCluster::start_with(&["--zones=a,b", "--non-voters=b"], &[]), script);
}

#[test]
fn lost_secrets_and_mounts_are_fetched_for_all_apis_and_the_agent() {
    run_at_two_sites("lost_secrets.py");
}

#[test]
fn lost_revocations_of_every_type_of_credential_are_listed_and_repeated() {
    run_at_two_sites("lost_credentials.py");
}

#[test]
fn lost_changes_of_every_type_of_object_are_listed_and_fetched() {
    run_at_two_sites("lost_objects.py");
}

#[test]
fn an_application_does_not_notice_the_manuals_move_from_vault() {
    run_alone("../manual/moving.py vault renewals");
}

#[test]
fn secrets_and_policies_are_exported_to_vault() {
    super::run_on_one_node(&["exporting.py vault"]);
}

#[test]
fn the_storage_of_vault_and_openbao_opens_with_each_seal() {
    super::run_on_one_node(&["moving_seals.py"]);
}

#[test]
fn openbao_accepts_and_refuses_the_same_certificates() {
    run_alone("trust.py BAO");
}

#[test]
fn nginx_and_the_certificate_login_go_through_three_renewals() {
    run(&["pki_verifiers.py renewals"]);
}

#[test]
fn schemathesis_finds_no_internal_error() {
    run_alone_with(OPENAPI_PYTHON, "openapi_fuzz.py");
}

#[test]
fn token_roles_batch_tokens_and_identity_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_identity.py"]);
}

#[test]
fn tokens_last_as_long_as_in_openbao_by_the_settings_of_their_mount() {
    run(&["same_lifetimes.py"]);
}

#[test]
fn policies_passwords_and_rights_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_policies.py"]);
}

#[test]
fn logins_by_tokens_of_others_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_jwt.py"]);
}

#[test]
fn login_mfa_and_certificate_roles_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_mfa.py"]);
}

#[test]
fn leases_are_those_of_openbao_but_for_the_listed_differences_and_bao_works_with_them() {
    run(&["same_leases.py"]);
}

#[test]
fn audit_logs_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_audit.py"]);
}

#[test]
fn transit_totp_databases_and_rabbitmq_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_transit.py", "same_totp.py", "same_database.py", "same_rabbitmq.py"]);
}

#[test]
fn pki_and_ssh_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_pki.py", "same_ssh.py"]);
}

#[test]
fn identity_tokens_and_openid_providers_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_oidc.py"]);
}

#[test]
fn templates_are_rendered_as_by_the_agent_of_openbao() {
    run(&["same_agent.py"]);
}

#[test]
fn mounts_of_logins_move_as_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_moves.py"]);
}

#[test]
fn bao_and_hvac_go_through_policies_leases_wrapping_and_audit_at_every_node() {
    run(&["rounds.py"]);
}

#[test]
fn bao_and_hvac_log_in_by_passwords_signed_tokens_certificates_and_second_factors_at_every_node() {
    run(&["logins.py", "vouched_logins.py", "proofs.py"]);
}

#[test]
fn bao_and_hvac_do_with_tokens_at_every_node_all_that_there_is_to_do() {
    run(&["token_rounds.py"]);
}

#[test]
fn bao_and_hvac_use_transit_at_every_node_and_keys_move_to_openbao_and_back() {
    run(&["transit.py"]);
}

#[test]
fn users_of_a_real_database_live_as_long_as_their_leases() {
    run(&["database.py"]);
}

#[test]
fn users_live_as_long_as_their_leases_in_all_kinds_of_databases() {
    run(&["database_kinds.py"]);
}

#[test]
fn users_of_a_real_broker_live_as_long_as_their_leases() {
    run(&["rabbitmq.py"]);
}

/// Where Chromium is no package of the system's, this says so and checks nothing.
#[test]
fn people_log_in_on_the_page_of_an_openid_provider_in_a_browser() {
    let is_there = |program| {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .any(|folder| folder.join(program).exists())
    };
    if is_there("chromium") && is_there("chromedriver") {
        run(&["login_page.py"]);
    } else {
        println!("SKIPPED: chromium and chromedriver are not on this machine");
    }
}

/// It kills all nodes.
#[test]
fn pods_of_a_real_kubernetes_get_secrets_also_without_any_node() {
    run_with_faults(&["in_kubernetes.py"]);
}

#[test]
fn the_charts_pods_form_a_cluster_and_serve_through_upgrades_and_scaling() {
    run_alone("in_pods.py serving");
}

#[test]
fn the_charts_pods_lose_volumes_and_their_network_and_never_found_a_second_cluster() {
    run_alone("in_pods.py losses");
}

#[test]
fn the_charts_pods_fit_into_ipv6_a_quota_and_a_given_certificate() {
    run_alone("in_pods.py fitting non_voters ipv6");
}

#[test]
fn the_image_starts_as_that_of_vault_and_runs_the_compose_example() {
    run_alone("in_pods.py image compose");
}

#[test]
fn lego_and_caddy_get_and_renew_certificates_through_a_balancer_while_the_leader_is_killed() {
    run_alone("acme_clients.py");
}

/// It kills the leader.
#[test]
fn the_aws_engine_is_that_of_vault_and_leaves_nothing_behind_when_its_leader_dies() {
    run_with_faults(&["same_aws_engine.py", "aws_engine.py losses"]);
}

/// It kills the leader.
#[test]
fn service_accounts_of_a_real_kubernetes_live_as_long_as_their_leases() {
    run_with_faults(&["kubernetes_engine.py"]);
}

/// It restores backups, and kills the leader.
#[test]
fn a_request_is_decided_once_and_announced_through_restores_and_a_failover() {
    run_with_faults(&["team_requests.py losses"]);
}

#[test]
fn a_real_kubernetes_takes_the_labels_of_pods() {
    run_with_faults(&["pod_labels.py real"]);
}

#[test]
fn access_to_mysql_and_to_a_replica_set_of_mongodb_ends_with_its_lease() {
    run(&["database_access.py mysql replicas"]);
}

#[test]
fn references_are_written_and_followed_while_the_leader_is_killed() {
    run_with_faults(&["team_refs.py failover"]);
}

/// It restores a backup, and kills the leader.
#[test]
fn an_approved_change_is_written_once_through_a_restore_and_a_failover() {
    run_with_faults(&["team_changes.py faults"]);
}

#[test]
fn projects_and_services_stay_whole_through_a_restore_and_a_failover() {
    run_with_faults(&["team_projects.py faults"]);
}

#[test]
fn an_invitation_is_accepted_once_while_the_leader_is_killed() {
    run_with_faults(&["team_people.py failover"]);
}

#[test]
fn bao_makes_root_tokens_replaces_keys_and_unwraps() {
    run(&["bao_roots.py"]);
}

#[test]
fn founding_is_resumed_after_crashes_and_strangers_are_not_admitted() {
    run(&["forming.py resumes refuses_and_waits"]);
}

#[test]
fn a_cluster_is_founded_with_non_voters() {
    run_on_one_node(&["forming.py with_non_voters"]);
}

#[test]
fn everything_readable_in_a_running_openbao_is_imported() {
    run(&["moving_in.py"]);
}

/// Where `make test-all` cannot install Terraform, this says so and checks nothing.
#[test]
fn terraform_keeps_engines_policies_logins_and_identities() {
    if venv().join("terraform/wanted").exists() {
        run(&["terraform.py"]);
    } else {
        println!("SKIPPED: `make test-all` installs Terraform with micromamba, which is not on this machine");
    }
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn each_source_of_aws_credentials_serves_seal_backup_and_login() {
    run(&["cloud_credentials.py"]);
}

#[test]
fn the_clients_of_aws_see_at_a_follower_what_they_see_at_moto_but_for_the_listed_differences() {
    run(&["aws_rounds.py"]);
}

#[test]
fn consul_and_cert_manager_get_certificates_and_authorities_are_set_up_and_imported() {
    run(&["pki_clients.py"]);
}

#[test]
fn certbot_gets_renews_and_revokes_through_a_balancer_while_the_leader_is_killed() {
    run_alone("acme_server.py certbot");
}

/// The documentation's webhook is one of those that it calls. It kills the leader.
#[test]
fn secrets_are_rotated_through_webhooks_without_a_failed_request() {
    run_with_faults(&["rotation.py"]);
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn users_and_sessions_of_aws_live_as_long_as_their_leases() {
    run(&["aws_engine.py"]);
}

#[test]
fn every_way_of_joining_works_after_every_way_of_restoring() {
    run_alone("joining_restored.py");
}

#[test]
fn each_kind_of_certificate_is_accepted_or_refused_at_every_place() {
    run_alone("trust.py CONCLAVE");
}

#[test]
fn key_shares_and_root_tokens_are_encrypted_to_keys_of_gpg() {
    run(&["pgp.py"]);
}

#[test]
fn openssl_and_pkilint_accept_certificates_of_every_kind_of_key() {
    run(&["pki.py"]);
}

#[test]
fn certificates_keys_issuers_and_tokens_roll_over_for_years() {
    run_alone("years.py");
}

#[test]
fn bao_joins_nodes_by_key_shares_and_by_the_seal() {
    run(&["forming.py joins"]);
}

#[test]
fn an_application_does_not_notice_the_manuals_move_from_openbao() {
    run_alone("../manual/moving.py openbao");
}

/// From moto, and from the APIs of Google and Azure of a second cluster.
#[test]
fn the_secrets_of_aws_google_and_azure_are_imported_with_their_versions() {
    run(&["importing_clouds.py"]);
}

#[test]
fn services_talk_mutual_tls_through_ten_renewals_and_agents_replace_what_is_revoked() {
    run(&["pki_agent.py"]);
}

#[test]
fn an_import_keeps_what_policies_and_ids_mean_and_names_what_stays_behind() {
    run(&["import_meanings.py"]);
}
