//! The rules are pure: no clock, no randomness, no IO and no tasks.

use std::path::Path;

use crate::packages::metadata;
use crate::sources::{check, is_program};
use crate::{assert_clean, read, root, rules};

/// The folders of the pure rules. Each holds one crate or several, and a `.clippy.toml`.
const PURE: &[&str] = &["node/rules/"];

/// Libraries that the pure rules must not even be able to name: IO, tasks, the web, storage.
const IMPURE_LIBRARIES: &[&str] =
    &["axum", "tonic", "tokio", "hyper", "http", "reqwest", "rocksdb", "openraft", "futures", "tracing"];

/// The clock and the random source: arguments, never calls (I2).
const CLOCK_AND_CHANCE: &[&str] = &[
    "SystemTime",
    "Instant::now",
    "Timestamp::now",
    "Zoned::now",
    "rand::rng",
    "rand::random",
    "thread_rng",
    "OsRng",
    "SysRng",
    "getrandom",
    "new_v4",
    "now_v7",
];

pub fn is_pure(name: &str) -> bool {
    PURE.iter().any(|folder| name.starts_with(folder))
}

#[test]
fn pure_rules_and_apply_know_neither_clock_nor_chance() {
    let pure = |name: &str| {
        is_program(name)
            && (is_pure(name)
                || name.starts_with("storage/src/apply")
                || name.starts_with("node/cluster/consensus/"))
    };
    check(pure, |text| rules::banned_words(text, CLOCK_AND_CHANCE, "is an argument here, never a call (I2)"));
}

#[test]
fn the_pure_rules_know_no_web_and_no_tasks() {
    let words = ["axum::", "tonic::", "tokio::", "hyper::", "http::", "async fn", ".await"];
    check(
        |name| is_program(name) && is_pure(name),
        |text| rules::banned_words(text, &words, "the rules are one computation on their arguments"),
    );
}

/// A key from a free string may lie in an area that has no row, and restores would not merge its record.
#[test]
fn engines_make_keys_only_from_their_record_types() {
    check(
        |name| is_program(name) && name.starts_with("node/rules/engines/"),
        |text| rules::banned_words(text, &["EngineRecord"], "declare a row, and call `RecordType::key`"),
    );
}

#[test]
fn the_pure_rules_depend_on_no_library_that_does_io() {
    let mut findings = Vec::new();
    for folder in PURE {
        let is_inside = |manifest: &str| Path::new(manifest).starts_with(root().join(folder));
        let packages: Vec<_> =
            metadata().members().filter(|package| is_inside(&package.manifest_path)).collect();
        assert!(!packages.is_empty(), "{folder} holds no crate");
        for package in packages {
            let names = package.dependencies.iter().map(|dependency| dependency.name.as_str());
            let impure = names.filter(|name| IMPURE_LIBRARIES.contains(name));
            findings.extend(impure.map(|name| format!("{} is pure, and must not know {name}", package.name)));
        }
    }
    assert_clean(&findings);
}

/// Clippy reads the nearest file only. Without one of its own, a folder has the workspace's, which allows IO.
#[test]
fn clippy_bans_the_same_calls_in_all_pure_folders() {
    let bans = |folder: &str| read(&Path::new(folder).join(".clippy.toml"));
    let others = PURE.iter().filter(|folder| bans(folder) != bans(PURE[0]));
    let findings = others.map(|folder| format!("{folder}.clippy.toml: link it to {}.clippy.toml", PURE[0]));
    assert_clean(&findings.collect::<Vec<_>>());
}
