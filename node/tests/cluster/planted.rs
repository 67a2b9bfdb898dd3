//! A server built with planted bugs reports that, and refuses an unknown bug. The trial program has no fault.

use std::process::Command;

use conclave_faults::failpoint;
use conclave_faults::planted::VARIABLE;

use crate::harness::{CONCLAVE, Cluster};

const TRIAL: &str = env!("CARGO_BIN_EXE_conclave-trial");

#[test]
fn a_server_names_its_build_and_refuses_a_bug_that_it_does_not_know() {
    let version = Command::new(CONCLAVE).arg("--version").output().expect("conclave runs");
    let version = String::from_utf8_lossy(&version.stdout).into_owned();
    assert!(version.contains("planted-bugs"), "{version}");

    let dir = tempfile::tempdir().expect("a temporary folder");
    let refused = Command::new(CONCLAVE)
        .args(["server", "--data-dir"])
        .arg(dir.path().join("data"))
        .env(VARIABLE, "no-such-bug")
        .output()
        .expect("conclave runs");
    let message = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(2), "{message}");
    assert!(message.contains("no-such-bug") && message.contains("ack-before-fsync"), "{message}");
    assert!(!dir.path().join("data").exists(), "it refuses before it touches anything");
}

#[tokio::test]
async fn the_trial_program_ignores_every_setting_of_faults() {
    let version = Command::new(TRIAL).arg("--version").output().expect("conclave runs");
    let version = String::from_utf8_lossy(&version.stdout).into_owned();
    assert!(version.trim_end().ends_with("+trial"), "{version}");

    // Each of these points would end the node at its first write.
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, "log-synced=return(abort)").expect("the file can be written");
    let faults = [
        (failpoint::SETTING, "log-synced=return(abort)"),
        (failpoint::FILE, file.path().to_str().expect("text")),
        (VARIABLE, "deletes-ignored"),
    ];
    let cluster = Cluster::start_by(TRIAL.as_ref(), 1, &faults);

    cluster.put(0, "app", "value").await.expect(200);
    cluster.call(0, "DELETE", "secret/metadata/app?purge=true", serde_json::Value::Null).await.expect(204);
    assert_eq!(cluster.get(0, "app").await, None);
    assert!(!cluster.log_of(0).contains("planted bug"), "{}", cluster.log_of(0));
}
