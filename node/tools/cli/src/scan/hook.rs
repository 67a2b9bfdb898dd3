//! `scan -install-hook`, and the projects whose secrets the hooks read.

use std::collections::BTreeSet;

use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;
use conclave_toolkit::project_file::{self, Nearest};
use serde_json::json;

use super::some_of;
use crate::output::Report;
use crate::terminal::{printable, quoted_for_hook};
use crate::{git, git_hook};

const READS_ALL: &str = "Each commit now reads all your secrets, which can raise the alert many-secrets. \
    A project file (conclave setup) or -only=PATH narrows that.";

/// Returns the folders in the cluster that hold the secrets of this repository's projects. Besides the current folder's
/// project, every project file that git tracks counts, because a commit can touch any part of a monorepo.
pub fn projects() -> Result<Vec<String>, Failure> {
    let here =
        std::env::current_dir().map_err(|error| Failure::local(format!("the current folder: {error}")))?;
    let top = git_hook::top()?;
    let names = git::output(&top, &["ls-files", "-z", "--", &format!(":(glob)**/{}", project_file::NAME)])?;
    let files = names.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let tracked =
        files.map(|name| Nearest::find(top.join(platform::path_from_git(name)).parent().into_iter()));

    let mut folders = BTreeSet::new();
    for nearest in tracked.chain([Nearest::find(project_file::folders(&here))]) {
        folders.extend(nearest.map_err(Failure::usage)?.project.map(|(_, project)| project.folder()));
    }
    Ok(folders.into_iter().collect())
}

/// Installs the git hooks. If `is_strict`, no commit passes while the cluster cannot be asked.
pub fn install(only: &[String], is_strict: bool) -> Result<Report, Failure> {
    let mut scope: Vec<_> = only.iter().map(|path| format!("-only={}", quoted_for_hook(path))).collect();
    if only.is_empty() {
        scope.push("-projects".to_owned());
    }
    let [commit, mut push] = git_hook::install(&scope.join(" "), is_strict)?;

    let shown = format!(
        "Installed {}, which runs: {}\n\
         Installed {}, which also scans messages, tags and rebased commits.\n\
         Tested both hooks: they run the scan, and fail if it fails.\n",
        commit.file, commit.command, push.file
    );
    let json = json!({ "hook": commit.file, "command": commit.command, "push_hook": push.file });
    push.notes.retain(|note| !commit.notes.contains(note));
    let report =
        commit.notes.into_iter().chain(push.notes).fold(Report::new(shown, &json), Report::with_hint);

    if !only.is_empty() {
        return Ok(report);
    }
    Ok(match projects() {
    Ok(folders) if !folders.is_empty() => report.with_hint(format!(
            "It looks only for the secrets of this repository's projects, now in {}. For all that you may read, add -only=/",
            printable(&some_of(&folders))
        )),
        _ => report.with_hint(READS_ALL),
    })
}
