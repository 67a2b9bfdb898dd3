//! No release contains planted bugs or fail points, which make a server unfit for use.

use crate::packages::metadata;
use crate::{assert_clean, files, read};

/// Cargo features that only tests may name.
const UNFIT: &[&str] = &["planted-bugs", "fail-points"];
/// The variable of the Makefile that has them.
const UNFIT_VARIABLE: &str = "TEST_FEATURES";
/// Cargo's arguments for the one program that has these features and is still fit to use, because it disables all faults.
const TRIAL_PROGRAM: &str = "--bin conclave-trial --test tidy";
/// The targets of the Makefile that only check. People use the programs of all others, or publish their figures.
const CHECKS: &[&str] = &[
    "quick",
    "test",
    "test-external",
    "test-slow",
    "test-all",
    "verify",
    "fix",
    "chaos-mutants",
    "chaos-crashes",
    "upgrade",
];

#[test]
fn no_crate_has_an_unfit_feature_by_default() {
    let metadata = metadata();
    let mut findings = Vec::new();
    let mut looked = 0;
    for node in &metadata.resolve.nodes {
        let Some(package) = metadata.members().find(|package| package.id == node.id) else { continue };
        looked += 1;
        let on = node.features.iter().filter(|feature| UNFIT.contains(&feature.as_str()));
        findings.extend(on.map(|feature| format!("{} has {feature} without being asked", package.name)));
    }
    assert!(looked > 5, "the workspace's crates are among those that are built");
    assert_clean(&findings);
}

#[test]
fn no_target_that_makes_something_to_use_asks_for_an_unfit_feature() {
    assert_clean(&makefile_findings(&read("Makefile".as_ref())));
    let mut findings = Vec::new();
    for path in files().iter().filter(|path| path.starts_with("deploy") || path.starts_with(".ci")) {
        findings.extend(
            unfit_in(&read(path)).into_iter().map(|finding| format!("{}: {finding}", path.display())),
        );
    }
    assert_clean(&findings);
}

fn makefile_findings(text: &str) -> Vec<String> {
    let mut findings = Vec::new();
    let mut target = "";
    for line in text.lines().filter(|line| !line.starts_with(&format!("{UNFIT_VARIABLE} :="))) {
        if !line.starts_with(['\t', '#', ' ']) {
            target = line.split(':').next().unwrap_or_default();
        }
        if line.contains(TRIAL_PROGRAM) && line.matches("--bin").count() == 1 {
            continue;
        }

        // Variables at the top belong to every target.
        if !CHECKS.contains(&target) || !line.starts_with('\t') {
            findings.extend(unfit_in(line).into_iter().map(|finding| format!("target {target}: {finding}")));
        } else if line.contains("--release") {
            findings.push(format!("target {target}: it would replace the program of `make build`"));
        }
    }
    findings
}

fn unfit_in(text: &str) -> Vec<String> {
    let words =
        UNFIT.iter().copied().chain([UNFIT_VARIABLE, "--all-features", "CONCLAVE_PLANTED_BUG", "FAILPOINTS"]);
    words.filter(|word| text.contains(word)).map(|word| format!("`{word}` makes the server unfit")).collect()
}

#[test]
fn an_unfit_target_is_found() {
    let good = "build: setup ## x\n\tcargo build --release\nchaos-mutants: ## y\n\tcargo build --features planted-bugs\n";
    assert_eq!(makefile_findings(good), Vec::<String>::new());
    for bad in [
        "build: setup\n\tcargo build --release --features planted-bugs\n",
        "bench: build\n\tcargo build --all-features\n",
        "package: optimised\n\tcargo build --features fail-points\n",
        "test: verify\n\tcargo test --release --features fail-points\n",
        "try:\n\tcargo build $(TEST_FEATURES)\n",
        "try:\n\tcargo build --bin conclave --bin conclave-trial --test tidy $(TEST_FEATURES)\n",
        "FLAGS := --features fail-points\n",
        "demo:\n\tCONCLAVE_PLANTED_BUG=x deploy/build/demo\n",
    ] {
        assert_eq!(makefile_findings(bad).len(), 1, "{bad}");
    }
}
