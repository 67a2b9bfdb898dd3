//! A few seeds, each run as the program runs them: clean, the same twice, and with a violation if a
//! bug is planted.

use std::iter::once;
use std::process::Command;

use serde_json::Value;

/// Regressions of what longer runs found stand here by their number.
const REGRESSIONS: [u64; 13] = [28, 30, 37, 49, 74, 90, 98, 109, 135, 138, 189, 968, 996];
/// Simulated time with faults for each seed, in milliseconds; and for seeds with a planted bug.
const TROUBLE_MS: &str = "12000";
const BUG_TROUBLE_MS: &str = "8000";
/// Seeds in which each planted bug must show at least once.
const BUG_SEEDS: u64 = 30;
/// Seeds that have shown a rare event, which the searches below try first. If a change of the server makes
/// such a seed draw something else, its search only takes longer.
const SEED_WITH_OLDER_COPY: u64 = 22;
const SEED_WITH_UNSYNCED_VOTE: u64 = 23;

fn run(seed: u64, trouble_ms: &str, arguments: &[&str]) -> Value {
    let done = Command::new(env!("CARGO_BIN_EXE_conclave-sim"))
        .args(["one", &seed.to_string(), "--trouble-ms", trouble_ms])
        .args(arguments)
        .env("CONCLAVE_SIM_SEED", seed.to_string())
        .output()
        .unwrap();
    serde_json::from_slice(&done.stdout)
        .unwrap_or_else(|error| panic!("seed {seed}: {error}: {}", String::from_utf8_lossy(&done.stderr)))
}

#[test]
fn seeds_are_clean() {
    let mut reports = are_clean(REGRESSIONS);
    // Any change of the server changes what a seed draws, and some events are rare. Even seeds have churn.
    let mut further = once(SEED_WITH_OLDER_COPY).chain((2..=100).step_by(2));
    for name in ["commands", "changes_of_voters", "absences", "older_copies", "recoveries"] {
        while reports.iter().all(|report| report["churn"][name].as_u64().unwrap() == 0) {
            let seed = further.next().unwrap_or_else(|| panic!("no seed had {name}"));
            let report = run(seed, TROUBLE_MS, &[]);
            assert_eq!(report["violation"], Value::Null, "seed {seed}");
            reports.push(report);
        }
    }
}

/// Only `make test-all` runs it.
#[test]
fn more_seeds_are_clean_and_serve_their_clients() {
    are_clean(1..=10);
    serve_their_clients(7..=12);
}

fn are_clean(seeds: impl IntoIterator<Item = u64>) -> Vec<Value> {
    let mut reports = Vec::new();
    for seed in seeds {
        // The faults of this seed leave its cluster little time to serve.
        let report = run(seed, if seed == 135 { "24000" } else { TROUBLE_MS }, &[]);
        assert_eq!(report["violation"], Value::Null, "seed {seed}");
        assert!(report["ok"].as_u64().unwrap() > 30, "seed {seed} did hardly anything: {report}");
        assert!(report["checked"]["hashes"].as_u64().unwrap() > 10, "seed {seed} compared hardly any states");
        reports.push(report);
    }
    reports
}

#[test]
fn a_seed_gives_the_same_run_each_time() {
    let runs = || [1, 2].map(|seed| run(seed, TROUBLE_MS, &[]));
    let first = runs();
    assert_eq!(first, runs());
    assert_ne!(first[0]["trace"], first[1]["trace"]);
}

#[test]
fn first_starts_never_make_two_clusters() {
    let reports: Vec<_> = (1..=20).map(|seed| run(seed, TROUBLE_MS, &["--only-first-start"])).collect();
    let sum =
        |name: &str| reports.iter().map(|report| report["founding"][name].as_u64().unwrap()).sum::<u64>();
    assert!(reports.iter().all(|report| report["violation"].is_null()), "{reports:?}");
    assert!(sum("formed") >= 10 && sum("emptied_disks") >= 10, "hardly anything happened: {reports:?}");
}

#[test]
fn clients_are_served_during_lasting_faults() {
    serve_their_clients(1..=6);
}

/// If the follower that has lost its link wins the election, it must hand over, and clients wait too long.
#[test]
fn one_election_is_enough_when_a_link_is_cut_on_slow_disks() {
    // The last of these seeds has five nodes.
    for seed in [2, 4, 13] {
        let report = run(seed, TROUBLE_MS, &["--only-availability", "--cut-on-slow-disks"]);
        assert_eq!(report["violation"], Value::Null, "seed {seed}");
        assert_eq!(report["availability"]["lasting_faults"], 2, "seed {seed}");
    }
}

fn serve_their_clients(seeds: impl Iterator<Item = u64>) {
    let reports: Vec<_> = seeds.map(|seed| run(seed, TROUBLE_MS, &["--only-availability"])).collect();
    assert!(reports.iter().all(|report| report["violation"].is_null()), "{reports:?}");
    let served: u64 =
        reports.iter().map(|report| report["availability"]["served_in_time"].as_u64().unwrap()).sum();
    assert!(served > 500, "hardly anything was judged: {reports:?}");
}

#[track_caller]
fn drill(seed: u64, arguments: &[&str]) -> Value {
    let report = run(seed, TROUBLE_MS, &[&["--only-sites"], arguments].concat());
    assert_eq!(report["violation"], Value::Null, "seed {seed}");
    assert!(report["ok"].as_u64().unwrap() > 100, "seed {seed} did hardly anything: {report}");
    report
}

#[test]
fn each_of_two_sites_is_promoted_and_fences_the_other() {
    assert_eq!(drill(1, &["--drill=promotion"])["sites"]["the old site met the promoted one"], 2);
}

#[test]
fn restored_machines_become_one_cluster_that_serves_or_lists_every_write() {
    let mut missing = vec![
        "a cluster was recovered from its newest data",
        "writes that a restore had lost were listed",
        "an operator ordered a recovery",
    ];
    for seed in 1..=40 {
        let report = run(seed, TROUBLE_MS, &["--only-sites", "--drill=restores"]);
        assert_eq!(report["violation"], Value::Null, "seed {seed}");
        missing.retain(|event| report["sites"][event].is_null());
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed had {missing:?}");
}

#[test]
fn all_drills_of_sites_are_clean_and_repeatable() {
    let reports: Vec<_> = (6..13).map(|seed| drill(seed, &[])).collect();
    assert_eq!(reports[3], drill(9, &[]));
}

#[track_caller]
fn is_found(bug: &str, first_seed: u64) {
    let violated =
        |seed, arguments: &[&str]| run(seed, BUG_TROUBLE_MS, arguments)["violation"] != Value::Null;
    // A seed that is not clean anyway proves nothing. Without a bug, an even seed would be another run: churn.
    let others = (1..2 * BUG_SEEDS).step_by(2).filter(|seed| *seed != first_seed);
    let found =
        once(first_seed).chain(others).any(|seed| violated(seed, &["--bug", bug]) && !violated(seed, &[]));
    assert!(found, "{BUG_SEEDS} seeds did not notice {bug}");
}

#[test]
fn a_disk_that_lies_about_syncs_is_found() {
    is_found("lying-sync", 1);
}

#[test]
fn a_vote_that_is_not_synced_is_found() {
    is_found("unsynced-vote", SEED_WITH_UNSYNCED_VOTE);
}

#[test]
fn a_record_that_vanishes_is_found() {
    is_found("lost-record", 1);
}
