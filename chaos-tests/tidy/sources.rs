//! Runs the rules over every file of the project, each where it applies.

use std::path::Path;

use crate::purity::is_pure;
use crate::{assert_clean, files, read, rules};

const PRINTS: &[&str] = &["println!(", "eprintln!(", "print!(", "eprint!("];

/// Runs `rule` over the files that `holds` picks.
#[track_caller]
pub fn check(holds: fn(&str) -> bool, rule: impl Fn(&str) -> Vec<String>) {
    let mut findings = Vec::new();
    let mut checked = 0;
    for path in files() {
        let name = path.to_string_lossy();
        if !holds(&name) {
            continue;
        }
        checked += 1;
        findings.extend(rule(&read(&path)).into_iter().map(|finding| format!("{name}: {finding}")));
    }
    assert!(checked > 0, "the rule looked at no file: the tree has moved away from it");
    assert_clean(&findings);
}

fn is_rust(name: &str) -> bool {
    name.ends_with(".rs")
}

/// Sources of the program, without its tests: by these names they are compiled for tests only.
pub fn is_program(name: &str) -> bool {
    let tests = ["/tests.rs", "_tests.rs", "/testing.rs"].iter().any(|end| name.ends_with(end));
    is_rust(name)
        && name.contains("src/")
        && !tests
        && !name.contains("/tests/")
        && !name.contains("/testing/")
}

fn is_text(name: &str) -> bool {
    const KINDS: &[&str] = &["rs", "toml", "md", "proto", "py", "sh", "json", "txt", "yml", "yaml"];
    let extension = Path::new(name).extension().and_then(|extension| extension.to_str());
    extension.is_none_or(|extension| KINDS.contains(&extension))
}

#[test]
fn files_are_short_or_say_why_not() {
    check(is_rust, rules::length);
}

#[test]
fn functions_are_short() {
    check(is_rust, rules::function_lengths);
}

#[test]
fn every_source_file_opens_with_its_purpose() {
    // A `tests.rs` lies beside what it tests and needs no purpose of its own.
    check(|name| is_rust(name) && !name.ends_with("/tests.rs"), rules::opens_with_its_purpose);
}

#[test]
fn nothing_is_left_unfinished() {
    check(is_text, rules::unfinished);
}

#[test]
fn no_file_names_a_path_of_one_machine() {
    check(is_text, rules::machine_paths);
}

#[test]
fn no_secret_reaches_a_log_line_or_an_error_text() {
    // A fuzz target asserts that a token's `Debug` shows nothing.
    let assertion = r#"assert_eq!(format!("{token:?}"), "JoinToken");"#;
    check(is_program, |text| rules::secrets_in_text(&rules::program_part(text).replace(assertion, "")));
}

#[test]
fn the_program_does_not_unwrap() {
    check(is_program, rules::unwraps);
}

#[test]
fn no_secret_is_compared_sign_by_sign() {
    check(is_program, rules::comparisons_of_secrets);
}

#[test]
fn only_the_call_that_trims_the_heap_is_unsafe() {
    let is_checked = |name: &str| is_rust(name) && name != "node/server/src/command/heap.rs";
    check(is_checked, |text| {
        text.matches(concat!("unsafe", "_code")).map(|lint| format!("names {lint}")).collect()
    });
}

#[test]
fn relaxed_lints_carry_their_reason() {
    check(is_rust, rules::relaxed_lints);
}

#[test]
fn comments_and_documents_use_the_words_of_the_field() {
    let is_document = |name: &str| name.ends_with(".md") && !name.ends_with("RESULTS.md");
    check(is_rust, |text| rules::wording(text, true));
    check(is_document, |text| rules::wording(text, false));
}

#[test]
fn nothing_is_named_get() {
    check(is_rust, rules::getters);
}

#[test]
fn rocksdb_is_named_only_in_storage() {
    let elsewhere = |name: &str| is_program(name) && !name.starts_with("storage/");
    check(elsewhere, |text| rules::banned_words(text, &["rocksdb::"], "only storage knows RocksDB"));
}

#[test]
fn servers_log_and_do_not_print() {
    let server = |name: &str| {
        let rooms = [
            "node/server/src/",
            "node/outside/audit/src/",
            "node/cluster/certificates/src/",
            "node/cluster/raft/src/",
            "node/outside/drivers/src/",
            "node/outside/runtime/src/",
            "storage/src/",
            "proto/src/",
            "proto/client/src/",
        ];
        // The entry says why a node cannot start, before there is a log.
        let entry = matches!(name, "node/src/main.rs" | "node/server/src/command/mod.rs");
        is_program(name) && !entry && (is_pure(name) || rooms.iter().any(|room| name.starts_with(room)))
    };
    check(server, |text| {
        rules::banned_words(text, PRINTS, "use tracing: what is printed is lost and unfiltered")
    });
}
