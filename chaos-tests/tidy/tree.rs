//! The layout of the repository: the top-level folders, the one entry point, the index of the
//! pages, and duplicate versions.

use std::path::PathBuf;

use crate::packages::metadata;
use crate::{assert_clean, files, read, root};

/// The rooms and the few files beside them (design: "Rooms"). Anything else belongs into a room.
pub const TOP_LEVEL: &[&str] = &[
    ".cargo",
    ".ci",
    ".clippy.toml",
    ".config",
    ".deny.toml",
    ".github",
    ".gitignore",
    ".rustfmt.toml",
    "CHANGELOG.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "Makefile",
    "README.md",
    "chaos-tests",
    "deploy",
    "node",
    "proto",
    "storage",
];

/// Crates that are built in more than one version because two of our dependencies disagree.
/// Add one only if the latest releases of both disagree. When one is gone, this test says so.
const DOUBLE: &[&str] = &[
    "base64",
    "bit-vec",
    "block-buffer",
    "constant_time_eq",
    "cpufeatures",
    "crypto-common",
    "digest",
    "foldhash",
    "getrandom",
    "hashbrown",
    "itertools",
    "lock_api",
    "miniz_oxide",
    "parking_lot",
    "parking_lot_core",
    "prettyplease",
    "rand",
    "rand_core",
    "sha1",
    "sha2",
    "shlex",
    "syn",
    "unicode-width",
    "untrusted",
];

#[test]
fn the_top_level_stays_as_it_is() {
    let strangers = files().into_iter().filter(|path| !TOP_LEVEL.iter().any(|name| path.starts_with(name)));
    let findings =
        strangers.map(|path| format!("{}: move it into one of the top-level folders", path.display()));
    assert_clean(&findings.collect::<Vec<_>>());
    for name in TOP_LEVEL {
        assert!(root().join(name).exists(), "{name} is missing");
    }
}

#[test]
fn a_module_with_a_folder_is_its_mod_rs() {
    assert_clean(&modules_beside_folders(&files()));
}

fn modules_beside_folders(files: &[PathBuf]) -> Vec<String> {
    let sources: Vec<&PathBuf> =
        files.iter().filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect();
    let mut findings = Vec::new();
    for path in &sources {
        let folder = path.with_extension("");
        if sources.iter().any(|other| other.starts_with(&folder)) {
            findings.push(format!("{}: move it to {}/mod.rs", path.display(), folder.display()));
        }
    }
    findings
}

#[test]
fn a_module_beside_its_folder_is_found() {
    let count = |names: [&str; 2]| modules_beside_folders(&names.map(PathBuf::from)).len();
    assert_eq!(count(["src/a.rs", "src/a/b/mod.rs"]), 1);
    assert_eq!(count(["src/a/mod.rs", "src/a/b.rs"]), 0);
    assert_eq!(count(["src/a.rs", "src/ab/mod.rs"]), 0);
}

#[test]
fn only_known_crates_are_built_in_two_versions() {
    let versions = metadata().versions();
    let mut findings = Vec::new();
    for (name, versions) in versions.iter().filter(|(_, versions)| versions.len() > 1) {
        if !DOUBLE.contains(name) {
            let versions: Vec<&str> = versions.iter().copied().collect();
            findings
                .push(format!("{name} is built as {}: choose versions that agree", versions.join(" and ")));
        }
    }
    for name in DOUBLE.iter().filter(|name| versions.get(**name).is_none_or(|versions| versions.len() < 2)) {
        findings.push(format!("{name} is no longer double: take it off the list"));
    }
    assert_clean(&findings);
}

#[test]
fn ci_runs_the_one_door_and_nothing_else() {
    let script = read(".ci/run".as_ref());
    let commands: Vec<&str> = script
        .lines()
        .map(str::trim)
        .filter(|line| {
            !line.is_empty()
                && !line.starts_with('#')
                && !line.starts_with("set ")
                && !line.starts_with("cd ")
        })
        .collect();
    let build_folder = "export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-/var/cache/conclave-ci}";
    assert_eq!(commands, [build_folder, "exec make --keep-going test-setup verify docs test test-external"]);
}

#[test]
fn every_page_is_in_the_index_by_its_title() {
    let docs = root().join("node/docs");
    let index = std::fs::read_to_string(docs.join("README.md")).expect("the index");
    let is_page = |path: &&PathBuf| {
        path.extension().is_some_and(|extension| extension == "md") && !path.ends_with("README.md")
    };
    for path in files().iter().filter(|path| path.starts_with("node/docs")).filter(is_page) {
        let name = path.strip_prefix("node/docs").expect("a page is below it").display();
        let text = std::fs::read_to_string(root().join(path)).expect("a page");
        let title = text.lines().next().and_then(|line| line.strip_prefix("# ")).expect("a title");
        assert!(index.contains(&format!("- [{title}]({name})\n")), "node/docs/README.md lacks {name}");
    }
}
