//! One server process: started in its namespace, killed, paused, and watched.

use std::fs::OpenOptions;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};

/// Environment variables that keep a program from contacting a cloud's metadata service.
const NO_METADATA: [(&str, &str); 3] = [
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("GCE_METADATA_HOST", "127.0.0.1:1"),
    ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1"),
];

/// Longest wait for a killed process to be gone.
const GONE: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(2);

pub struct Process {
    child: Child,
    paused: bool,
}

impl Process {
    /// Starts the command, and appends its output to `log`.
    pub fn start(mut command: Command, log: &PathBuf) -> anyhow::Result<Self> {
        let output = OpenOptions::new().create(true).append(true).open(log)?;
        let child = command
            .envs(NO_METADATA)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .context("cannot start a server")?;
        Ok(Self { child, paused: false })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status, if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Sends SIGKILL, waits until the process is gone, and returns whether this signal ended it.
    pub async fn kill(self) -> anyhow::Result<bool> {
        use std::os::unix::process::ExitStatusExt as _;
        Ok(self.end(Signal::KILL).await?.signal() == Some(Signal::KILL.as_raw()))
    }

    /// Sends SIGTERM, and waits until the process is gone.
    pub async fn terminate(self) -> anyhow::Result<ExitStatus> {
        self.end(Signal::TERM).await
    }

    async fn end(mut self, signal: Signal) -> anyhow::Result<ExitStatus> {
        self.send(signal)?;
        let deadline = Instant::now() + GONE;
        loop {
            if let Some(status) = self.ended() {
                return Ok(status);
            }
            anyhow::ensure!(Instant::now() < deadline, "a server is not gone {GONE:?} after {signal:?}");
            tokio::time::sleep(POLL).await;
        }
    }

    pub fn pause(&mut self) -> anyhow::Result<()> {
        self.send(Signal::STOP)?;
        self.paused = true;
        Ok(())
    }

    pub fn resume(&mut self) -> anyhow::Result<()> {
        self.paused = false;
        self.send(Signal::CONT)
    }

    pub fn pidfd(&self) -> Option<OwnedFd> {
        pidfd_open(Pid::from_child(&self.child), PidfdFlags::empty()).ok()
    }

    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Returns whether Linux reports the process as stopped by a signal.
    pub fn is_stopped(&self) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap_or_default();
        stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" T"))
    }

    /// Whether all of its threads stand still: none is in the kernel any more.
    pub fn is_at_rest(&self) -> bool {
        let Ok(threads) = std::fs::read_dir(format!("/proc/{}/task", self.child.id())) else { return true };
        let states =
            threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("stat")).ok());
        states.into_iter().all(|stat| stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" T")))
    }

    fn send(&self, signal: Signal) -> anyhow::Result<()> {
        // The child has not been waited for, so the ID still belongs to it, even if it has ended.
        kill_process(Pid::from_child(&self.child), signal).context("cannot signal a server")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.ended().is_none() {
            drop(self.send(Signal::KILL));
            drop(self.child.wait());
        }
        crate::clocks::forget_clock(self.child.id());
    }
}
