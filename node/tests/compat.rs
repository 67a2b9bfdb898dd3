//! Clients that were not written for Conclave (OpenBao's `bao`, Python's `hvac`) against three real nodes.
//!
//! The scripts are in `wire/`; each names a failed check on its last line. `make setup` installs
//! both clients, pinned in `wire/requirements.txt`; without them these tests fail, since a skipped
//! test proves nothing. What it cannot install on every machine is skipped there, and counted.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, Weak};

#[test]
fn bao_reads_and_writes_secrets_at_every_node() {
    run("bao_kv.py");
}

#[test]
fn bao_manages_mounts_and_shows_the_cluster() {
    run("bao_sys.py");
}

/// On a cluster of its own, like every script that compares lists, or that runs a ceremony of key
/// shares, of which a cluster has one at a time.
#[test]
fn bao_makes_root_tokens_replaces_keys_and_unwraps() {
    run_on(&DevCluster::start(), "bao_roots.py");
}

#[test]
fn everything_readable_in_a_running_openbao_is_imported() {
    run_on(&DevCluster::start(), "moving_in.py");
}

#[test]
fn what_people_do_each_day_takes_few_commands() {
    run_on(&DevCluster::start(), "everyday.py");
}

#[test]
fn bao_agent_writes_files_for_applications_as_documented() {
    run_on(&DevCluster::start(), "agent.py");
}

/// Where `make setup` cannot install Terraform, this says so and checks nothing.
#[test]
fn terraform_keeps_engines_policies_logins_and_identities() {
    if venv().join("terraform/wanted").exists() {
        run_on(&DevCluster::start(), "terraform.py");
    } else {
        println!("SKIPPED: `make setup` installs Terraform with micromamba, which is not on this machine");
    }
}

#[test]
fn hvac_reads_and_writes_secrets_at_every_node() {
    run("hvac_kv.py");
}

#[test]
fn bao_and_hvac_log_in_at_every_node() {
    run("logins.py");
}

#[test]
fn bao_and_hvac_go_through_policies_leases_wrapping_and_audit_at_every_node() {
    run_on(&DevCluster::start(), "rounds.py");
}

#[test]
fn bao_and_hvac_do_with_tokens_at_every_node_all_that_there_is_to_do() {
    run_on(&DevCluster::start(), "token_rounds.py");
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn backups_go_to_a_bucket_that_checks_signatures_and_come_back() {
    run_on(&DevCluster::start(), "backups.py");
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn bao_hvac_and_conclave_log_in_by_aws_iam_at_every_node() {
    run_on(&DevCluster::start(), "aws_logins.py");
}

#[test]
fn bao_and_hvac_log_in_by_signed_tokens_an_openid_provider_and_a_kubernetes_cluster_at_every_node() {
    run("vouched_logins.py");
}

#[test]
fn answers_are_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_answers.py");
}

#[test]
fn token_roles_batch_tokens_and_identity_are_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_identity.py");
}

#[test]
fn tokens_last_as_long_as_in_openbao_by_the_settings_of_their_mount() {
    run_on(&DevCluster::start(), "same_lifetimes.py");
}

#[test]
fn policies_passwords_and_rights_are_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_policies.py");
}

/// Random policies and requests. To run more of them by hand: `RIGHTS_SEED=7 RIGHTS_REQUESTS=20000`.
#[test]
fn access_decisions_are_those_of_openbao_but_for_the_listed_reasons() {
    run_on(&DevCluster::start(), "same_rights.py");
}

#[test]
fn logins_by_tokens_of_others_are_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_jwt.py");
}

#[test]
fn login_mfa_and_certificate_roles_are_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_mfa.py");
}

#[test]
fn bao_and_hvac_prove_a_second_factor_and_log_in_by_certificate() {
    run("proofs.py");
}

#[test]
fn leases_are_those_of_openbao_but_for_the_listed_differences_and_bao_works_with_them() {
    run_on(&DevCluster::start(), "same_leases.py");
}

#[test]
fn audit_logs_are_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_audit.py");
}

#[test]
fn transit_is_that_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_transit.py");
}

#[test]
fn bao_and_hvac_use_transit_at_every_node_and_keys_move_to_openbao_and_back() {
    run_on(&DevCluster::start(), "transit.py");
}

#[test]
fn totp_is_that_of_openbao() {
    run_on(&DevCluster::start(), "same_totp.py");
}

#[test]
fn identity_tokens_and_openid_providers_are_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_oidc.py");
}

#[test]
fn people_log_in_through_conclave_by_a_client_library_and_by_its_own_logins() {
    run_on(&DevCluster::start(), "openid_provider.py");
}

/// Where Chromium is no package of the system's, this says so and checks nothing.
#[test]
fn people_log_in_on_the_page_of_an_openid_provider_in_a_browser() {
    let is_there = |program| {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .any(|folder| folder.join(program).exists())
    };
    if is_there("chromium") && is_there("chromedriver") {
        run_on(&DevCluster::start(), "login_page.py");
    } else {
        println!("SKIPPED: chromium and chromedriver are not on this machine");
    }
}

#[test]
fn users_of_a_real_database_live_as_long_as_their_leases() {
    run_on(&DevCluster::start(), "database.py");
}

#[test]
fn database_users_are_those_of_openbao_but_for_the_listed_differences() {
    run("same_database.py");
}

#[test]
fn users_live_as_long_as_their_leases_in_all_kinds_of_databases() {
    run("database_kinds.py");
}

