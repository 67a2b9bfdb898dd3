//! Lets a person edit a secret text in their editor, without writing it to a disk.
//!
//! The file is in a private folder in memory (tmpfs), and exists only while the editor runs. It needs a folder of
//! its own because editors put their swap and backup files beside the file, and many save by renaming. On macOS,
//! the folder that the user names is trusted to be in memory.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use conclave_toolkit::failure::Failure;
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::input;

/// Flags that stop Vim and Neovim from saving the text elsewhere: in swap, undo and backup files, and in the
/// history of registers.
const VIM_FLAGS: [&str; 5] = ["-n", "-i", "NONE", "-c", "set nobackup nowritebackup noundofile"];

pub struct Editor {
    /// The editor's command, as a line for the shell. Git takes its editor in the same form.
    command: String,
    /// A folder in memory, in which the private folder is created.
    memory: PathBuf,
    /// SIGINT and SIGQUIT. The keyboard sends them to the editor and to this process alike, so they are
    /// ignored while the editor runs.
    keyboard: [Signal; 2],
    /// SIGTERM and SIGHUP.
    termination: [Signal; 2],
}

impl Editor {
    /// Chooses the editor and the folder, and catches the signals that would end the process and leave the
    /// file behind. Those signals have no effect by themselves from now on, so the caller must do all other
    /// waiting in [`Editor::unless_interrupted`].
    pub fn new() -> Result<Self, Failure> {
        let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.trim().is_empty());
        let memory =
            folder_in_memory(variable("XDG_RUNTIME_DIR").map(PathBuf::from)).map_err(Failure::local)?;
        let catch =
            |kind| signal(kind).map_err(|error| Failure::local(format!("cannot catch signals: {error}")));

        Ok(Self {
            command: variable("VISUAL").or_else(|| variable("EDITOR")).unwrap_or_else(|| "vi".to_owned()),
            memory,
            keyboard: [catch(SignalKind::interrupt())?, catch(SignalKind::quit())?],
            termination: [catch(SignalKind::terminate())?, catch(SignalKind::hangup())?],
        })
    }

    /// Opens `text` in the editor, and returns the text that the editor has saved.
    pub async fn edit(&mut self, text: &str) -> Result<String, Failure> {
        let unwritable =
            |error| Failure::local(format!("cannot write to {}: {error}", self.memory.display()));
        let mut private = tempfile::Builder::new();
        private.prefix("conclave-edit-").permissions(Permissions::from_mode(0o700));
        let folder = private.tempdir_in(&self.memory).map_err(unwritable)?;
        let file = folder.path().join("secret.json");
        std::fs::write(&file, text).map_err(unwritable)?;

        let failed = |error| Failure::local(format!("cannot run the editor: {error}"));
        let flags: &[&str] = if is_vim(&self.command) { &VIM_FLAGS } else { &[] };
        let mut editor = Command::new("/bin/sh")
            .args(["-c", &format!("exec {} \"$@\"", self.command), "sh"])
            .args(flags)
            .arg(&file)
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;

        let status = loop {
            tokio::select! {
                biased;
                () = any(&mut self.keyboard) => {}
                () = any(&mut self.termination) => return Err(Failure::local("Interrupted: nothing was written")),
                status = editor.wait() => break status.map_err(failed)?,
            }
        };
        if !status.success() {
            return Err(Failure::local(format!(
                "the editor '{}' failed ({status}), so nothing was written. To use another editor, set VISUAL or EDITOR",
                self.command
            )));
        }

        input::read_file(&file.to_string_lossy())
    }

    /// Runs `work` until a signal arrives that would otherwise end the process.
    pub async fn unless_interrupted<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            done = work => return Ok(done),
            () = any(&mut self.keyboard) => {}
            () = any(&mut self.termination) => {}
        }
        Err(Failure::local("Interrupted"))
    }
}

/// Waits until either signal arrives.
async fn any([first, second]: &mut [Signal; 2]) {
    tokio::select! {
        _ = first.recv() => {}
        _ = second.recv() => {}
    }
}

/// Finds a writable folder in memory. `chosen` is the user's `XDG_RUNTIME_DIR`, which is tried first.
fn folder_in_memory(chosen: Option<PathBuf>) -> Result<PathBuf, &'static str> {
    // macOS mounts no tmpfs, and a RAM disk looks like any other disk. So the user's choice is trusted.
    if cfg!(target_os = "macos") {
        return chosen.ok_or(
            "macOS has no folder in memory for the editor's file: set XDG_RUNTIME_DIR to a RAM disk, or to $TMPDIR \
             if the secret may touch this disk",
        );
    }

    let mut folders = chosen.into_iter().chain(["/dev/shm".into(), std::env::temp_dir()]);
    folders
        .find(|folder| is_in_memory(folder))
        .ok_or("no folder in memory was found for the editor's file: set XDG_RUNTIME_DIR to one on a tmpfs")
}

fn is_in_memory(folder: &Path) -> bool {
    // Linux's number for tmpfs. The type of the field differs between platforms.
    let is_tmpfs = rustix::fs::statfs(folder).is_ok_and(|found| found.f_type == 0x0102_1994);
    is_tmpfs && rustix::fs::access(folder, rustix::fs::Access::WRITE_OK).is_ok()
}

/// Whether `command` runs Vim or Neovim. Links are followed, because `vi` and `editor` usually are links.
fn is_vim(command: &str) -> bool {
    let program = Path::new(command.split_whitespace().next().unwrap_or_default());
    let path = std::env::var_os("PATH").unwrap_or_default();
    let linked = std::env::split_paths(&path).find_map(|folder| folder.join(program).canonicalize().ok());
    let mut names =
        [Some(program), linked.as_deref()].into_iter().filter_map(|program| program?.file_stem()?.to_str());
    names.any(|name| ["vim", "nvim", "gvim", "vimx"].contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vim_is_known_also_behind_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let [program, link] = ["vim.basic", "editor"].map(|name| folder.path().join(name));
        std::fs::write(&program, "").unwrap();
        std::os::unix::fs::symlink(&program, &link).unwrap();
        assert!(is_vim(link.to_str().unwrap()) && is_vim("nvim --clean"));
        assert!(!is_vim("code --wait") && !is_vim("sed -i s/vim/x/"));
    }
}
