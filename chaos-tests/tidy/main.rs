//! The house rules, as tests: allowed dependencies, the contents of sources, and the layout of the
//! repository.
//!
//! Each rule is a function from text to findings and is itself tested with an example that it must
//! catch. A finding names the remedy. Nothing here tests the program's behaviour: every other test
//! does.

mod advisories;
mod budgets;
mod cycles;
mod edges;
mod faults;
mod links;
mod packages;
mod purity;
mod rules;
mod scripts;
mod setup;
mod sources;
mod tree;

use std::path::{Path, PathBuf};
use std::process::Command;

/// The workspace's root.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is chaos-tests/tidy")
}

/// Every file that Git tracks, as paths below the root, in order.
fn files() -> Vec<PathBuf> {
    if !root().join(".git").exists() {
        return files_on_disk();
    }
    // In a container the clone may be another user's, and a test's home has no settings that allow that.
    let arguments = ["-c", "safe.directory=*", "ls-files", "-z"];
    let listed = Command::new("git").args(arguments).current_dir(root()).output().expect("git runs");
    assert!(listed.status.success(), "git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    let names = String::from_utf8_lossy(&listed.stdout);
    names.split_terminator('\0').map(PathBuf::from).filter(|path| root().join(path).is_file()).collect()
}

/// For an unpacked archive of the sources.
fn files_on_disk() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![root().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("the project's folders can be read") {
            let path = entry.expect("the project's folders can be read").path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let is_generated =
                ["target", "__pycache__", "dev-cluster", "node_modules"].contains(&name.as_str());
            if is_generated || (folder == root() && !tree::TOP_LEVEL.contains(&name.as_str())) {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else {
                found.push(path.strip_prefix(root()).expect("found below the root").to_owned());
            }
        }
    }
    found.sort();
    found
}

fn read(path: &Path) -> String {
    let bytes =
        std::fs::read(root().join(path)).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Fails with every finding at once, so that one run shows the whole list.
#[track_caller]
fn assert_clean(findings: &[String]) {
    assert!(findings.is_empty(), "{} findings:\n  {}", findings.len(), findings.join("\n  "));
}
