//! Parts of the benchmarks on tiny clusters: they must keep pace with the API.

use std::path::Path;
use std::process::Command;

fn table(arguments: &str) -> String {
    let bench = Path::new(env!("CARGO_BIN_EXE_conclave-bench"));
    let mut command = Command::new(bench);
    command.arg("--conclave").arg(bench.with_file_name("conclave"));
    command.arg("--venv").arg(Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("venv"));
    command.args(arguments.split_whitespace());
    let output = command.output().expect("the benchmark starts");
    let [table, progress] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "it needs `make setup` and the whole workspace built:\n{progress}");
    eprintln!("{progress}");
    table.into_owned()
}

#[test]
fn long_links_and_slow_disks_reach_the_servers() {
    let table = table(
        "--only=availability --share-cores --without-peer --fault-seconds=3 --faults=long-links,all-disks-slow \
         --round-trip-ms=30 --sync-ms=50",
    );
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
    let table = table(
        "--only=questions --share-cores --question-audit-mib=1 --question-secrets=50 --question-policies=7 \
         --question-tokens=30",
    );
    assert_eq!(table.matches("longest read meanwhile").count(), 6, "{table}");
    println!("{table}");
}

/// The part `million` checks the values at the new node.
#[test]
fn a_far_node_serves_and_joins_a_filled_cluster() {
    let table = table(
        "--only=far-node --only=million --share-cores --seconds=1 --connections=2 --far-ms=20 --secrets=1000 --kills=1",
    );
    assert_eq!(table.matches("| linearizable read |").count(), 4, "{table}");
    assert!(table.contains("sent over that link"), "{table}");
}
