//! Runs the user's `git`, because it understands the formats and settings of the user's repository.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use conclave_toolkit::failure::Failure;

pub fn command(folder: &Path) -> Command {
    let mut git = Command::new("git");
    // Turn the file system monitor off. The configuration of an untrusted repository, such as one from an unpacked
    // archive, can name any program as the monitor, and git would run that program.
    git.args(["-c", "core.fsmonitor=false", "--no-replace-objects"]).current_dir(folder).stdin(Stdio::null());
    git
}

/// Runs git in `folder`, and returns its standard output without the last newline.
pub fn output(folder: &Path, args: &[impl AsRef<OsStr>]) -> Result<Vec<u8>, Failure> {
    let mut output = command(folder).args(args).output().map_err(failed)?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim()));
    }
    output.stdout.pop_if(|last| *last == b'\n');
    Ok(output.stdout)
}

pub fn lines(folder: &Path, args: &[impl AsRef<OsStr>]) -> Result<Vec<String>, Failure> {
    Ok(String::from_utf8_lossy(&output(folder, args)?).lines().map(str::to_owned).collect())
}

pub fn failed(reason: impl std::fmt::Display) -> Failure {
    Failure::local(format!("git failed: {reason}"))
}
