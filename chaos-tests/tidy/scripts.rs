//! The scripts around the tests: what reaches a test, and what becomes of one that cannot run.

use std::path::Path;
use std::process::{Command, Output};

use crate::{assert_clean, files, read, root};

/// In halves, so that this file neither finds itself nor counts as a skip.
const SKIPPED: &str = concat!("SKIP", "PED: ");

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn cargo_has_started_this_test_with_a_home_of_its_own() {
    let home = std::env::var("HOME").expect("a home");
    assert!(home.contains("/conclave-home."), "{home}: the runner in .cargo/config.toml is not used");
}

#[test]
fn a_test_gets_none_of_the_developers_settings_and_a_program_all() {
    const STRAY: [&str; 7] =
        ["VAULT_ADDR", "BAO_TOKEN", "CONCLAVE_CACERT", "AWS_PROFILE", "https_proxy", "XDG_CACHE_HOME", "A"];
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join(".vault-token"), "theirs").unwrap();
    let seen = |folder: &str| {
        let program = home.path().join(folder).join("program");
        std::fs::create_dir(home.path().join(folder)).unwrap();
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut command = Command::new(root().join("deploy/isolate"));
        command.arg(program).args(["-c", "env; ls -A \"$HOME\"; exit 7"]).env("HOME", home.path());
        command.envs(STRAY.map(|name| (name, "theirs"))).env("RIGHTS_SEED", "3");
        let output = command.env("TEST_KEEP", "AA WANTED").env("WANTED", "two words").output().unwrap();
        assert_eq!(output.status.code(), Some(7), "{}", String::from_utf8_lossy(&output.stderr));
        printed(&output)
    };
    let test = seen("deps");
    assert!(!test.contains("theirs") && !test.contains(".vault-token"), "{test}");
    assert!(test.contains("RIGHTS_SEED=3\n") && test.contains("WANTED=two words\n"), "{test}");
    let program = seen("debug");
    assert!(program.matches("=theirs").count() == STRAY.len() && program.contains(".vault-token"));
}

#[test]
fn skips_are_named_in_the_last_lines_and_fail_in_ci() {
    let run = |said: &str, status: &str, ci: &str| {
        let mut command = Command::new(root().join("deploy/count-skips"));
        command.args(["sh", "-c", "printf %s \"$0\"; exit $1", said, status]).env("CI", ci);
        let output = command.output().unwrap();
        (output.status.code(), printed(&output))
    };
    let result = "test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured\n";
    let skipping = format!(
        "test a ... ok\nsuccesses:\n---- a stdout ----\nchatter\n{SKIPPED}no disk\nsuccesses:\n    a\n{result}\
         {SKIPPED}no root\n{result}"
    );
    let (status, said) = run(&skipping, "0", "");
    let end = format!("{SKIPPED}a: no disk\n{SKIPPED}no root\n4 passed, 0 failed, 2 skipped");
    assert!(status == Some(0) && said.contains(&end) && !said.contains("chatter"), "{said}");
    assert_eq!(run(&skipping, "0", "true").0, Some(1));
    assert_eq!(run(result, "0", "true").0, Some(0));
    let (status, said) = run("successes:\nfailures:\n---- b stdout ----\nwhy\n", "101", "");
    assert!(status == Some(101) && said.contains("why"), "{said}");
}

/// A skip in other words would not be counted.
#[test]
fn a_test_that_cannot_run_says_so_in_the_words_that_are_counted() {
    let is_source = |path: &Path| path.extension().is_some_and(|kind| kind == "rs" || kind == "py");
    let mut findings = Vec::new();
    for path in files().iter().filter(|path| is_source(path)) {
        let text = read(path);
        let lines = text.lines().filter(|line| is_uncounted_skip(line));
        findings.extend(lines.map(|line| format!("{}: begin with `{SKIPPED}`: {line}", path.display())));
    }
    assert_clean(&findings);
    assert!(is_uncounted_skip(concat!("print(\"skip", "ped: no browser\")")));
    assert!(!is_uncounted_skip(&format!("print(\"{SKIPPED}no browser\")")));
}

fn is_uncounted_skip(line: &str) -> bool {
    let says_it = line.contains("print") && line.to_uppercase().contains(SKIPPED);
    says_it && !line.contains(&format!("\"{SKIPPED}"))
}

#[test]
fn only_files_that_exist_are_exempt_from_the_lints() {
    let list = read("deploy/unlinted.txt".as_ref());
    let gone = list.lines().filter(|line| !line.starts_with('#') && !root().join(line).exists());
    assert_clean(&gone.map(|name| format!("{name}: take it off deploy/unlinted.txt")).collect::<Vec<_>>());
}
