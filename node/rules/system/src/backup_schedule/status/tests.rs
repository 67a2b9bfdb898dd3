//! Which node makes a backup, and when the next one is due.

use conclave_kernel::testing::START_MS;
use serde_json::json;

use super::*;
use crate::testing::engines::Harness;

const HOUR_MS: u64 = 3_600_000;
const NAME: &str = "hourly";

fn schedule() -> Schedule {
    let body = json!({ "interval": "1h", "storage_type": "local", "path_prefix": "/backups" });
    Schedule::parse(body.as_object().unwrap(), None).unwrap()
}

fn node(node_id: u64, leads: bool) -> Candidate<'static> {
    Candidate {
        node_id,
        name: ["", "n1", "n2", "n3"][usize::try_from(node_id).unwrap()],
        leads,
        starts: false,
    }
}

fn claim(harness: &mut Harness, candidate: Candidate<'_>) -> Option<Run> {
    let url = |at_ms| format!("file:///backups/{at_ms}");
    let (txn, run) = plan_claim(&mut harness.context(), NAME, &schedule(), candidate, url).unwrap()?;
    harness.view.apply(&txn).unwrap();
    run
}

fn end(harness: &mut Harness, run: &Run, outcome: &Outcome) -> bool {
    let planned = plan_end(&mut harness.context(), NAME, &schedule(), run.id, outcome).unwrap();
    planned.is_some_and(|txn| harness.view.apply(&txn).is_ok())
}

fn good() -> Outcome {
    Outcome::Good { bytes: 10, index: 7, files: Files::default(), rotation_error: String::new() }
}

fn status(harness: &mut Harness) -> Status {
    let context = harness.context();
    load(context.view, context.barrier, NAME).unwrap().0.unwrap()
}

#[test]
fn of_all_nodes_that_want_to_begin_one_does() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let plan = |harness: &mut Harness, candidate| {
        plan_claim(&mut harness.context(), NAME, &schedule(), candidate, |_| String::new()).unwrap()
    };
    // Two that both believe that they lead plan on the same state.
    let (first, run) = plan(&mut harness, node(1, true)).unwrap();
    let (second, _) = plan(&mut harness, node(2, true)).unwrap();
    assert!(harness.view.apply(&first).is_ok() && harness.view.apply(&second).is_err());
    let run = run.unwrap();
    assert!(plan(&mut harness, node(2, true)).is_none(), "it is being made");
    harness.now_ms += CLAIM_MS / 2;
    let renewal = plan_renewal(&mut harness.context(), NAME, run.id).unwrap().unwrap();
    harness.view.apply(&renewal).unwrap();
    harness.now_ms += CLAIM_MS * 3 / 4;
    assert!(plan(&mut harness, node(2, true)).is_none(), "the claim was renewed");
    // The first node is cut off: its claim ends, and another takes over. What the first one notes
    // then counts no more.
    harness.now_ms += CLAIM_MS;
    let taken = claim(&mut harness, node(2, true)).unwrap();
    assert_eq!(plan_renewal(&mut harness.context(), NAME, run.id).unwrap(), None);
    assert!(!end(&mut harness, &run, &good()) && end(&mut harness, &taken, &good()));
    let status = status(&mut harness);
    assert_eq!((status.last.unwrap().node.as_str(), status.failures, status.failure), ("n2", 1, None));
}

/// Such as one that stands in the configuration of a single node.
#[test]
fn a_schedule_that_the_leader_does_not_know_is_kept_by_another_node() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    assert_eq!(claim(&mut harness, node(2, false)), None);
    harness.now_ms += 2 * PRECEDENCE_MS;
    assert!(claim(&mut harness, node(2, false)).is_some());
}

#[test]
fn a_node_that_starts_again_does_not_wait_for_itself() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    claim(&mut harness, node(1, true)).unwrap();
    harness.now_ms += 1;
    assert_eq!(claim(&mut harness, node(2, true)), None);
    assert!(claim(&mut harness, node(1, false)).is_some());
}

#[test]
fn the_next_one_is_made_an_interval_later_by_the_same_node_or_else_by_another() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    assert_eq!(claim(&mut harness, node(2, false)), None, "the leader is first");
    let run = claim(&mut harness, node(1, true)).unwrap();
    harness.now_ms += 60_000;
    assert!(end(&mut harness, &run, &good()));
    assert_eq!(status(&mut harness).next_ms, START_MS + HOUR_MS);
    harness.now_ms = START_MS + HOUR_MS - 1;
    assert_eq!(claim(&mut harness, node(1, false)), None);
    harness.now_ms += 1;
    assert_eq!(claim(&mut harness, node(2, true)), None, "the leader has changed meanwhile");
    let status = status(&mut harness);
    let begins = |candidate| status.begins_ms(candidate, 3_600) - status.next_ms;
    assert_eq!([begins(node(1, false)), begins(node(2, true)), begins(node(3, false))], [0, 5_000, 10_000]);
    // With a short interval no node waits longer than that.
    assert!(status.begins_ms(node(3, false), 4) - status.next_ms <= 1_000);
}

#[test]
fn what_fails_is_told_and_tried_again_sooner_elsewhere_first() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let mut pauses = Vec::new();
    for number in 1..=12 {
        let run = claim(&mut harness, node(1, true)).unwrap();
        assert!(end(&mut harness, &run, &Outcome::Failed("the disk is full".to_owned())));
        let status = status(&mut harness);
        let failure = status.failure.clone().unwrap();
        assert_eq!(
            (failure.in_a_row, failure.since_ms, failure.error.as_str()),
            (number, START_MS, "the disk is full")
        );
        pauses.push(status.next_ms - harness.now_ms);
        assert!(status.begins_ms(node(2, false), 3_600) < status.begins_ms(node(1, true), 3_600));
        let started = Candidate { starts: true, ..node(1, true) };
        assert!(status.begins_ms(started, 3_600) <= harness.now_ms, "somebody may have mended it");
        harness.now_ms = status.begins_ms(node(1, true), 3_600);
    }
    assert_eq!(pauses[..3], [30_000, 60_000, 120_000]);
    assert!(pauses.is_sorted() && pauses[11] == HOUR_MS / 2, "always sooner than the next one: {pauses:?}");
    assert_eq!(
        status(&mut harness).age_ms(START_MS + 2 * HOUR_MS),
        2 * HOUR_MS,
        "there has been none since the schedule was made"
    );
    let run = claim(&mut harness, node(1, true)).unwrap();
    end(&mut harness, &run, &good());
    let status = status(&mut harness);
    assert_eq!((status.failure.as_ref(), status.failures), (None, 12));
    assert_eq!(status.age_ms(run.began_ms + 5 * HOUR_MS), 5 * HOUR_MS, "it grows when backups stop");
}

#[test]
fn no_backup_is_made_of_half_a_restore() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let mut mark = Txn::default();
    mark.put(plain_key(Kind::RestoreMarker), Vec::new());
    harness.view.apply(&mark).unwrap();
    assert_eq!(claim(&mut harness, node(1, true)), None);
}

#[test]
fn long_errors_are_cut_between_signs() {
    assert_eq!(truncate_error(&"é".repeat(ERROR_BYTES_MAX)).len(), ERROR_BYTES_MAX);
    assert_eq!(truncate_error(&format!("x{}", "é".repeat(ERROR_BYTES_MAX))).len(), ERROR_BYTES_MAX - 1);
}
