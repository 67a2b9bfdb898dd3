//! The small bounds hold, and do not with a mistake in the design.

use std::process::Command;

use conclave_faults::planted;

const MODEL: &str = env!("CARGO_BIN_EXE_conclave-model");

#[test]
fn every_invariant_holds_within_the_small_bounds() {
    let output = Command::new(MODEL).output().unwrap();
    let report = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&report));
}

#[test]
fn each_mistake_breaks_its_invariant() {
    for (bug, bounds, invariant) in [
        ("promise-forgotten", "restart", "no lease outlasts"),
        ("vote-within-lease", "restart", "no lease outlasts"),
        ("longer-lease-untold", "drift", "no lease outlasts"),
        ("lease-without-vote", "two-voters", "no lease outlasts"),
        ("non-voter-leads", "two-voters", "a connected majority"),
        ("handover-without-deadline", "two-voters", "a connected majority"),
        ("longer-log-follows", "promotion", "no node truncates"),
        ("write-before-epoch-record", "power-cut", "no promotion with an acknowledged write"),
        ("withdrawal-while-acknowledging", "withdrawal", "no promotion with an acknowledged write"),
        ("repeated-promotion-truncates", "repeated", "no node truncates"),
        ("epochs-ordered-by-ballot", "rival-zones", "the later of two promotions"),
    ] {
        let output =
            Command::new(MODEL).args(["--only", bounds]).env(planted::VARIABLE, bug).output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(
            report.contains(&format!("VIOLATED: {invariant}")),
            "{bug} (built in, as by `make test`: {}): {report}",
            planted::BUILT_IN
        );
    }
}
