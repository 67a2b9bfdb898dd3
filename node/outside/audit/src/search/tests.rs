use std::fs;
use std::io::Write as _;
use std::path::Path;

use conclave_schema::Encode as _;
use conclave_system::audit::{AuditedRequest, AuditedResponse, Chain, MountPoint, Salt};
use serde_json::{Value, json};

use super::findings::Findings;
use super::paths::Paths;
use super::record::{Record, quick_path};
use super::*;

fn record(kind: &str, second: u32, id: &str, who: &str, path: &str) -> Value {
    json!({
        "time": format!("2020-12-24T08:00:{second:02}Z"), "type": kind, "auth": { "display_name": who },
        "request": {
            "id": id, "operation": "read", "path": path, "mount_point": "secret/", "mount_type": "kv", "remote_address": "10.0.0.1",
        },
    })
}

/// `record` with members set, which are named by JSON pointers.
fn with(mut record: Value, members: &[(&str, Value)]) -> Value {
    for (pointer, value) in members {
        *pointer.split('/').fold(&mut record, |object, name| &mut object[name]) = value.clone();
    }
    record
}

fn text(records: &[Value]) -> Vec<u8> {
    records.iter().flat_map(|record| format!("{record}\n").into_bytes()).collect()
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(plain).unwrap();
    packed.finish().unwrap()
}

fn search(files: &[&[u8]], request: &Value) -> Value {
    let folder = tempfile::tempdir().unwrap();
    let write = |(number, content): (usize, &&[u8])| {
        let path = folder.path().join(number.to_string());
        fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    };
    run(&files.iter().enumerate().map(write).collect::<Vec<_>>(), request).unwrap()
}

/// These members of each row.
fn rows(rows: &Value, names: &[&str]) -> Vec<String> {
    let row = |row: &Value| names.iter().map(|name| row[name].to_string()).collect::<Vec<_>>().join(" ");
    rows.as_array().unwrap().iter().map(|one| row(one).replace('"', "")).collect()
}

#[test]
fn pages_skip_no_request_of_the_same_instant_and_no_row_of_a_summary() {
    let file = text(
        &[("c", "cy"), ("a", "ann"), ("d", "ann"), ("b", "bob")]
            .map(|(id, who)| record("response", 1, id, who, "secret/data/x")),
    );
    let pages = |field: &str, names: &[&str]| {
        let mut all = Vec::new();
        let mut after = Value::Null;
        loop {
            let page =
                search(&[&file], &json!({ "limit": 1, "summary": field == "summary", "after": after }));
            all.extend(rows(&page[field], names));
            after = page["next"].clone();
            if after.is_null() {
                return all;
            }
        }
    };
    assert_eq!(pages("requests", &["request_id"]), ["d", "c", "b", "a"]);
    assert_eq!(pages("summary", &["who", "count"]), ["ann 2", "bob 1", "cy 1"]);
}

#[test]
fn pages_have_each_request_once_also_if_its_answer_is_on_a_newer_page() {
    let file = text(&[
        record("request", 1, "slow", "ann", "secret/data/x"),
        record("request", 2, "a", "ann", "secret/data/x"),
        record("response", 3, "a", "ann", "secret/data/x"),
        record("response", 4, "b", "ann", "secret/data/x"),
        record("response", 5, "slow", "ann", "secret/data/x"),
    ]);
    let newest = search(&[&file], &json!({ "by": " ann ", "paths": ["secret/x "], "limit": 2 }));
    assert_eq!(rows(&newest["requests"], &["request_id"]), ["b", "slow"]);
    let older = search(&[&file], &json!({ "limit": 2, "after": newest["next"] }));
    assert_eq!(
        (rows(&older["requests"], &["request_id"]), &older["next"]),
        (vec!["a".to_owned()], &Value::Null)
    );
}

