//! These need an outside server, a browser or root. `make test-external` runs them, and installs what they need.

use conclave_server::registry::{ENGINES, METHODS, RECORD_TYPES};

use crate::suite::Suite::External;
use crate::suite::installed;

#[test]
fn the_commands_of_earlier_guides_that_need_outside_servers_exit_as_they_did() {
    External.run_alone("../manual/released_guides.py --external");
}

#[test]
fn snapshots_of_openbao_bring_everything_and_then_the_difference() {
    External.run_on_one_node(&["moving_stores.py openbao"]);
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
fn backups_go_to_a_bucket_that_checks_signatures_and_come_back() {
    External.run(&["backups.py"]);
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
fn database_users_go_with_a_token_that_ends_early() {
    External.run(&["token_ends.py"]);
}

#[test]
fn access_to_a_database_ends_with_its_lease_and_passwords_are_tried() {
    External.run(&["database_access.py postgresql mariadb redis", "database_switchovers.py mariadb"]);
}

#[test]
fn a_database_user_has_one_owner_and_no_password_in_a_log() {
    External.run_on_one_node(&["database_safety.py"]);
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
fn the_image_the_chart_and_the_compose_file_are_well_formed() {
    External.run_alone("containers.py");
}

/// The script fails for a type that has no row in its table.
#[test]
fn every_type_of_credential_ends_or_is_named_and_stays_ended() {
    let types = conclave_system::credentials::types(ENGINES, METHODS);
    let names: Vec<&str> = types.iter().map(|kind| kind.name).collect();
    External.run_on_one_node(&[&format!("credential_table.py {}", names.join(" "))]);
}

/// The script fails for a pattern of paths that has no row in its table.
#[test]
fn every_type_of_object_is_protected_and_comes_back() {
    let own = RECORD_TYPES.common.iter().map(|rows| (String::new(), *rows));
    let engines = ENGINES.iter().map(|engine| (engine.name().to_owned(), engine.record_types()));
    let methods =
        METHODS.iter().map(|method| (format!("auth/{}", method.kind().name()), method.record_types()));
    let mut script = "object_table.py".to_owned();
    for (owner, rows) in own.chain(engines).chain(methods) {
        for pattern in rows.iter().filter_map(|row| row.object()).flat_map(|object| object.patterns) {
            script += &format!(" {owner}:{pattern}");
        }
    }
    External.run_on_one_node(&[&script]);
}

#[test]
fn nginx_and_the_certificate_login_follow_revocations() {
    External.run(&["pki_verifiers.py revocations"]);
}

#[test]
fn boto3_rotates_secrets_by_functions_webhooks_and_databases() {
    External.run(&["aws_rotation.py"]);
}

#[test]
fn people_log_in_by_ldap_and_github_with_their_groups() {
    External.run_on_one_node(&["ldap_logins.py"]);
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
fn sshd_accepts_certificates_until_they_are_revoked() {
    External.run(&["ssh.py"]);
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

/// Where `make test-external` cannot install Terraform, this says so and checks nothing.
#[test]
fn terraform_keeps_engines_policies_logins_and_identities() {
    if installed("venv/terraform/wanted").exists() {
        External.run(&["terraform.py"]);
    } else {
        println!(
            "SKIPPED: `make test-external` installs Terraform from conda-forge, and has not done so here"
        );
    }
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
fn an_import_undoes_no_withdrawal_and_widens_no_right() {
    External.run(&["import_guards.py"]);
}

#[test]
fn people_do_their_daily_work_in_the_console() {
    External.run_journeys(&["--daily"]);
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
fn imported_env_files_give_what_dotenv_libraries_do() {
    External.run_on_one_node(&["team_dotenv.py"]);
}

#[test]
fn each_format_of_env_reaches_its_real_reader() {
    External.run_on_one_node(&["env_formats.py"]);
}

#[test]
fn run_selects_keys_gives_files_and_masks_what_real_encoders_print() {
    External.run_on_one_node(&["run_keys.py"]);
}

#[test]
fn replicas_behind_nginx_serve_every_request_through_a_good_and_a_bad_change() {
    External.run(&["replicas.py"]);
}
