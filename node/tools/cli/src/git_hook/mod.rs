//! Makes git run `conclave scan` before each commit and push, beside any other hooks, and detects when git stops running it.
//!
//! Each hook gets a few lines of shell ([`script`]). The tool that manages the hooks decides only which file has them ([`site`]).

mod lefthook;
mod proof;
mod script;
mod site;

use std::fs;
use std::path::{Path, PathBuf};

use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;
use conclave_toolkit::project_file;

pub use self::proof::answer_probe;
use self::site::Site;
use crate::git;
use crate::terminal::printable;

/// The key in the clone's git configuration that stores the command that installed the hooks.
const INSTALLED_BY: &str = "conclave.hook";
/// The key in the clone's git configuration that stores this program's path. Graphical clients of git have a
/// short PATH, and the path cannot be in the hook's file, which may be committed.
const PROGRAM: &str = "conclave.program";
const INSTALL: &str = "conclave scan -install-hook";

#[derive(Clone, Copy, PartialEq)]
enum Hook {
    Commit,
    /// Pushes are scanned too, because git runs no `pre-commit` hook for messages, rebases and cherry-picks.
    Push,
}

impl Hook {
    const ALL: [Self; 2] = [Self::Commit, Self::Push];

    fn name(self) -> &'static str {
        match self {
            Self::Commit => "pre-commit",
            Self::Push => "pre-push",
        }
    }
}

/// The folders of the current repository, as absolute paths.
struct Repository {
    top: PathBuf,
    git_dir: PathBuf,
    /// The git directory that all worktrees share.
    common_dir: PathBuf,
    hooks: PathBuf,
}

impl Repository {
    fn current() -> Result<Self, Failure> {
        let top = top()?;
        let question =
            ["rev-parse", "--show-toplevel", "--git-dir", "--git-common-dir", "--git-path", "hooks"];
        let folders: Vec<_> = git::lines(&top, &question)?.iter().map(|path| top.join(path)).collect();
        let [top, git_dir, common_dir, hooks] =
            folders.try_into().map_err(|_| git::failed("it does not name the repository's folders"))?;
        Ok(Self { top, git_dir, common_dir, hooks })
    }

    fn shown(&self, path: &Path) -> String {
        printable(&platform::git_path(path.trim_prefix(&self.top)).to_string_lossy())
    }
}

/// Returns the top folder of the working tree. Git is not asked, because within a hook of a linked worktree git
/// reports the current folder as the top.
pub fn top() -> Result<PathBuf, Failure> {
    let here =
        std::env::current_dir().map_err(|error| Failure::local(format!("the current folder: {error}")))?;
    Ok(project_file::folders(&here).last().unwrap_or(&here).to_owned())
}

pub struct Installed {
    pub file: String,
    pub command: String,
    /// Notes for the user on what else has changed, and what is left to do.
    pub notes: Vec<String>,
}

/// Installs and tests `pre-commit`, and then `pre-push`. `scope` has the flags that select secrets. If
/// `is_strict`, no commit or push passes while the cluster cannot be asked.
pub fn install(scope: &str, is_strict: bool) -> Result<[Installed; 2], Failure> {
    let repository = Repository::current()?;
    let folder = git::lines(Path::new("."), &["rev-parse", "--show-prefix"])?.concat();

    let program = std::env::current_exe()
        .map_err(|error| Failure::local(format!("cannot find this program's path: {error}")))?;
    let repeat = format!("{INSTALL} {scope}{}", if is_strict { "" } else { " -offline=warn" });
    for (name, value) in
        [(PROGRAM, &*platform::git_path(&program).to_string_lossy()), (INSTALLED_BY, &repeat)]
    {
        git::output(&repository.top, &["config", "--local", name, value])?;
    }

    let install = |hook: Hook| -> Result<Installed, Failure> {
        let site = Site::find(&repository, hook);
        let hides_warnings = site.hides_warnings();
        let offline = if is_strict || hides_warnings { "fail" } else { "warn" };
        let mode = if hook == Hook::Commit { "-staged" } else { r#"-pre-push="${1-}""# };
        let arguments = format!("scan {mode} -offline={offline} {scope}");
        let mut notes = site.install(&script::scan(hook, &folder, &arguments))?;
        if hides_warnings && !is_strict {
            notes.push(format!(
                "lefthook's output setting can hide warnings, so {} fails if the cluster cannot be asked.",
                hook.name()
            ));
        }

        proof::run(&site)?;
        Ok(Installed { file: repository.shown(&site.file), command: format!("conclave {arguments}"), notes })
    };
    Ok([install(Hook::Commit)?, install(Hook::Push)?])
}

/// Whether the tool that manages this repository's `pre-push` or `pre-commit` hook may hide a warning of the
/// scan. Its settings can have changed since the hook was installed.
pub fn hides_warnings(is_push: bool) -> bool {
    let hook = if is_push { Hook::Push } else { Hook::Commit };
    Repository::current().is_ok_and(|repository| Site::find(&repository, hook).hides_warnings())
}

/// Returns a warning if the hooks were installed in this clone, and git no longer runs them. No hook is run
/// to find that out.
pub fn displaced() -> Option<String> {
    let repository = Repository::current().ok()?;
    let repeat = git::lines(&repository.top, &["config", "--local", INSTALLED_BY]).ok()?.concat();

    let lost = Hook::ALL.iter().find(|hook| !Site::find(&repository, **hook).is_active())?;
    Some(format!(
        "git's {} hook does not scan for secrets any more. To repair it, run: {}\nIf that is intended, run: git config --unset {INSTALLED_BY}",
        lost.name(),
        printable(&repeat)
    ))
}

/// Reads a file. Returns an empty string if the file is missing or is not text.
fn text_of(file: &Path) -> String {
    platform::script_text(fs::read_to_string(file).unwrap_or_default())
}
