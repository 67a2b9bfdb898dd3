//! Cleans up after this process if it is killed. A shell waits for the end of a pipe that only this process keeps open.
//!
//! Linux's parent-death signal would need `unsafe`, and reaches neither a child's descendants nor a file. A system without
//! a shell is a container, whose processes and files end with its first process.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;

use rustix::process::Pid;
use tokio::process::{Child, Command};

/// The start of each script. The guard must outlast a signal that is sent to all processes of a service or a terminal.
const WAIT: &str = "trap '' HUP INT TERM; read -r _\n";
/// Stops the process group `$1`. If `$2` is given, stops the process `$1` and its descendants in the group `$2`.
const STOP: &str = r#"tree() { echo "$1"; for child in $(pgrep -P "$1" -g "$2"); do tree "$child" "$2"; done; }
if [ -n "$2" ]; then all=$(tree "$1" "$2"); else all=-$1; fi
kill -TERM $all
for _ in 1 2 3 4 5 6 7 8 9 10; do
    sleep 1
    all=$(for one in $all; do kill -0 "$one" && echo "$one"; done)
    [ -n "$all" ] || exit
done
kill -KILL $all"#;

/// A waiting shell. If this is dropped, the shell ends without doing anything.
pub struct Guard {
    _shell: Child,
}

impl Guard {
    /// Removes `folder` if this process is killed. Returns `None` if no shell can be started.
    pub fn removing(folder: &Path) -> Option<Self> {
        Self::start(r#"rm -r -f -- "$1""#, &[folder.as_os_str()])
    }

    /// Stops a child and its descendants if this process is killed: by SIGTERM, and ten seconds later by SIGKILL.
    /// `shared_group` is their process group, unless the child leads its own.
    pub(super) fn stopping(child: Pid, shared_group: Option<Pid>) -> Option<Self> {
        let [child, group] = [Some(child), shared_group].map(|id| id.map(|id| id.as_raw_pid().to_string()));
        Self::start(STOP, &[child?.as_ref(), group.unwrap_or_default().as_ref()])
    }

    fn start(script: &str, arguments: &[&OsStr]) -> Option<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.arg("-c").arg(format!("{WAIT}{script}")).arg("conclave-guard").args(arguments);
        shell.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).current_dir("/");
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Some(Self { _shell: shell.process_group(0).kill_on_drop(true).spawn().ok()? })
    }
}
