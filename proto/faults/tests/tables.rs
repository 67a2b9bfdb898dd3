//! Checks that each row of the tables has its call in the code, and that the documentation matches
//! the tables.

use std::fs;
use std::path::{Path, PathBuf};

use conclave_faults::BUGS;
use conclave_faults::failpoint::POINTS;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The server's sources, without their tests.
fn sources() -> String {
    let mut all = String::new();
    let mut folders = [
        "node/server/src",
        "node/outside/audit/src",
        "node/cluster",
        "node/outside/drivers/src",
        "node/rules",
        "storage/src",
    ]
    .map(|folder| root().join(folder))
    .to_vec();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                all.push_str(text.split("\n#[cfg(test)]").next().unwrap_or_default());
            }
        }
    }
    all
}

/// How often `call(Kind::Name)` occurs in the sources.
fn calls(sources: &str, call: &str, variant: &str) -> usize {
    sources.matches(&format!("{call}({variant})")).count()
}

/// Compares a document with its expected text. If they differ, writes the expected one to a file to copy.
#[track_caller]
fn assert_document(path: &str, wanted: &str) {
    if fs::read_to_string(root().join(path)).unwrap_or_default() != wanted {
        let right = Path::new(env!("CARGO_TARGET_TMPDIR")).join(Path::new(path).file_name().unwrap());
        fs::write(&right, wanted).unwrap();
        panic!("{path} does not match the table: replace it with {}", right.display());
    }
}

#[test]
fn every_bug_has_its_place_in_the_code() {
    let sources = sources();
    let missing = BUGS.iter().filter(|row| {
        calls(&sources, "planted::is", &format!("Bug::{:?}", row.bug)) == 0
            && !sources.contains(&format!("plant!({:?} =>", row.bug))
    });
    assert_eq!(missing.map(|row| row.name).collect::<Vec<_>>(), Vec::<&str>::new());
}

#[test]
fn the_document_of_the_planted_bugs_is_the_table() {
    let mut text = String::from(
        "# Planted bugs\n\nA test harness can be trusted only if it catches known bugs. A server that is \
         built with the Cargo feature `planted-bugs` and\nstarted with `CONCLAVE_PLANTED_BUG=<name>` has \
         exactly one of these bugs. Without the feature none of them is compiled in;\n`conclave \
         --version` shows whether a server has it. The column \"on\" says at which nodes the bug must be \
         active to have an effect.\n\n`make chaos-mutants` plants one bug after another, and runs the checks \
         that `chaos-tests/mutants/src/ways.rs` lists for it.\nEach check must pass without the bug. A test \
         catches the bug if it then fails. Chaos, a drill or the simulation catches it only if\na checker in \
         the column \"caught by\" reports a violation. Another checker's violation, an undecided case and a \
         run that breaks off\ndo not count.\n\n\
         The table is generated from `proto/faults/src/bugs.rs`; a test keeps the two equal.\n\n| \
         name | on | what it breaks | needs | caught by |\n|---|---|---|---|---|\n",
    );
    for row in BUGS {
        let checkers: Vec<&str> = row.caught_by.iter().map(|checker| checker.name()).collect();
        text.push_str(&format!(
            "| `{}` | {} | {} | {} | {} |\n",
            row.name,
            row.scope.name(),
            row.breaks,
            row.needs,
            if checkers.is_empty() { "only a test".to_owned() } else { checkers.join(", ") }
        ));
    }
    assert_document("chaos-tests/PLANTED.md", &text);
}

#[test]
fn every_fail_point_is_passed_at_one_place() {
    let sources = sources();
    let count = |row: &conclave_faults::failpoint::PointRow| {
        calls(&sources, "hit", &format!("Point::{:?}", row.point))
    };
    let wrong = POINTS.iter().filter(|row| count(row) != 1);
    assert_eq!(wrong.map(|row| row.name).collect::<Vec<_>>(), Vec::<&str>::new());
    assert_eq!(sources.matches("hit(Point::").count(), POINTS.len(), "a place names a point of the table");
}

#[test]
fn the_document_of_the_fail_points_is_the_table() {
    let mut text = String::from(
        "# Fail points\n\nA server that is built with the Cargo feature `fail-points` can be stopped \
         before and after each durable step. The variable\n`FAILPOINTS`, or the file that \
         `FAILPOINTS_FILE` names, says where and how: `log-synced=2*off->1*return(abort)` aborts the \
         process\nwhen it passes that point for the third time. `kill` instead of `abort` ends it by \
         SIGKILL. `stop` stops the whole process at that\npoint, so that its power can be cut, and \
         `sleep(ms)` delays only the thread that passes. The server reads the file continually, so it\n\
         need not be restarted. Without the feature no fail point is compiled in.\n\n`make chaos-crashes` \
         crashes nodes at each point while clients work, alternating between two ways. It then checks the \
         answers that\nclients got, the data that the nodes serve, and whether their states are equal:\n\n\
         - **abort**: the process ends at the point. Its writes survive, synced or not.\n- **power cut**: \
         the process stops at the point, its disk is shut down (the ext4 shutdown call on a loop device), \
         the process is killed,\n  and the disk is mounted again. Writes that were not synced are lost, \
         except that, depending on the seed, the file system's journal or\n  some files reach the disk \
         first. A cut counts only if a file that was synced before it survives and one that was not \
         synced is lost.\n  The column \"on disk\" says what a power cut leaves of the point's step.\n\n\
         The table is generated from `proto/faults/src/points.rs`; a test keeps the two equal and finds \
         each point in the code.\n\n| name | where | on disk | what a crash there proves |\n\
         |---|---|---|---|\n",
    );
    for row in POINTS {
        text.push_str(&format!("| `{}` | {} | {} | {} |\n", row.name, row.at, row.leaves.name(), row.proves));
    }
    assert_document("chaos-tests/FAILPOINTS.md", &text);
}
