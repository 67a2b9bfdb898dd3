//! A child process, with its descendants in a job, so that they end together.
//!
//! The console sends Ctrl-C and Ctrl-Break to all its processes. So this process forwards nothing: it
//! catches these keys, so that they do not end it, and waits for the child.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use conclave_scan::mask::Patterns;
use futures::FutureExt as _;
use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};
use win32job::{ExtendedLimitInfo, Job};

use super::listeners::Listeners;
use super::pipe::Pipe;
use crate::platform::masked_output::MaskedOutput;

/// How long the descendants may take to exit, after Ctrl-C and again after they were killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The kinds of files that Windows starts by itself.
const EXTENSIONS: [&str; 4] = ["com", "exe", "bat", "cmd"];

pub struct Child {
    process: tokio::process::Child,
    /// Lists the child and its descendants.
    members: Job,
    /// A second job of the same processes. Windows kills them when this job is closed, even if this process is killed.
    lifeline: Option<Job>,
    keys: Keys,
    /// Whether Ctrl-C or Ctrl-Break was typed, or the window was closed.
    is_ending: bool,
    output: Option<MaskedOutput>,
}

impl Child {
    /// Starts `command`. With `mask`, its output passes through this process.
    pub fn start(
        command: &mut Command,
        variables: &[(String, String)],
        mask: Option<Patterns>,
    ) -> io::Result<Self> {
        // For a batch file, the standard library starts `cmd`, and escapes the arguments for it.
        let program = command.get_program();
        let found = find_program(program, variables);
        let mut fresh = tokio::process::Command::new(found.as_deref().map_or(program, Path::as_os_str));
        for (name, _) in command.get_envs().filter(|(_, value)| value.is_none()) {
            fresh.env_remove(name);
        }
        fresh.args(command.get_args()).envs(variables.iter().map(|(name, value)| (name, value)));
        let output = mask.map(|patterns| MaskedOutput::attach::<Pipe>(&mut fresh, patterns)).transpose()?;

        let keys = Keys { ctrl_c: ctrl_c()?, ctrl_break: ctrl_break()?, close: ctrl_close()? };
        let members = Job::create_with_limit_info(ExtendedLimitInfo::new().limit_breakaway_ok())?;
        let lifeline = Job::create_with_limit_info(
            ExtendedLimitInfo::new().limit_breakaway_ok().limit_kill_on_job_close(),
        )?;

        // The child joins the jobs while Windows still loads it. Joining fails if it has exited already.
        let process = fresh.spawn()?;
        if let Some(handle) = process.raw_handle() {
            let _has_exited = members.assign_process(handle as isize);
            let _has_exited = lifeline.assign_process(handle as isize);
        }
        Ok(Self { process, members, lifeline: Some(lifeline), keys, is_ending: false, output })
    }

    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    pub fn has_exited(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(Some(_)))
    }

    pub fn listeners(&self) -> Listeners {
        Listeners
    }

    /// Kills what a child that has exited has left running.
    pub async fn end_descendants(&mut self) {
        if let Some(lifeline) = &self.lifeline {
            let _is_left_running = lifeline.set_extended_limit_info(
                ExtendedLimitInfo::new().limit_breakaway_ok().limit_kill_on_job_close(),
            );
        }
        self.kill_all().await;
    }

    /// Waits for the child and returns its exit code. After Ctrl-C, its descendants are stopped too.
    pub async fn wait(&mut self) -> i32 {
        let status = loop {
            tokio::select! {
                biased;
                () = self.keys.typed() => self.is_ending = true,
                status = self.process.wait() => break status,
            }
        };

        if self.is_ending {
            self.wait_for_all().await;
            self.kill_all().await;
        } else if let Some(lifeline) = &self.lifeline {
            // A daemon that the command has left behind is meant to keep running.
            let _is_killed_otherwise =
                lifeline.set_extended_limit_info(ExtendedLimitInfo::new().limit_breakaway_ok());
        }
        self.finish_output().await;

        // Lost output counts as a failure, because without the mask the command itself would have seen the write error.
        let is_output_lost = self.output.as_ref().is_some_and(|output| output.is_incomplete);
        match status.ok().and_then(|status| status.code()) {
            Some(0) => i32::from(is_output_lost),
            code => code.unwrap_or(1),
        }
    }

    /// Waits for the child, and ends this process with its exit code.
    pub async fn exit_alike(mut self) -> Infallible {
        std::process::exit(self.wait().await)
    }

    /// Kills the child and its descendants, because Windows has no signal that asks them to stop. Returns an
    /// exit code if the child must not be restarted, because it had already exited or Ctrl-C was typed.
    pub async fn stop(&mut self, _signal: i32) -> Option<i32> {
        if self.is_ending || self.has_exited() {
            return Some(self.wait().await);
        }

        self.kill_all().await;
        self.finish_output().await;
        self.is_ending |= self.keys.typed().now_or_never().is_some();
        self.is_ending.then_some(1)
    }

    async fn kill_all(&mut self) {
        self.lifeline = None;
        // Fails only if the process has exited, which is the normal case.
        let _ended = self.process.start_kill();
        // A process frees its ports only once it has ended.
        self.wait_for_all().await;
    }

    /// Waits for the child and its descendants to exit, for at most [`STOP_TIMEOUT`].
    async fn wait_for_all(&mut self) {
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        while tokio::time::Instant::now() < deadline
            && self.members.query_process_id_list().is_ok_and(|members| !members.is_empty())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Passes on the rest of the masked output. Ctrl-C ends the wait for a reader that has stalled.
    async fn finish_output(&mut self) {
        let Some(output) = &mut self.output else { return };
        tokio::select! {
            biased;
            () = output.finish() => {}
            () = self.keys.typed() => {
                self.is_ending = true;
                output.is_incomplete = true;
            }
        }
    }
}

/// Catches the keys that would end this process.
struct Keys {
    ctrl_c: CtrlC,
    ctrl_break: CtrlBreak,
    /// The closing of the window, after which Windows gives each process five seconds to clean up.
    close: CtrlClose,
}

impl Keys {
    async fn typed(&mut self) {
        tokio::select! {
            _ = self.ctrl_c.recv() => {}
            _ = self.ctrl_break.recv() => {}
            _ = self.close.recv() => {}
        }
    }
}

/// Finds a program as PowerShell does, so that `npm` is `npm.cmd`. The standard library only tries `.exe`. A bare
/// name is not looked for in the current folder, where a cloned repository could have put it.
fn find_program(program: &OsStr, variables: &[(String, String)]) -> Option<PathBuf> {
    let given = variables.iter().find(|(name, _)| name.eq_ignore_ascii_case("PATH"));
    let path = given.map(|(_, path)| OsString::from(path)).or_else(|| std::env::var_os("PATH"));
    let mut candidates = which::which_in_all(program, path, std::env::current_dir().ok()?).ok()?;

    // PATHEXT also lists scripts such as `.js`, which only a shell can start.
    candidates.find(|file| {
        let extension = file.extension().unwrap_or_default();
        EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
    })
}
