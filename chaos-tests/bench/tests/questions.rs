//! The part `questions` on a tiny cluster. It checks the number of rows in each answer, so it must keep pace with the API.

use std::path::Path;
use std::process::Command;

#[test]
fn the_questions_are_asked_and_answered_rightly() {
    let bench = Path::new(env!("CARGO_BIN_EXE_conclave-bench"));
    let mut command = Command::new(bench);
    command.arg("--conclave").arg(bench.with_file_name("conclave"));
    command.arg("--venv").arg(Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("venv"));
    command.args(["--only=questions", "--share-cores", "--question-audit-mib=1"]);
    command.args(["--question-secrets=50", "--question-policies=7", "--question-tokens=30"]);
    let output = command.output().expect("the benchmark starts");
    let [table, progress] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "it needs `make setup` and the whole workspace built:\n{progress}");
    assert_eq!(table.matches("longest read meanwhile").count(), 6, "{table}");
    println!("{table}");
}
