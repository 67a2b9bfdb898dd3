//! Checks that each row of the tables has its call in the code.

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
fn every_fail_point_is_passed_at_one_place() {
    let sources = sources();
    let count = |row: &conclave_faults::failpoint::PointRow| {
        calls(&sources, "hit", &format!("Point::{:?}", row.point))
    };
    let wrong = POINTS.iter().filter(|row| count(row) != 1);
    assert_eq!(wrong.map(|row| row.name).collect::<Vec<_>>(), Vec::<&str>::new());
    assert_eq!(sources.matches("hit(Point::").count(), POINTS.len(), "a place names a point of the table");
}
