//! The web console that the program has in it, in real Chromium against three nodes. The journeys are in `console/journeys/`.

use std::path::Path;
use std::process::Command;

#[test]
fn people_do_their_daily_work_in_the_console() {
    run(&["--daily"]);
}

/// `make test-all` runs it in place of the other.
#[test]
fn every_journey_works() {
    run(&[]);
}

fn run(options: &[&str]) {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&folders).any(|folder| folder.join("chromium").exists()) {
        println!("SKIPPED: chromium is not on this machine");
        return;
    }
    let valkey = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../databases/valkey/bin/valkey-server");
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/console"))
        .args(["journeys", env!("CARGO_BIN_EXE_conclave"), "--valkey"])
        .arg(valkey)
        .args(options)
        .output()
        .expect("the script runs");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
    // `make test` counts the skips in it.
    println!("{stdout}");
}
