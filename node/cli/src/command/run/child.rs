//! A command that runs beside this process, and gets the signals that this process gets.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{Signal as Received, SignalKind, signal};

use crate::failure::Failure;
use crate::huge_pages;

/// How long it may take to end before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// # Errors
/// No process can have such a variable. The error message has no value.
pub fn check(variables: &[(String, String)]) -> Result<(), Failure> {
    if variables
        .iter()
        .any(|(name, value)| name.is_empty() || name.contains(['=', '\0']) || value.contains('\0'))
    {
        return Err(Failure::refused(
            "a field cannot be an environment variable: its name has a '=', or its value a NUL character",
        ));
    }
    Ok(())
}

pub struct Child {
    process: tokio::process::Child,
    /// Passed on.
    signals: Vec<(Signal, Received)>,
}

impl Child {
    pub fn start(command: &mut Command, variables: &[(String, String)]) -> io::Result<Self> {
        let mut fresh = tokio::process::Command::new(command.get_program());
        fresh.args(command.get_args()).envs(variables.iter().map(|(name, value)| (name, value)));
        let pairs = [
            (Signal::TERM, SignalKind::terminate()),
            (Signal::INT, SignalKind::interrupt()),
            (Signal::HUP, SignalKind::hangup()),
            (Signal::QUIT, SignalKind::quit()),
            (Signal::USR1, SignalKind::user_defined1()),
            (Signal::USR2, SignalKind::user_defined2()),
        ];
        let signals = pairs.into_iter().map(|(passed, kind)| Ok((passed, signal(kind)?)));
        let signals = signals.collect::<io::Result<_>>()?;
        Ok(Self { process: huge_pages::spawn(&mut fresh)?, signals })
    }

    /// The exit code, as a shell tells it.
    pub async fn wait(&mut self) -> i32 {
        let id = self.process.id();
        loop {
            let received = self.signals.iter_mut().map(|(passed, received)| {
                Box::pin(async {
                    received.recv().await;
                    *passed
                })
            });
            let received = futures::future::select_all(received);
            tokio::select! {
                status = self.process.wait() => return status.map_or(1, code),
                (passed, ..) = received => send(id, passed),
            }
        }
    }

    /// Has it end, by the signal with this number. Returns its exit code if it has ended by itself already.
    pub async fn stop(mut self, number: i32) -> Option<i32> {
        if let Ok(Some(status)) = self.process.try_wait() {
            return Some(code(status));
        }
        send(self.process.id(), Signal::from_named_raw(number).unwrap_or(Signal::TERM));
        if tokio::time::timeout(STOP_TIMEOUT, self.process.wait()).await.is_err() {
            // Fails only if it has just ended.
            let _ended = self.process.kill().await;
        }
        None
    }
}

fn send(id: Option<u32>, signal: Signal) {
    let pid = id.and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    // Fails only if it has just ended.
    let _ended = pid.map(|pid| kill_process(pid, signal));
}

fn code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
}