/// It kills a node.
#[test]
fn watchers_miss_nothing_and_see_nothing_that_they_may_not() {
    run_on(&DevCluster::start(), "watching.py");
}

#[test]
fn templates_are_rendered_as_by_the_agent_of_openbao() {
    run_on(&DevCluster::start(), "same_agent.py");
}

#[test]
fn the_agent_replaces_passwords_and_certificates_in_time() {
    run_on(&DevCluster::start(), "expiring.py");
}

/// It kills all nodes.
#[test]
fn any_client_reads_through_the_agent_also_without_any_node() {
    run_on(&DevCluster::start(), "proxying.py");
}

/// It kills all nodes.
#[test]
fn pods_of_a_real_kubernetes_get_secrets_also_without_any_node() {
    run_on(&DevCluster::start(), "in_kubernetes.py");
}

/// It kills all nodes.
#[test]
fn commands_run_with_secrets_as_variables_also_without_any_node() {
    run_on(&DevCluster::start(), "running.py");
}

/// The documentation's webhook is one of those that it calls. It kills the leader.
#[test]
fn secrets_are_rotated_through_webhooks_without_a_failed_request() {
    run_on(&DevCluster::start(), "rotation.py");
}

#[test]
fn users_of_a_real_broker_live_as_long_as_their_leases() {
    run_on(&DevCluster::start(), "rabbitmq.py");
}

#[test]
fn users_of_rabbitmq_are_those_of_openbao_but_for_the_listed_differences() {
    run("same_rabbitmq.py");
}

#[test]
fn mounts_of_logins_move_as_those_of_openbao_but_for_the_listed_differences() {
    run_on(&DevCluster::start(), "same_moves.py");
}

#[test]
fn the_agent_writes_files_and_runs_commands_as_that_of_vault() {
    run_on(&DevCluster::start(), "agent_files.py");
}

#[test]
fn the_agent_takes_what_the_injector_of_kubernetes_generates() {
    run_on(&DevCluster::start(), "agent_injected.py");
}

#[test]
fn the_agent_and_run_come_back_from_revocations_restores_and_outages() {
    run_on(&DevCluster::start(), "recovering.py");
}

#[test]
fn access_to_a_database_ends_with_its_lease_and_passwords_are_tried() {
    run_on(&DevCluster::start(), "database_access.py");
}

#[test]
fn an_import_keeps_what_policies_and_ids_mean_and_names_what_stays_behind() {
    run_on(&DevCluster::start(), "import_meanings.py");
}

#[test]
fn commands_that_change_nothing_say_so() {
    run_on(&DevCluster::start(), "mistakes.py");
}

#[test]
fn key_shares_and_root_tokens_are_encrypted_to_keys_of_gpg() {
    run_on(&DevCluster::start(), "pgp.py");
}

#[test]
fn a_restored_copy_changes_nothing_outside_until_it_is_activated() {
    run_on(&DevCluster::start(), "rehearsal.py");
}

#[track_caller]
fn run(script: &str) {
    run_on(&DevCluster::shared(), script);
}

#[track_caller]
fn run_on(cluster: &DevCluster, script: &str) {
    let venv = venv();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/wire").join(script);
    let output = Command::new(venv.join("bin/python"))
        .arg(&path)
        .env("CLUSTER_JSON", cluster.folder.path().join("cluster/cluster.json"))
        .env("BAO", venv.join("bin/bao"))
        .env("TERRAFORM", venv.join("terraform"))
        .env("CONCLAVE", env!("CARGO_BIN_EXE_conclave"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .expect("the virtual environment has a Python");
    assert!(
        output.status.success(),
        "{script}:\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    // `make test` counts them.
    for said in [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)) {
        said.lines().filter(|line| line.starts_with("SKIPPED: ")).for_each(|line| println!("{line}"));
    }
}

/// Where `make setup` installs the clients: beside the folder that cargo gives tests.
fn venv() -> PathBuf {
    let target =
        Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("cargo's folder lies in the target folder");
    let venv = target.join("venv");
    for program in ["python", "bao"] {
        let path = venv.join("bin").join(program);
        assert!(path.exists(), "{} is missing: run `make setup`", path.display());
    }
    venv
}

/// Three nodes of `conclave dev`, shared by the tests that run at the same time.
struct DevCluster {
    folder: tempfile::TempDir,
}

impl DevCluster {
    fn shared() -> Arc<Self> {
        static RUNNING: Mutex<Weak<DevCluster>> = Mutex::new(Weak::new());
        // A test that failed has poisoned nothing: the cluster is either there or not.
        let mut running = RUNNING.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(cluster) = running.upgrade() {
            return cluster;
        }
        let cluster = Arc::new(Self::start());
        *running = Arc::downgrade(&cluster);
        cluster
    }

    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let output = conclave()
            .args(["dev", "--nodes", "3", "--base-port", "0", "--detach", "--json", "--dir"])
            .arg(folder.path().join("cluster"))
            .output()
            .expect("the program runs");
        assert!(output.status.success(), "conclave dev: {}", String::from_utf8_lossy(&output.stderr));
        Self { folder }
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        let stopped = conclave().args(["dev", "--stop"]).arg(self.folder.path().join("cluster")).output();
        assert!(stopped.is_ok_and(|output| output.status.success()) || std::thread::panicking());
    }
}

fn conclave() -> Command {
    Command::new(env!("CARGO_BIN_EXE_conclave"))
}
