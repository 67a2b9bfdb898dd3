//! The coverage that a run needs, and the reason it gives if something is missing.

use conclave_oracle::access::Use;
use conclave_oracle::history::Answer;

use super::*;
use crate::fault::Kind;

fn kill(began_us: u64) -> Event {
    Event::example(Kind::Kill, began_us, began_us + 10)
}

fn asked(at_us: u64, node: u32, access: Access, status: u16) -> Operation {
    let outcome = match status {
        200 => Outcome::Ok(Answer::default()),
        status => Outcome::Failed { status },
    };
    let client = u32::try_from(at_us).unwrap();
    Operation {
        client,
        node,
        invoked_us: at_us,
        returned_us: at_us + 10,
        action: Action::Access(access),
        outcome,
    }
}

fn revoked_and_tried(node: u32) -> Vec<Operation> {
    let token = || "t".to_owned();
    let create = Access::CreateToken {
        token: token(),
        parent: None,
        policy: "p".to_owned(),
        ttl_ms: 60_000,
        role: None,
    };
    vec![
        asked(0, 0, create, 200),
        asked(20, 1, Access::RevokeToken { token: token(), way: Way::Own }, 200),
        asked(60, node, Access::UseToken { token: token(), what: Use::Itself }, 403),
    ]
}

fn locked_out() -> Vec<Operation> {
    let login = |right| Access::Login { user: "locks-1-9000/u".to_owned(), right };
    vec![asked(100, 0, login(false), 400), asked(140, 1, login(true), 403)]
}

fn unwrapped() -> Vec<Operation> {
    let unwrap = || Access::Unwrap { name: "w".to_owned() };
    vec![asked(200, 0, unwrap(), 200), asked(205, 2, unwrap(), 400)]
}

fn leased(node: u32) -> Vec<Operation> {
    let create = |token: &str| Access::CreateToken {
        token: token.to_owned(),
        parent: None,
        policy: "p".to_owned(),
        ttl_ms: 60_000,
        role: Some("most-1-r".to_owned()),
    };
    vec![
        asked(300, 0, create("l"), 200),
        asked(320, 1, create("m"), 429),
        asked(340, 0, Access::RevokeLeases { role: "most-1-r".to_owned() }, 200),
        asked(360, node, Access::UseToken { token: "l".to_owned(), what: Use::Itself }, 403),
    ]
}

fn coded(node: u32) -> Vec<Operation> {
    let show = || Access::SecondFactor { person: "p".to_owned(), code: 7 };
    vec![asked(400, 0, show(), 200), asked(405, node, show(), 403)]
}

fn signed(node: u32) -> Vec<Operation> {
    let trust = |key| Access::Trust { mount: "m".to_owned(), key };
    let login = Access::SignedLogin { mount: "m".to_owned(), key: 1 };
    vec![asked(500, 0, trust(1), 200), asked(520, 0, trust(2), 200), asked(540, node, login, 400)]
}

/// Returns a history with every kind of coverage except the one numbered `place`, from 1. For 0, nothing is missing.
fn all_but(place: usize) -> Vec<Operation> {
    let node = |number| u32::from(number != place);
    let late = if place == 3 { unwrapped()[..1].to_vec() } else { unwrapped() };
    let guessed = if place == 2 { Vec::new() } else { locked_out() };
    // Node 1 revokes the token, so a use at node 1 does not count as a use at another node.
    let revoked = revoked_and_tried(if place == 1 { 1 } else { 2 });
    let leased = leased(if place == 1 { 0 } else { node(4) });
    [revoked, guessed, late, leased, coded(node(5)), signed(node(6))].concat()
}

#[test]
fn a_run_counts_that_tried_everything_while_nodes_ended() {
    let operations = all_but(0);
    let rights = Rights::of_run(&[kill(40), kill(120)], &[], &operations);
    assert_eq!((rights.tried_elsewhere, rights.tried_across_ends), (2, 1));
    assert_eq!((rights.locked_out, rights.locked_across_ends), (1, 1));
    assert_eq!((rights.unwrapped_at_once, rights.codes_at_once, rights.keys_tried), (1, 1, 1));
    assert_eq!((rights.leases_tried, rights.leases_full, rights.runs_counted), (1, 1, 1));
    assert!(rights.not_counted.is_empty());
}

#[test]
fn a_node_that_ended_at_a_fail_point_counts_like_one_that_was_killed() {
    let operations = [revoked_and_tried(2), locked_out(), unwrapped()].concat();
    let tried = |crashed_us: &[u64]| Rights::of_run(&[], crashed_us, &operations).tried_across_ends;
    assert_eq!((tried(&[40, 120]), tried(&[70]), tried(&[])), (1, 0, 0));
}

#[test]
fn a_run_that_lacks_something_says_what() {
    let lack = |events: &[Event], operations: &[Operation]| {
        let rights = Rights::of_run(events, &[], operations);
        assert_eq!(rights.runs_counted, 0);
        rights.not_counted.into_keys().next().unwrap()
    };
    let killed = [kill(40)];
    assert!(lack(&[kill(70)], &all_but(0)).contains("no node ended"));
    for (place, words) in [
        (1, "at another node"),
        (2, "locked out"),
        (3, "unwrapped"),
        (4, "lease was revoked"),
        (5, "code"),
        (6, "signing key"),
    ] {
        assert!(lack(&killed, &all_but(place)).contains(words), "{place}");
    }
}
