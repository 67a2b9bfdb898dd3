//! These need an outside server, a browser or root. `make test-external` runs them, and installs what they need.

use conclave_server::registry::{ENGINES, METHODS, RECORD_TYPES};

use crate::suite::Suite::External;
use crate::suite::installed;

#[test]
fn snapshots_of_openbao_bring_everything_and_then_the_difference() {
    External.run_on_one_node(&["moving_stores.py openbao"]);
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn backups_go_to_a_bucket_that_checks_signatures_and_come_back() {
    External.run(&["backups.py"]);
}

#[test]
fn database_users_go_with_a_token_that_ends_early() {
    External.run(&["token_ends.py"]);
}

#[test]
fn a_database_user_has_one_owner_and_no_password_in_a_log() {
    External.run_on_one_node(&["database_safety.py"]);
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
fn people_log_in_by_ldap_and_github_with_their_groups() {
    External.run_on_one_node(&["ldap_logins.py"]);
}

#[test]
fn sshd_accepts_certificates_until_they_are_revoked() {
    External.run(&["ssh.py"]);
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

#[test]
fn an_import_undoes_no_withdrawal_and_widens_no_right() {
    External.run(&["import_guards.py"]);
}

#[test]
fn people_do_their_daily_work_in_the_console() {
    External.run_journeys(&["--daily"]);
}

#[test]
fn imported_env_files_give_what_dotenv_libraries_do() {
    External.run_on_one_node(&["team_dotenv.py"]);
}

#[test]
fn each_format_of_env_reaches_its_real_reader() {
    External.run_on_one_node(&["env_formats.py"]);
}
