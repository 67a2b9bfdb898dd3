//! The client-only program, as a process. No test here needs a server.

use std::process::Command;

/// Runs the program, and returns its exit code and all of its output.
fn run(line: &str) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut program = Command::new(env!("CARGO_BIN_EXE_conclave-client"));
    let output = program.args(line.split(' ')).current_dir(&folder).output().unwrap();
    assert_eq!(folder.path().read_dir().unwrap().count(), 0, "{line} has left files");
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn the_commands_of_the_server_say_where_to_get_them() {
    assert!(run("version").1.ends_with("+client\n"));
    for line in [
        "server -dev",
        "-format=json server",
        "dev -dir=cluster",
        "operator recover -data-dir=data",
        "operator recover-root -data-dir=data",
        "operator snapshot verify backup.snap",
        "operator raft snapshot verify backup.snap",
        "audit verify audit.log",
        "audit query secret/a audit.log",
    ] {
        let (code, text) = run(line);
        assert!(
            code == Some(1) && text.contains("client-only") && text.contains("make build"),
            "{line}: {text}"
        );
    }
}

#[test]
fn it_formats_policies() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "path \"a\"{policy=\"read\"}").unwrap();
    assert_eq!(run(&format!("policy fmt {}", file.path().display())).0, Some(0));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "path \"a\" {\n  policy = \"read\"\n}\n");
}

#[test]
fn a_word_that_is_no_command_gets_a_pointer() {
    for (line, pointer) in [
        ("backup", "'conclave operator snapshot save'"),
        ("whoami", "'conclave token lookup'"),
        ("offboard ann", "'conclave identity offboard'"),
        ("get secret/a", "'conclave kv get'"),
        ("statsu", "'status'"),
    ] {
        let (code, text) = run(line);
        assert!(code == Some(1) && text.contains(pointer), "{line}: {text}");
    }
    assert!(!run("policy rm a").1.contains("kv delete"), "that would delete something else");
}
