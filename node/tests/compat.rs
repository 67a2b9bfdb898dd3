//! Clients that were not written for Conclave (OpenBao's `bao`, Python's `hvac`) against three real nodes.
//!
//! The scripts are in `wire/`; each names a failed check on its last line. `make setup` installs
//! both clients, pinned in `wire/requirements.txt`; without them these tests fail, since a skipped
//! test proves nothing. What it cannot install on every machine is skipped there, and counted.
//!
//! The scripts of one test share a cluster. A script has a test of its own if it kills nodes, compares
//! lists, changes settings of the whole cluster, or takes long.

#[path = "compat/extended.rs"]
mod extended;

use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_node::registry::{ENGINES, METHODS, RECORD_TYPES};

/// For tests of answers. With the default heartbeats, an idle cluster of a debug build takes a sixth of a core, and a busy machine
/// causes elections.
const SLOW_HEARTBEATS: &[(&str, &str)] = &[
    ("CONCLAVE_HEARTBEAT_MS", "400"),
    ("CONCLAVE_ELECTION_TIMEOUT_MIN_MS", "1500"),
    ("CONCLAVE_ELECTION_TIMEOUT_MAX_MS", "2000"),
];

#[test]
fn bao_and_hvac_keep_secrets_and_manage_mounts_at_every_node() {
    run(&["bao_kv.py", "bao_sys.py", "hvac_kv.py"]);
}

#[test]
fn the_sdks_of_google_and_azure_keep_secrets_at_a_follower_and_share_them_with_all_apis() {
    run(&["gcp_secrets.py", "azure_secrets.py", "four_apis.py"]);
}

#[test]
fn a_team_works_with_projects_invitations_and_approvals() {
    run(&["team_projects.py", "team_requests.py", "team_changes.py", "team_people.py"]);
}

#[test]
fn references_follow_their_targets() {
    run_on_one_node(&["team_refs.py"]);
}

/// The KMS is the transit engine of a real OpenBao, and of another cluster.
#[test]
fn seals_in_a_kms_unseal_and_are_changed_while_it_fails() {
    run(&["seals.py"]);
}

#[test]
fn nodes_with_one_configuration_form_a_cluster_that_grows_shrinks_and_heals() {
    run(&["forming.py grows_and_heals is_marked names_mistakes"]);
}

#[test]
fn nodes_take_their_addresses_from_the_list_and_wait_for_the_cluster_ports() {
    run_alone("own_addresses.py");
}

#[test]
fn every_way_of_joining_works_after_a_restore_elsewhere() {
    run_alone("joining_restored.py 3 4");
}

#[test]
fn a_misspelled_first_request_can_be_corrected() {
    run_alone("owners.py misspelled");
}

#[test]
fn taking_away_the_last_administrator_is_warned_of() {
    run_alone("owners.py warned");
}

#[test]
fn a_nodes_data_and_seal_give_a_root_token_and_less_does_not() {
    run_alone("owners.py recovered");
}

#[test]
fn the_end_of_a_transit_seals_token_is_warned_of() {
    run_alone("seal_tokens.py");
}

#[test]
fn snapshots_of_openbao_bring_everything_and_then_the_difference() {
    run_on_one_node(&["moving_stores.py openbao"]);
}

#[test]
fn secrets_and_policies_are_exported_to_openbao_and_to_files() {
    run_on_one_node(&["exporting.py openbao"]);
}

#[test]
fn boto3_rotates_secrets_by_functions_webhooks_and_databases_and_replicates_them() {
    run(&["aws_rotation.py", "aws_replication.py"]);
}

#[test]
fn the_server_starts_as_vault_does_from_its_files_and_in_development_mode() {
    run_alone("in_vaults_place.py");
}

#[test]
fn what_people_do_each_day_takes_few_commands() {
    run(&["everyday.py"]);
}

#[test]
fn bao_agent_writes_files_for_applications_as_documented() {
    run(&["agent.py"]);
}

#[test]
fn workloads_log_in_with_identities_of_google_and_azure() {
    run(&["platform_logins.py"]);
}

#[test]
fn people_log_in_by_ldap_github_and_the_device_flow_with_their_groups() {
    run_on_one_node(&["ldap_logins.py", "oidc_providers.py"]);
}