#[test]
fn a_request_is_listed_once_with_its_result_in_order_of_time() {
    // The answer to "e" is in a newer file, after a rotation.
    let newer = text(&[record("response", 9, "e", "root", "secret/data/x")]);
    let mut one = text(&[
        record("request", 8, "e", "root", "secret/data/x"),
        record("request", 1, "a", "userpass-ann", "secret/data/x"),
        record("response", 2, "a", "userpass-ann", "secret/data/x"),
        record("request", 7, "c", "root", "secret/data/x"),
        json!({ "time": "2020-12-24T08:00:07Z", "type": "alert", "alert": {} }),
    ]);
    one.extend(b"torn {\n");
    let other = gzip(&text(&[
        record("request", 3, "b", "approle", "secret/metadata/x"),
        with(
            record("response", 4, "b", "approle", "secret/metadata/x"),
            &[("error", json!("permission denied"))],
        ),
        with(
            record("response", 5, "d", "approle", "secret/data/y"),
            &[("auth/metadata/role_name", json!("shop"))],
        ),
    ]));
    let answer = |request: Value| search(&[&newer, &other, &one], &request);
    let found = |request: Value| rows(&answer(request)["requests"], &["request_id", "result"]);
    assert_eq!(
        found(json!({ "paths": "secret/x" })),
        ["a done", "b permission denied", "c no answer", "e done"]
    );
    assert_eq!(found(json!({ "paths": "secret/data/x" })), ["a done", "c no answer", "e done"]);
    assert_eq!(found(json!({})).len(), 5);
    assert_eq!(found(json!({ "refused": true })), ["b permission denied"]);
    assert_eq!(found(json!({ "since": "2020-12-24T08:00:07Z" })), ["c no answer", "e done"]);
    assert_eq!(found(json!({ "operation": "write" })).len(), 0);
    assert_eq!(
        ["root", "ann", "shop", "nobody"].map(|name| found(json!({ "by": name })).len()),
        [2, 1, 1, 0]
    );
    assert_eq!(found(json!({ "limit": 1 })), ["e done"]);
    let (cut, all) = (answer(json!({ "limit": 4 })), answer(json!({ "limit": 5 })));
    assert_eq!(
        (&cut["truncated"], &all["truncated"], &all["invalid_lines"]),
        (&json!(true), &json!(false), &json!(1))
    );
}

#[test]
fn a_secret_is_meant_as_people_type_it() {
    for (pattern, path, is_match) in [
        ("secret/a", "secret/data/a", true),
        ("/secret/a", "secret/metadata/a", true),
        ("secret/a", "secret/data/ab", false),
        ("secret/a", "secret/data/a/b", false),
        ("secret/a/", "secret/data/a/b", true),
        ("secret/a*", "secret/data/ab", true),
        ("secret/data/a", "secret/data/a", true),
        ("secret/", "secret/metadata/", true),
        ("secret/a", "sys/trash/restore/secret/a", true),
        ("auth/userpass/login/ann", "auth/userpass/login/ann", true),
    ] {
        let found =
            search(&[&text(&[record("response", 1, "a", "root", path)])], &json!({ "paths": [pattern] }));
        assert_eq!(found["requests"] != json!([]), is_match, "{pattern} {path}");
        assert_eq!(
            Paths::from_patterns(&[pattern.to_owned()]).may_select(path),
            is_match,
            "{pattern} {path}"
        );
    }
}

