//! The Debian package: made, installed into a bare system, and a secret kept and read from there.
//! Needs root and Debian. Only `make test-all` runs it.

use std::path::Path;
use std::process::Command;

#[test]
fn the_package_keeps_a_secret_in_a_bare_debian() {
    let is_debian = std::fs::read_to_string("/etc/os-release").is_ok_and(|text| text.contains("\nID=debian"));
    if !rustix::process::geteuid().is_root() || !is_debian {
        println!("SKIPPED: it takes root, and Debian, to make a bare Debian");
        return;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(root.join("tests/package/first-secret"))
        .args([env!("CARGO_BIN_EXE_conclave").as_ref(), folder.path()])
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stdout);
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && told.ends_with("sk-123"), "{told}\n{log}");
}
