//! A child process to which this process forwards its signals.

use std::convert::Infallible;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_scan::mask::Patterns;
use futures::FutureExt as _;
use rustix::process::Signal;
use tokio::signal::unix::{Signal as Received, SignalKind, signal};

use super::group::Group;
use super::guard::Guard;
use super::listeners::Listeners;
use super::pipe::Pipe;
use crate::platform::masked_output::MaskedOutput;

/// The grace period before SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

static WAS_STARTED: AtomicBool = AtomicBool::new(false);

pub struct Child {
    process: tokio::process::Child,
    group: Group,
    /// Stops the child if this process is killed. It is dropped once the child has exited, whose ID may then be reused.
    guard: Option<Guard>,
    /// The signals to forward.
    signals: Vec<(Signal, Received)>,
    /// Whether this process has received SIGTERM or SIGINT.
    is_ending: bool,
    /// Whether the child and all its descendants were signalled to stop.
    are_all_signalled: bool,
    output: Option<MaskedOutput>,
}

impl Child {
    /// Starts `command`. With `mask`, its output passes through this process.
    pub fn start(
        command: &mut Command,
        variables: &[(String, String)],
        mask: Option<Patterns>,
    ) -> io::Result<Self> {
        let mut fresh = tokio::process::Command::new(command.get_program());
        for (name, _) in command.get_envs().filter(|(_, value)| value.is_none()) {
            fresh.env_remove(name);
        }
        fresh.args(command.get_args()).envs(variables.iter().map(|(name, value)| (name, value)));
        let output = mask.map(|patterns| MaskedOutput::attach::<Pipe>(&mut fresh, patterns)).transpose()?;

        // The handlers are installed before the child starts, so that no signal is missed.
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

        let (process, group) = Group::start(&mut fresh)?;
        WAS_STARTED.store(true, Ordering::Relaxed);
        let guard = group.guard();
        Ok(Self { process, group, guard, signals, is_ending: false, are_all_signalled: false, output })
    }

    /// Whether signals are forwarded to a child by now. If so, this process exits when the child does.
    pub fn was_started() -> bool {
        WAS_STARTED.load(Ordering::Relaxed)
    }

    /// Whether this process was told to stop.
    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    pub fn has_exited(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(Some(_)))
    }

    pub fn listeners(&self) -> Listeners {
        Listeners(self.group.clone())
    }

    /// Stops the descendants of a child that has exited, so that their ports are free for the next start.
    pub async fn end_descendants(&mut self) {
        if !self.are_all_signalled {
            self.signal_all(Signal::TERM);
        }
        self.wait_for_all().await;
    }

    /// Stops forwarding SIGHUP, which the agent handles itself.
    pub fn withhold_hangup(&mut self) {
        self.signals.retain(|(passed, _)| *passed != Signal::HUP);
    }

    /// Waits for the child and returns its exit code, in a shell's convention. If a signal has ended the
    /// child, its descendants are stopped too.
    pub async fn wait(&mut self) -> i32 {
        let status = loop {
            tokio::select! {
                biased;
                received = next(&mut self.signals) => self.pass_on(received),
                status = self.process.wait() => break status,
            }
        };

        if self.is_ending || status.as_ref().is_ok_and(|status| status.signal().is_some()) {
            self.end_descendants().await;
        }
        self.guard = None;
        self.finish_output().await;

        // Lost output counts as a failure, because without the mask the command itself would have seen the write error.
        let is_output_lost = self.output.as_ref().is_some_and(|output| output.is_incomplete);
        status.map_or(1, code).max(i32::from(is_output_lost))
    }

    /// Waits for the child, and ends this process in the same way: with its exit code, or by its signal. A
    /// shell stops a script at Ctrl-C only if the command has died of that signal.
    pub async fn exit_alike(mut self) -> Infallible {
        let code = self.wait().await;
        if let Ok(Some(status)) = self.process.try_wait()
            && let Some(signal) = status.signal()
        {
            // Only `exec` removes this process's signal handlers without `unsafe`.
            let script = format!("ulimit -c 0; kill -{signal} $$; exit {code}");
            let _has_no_shell = Command::new("/bin/sh").args(["-c", &script]).exec();
        }
        std::process::exit(code)
    }

    /// Passes on the rest of the masked output. SIGTERM and SIGINT end the wait for a reader that has stalled.
    async fn finish_output(&mut self) {
        let Some(output) = &mut self.output else { return };
        loop {
            tokio::select! {
                biased;
                () = output.finish() => return,
                received = next(&mut self.signals) => {
                    if [Signal::TERM, Signal::INT].contains(&received) {
                        self.is_ending = true;
                        output.is_incomplete = true;
                        return;
                    }
                }
            }
        }
    }

    /// Stops the child and its descendants with the signal `number`. Returns an exit code if the child must
    /// not be restarted, because it had already exited or this process is shutting down.
    pub async fn stop(&mut self, number: i32) -> Option<i32> {
        if self.is_ending || self.has_exited() {
            return Some(self.wait().await);
        }

        self.signal_all(Signal::from_named_raw(number).unwrap_or(Signal::TERM));
        self.wait_for_all().await;
        // Fails only if the process has exited, which is the normal case.
        let _ended = self.process.start_kill();
        let status = self.process.wait().await;
        self.guard = None;
        self.finish_output().await;

        // A signal that has arrived meanwhile may ask this process to shut down.
        while let Some(received) = next(&mut self.signals).now_or_never() {
            self.pass_on(received);
        }
        self.is_ending.then(|| status.map_or(1, code))
    }

    /// Forwards a signal that this process has received to the child, or to the child and its descendants.
    fn pass_on(&mut self, signal: Signal) {
        let ends = [Signal::TERM, Signal::INT].contains(&signal);
        self.is_ending |= ends;

        // A child in the foreground has got this signal from the terminal already. It must not get the signal
        // twice, because many programs skip their clean-up at a second Ctrl-C.
        let may_be_typed = [Signal::INT, Signal::QUIT].contains(&signal);
        if may_be_typed && self.group.is_in_foreground() {
            return;
        }

        // A terminal has already sent Ctrl-C to all the processes. Signals other than SIGTERM and SIGINT go
        // to the child alone, because they may be fatal to its workers.
        if signal == Signal::TERM || (ends && !self.group.shares_terminal()) {
            self.signal_all(signal);
        } else if self.process.id().is_some() {
            self.group.signal_leader(signal);
        }
    }

    fn signal_all(&mut self, signal: Signal) {
        self.group.signal(signal);
        self.are_all_signalled = true;
    }

    /// Waits for the child and its descendants to exit, and kills those that outlast the grace period.
    async fn wait_for_all(&mut self) {
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        loop {
            let ended = async {
                let _reaped_later = self.process.wait().await;
                self.group.ended().await;
            };
            tokio::select! {
                received = next(&mut self.signals) => self.pass_on(received),
                () = ended => return,
                () = tokio::time::sleep_until(deadline) => return self.group.kill().await,
            }
        }
    }
}

/// Terminates the child, which must not keep running when nothing renews its secrets.
impl Drop for Child {
    fn drop(&mut self) {
        if self.process.id().is_some() {
            self.group.signal(Signal::TERM);
        }
    }
}

/// Waits for any of the signals, and returns the one that has arrived.
async fn next(signals: &mut [(Signal, Received)]) -> Signal {
    let received = signals.iter_mut().map(|(passed, received)| {
        Box::pin(async {
            received.recv().await;
            *passed
        })
    });
    futures::future::select_all(received).await.0
}

/// Returns the exit code as a shell reports it: 128 plus the signal's number if a signal has ended the process.
fn code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
}