#[test]
fn the_records_that_nodes_write_are_understood() {
    let salt = Salt::new(b"k");
    let written = |path| {
        let mount = MountPoint { path: "team/kv/", engine_type: "kv", ..MountPoint::default() };
        let request =
            AuditedRequest { operation: "read", path, mount: Some(mount), ..AuditedRequest::default() };
        let data = Some(&br#"{"data":{"version":9},"metadata":{"version":3}}"#[..]);
        let mut line = Vec::new();
        let response = AuditedResponse { status: 200, data, ..AuditedResponse::default() };
        request.write(Some(&salt)).response(1, Some(&salt), &[], &response, &mut line);
        line.push(b'\n');
        line
    };
    let (plain, escaped) = (written("team/kv/data/a"), written("team/kv/data/\"a"));
    assert_eq!((quick_path(&plain), quick_path(&escaped)), (Some("team/kv/data/a"), None));
    let found =
        search(&[&plain, &escaped], &json!({ "paths": ["team/kv/a"], "reads": true, "summary": true }));
    assert_eq!(rows(&found["summary"], &["path", "version", "count"]), ["team/kv/a 3 1"]);
    // Without versions, `data` is the name of a folder.
    assert_eq!(Record::parse(&plain).unwrap().subject(true).path, "team/kv/data/a");
}

#[test]
fn reads_are_what_got_or_copied_a_value() {
    let read =
        |second, path, more: &[(&str, Value)]| with(record("response", second, "", "root", path), more);
    let version = |number: u64| [("response/data/metadata/version", json!(number))];
    let copy = |second, path, flag: &str| {
        let more = [
            ("request/operation", json!("update")),
            (flag, json!(true)),
            ("request/mount_point", json!("sys/")),
        ];
        read(second, path, &more)
    };
    let log = text(&[
        read(1, "secret/data/f/a", &version(1)),
        read(2, "secret/data/f/a", &version(2)),
        read(3, "secret/data/f/a", &version(2)),
        read(4, "secret/data/f/a", &[("status", json!(404))]),
        read(5, "secret/data/f/a", &[("error", json!("permission denied"))]),
        read(6, "secret/metadata/f/a", &[]),
        read(7, "secret/config", &[]),
        copy(8, "sys/secrets/copy/secret/f", "request/data/recursive"),
        copy(9, "sys/secrets/move/secret/f/a", "request/data/dry_run"),
        copy(10, "sys/secrets/copy/secret/f", "request/data/other"),
    ]);
    let summary = |request: Value| {
        let request = with(request, &[("reads", json!(true)), ("summary", json!(true))]);
        rows(&search(&[&log], &request)["summary"], &["path", "version", "count"])
    };
    assert_eq!(
        summary(json!({})),
        ["secret/f null 1", "secret/f/ null 1", "secret/f/a 1 1", "secret/f/a 2 2"]
    );
    let leaked = json!({ "paths": ["secret/f/a"], "versions": { "secret/f/a": [2] } });
    assert_eq!(summary(leaked), ["secret/f/a null 1", "secret/f/a 2 2"]);
    assert_eq!(summary(json!({ "paths": ["secret/ff"] })).len(), 0);
}

#[test]
fn a_name_is_followed_to_children_and_orphans_but_not_by_a_name_that_somebody_chose() {
    let by = |id, (who, token, entity): (&str, &str, Value), path| {
        with(
            record("response", 1, id, who, path),
            &[("auth/client_token", json!(token)), ("auth/entity_id", entity)],
        )
    };
    let creates = |parent, child: &str| {
        with(by("", parent, "auth/token/create-orphan"), &[("response/auth/client_token", json!(child))])
    };
    // The uses come first: the order of the files does not matter.
    let log = text(&[
        by("child", ("token-ci", "t2", json!("e-bob")), "secret/data/a"),
        by("orphan", ("token", "t3", Value::Null), "secret/data/a"),
        by("orphan's", ("token", "t4", Value::Null), "secret/data/a"),
        by("ann", ("userpass-ann", "t5", json!("e-ann")), "secret/data/a"),
        by("ann's orphan", ("token", "t7", Value::Null), "secret/data/a"),
        by("", ("token-bob", "t6", json!("e-ann")), "sys/mounts"),
        creates(("token", "t3", Value::Null), "t4"),
        creates(("token-ci", "t2", json!("e-bob")), "t3"),
        creates(("userpass-ann", "t5", json!("e-ann")), "t7"),
        by("", ("userpass-bob", "t1", json!("e-bob")), "auth/userpass/login/bob"),
    ]);
    let found = search(&[&log], &json!({ "paths": "secret/a", "by": "bob" }));
    assert_eq!(rows(&found["requests"], &["request_id"]), ["child", "orphan", "orphan's"]);
    assert_eq!(found["entity_ids"], json!(["e-bob"]));
}

/// The files of a log with one read each, at the seconds 0, 1 and so on.
fn log_files(device: &str, count: u32) -> Vec<Vec<u8>> {
    let mut chain = Chain::begin("n1", device);
    let file = |second| {
        let mut lines = Vec::new();
        let record = record("response", second, "", "root", "secret/data/a").to_string();
        chain.link([[record.as_bytes()]], &mut lines);
        lines
    };
    (0..count).map(file).collect()
}

fn scanned(path: &Path, must_stop: &dyn Fn() -> bool) -> (Value, Coverage) {
    let query = Query { summary: true, limit: 10, ..Query::default() };
    let mut findings = Findings::new(&query, Default::default());
    let folder = Folder {
        dropped_ns: None,
        path: path.to_owned(),
        current: vec!["a.log".to_owned()],
        filtered: Vec::new(),
    };
    let coverage = folder.scan(None, must_stop, |log, line| findings.add(log, line));
    let found = findings.end();
    assert_eq!(found.invalid_lines, 0);
    (found.into_rows(&query, |_| None).to_json()["summary"][0]["count"].clone(), coverage)
}

#[test]
fn a_node_counts_each_request_once_and_names_what_it_lacks() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name, content: &[u8]| fs::write(folder.path().join(name), content).unwrap();
    let log = log_files("a", 4);
    write("a.log-20201224.gz", &gzip(&log[0]));
    write("a.log.2", &log[1]);
    write("a.log.1", &log[2]);
    write("a.log.1.gz", &gzip(&log[2]));
    write("a.log", &[&log[3][..], b"{\"being written"].concat());
    write("b.log", &log_files("b", 2).concat());
    write("a.head", b"{}");
    write("server.log", b"started\n");
    let (count, coverage) = scanned(folder.path(), &|| false);
    assert_eq!((count, &coverage.gaps), (json!(4), &Vec::new()));
    let shown = coverage.shown("n1").unwrap().to_json();
    assert_eq!((&shown["from"], &shown["files"]), (&json!("2020-12-24T08:00:00Z"), &json!(5)));

    let (count, coverage) = scanned(folder.path(), &|| true);
    assert!(count.is_null() && coverage.shown("n1").is_none() && coverage.gaps[0].contains("time ran out"));

    write("a.log.2", b"compressed in another way");
    std::os::unix::fs::symlink("b.log", folder.path().join("a.log.9")).unwrap();
    let gaps = scanned(folder.path(), &|| false).1.gaps.join("\n");
    for words in [
        "a.log.2 cannot be read",
        "a.log.9 cannot be read",
        "between 2020-12-24T08:00:00Z and 2020-12-24T08:00:02Z",
    ] {
        assert!(gaps.contains(words), "{gaps}");
    }
}
