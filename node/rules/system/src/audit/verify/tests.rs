use proptest::prelude::*;

use super::super::chain::Chain;
use super::*;

const LINES: u64 = 12;

fn log() -> Vec<Vec<u8>> {
    let mut chain = Chain::begin("n1", "file");
    (1..=LINES).map(|number| line(&mut chain, &record(number))).collect()
}

/// The same in pairs: lines 1 and 2 share a hash, 3 and 4, and so on.
fn log_of_pairs() -> Vec<Vec<u8>> {
    let mut chain = Chain::begin("n1", "file");
    let pairs = (1..=LINES).step_by(2).flat_map(|number| {
        let mut lines = Vec::new();
        chain.link([[record(number).as_slice(), record(number + 1).as_slice()]], &mut lines);
        lines.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect::<Vec<_>>()
    });
    pairs.collect()
}

fn record(number: u64) -> Vec<u8> {
    format!("{{\"type\":\"request\",\"n\":{number},\"chain\":{{\"a\":1}}}}").into_bytes()
}

fn line(chain: &mut Chain, record: &[u8]) -> Vec<u8> {
    let mut line = Vec::new();
    chain.link([[record]], &mut line);
    line
}

fn head_of(lines: &[Vec<u8>]) -> Head {
    let text = lines.concat();
    Head::of_lines(&text[chain::newest(&text).1..]).unwrap()
}

fn judge(bytes: &[u8], anchors: Vec<Head>) -> Verdict {
    let mut verifier = Verifier::new(1, anchors);
    for (index, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        let ended = line.ends_with(b"\n");
        let text = if ended { &line[..line.len() - 1] } else { line };
        verifier.line(LinePosition { file: 1, line: index as u64 + 1 }, text, ended);
    }
    verifier.end()
}

#[track_caller]
fn finds(lines: &[Vec<u8>], at_line: u64, words: &str) {
    finds_beside(head_of(&log()), lines, at_line, words);
}

#[track_caller]
fn finds_beside(noted: Head, lines: &[Vec<u8>], at_line: u64, words: &str) {
    let verdict = judge(&lines.concat(), vec![noted]);
    let found = verdict
        .findings
        .iter()
        .any(|finding| finding.place.line == at_line && finding.message.contains(words));
    assert!(found, "{:?}", verdict.findings);
}

#[test]
fn an_unchanged_log_is_whole() {
    let lines = log();
    let verdict = judge(&lines.concat(), vec![head_of(&lines), head_of(&lines[..4])]);
    assert_eq!(verdict.findings, []);
    assert_eq!((verdict.lines, verdict.first, verdict.anchors_met), (LINES, Some(1), 2));
    assert_eq!(verdict.head, Some(head_of(&lines)));
}

#[test]
fn each_kind_of_change_is_named_with_its_line() {
    let change = |change: &dyn Fn(&mut Vec<Vec<u8>>)| {
        let mut lines = log();
        change(&mut lines);
        lines
    };
    finds(&change(&|lines| lines[4][3] = b'X'), 5, "was changed");
    finds(&change(&|lines| drop(lines.remove(4))), 5, "1 line is missing");
    finds(&change(&|lines| lines.swap(4, 5)), 6, "was moved");
    finds(&change(&|lines| lines.insert(6, lines[2].clone())), 7, "was moved or inserted");
    finds(
        &change(&|lines| lines.insert(6, b"{\"type\":\"request\"}\n".to_vec())),
        7,
        "is not an audit record",
    );
    finds(&change(&|lines| lines.truncate(9)), 9, "its end is missing");
    finds(&change(&|lines| drop(lines.drain(..3))), 1, "3 lines are missing");
    finds(&change(&|lines| lines[11].truncate(40)), 12, "is cut off");
    finds(
        &change(&|lines| {
            let mut other = Chain::begin("n2", "file");
            lines.insert(3, line(&mut other, b"{\"a\":1}"));
        }),
        4,
        "another audit log",
    );
}

#[test]
fn a_change_of_lines_that_share_a_hash_is_named_with_the_first_of_them() {
    let whole = log_of_pairs();
    let noted = head_of(&whole);
    let verdict = judge(&whole.concat(), vec![noted.clone(), head_of(&whole[..4])]);
    assert_eq!(verdict.findings, []);
    assert_eq!((verdict.lines, verdict.first, verdict.anchors_met), (LINES, Some(1), 2));
    let finds = |at_line, words, change: &dyn Fn(&mut Vec<Vec<u8>>)| {
        let mut lines = whole.clone();
        change(&mut lines);
        finds_beside(noted.clone(), &lines, at_line, words);
    };
    for line in [4, 5] {
        finds(5, "one of the 2 lines from here on was changed", &|lines| lines[line][3] = b'X');
        finds(5, "deleted or inserted", &|lines| drop(lines.remove(line)));
    }
    finds(5, "2 lines are missing", &|lines| drop(lines.drain(4..6)));
    finds(5, "deleted or inserted", &|lines| lines.insert(5, lines[2].clone()));
    finds(5, "is not an audit record", &|lines| lines.insert(4, b"{\"type\":\"request\"}\n".to_vec()));
    finds(7, "was moved or inserted", &|lines| {
        let again = lines[2..4].to_vec();
        lines.splice(6..6, again);
    });
    finds(11, "ends before the hash", &|lines| lines.truncate(11));
    finds(10, "its end is missing", &|lines| lines.truncate(10));
    finds(5, "another audit log", &|lines| {
        let mut other = Vec::new();
        Chain::begin("n2", "file").link([[&b"{\"a\":1}"[..]; 2]], &mut other);
        lines.insert(4, other);
    });
}