#[test]
fn seals_in_an_hsm_and_in_clouds_need_the_right_key_and_requests_use_the_proxy() {
    run(&["cloud_seals.py", "egress.py"]);
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn backups_go_to_a_bucket_that_checks_signatures_and_come_back() {
    run(&["backups.py"]);
}

/// Against moto, which creates AWS keys and checks signatures.
#[test]
fn bao_hvac_and_conclave_log_in_by_aws_iam_at_every_node() {
    run(&["aws_logins.py"]);
}

#[test]
fn boto3_and_vaults_api_share_the_values_versions_labels_and_deletions_of_secrets() {
    run(&["aws_secrets.py"]);
}

#[test]
fn policies_in_iams_language_allow_and_deny_at_every_api_and_route() {
    run(&["iam_policies.py"]);
}

#[test]
fn only_right_signatures_of_valid_access_keys_and_sessions_are_served() {
    run(&["aws_callers.py"]);
}

#[test]
fn answers_are_those_of_openbao_but_for_the_listed_differences() {
    run(&["same_answers.py"]);
}

/// Random policies and requests. To run more of them by hand: `RIGHTS_SEED=7 RIGHTS_REQUESTS=20000`.
#[test]
fn access_decisions_are_those_of_openbao_but_for_the_listed_reasons() {
    run(&["same_rights.py"]);
}

#[test]
fn openssl_pkilint_and_sshd_accept_certificates_until_they_are_revoked() {
    run(&["pki.py p256", "ssh.py"]);
}

#[test]
fn acme_proves_names_by_each_challenge_and_refuses_local_addresses_floods_and_bad_input() {
    run_alone("acme_server.py");
}

#[test]
fn people_log_in_through_conclave_by_a_client_library_and_by_its_own_logins() {
    run(&["openid_provider.py"]);
}

/// It kills a node.
#[test]
fn watchers_miss_nothing_and_see_nothing_that_they_may_not() {
    run_with_faults(&["watching.py"]);
}

#[test]
fn the_agent_replaces_passwords_and_certificates_in_time() {
    run(&["expiring.py"]);
}

/// It kills all nodes.
#[test]
fn any_client_reads_through_the_agent_also_without_any_node() {
    run_with_faults(&["proxying.py"]);
}

/// It kills all nodes.
#[test]
fn commands_run_with_secrets_as_variables_also_without_any_node() {
    run_with_faults(&["running.py"]);
}

/// It kills the leader.
#[test]
fn a_clone_runs_with_its_project_file_and_keeps_secrets_out_of_git() {
    run_with_faults(&["team_dev.py"]);
}

#[test]
fn the_agent_writes_files_and_runs_commands_as_that_of_vault() {
    run(&["agent_files.py"]);
}

#[test]
fn the_agent_takes_what_the_injector_of_kubernetes_generates() {
    run(&["agent_injected.py"]);
}

#[test]
fn the_agent_and_run_come_back_from_revocations_restores_and_outages() {
    run_with_faults(&["recovering.py"]);
}

#[test]
fn a_leader_without_a_majority_drops_no_database_user() {
    run_with_faults(&["unconfirmed_leader.py"]);
}

#[test]
fn database_users_go_with_a_token_that_ends_early() {
    run(&["token_ends.py"]);
}

#[test]
fn access_to_a_database_ends_with_its_lease_and_passwords_are_tried() {
    run(&["database_access.py postgresql mariadb redis"]);
}

#[test]
fn commands_that_change_nothing_say_so() {
    run(&["mistakes.py"]);
}

#[test]
fn the_first_key_shares_and_root_token_are_encrypted_to_keys_of_gpg() {
    run_on_one_node(&["pgp.py init"]);
}

#[test]
fn a_restored_copy_changes_nothing_outside_until_it_is_activated() {
    run(&["rehearsal.py"]);
}

#[test]
fn the_image_the_chart_and_the_compose_file_are_well_formed() {
    run_alone("containers.py");
}

/// It stops a node.
#[test]
fn operators_look_into_a_cluster_with_bao_as_with_conclave() {
    run_with_faults(&["operator_commands.py"]);
}

/// It adds a node.
#[test]
fn clients_nodes_and_other_servers_agree_on_a_post_quantum_key_exchange() {
    run_with_faults(&["key_exchange.py"]);
}

#[test]
fn nodes_keep_the_labels_of_their_pods_current() {
    run(&["pod_labels.py"]);
}

#[test]
fn each_kind_of_certificate_is_accepted_or_refused_by_commands_logins_and_databases() {
    run_alone("trust.py CONCLAVE command oidc postgresql");
}

/// The script fails for a type that has no row in its table.
#[test]
fn every_type_of_credential_ends_or_is_named_and_stays_ended() {
    let types = conclave_core::credentials::types(ENGINES, METHODS);
    let names: Vec<&str> = types.iter().map(|kind| kind.name).collect();
    run_on_one_node(&[&format!("credential_table.py {}", names.join(" "))]);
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
    run_on_one_node(&[&script]);
}

#[test]
fn a_leaked_credential_is_followed_and_ended() {
    run(&["leaked.py"]);
}

#[test]
fn values_keep_their_bytes_and_form_through_all_apis_and_commands() {
    run_on_one_node(&["one_store.py", "store_model.py"]);
}

#[test]
fn nginx_and_the_certificate_login_follow_revocations() {
    run(&["pki_verifiers.py revocations"]);
}

#[test]
fn the_references_of_the_manual_are_what_the_program_says() {
    run(&["../manual/reference.py"]);
}

/// The script starts a new cluster for each page.
#[test]
fn the_commands_of_the_tutorial_and_the_guides_work_as_shown() {
    let venv = venv();
    let output = Command::new(venv.join("bin/python"))
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/manual/guides.py"))
        .env("BAO", venv.join("bin/bao"))
        .env("CONCLAVE", env!("CARGO_BIN_EXE_conclave"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .expect("the virtual environment has a Python");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
}

/// Runs the scripts one after another on one new cluster. Words after a script's name are its arguments.
#[track_caller]
fn run(scripts: &[&str]) {
    run_all(&DevCluster::start(3, SLOW_HEARTBEATS), scripts);
}

#[track_caller]
fn run_on_one_node(scripts: &[&str]) {
    run_all(&DevCluster::start(1, SLOW_HEARTBEATS), scripts);
}

/// For scripts that stop or add nodes: with the timeouts that users have.
#[track_caller]
fn run_with_faults(scripts: &[&str]) {
    run_all(&DevCluster::start(3, &[]), scripts);
}

#[track_caller]
fn run_all(cluster: &DevCluster, scripts: &[&str]) {
    for script in scripts {
        run_on(cluster, script);
    }
}

#[track_caller]
fn run_on(cluster: &DevCluster, script: &str) {
    let venv = venv();
    let mut words = script.split(' ');
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/wire").join(words.next().expect("a name"));
    let output = Command::new(venv.join("bin/python"))
        .arg(&path)
        .args(words)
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

/// Runs a script that needs no cluster, and passes on what it says: its skips, and the times that it has taken.
#[track_caller]
fn run_alone(script: &str) {
    run_alone_with("bin/python", script);
}

/// `python` is relative to the usual virtual environment.
#[track_caller]
fn run_alone_with(python: &str, script: &str) {
    let venv = venv();
    let status = Command::new(venv.join(python))
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/wire"))
        .args(script.split(' '))
        .env("BAO", venv.join("bin/bao"))
        .env("CONCLAVE", env!("CARGO_BIN_EXE_conclave"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .status()
        .expect("the virtual environment has a Python");
    assert!(status.success(), "{script}");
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

/// The nodes of `conclave dev`.
struct DevCluster {
    folder: tempfile::TempDir,
}

impl DevCluster {
    fn start(nodes: u8, environment: &[(&str, &str)]) -> Self {
        Self::start_with(&["--nodes", &nodes.to_string()], environment)
    }

    fn start_with(flags: &[&str], environment: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let output = conclave()
            .args(["dev", "--base-port", "0", "--detach", "--json", "--dir"])
            .arg(folder.path().join("cluster"))
            .args(flags)
            .envs(environment.iter().copied())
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
