//! Runs a program with a time limit, and ends all processes that it has started.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

const POLL: Duration = Duration::from_millis(20);
/// How long a program may take to clean up after it was asked to end.
const CLEAN_UP: Duration = Duration::from_secs(30);

/// How a program ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Good,
    Bad,
    /// The program exceeded its time limit, and was ended.
    Overdue,
}

/// A program's process group. Dropping this value kills the whole group.
struct Group(Child);

impl Group {
    fn signal(&self, signal: Signal) {
        // The child has not been reaped, so its process id still names its group.
        let _gone = kill_process_group(Pid::from_child(&self.0), signal);
    }

    /// Waits until the program ends or the deadline passes, and returns whether it ended. Does not reap it,
    /// so that its process id cannot be reused.
    fn ends_by(&self, deadline: Instant) -> anyhow::Result<bool> {
        let program = WaitId::Pid(Pid::from_child(&self.0));
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        while waitid(program.clone(), look)?.is_none() {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            std::thread::sleep(POLL);
        }
        Ok(true)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        drop(self.0.wait());
    }
}

/// Runs the command for at most `limit`. All its output goes to the file `output`.
pub fn run(mut command: Command, output: &Path, limit: Duration) -> anyhow::Result<End> {
    let file = std::fs::File::create(output)?;
    command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).process_group(0);
    let child =
        command.spawn().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let mut group = Group(child);

    if group.ends_by(Instant::now() + limit)? {
        // Processes that a test left behind must not disturb the next.
        group.signal(Signal::KILL);
        return Ok(if group.0.wait()?.success() { End::Good } else { End::Bad });
    }

    group.signal(Signal::TERM);
    group.ends_by(Instant::now() + CLEAN_UP)?;
    Ok(End::Overdue)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn an_end_is_good_bad_or_too_late_and_output_is_kept() {
        let output = std::env::temp_dir().join(format!("conclave-mutants-{}", std::process::id()));
        let patient = Duration::from_secs(20);
        assert_eq!(run(shell("echo seen"), &output, patient).unwrap(), End::Good);
        assert_eq!(std::fs::read_to_string(&output).unwrap(), "seen\n");
        assert_eq!(run(shell("exit 3"), &output, patient).unwrap(), End::Bad);
        let began = Instant::now();
        assert_eq!(run(shell("sleep 60"), &output, Duration::from_millis(100)).unwrap(), End::Overdue);
        assert!(began.elapsed() < CLEAN_UP);
        std::fs::remove_file(output).unwrap();
    }
}
