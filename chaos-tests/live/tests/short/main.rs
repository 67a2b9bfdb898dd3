//! A short seeded run against real servers: three nodes, several kinds of faults, everything judged.
//!
//! On a busy machine, faults may not happen as meant and requests may be refused for long; the answers must be right
//! nevertheless. Availability is judged as far as the machine was not starved. The run needs the same programs and
//! rights as `conclave-chaos`, and says so if they are missing. Afterwards the run's audit logs are
//! damaged in every way that an attacker might choose.

mod audit_log;

use std::path::{Path, PathBuf};
use std::process::Command;

/// Its schedule has each of [`FAULTS`] within the first forty seconds, if healing takes a second.
const SEED: &str = "216019";
const SECONDS: &str = "75";
/// Without those that test speed.
const FAULTS: &str =
    "kill,kill-all,pause,isolate,mute,seal,rotate,step-down,snapshot-save,churn,clock-off,clock-jump";
/// Healing takes longer on a machine that does ten other things.
const HEAL_SECONDS: &str = "300";

#[test]
fn short_run() {
    let chaos = Path::new(env!("CARGO_BIN_EXE_conclave-chaos"));
    // Of the same profile, in the folder that cargo builds all programs into.
    let conclave = chaos.with_file_name("conclave");
    if !conclave.is_file() {
        println!("SKIPPED: there is no server beside it: run the tests of the whole workspace");
        return;
    }
    let out = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("chaos-short");
    // The results of an earlier run must not be taken for this one's.
    drop(std::fs::remove_dir_all(&out));
    let mut command = Command::new(chaos);
    command.arg("--conclave").arg(&conclave).arg("--out").arg(&out).arg("--keep-history");
    command.args(["--nodes", "3", "--clients", "2", "--seed", SEED, "--seconds", SECONDS]);
    command.args(["--heal-seconds", HEAL_SECONDS]);
    command.args(["--faults", FAULTS]);
    let output = command.output().expect("the harness starts");
    let (said, told) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // If a run cannot even begin, this message is all that is printed.
    if let Some(reason) = told.lines().find_map(|line| line.strip_prefix("chaos: cannot run here: ")) {
        println!("SKIPPED: {reason}");
        return;
    }
    assert!(output.status.success(), "{told}\n{said}");
    let report = std::fs::read_to_string(out.join("report.json")).expect("a run leaves its report");
    let summary = checked(&report).unwrap_or_else(|reason| panic!("{reason}\n{told}\n{said}"));
    let ways = audit_log::damaged_in_all_ways(&conclave, &out)
        .unwrap_or_else(|error| panic!("audit logs: {error}\n{told}\n{said}"));
    println!("{summary}; audit logs damaged in {ways} ways");
}

/// Checks that the run did something: a good verdict on nothing is worth nothing.
fn checked(report: &str) -> Result<String, String> {
    let report: serde_json::Value = serde_json::from_str(report).map_err(|error| error.to_string())?;
    let counted: u64 = report["faults"]
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(_, counts)| counts["counted"].as_u64())
        .sum();
    let answered = report["operations"]["ok"].as_u64().unwrap_or(0);
    let verified = report["compared"]["trail_lines"].as_u64().unwrap_or(0);
    let tried = report["rights"]["uses"].as_u64().unwrap_or(0);
    let undeleted = report["compared"]["transfers"][1].as_u64().unwrap_or(0);
    let revoked = report["compared"]["revocations"].as_u64().unwrap_or(0);
    let masked = report["compared"]["guarded_uses"].as_u64().unwrap_or(0);
    let [judged, starved] =
        ["judged", "starved"].map(|count| report["availability"]["all"][count].as_u64().unwrap_or(0));
    let summary = format!(
        "{counted} faults, {answered} requests answered, tokens used {tried} times, {verified} lines of audit logs, \
         {undeleted} folders moved and restored from the trash, {revoked} revocations confirmed by OCSP, \
         a guarded key used {masked} times, \
         availability judged for {judged} requests, and not for {starved} on a starved machine"
    );
    if [counted, answered, verified, tried, undeleted, revoked, masked, judged + starved].contains(&0) {
        return Err(summary);
    }
    Ok(summary)
}
