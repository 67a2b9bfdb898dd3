//! Parts of the benchmarks on tiny clusters: they must keep pace with the API.

use std::io::Write as _;
use std::path::Path;
use std::process::Command;

/// `None`: the test is skipped.
fn table(arguments: &str) -> Option<String> {
    let bench = Path::new(env!("CARGO_BIN_EXE_conclave-bench"));
    let venv = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("venv");
    if !bench.with_file_name("conclave").is_file() || !venv.join("bin/bao").exists() {
        // Cargo would hide what `eprintln!` prints in a test that passes.
        writeln!(
            std::io::stderr(),
            "SKIPPED: `make test` builds and installs the servers that this test needs"
        )
        .expect("standard error is open");
        return None;
    }
    let mut command = Command::new(bench);
    command.arg("--conclave").arg(bench.with_file_name("conclave"));
    command.arg("--venv").arg(venv);
    command.args(arguments.split_whitespace());
    let output = command.output().expect("the benchmark starts");
    let [table, progress] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{progress}");
    eprintln!("{progress}");
    Some(table.into_owned())
}

#[test]
fn long_links_and_slow_disks_reach_the_servers() {
    let Some(table) = table(
        "--only=availability --share-cores --without-peer --fault-seconds=3 --faults=long-links,all-disks-slow \
         --round-trip-ms=30 --sync-ms=50",
    ) else {
        return;
    };
    for fault in ["| round trips of 30 ms |", "| all syncs take 50 ms |"] {
        let without_write = table
            .lines()
            .find_map(|row| row.strip_prefix(fault)?.split('|').nth(5)?.trim().parse::<f64>().ok());
        assert!(without_write.is_some_and(|seconds| seconds >= 0.05), "{table}");
    }
}

/// The part checks the number of rows in each answer.
#[test]
fn the_questions_are_asked_and_answered_rightly() {
    let Some(table) = table(
        "--only=questions --share-cores --question-audit-mib=1 --question-secrets=50 --question-policies=7 \
         --question-tokens=30",
    ) else {
        return;
    };
    assert_eq!(table.matches("longest read meanwhile").count(), 6, "{table}");
    println!("{table}");
}

/// The part checks that each request and command succeeds, and that a restored project can be read.
#[test]
fn a_small_company_is_built_and_measured() {
    let Some(table) = table("--only=company --share-cores --projects=2 --previews=2") else { return };
    assert!(table.contains("| none of 2 |") && !table.contains("FAILED"), "{table}");
}

/// The part `million` checks the values at the new node.
#[test]
fn a_far_node_serves_and_joins_a_filled_cluster() {
    let Some(table) = table(
        "--only=far-node --only=million --share-cores --seconds=1 --connections=2 --far-ms=20 --secrets=1000 --kills=1",
    ) else {
        return;
    };
    assert_eq!(table.matches("| linearizable read |").count(), 4, "{table}");
    assert!(table.contains("sent over that link"), "{table}");
}