/// Lines that were written together, and cut by a crash, were never acknowledged.
#[test]
fn the_newest_lines_are_those_that_have_a_hash() {
    let whole = log_of_pairs();
    let text = whole.concat();
    let (last, one_more) = (text.len() - whole[10..].concat().len(), whole[10].len());
    assert_eq!(chain::newest(&text), (text.len(), last));
    let before = last - whole[8..10].concat().len();
    for torn in [last + 1, last + one_more - 1, last + one_more, last + one_more + 1, text.len() - 1] {
        assert_eq!(chain::newest(&text[..torn]), (last, before), "{torn}");
    }
    for text in ["", "{\"type\":\"requ"] {
        assert_eq!(chain::newest(text.as_bytes()), (0, 0));
    }
    // Others' lines stay.
    let others = b"{\"type\":\"request\"}\n";
    assert_eq!(chain::newest(others), (others.len(), 0));
}

#[test]
fn a_hash_that_is_only_spelled_otherwise_is_a_change() {
    for line in 0..LINES as usize {
        let mut lines = log();
        let text = String::from_utf8(lines[line].clone()).unwrap();
        let (before, hash) = text.split_at(text.rfind("\"hash\":\"").unwrap() + 8);
        lines[line] = format!("{before}{}", hash.to_ascii_uppercase()).into_bytes();
        if lines[line] != text.as_bytes() {
            finds(&lines, line as u64 + 1, "was changed");
        }
    }
}

#[test]
fn only_what_was_changed_is_found() {
    for at in 0..LINES as usize {
        let mut lines = log();
        lines[at][9] ^= 1;
        let places: Vec<_> =
            judge(&lines.concat(), vec![head_of(&log())]).findings.iter().map(|f| f.place.line).collect();
        assert_eq!(places, [at as u64 + 1]);
    }
}

#[test]
fn a_rewritten_log_is_found_by_a_head_that_was_noted() {
    let mut chain = Chain::begin("n1", "file");
    let forged: Vec<_> =
        (1..=LINES).map(|n| line(&mut chain, format!("{{\"forged\":{n}}}").as_bytes())).collect();
    assert!(judge(&forged.concat(), Vec::new()).is_whole());
    finds(&forged, LINES, "rewritten");
    // Nor is it hidden among lines that share a hash.
    let mut together = Vec::new();
    let records: Vec<_> = (1..=LINES + 1).map(record).collect();
    Chain::begin("n1", "file").link([records.iter().map(Vec::as_slice)], &mut together);
    assert!(judge(&together, Vec::new()).is_whole());
    finds(&[together], LINES + 1, "rewritten");
}

/// The cluster notes the heads of all nodes and devices, whose audit logs may be equally long.
#[test]
fn heads_of_other_logs_change_nothing() {
    let lines = log();
    let head = head_of(&lines);
    let other = Head { hash: [7; HASH_BYTES], ..head.clone() };
    let others = [Head { node: "n0".into(), ..other.clone() }, Head { device: "syslog".into(), ..other }];
    for position in 0..=others.len() {
        let mut anchors = others.to_vec();
        anchors.insert(position, head.clone());
        assert_eq!(judge(&lines.concat(), anchors.clone()).findings, []);
        let cut = judge(&lines[..4].concat(), anchors);
        assert!(cut.findings[0].message.contains("its end is missing"), "{:?}", cut.findings);
    }
}

#[test]
fn one_change_among_lines_that_share_a_hash_is_told_once() {
    let whole = log_of_pairs();
    let anchors = vec![head_of(&whole[..8]), head_of(&whole)];
    for line in 0..whole.len() {
        let mut lines = whole.clone();
        lines[line][9] ^= 1;
        assert_eq!(judge(&lines.concat(), anchors.clone()).findings.len(), 1, "{line} was edited");
    }
    for line in (0..whole.len()).step_by(2) {
        let mut lines = whole.clone();
        lines.remove(line);
        assert_eq!(judge(&lines.concat(), anchors.clone()).findings.len(), 1, "{line} was removed");
    }
}

#[test]
fn a_log_may_begin_later_if_that_is_said() {
    let lines = log();
    let mut verifier = Verifier::new(5, Vec::new());
    for (index, line) in lines[4..].iter().enumerate() {
        verifier.line(LinePosition { file: 2, line: index as u64 + 1 }, line.trim_ascii_end(), true);
    }
    assert!(verifier.end().is_whole());
}

#[test]
fn a_chain_goes_on_where_it_stood() {
    let mut lines = log();
    let head = head_of(&lines);
    lines.push(line(&mut Chain::resume("n1", "file", Some(&head)), b"{\"a\":1}"));
    assert!(judge(&lines.concat(), Vec::new()).is_whole());
    assert_eq!(Chain::resume("n2", "file", Some(&head)).head().number, 0);
}

proptest! {
    #[test]
    fn any_single_change_is_found(
        pairs in any::<bool>(),
        at in 0usize..100_000,
        byte in any::<u8>(),
        kind in 0..5,
        to in 0..LINES as usize,
    ) {
        let whole = if pairs { log_of_pairs() } else { log() };
        let mut lines = whole.clone();
        let line = at % lines.len();
        match kind {
            0 => {
                let mut bytes = whole.concat();
                let at = at % bytes.len();
                prop_assume!(bytes[at] != byte);
                bytes[at] = byte;
                lines = vec![bytes];
            }
            1 => drop(lines.remove(line)),
            2 => {
                let copy = lines[line].clone();
                lines.insert(to, copy);
            }
            3 => {
                prop_assume!(line != to);
                lines.swap(line, to);
            }
            _ => {
                let mut bytes = whole.concat();
                bytes.truncate(at % bytes.len());
                lines = vec![bytes];
            }
        }
        prop_assert!(!judge(&lines.concat(), vec![head_of(&whole)]).is_whole());
    }
}
