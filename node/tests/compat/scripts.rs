//! Runs the scripts of `wire/` and the console's journeys, if what their suite needs is installed.

use std::path::Path;
use std::process::Command;

use crate::suite::{Suite, installed};

const CONCLAVE: &str = env!("CARGO_BIN_EXE_conclave");
const PYTHON: &str = "venv/bin/python";

/// For tests of answers. With the default heartbeats, a busy machine causes elections.
const SLOW_HEARTBEATS: &[(&str, &str)] = &[
    ("CONCLAVE_HEARTBEAT_MS", "400"),
    ("CONCLAVE_ELECTION_TIMEOUT_MIN_MS", "1500"),
    ("CONCLAVE_ELECTION_TIMEOUT_MAX_MS", "2000"),
];

impl Suite {
    /// Runs the scripts one after another on one new cluster. Words after a script's name are its arguments.
    #[track_caller]
    pub fn run(self, scripts: &[&str]) {
        self.run_on_cluster(&["--nodes=3"], SLOW_HEARTBEATS, scripts);
    }

    #[track_caller]
    pub fn run_on_one_node(self, scripts: &[&str]) {
        self.run_on_cluster(&["--nodes=1"], SLOW_HEARTBEATS, scripts);
    }

    /// For scripts that stop or add nodes: with the timeouts that users have.
    #[track_caller]
    pub fn run_with_faults(self, scripts: &[&str]) {
        self.run_on_cluster(&["--nodes=3"], &[], scripts);
    }

    #[track_caller]
    pub fn run_at_two_sites(self, script: &str) {
        self.run_on_cluster(&["--zones=a,b", "--non-voters=b"], &[], &[script]);
    }

    #[track_caller]
    fn run_on_cluster(self, flags: &[&str], environment: &[(&str, &str)], scripts: &[&str]) {
        if self.is_skipped() {
            return;
        }
        let cluster = DevCluster::start(flags, environment);
        let description = cluster.folder.path().join("cluster/cluster.json");
        for script in scripts {
            assert_passes(script, script_command(PYTHON, script).env("CLUSTER_JSON", &description));
        }
    }

    /// Runs a script that starts its own nodes, or needs none.
    #[track_caller]
    pub fn run_alone(self, script: &str) {
        self.run_alone_with(PYTHON, script);
    }

    /// `python` is relative to cargo's target folder.
    #[track_caller]
    pub fn run_alone_with(self, python: &str, script: &str) {
        if !self.is_skipped() {
            let status = script_command(python, script).status().expect("the setup has installed a Python");
            assert!(status.success(), "{script}");
        }
    }

    /// The web console that the program has in it, in real Chromium against three nodes. The journeys are in `console/journeys/`.
    #[track_caller]
    pub fn run_journeys(self, options: &[&str]) {
        if self.is_skipped() {
            return;
        }
        let folders = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&folders).any(|folder| folder.join("chromium").exists()) {
            println!("SKIPPED: chromium is not on this machine");
            return;
        }
        let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/build/console"));
        command.args(["journeys", CONCLAVE, "--valkey"]).arg(installed("databases/valkey/bin/valkey-server"));
        command.arg("--venv").arg(installed("venv"));
        assert_passes("the journeys", command.args(options));
    }
}

fn script_command(python: &str, script: &str) -> Command {
    let mut command = Command::new(installed(python));
    command
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/wire"))
        .args(script.split(' '))
        .env("BAO", installed("venv/bin/bao"))
        .env("TERRAFORM", installed("venv/terraform"))
        .env("CONCLAVE", CONCLAVE);
    command
}

#[track_caller]
fn assert_passes(name: &str, command: &mut Command) {
    let output = command.output().expect("the setup has installed the program");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{name}:\n{stdout}{stderr}");
    // `make test` counts the skips in it.
    println!("{stdout}{stderr}");
}

/// The nodes of `conclave dev`.
struct DevCluster {
    folder: tempfile::TempDir,
}

impl DevCluster {
    fn start(flags: &[&str], environment: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let output = Command::new(CONCLAVE)
            .args(["dev", "--base-port", "0", "--detach", "--json", "--dir"])
            .arg(folder.path().join("cluster"))
            .args(flags)
            .envs(environment.iter().copied())
            .output()
            .expect("the program runs");
        assert!(output.status.success(), "conclave dev: {}", String::from_utf8_lossy(&output.stderr));
        let cluster = Self { folder };

        // Without the locks, another test could take the ports of a node that a script has killed.
        let description: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cluster.json");
        for node in description["nodes"].as_array().expect("nodes") {
            for address in [&node["api_addr"], &node["cluster_addr"]] {
                conclave_ports::take_over(address.as_str().expect("an address")).expect("the port's lock");
            }
        }
        cluster
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        let stopped =
            Command::new(CONCLAVE).args(["dev", "--stop"]).arg(self.folder.path().join("cluster")).output();
        assert!(stopped.is_ok_and(|output| output.status.success()) || std::thread::panicking());
    }
}
