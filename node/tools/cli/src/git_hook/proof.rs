//! Tests a hook by running it as git does, with a scan that fails on purpose. The hook must reach that scan, and fail too.
//!
//! The hook's other steps may format files or deploy, so they are kept from running. The hook also gets a git
//! index of its own.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Output;

use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::{self, is_executable};

use super::lefthook::SCRIPT;
use super::site::{Manager, Site};
use crate::git;

/// The variable that names a file for the scan to create, as proof that it ran. A message would not do, since
/// a tool can hide it.
const PROBE: &str = "CONCLAVE_HOOK_PROBE";

/// If this scan was started by the test of a hook, creates the probe file and fails on purpose.
pub fn answer_probe() -> Result<(), Failure> {
    let Some(file) = std::env::var_os(PROBE) else { return Ok(()) };
    File::create_new(file).map_err(cannot_test)?;
    Err(Failure::refused(format!("This scan fails on purpose to test the hook, because {PROBE} is set")))
}

/// Tests the hook of `site`, and fails with a remedy unless the hook runs the scan and fails with it.
pub fn run(site: &Site<'_>) -> Result<(), Failure> {
    let scratch = tempfile::tempdir().map_err(cannot_test)?;
    let probe = scratch.path().join("probe");

    // lefthook runs the other steps even after a failure, so flags must select only the scan. The flags of lefthook 2
    // are tried first, then those of lefthook 1.
    let attempts: &[&[&str]] = match site.manager {
        // Git does not run a hook that is not executable.
        _ if !is_executable(&site.entry) => &[],
        Manager::Lefthook(_) => &[
            &["--no-auto-install", "--job", SCRIPT],
            &["--no-auto-install", "--jobs", SCRIPT, "--commands", SCRIPT],
        ],
        _ => &[&[]],
    };

    let mut problem = "does not run the scan";
    let mut printed = None;
    for arguments in attempts {
        let output = run_hook(site, scratch.path(), &probe, arguments).map_err(cannot_test)?;
        printed.get_or_insert([output.stdout, output.stderr].concat());
        match (probe.exists(), output.status.success()) {
            (true, false) => return Ok(()),
            (true, true) => problem = "passes though the scan fails",
            (false, _) => continue,
        }
        break;
    }

    let remedy = match site.manager {
        Manager::Husky => "Run 'npx husky' in this worktree, and check that HUSKY is not 0",
        Manager::PreCommit => "Run 'pre-commit install'",
        Manager::Lefthook(_) => {
            "Run 'lefthook install', and check that neither LEFTHOOK=0 nor 'skip' turns the hook off"
        }
        Manager::None => "Check the hook's first line, and that programs may run from its folder",
    };
    let message = format!(
        "The scan is in {}, but the test failed: {} {problem}.\n{remedy}. Then run this again.\n{}",
        site.repository.shown(&site.file),
        site.repository.shown(&site.entry),
        String::from_utf8_lossy(&printed.unwrap_or_default())
    );
    Err(Failure::local(message.trim_end()))
}

fn run_hook(site: &Site<'_>, scratch: &Path, probe: &Path, arguments: &[&str]) -> io::Result<Output> {
    let repository = site.repository;
    let index = scratch.join("index");
    // Give the hook an index in which nothing is staged, so that no tool stashes anything. Before the first commit,
    // `read-tree` fails and leaves the index empty.
    git::command(&repository.top).args(["read-tree", "HEAD"]).env("GIT_INDEX_FILE", &index).output()?;

    // The hook runs through a shell, which like git also runs a script without a shebang.
    let mut hook = platform::git_shell();
    hook.args(["-c", r#""$0" "$@""#]).arg(platform::git_path(&site.entry)).args(arguments);
    hook.current_dir(&repository.top).env("GIT_INDEX_FILE", &index).env(PROBE, probe);
    if matches!(site.manager, Manager::PreCommit) {
        // pre-commit goes on after a failure too, so it gets a working tree without its configuration.
        hook.current_dir(scratch).env("GIT_WORK_TREE", scratch).env("GIT_DIR", &repository.git_dir);
        hook.env("PRE_COMMIT_ALLOW_NO_CONFIG", "1");
    }
    hook.output()
}

fn cannot_test(error: impl std::fmt::Display) -> Failure {
    Failure::local(format!("cannot test the hook: {error}"))
}
