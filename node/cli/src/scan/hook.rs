//! Installs git's `pre-commit` hook, and finds the projects whose secrets it reads.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use conclave_toolkit::failure::Failure;
use conclave_toolkit::project_file::{self, Nearest};
use serde_json::json;

use super::some_of;
use crate::git;
use crate::output::Report;
use crate::terminal::{printable, quoted};

const HEAD: &str = "#!/bin/sh\n# Written by 'conclave scan -install-hook'. To remove it, delete this file.\n";
const READS_ALL: &str = "Each commit now reads all your secrets, which can raise the alert many-secrets. \
    A project file (conclave setup) or -only=PATH narrows that.";

/// The folders of secrets of the current folder's project, and of all whose files are in git: a commit can touch any part of a monorepo.
pub fn projects() -> Result<Vec<String>, Failure> {
    let here =
        std::env::current_dir().map_err(|error| Failure::local(format!("the current folder: {error}")))?;
    // Git is not asked for it: in the hook of a linked worktree, it takes any folder for the top.
    let top = project_file::folders(&here).last().unwrap_or(&here);
    let names = git::output(top, &["ls-files", "-z", "--", &format!(":(glob)**/{}", project_file::NAME)])?;
    let files = names.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let tracked =
        files.map(|name| Nearest::find(top.join(OsString::from_vec(name.to_vec())).parent().into_iter()));
    let mut folders = BTreeSet::new();
    for nearest in tracked.chain([Nearest::find(project_file::folders(&here))]) {
        folders.extend(nearest.map_err(Failure::usage)?.project.map(|(_, project)| project.folder()));
    }
    Ok(folders.into_iter().collect())
}

/// `is_strict`: no commit passes while the cluster cannot be asked.
pub fn install(only: &[String], is_strict: bool) -> Result<Report, Failure> {
    let ask = |args: &[&str]| git::output(Path::new("."), args).map(OsString::from_vec);
    let folder = PathBuf::from(ask(&["rev-parse", "--git-path", "hooks"])?);
    let path = folder.join("pre-commit");
    let fault = |error: std::io::Error| Failure::local(format!("cannot write {}: {error}", path.display()));
    let mut command = format!("conclave scan -staged -offline={}", if is_strict { "fail" } else { "warn" });
    command.extend(only.iter().map(|path| format!(" -only={}", quoted(path))));
    command.extend(only.is_empty().then_some(" -projects"));

    // Graphical clients of git have a short PATH. In a monorepo, the project file may be in this folder alone.
    let program = std::env::current_exe().map_err(fault)?;
    let programs = quoted(&program.parent().unwrap_or(&program).to_string_lossy());
    let here = quoted(&format!("./{}", ask(&["rev-parse", "--show-prefix"])?.display()));
    let script = format!("{HEAD}PATH=\"$PATH\":{programs}\ncd {here} 2>/dev/null\nexec {command}\n");

    let is_untouched = |old: String| old.starts_with(HEAD) && old.lines().count() == script.lines().count();
    // Such a folder may be committed, or serve all repositories.
    let is_shared = ask(&["config", "core.hooksPath"]).is_ok();
    if is_shared || (path.symlink_metadata().is_ok() && !fs::read_to_string(&path).is_ok_and(is_untouched)) {
        let reason = if is_shared { "is in a folder that core.hooksPath names" } else { "exists" };
        return Err(Failure::local(format!(
            "{} {reason}, and was left as it is. Add this line to it, or to the tool that writes it:\n  {command} || exit",
            path.display()
        )));
    }
    fs::create_dir_all(&folder).and_then(|()| fs::write(&path, script)).map_err(fault)?;
    fs::set_permissions(&path, Permissions::from_mode(0o755)).map_err(fault)?;
    let shown = format!("Installed {}, which runs: {command}\n", path.display());
    let report = Report::new(shown, &json!({ "hook": path.to_string_lossy(), "command": command }));
    Ok(match only.is_empty().then(projects) {
        None => report,
        Some(Ok(folders)) if !folders.is_empty() => report.with_hint(format!(
            "It looks only for the secrets of this repository's projects, now in {}. For all that you may read, add -only=/",
            printable(&some_of(&folders))
        )),
        Some(_) => report.with_hint(READS_ALL),
    })
}
