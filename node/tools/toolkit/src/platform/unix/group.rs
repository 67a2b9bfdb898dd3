//! A child process with its descendants, so that they can be signalled and stopped together. A descendant that has
//! left the process group counts as a daemon, and is left alone.
//!
//! The processes get a process group of their own, unless there is a terminal. Only the foreground group can read a terminal
//! and gets Ctrl-C and Ctrl-Z, so at a terminal they stay in this process's group, and are found through their parents.

use std::io::{self, IsTerminal as _};
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpgrp, kill_process, kill_process_group, waitpid};
use tokio::process::{Child, Command};

use super::guard::Guard;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait after SIGKILL. A process that is blocked on a broken disk does not exit even then.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Whether processes are listed from `/proc`. macOS has no `/proc`, and its equivalent system calls need
/// `unsafe`, so `ps` is used there.
const HAS_PROC: bool = cfg!(target_os = "linux");

#[derive(Clone)]
pub struct Group {
    leader: Pid,
    /// Whether the child leads a process group of its own.
    is_own_group: bool,
    /// The descendants seen so far, whose parents may have exited since. Only used without a separate process
    /// group.
    seen: Vec<Process>,
}

impl Group {
    pub fn start(command: &mut Command) -> io::Result<(Child, Self)> {
        Self::start_as(command, std::fs::File::open("/dev/tty").is_err())
    }

    fn start_as(command: &mut Command, is_own_group: bool) -> io::Result<(Child, Self)> {
        if is_own_group {
            command.process_group(0);
        }

        let child = command.spawn()?;
        let leader = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let leader = leader.ok_or_else(|| io::Error::other("the child has no process ID"))?;
        let seen = Process::read(leader).into_iter().collect();
        Ok((child, Self { leader, is_own_group, seen }))
    }

    /// Starts a guard that stops the processes if this process is killed.
    pub(super) fn guard(&self) -> Option<Guard> {
        Guard::stopping(self.leader, self.shares_terminal().then(getpgrp))
    }

    /// Returns the IDs of the processes that are still running.
    pub(super) fn ids(&mut self) -> Vec<i32> {
        self.members().iter().map(|member| member.id.as_raw_pid()).collect()
    }

    /// Whether the processes receive what is typed at this process's terminal, such as Ctrl-C.
    pub fn shares_terminal(&self) -> bool {
        !self.is_own_group
    }

    /// Whether the child runs at a terminal, and a Ctrl-C that is typed there reaches it.
    pub fn is_in_foreground(&self) -> bool {
        io::stdin().is_terminal()
            && Process::read(self.leader).is_some_and(|child| child.group == child.foreground_group)
    }

    /// Signals the child and its descendants. Errors are ignored: they mean that a process has just exited, or runs
    /// as another user.
    pub fn signal(&mut self, signal: Signal) {
        if self.is_own_group {
            let _ended = kill_process_group(self.leader, signal);
            return;
        }
        for member in self.members() {
            let _ended = kill_process(member.id, signal);
        }
    }

    /// Signals only the child itself, which must not have been reaped.
    pub fn signal_leader(&mut self, signal: Signal) {
        // Records the descendants first: if the signal ends their parent, they can no longer be found through it.
        self.members();
        let _ended = kill_process(self.leader, signal);
    }

    /// Resolves when the child and its descendants have exited.
    pub async fn ended(&mut self) {
        while !self.members().is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn kill(&mut self) {
        self.signal(Signal::KILL);
        let _stuck = tokio::time::timeout(KILL_TIMEOUT, self.ended()).await;
    }

    /// Returns the processes that are still running, and reaps the orphans that have exited.
    fn members(&mut self) -> Vec<Process> {
        let mut all = Process::all();
        if self.is_own_group {
            all.retain(|process| process.group == self.leader.as_raw_pid());
        } else {
            let was_seen = |process: &Process| {
                self.seen.iter().any(|seen| seen.id == process.id && seen.started == process.started)
            };
            let (mut found, mut others): (Vec<_>, Vec<_>) = all.into_iter().partition(was_seen);
            // A process that has left the group is a daemon, and is meant to keep running.
            others.retain(|other| other.group == getpgrp().as_raw_pid());

            // Add the descendants of the known processes, breadth first.
            let mut next = 0;
            while let Some(parent) = found.get(next).map(|parent| parent.id.as_raw_pid()) {
                found.extend(others.extract_if(.., |other| other.parent == parent));
                next += 1;
            }
            self.seen.clone_from(&found);
            all = found;
        }

        for orphan in all.iter().filter(|process| !process.is_running && process.id != self.leader) {
            // If this program is the first process of a container, it inherits orphans and must reap them.
            let _not_our_child = waitpid(Some(orphan.id), WaitOptions::NOHANG);
        }
        all.retain(|process| process.is_running);
        all
    }
}

#[derive(Clone)]
struct Process {
    id: Pid,
    parent: i32,
    group: i32,
    /// The group that gets the signals of the process's terminal.
    foreground_group: i32,
    /// The start time, which distinguishes the process from a later one with the same ID.
    started: String,
    is_running: bool,
}

impl Process {
    fn all() -> Vec<Self> {
        if !HAS_PROC {
            return Self::from_ps(&["-A"]);
        }
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Self::read(Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?))
            .collect()
    }

    /// Reads the state of one process. On Linux, it parses the fields of `proc_pid_stat(5)` from the third
    /// on.
    fn read(id: Pid) -> Option<Self> {
        if !HAS_PROC {
            return Self::from_ps(&["-p", &id.as_raw_pid().to_string()]).pop();
        }

        let line = std::fs::read(format!("/proc/{}/stat", id.as_raw_pid())).ok()?;
        let line = String::from_utf8_lossy(&line);
        let fields: Vec<&str> = line.rsplit_once(')')?.1.split_whitespace().take(20).collect();
        let [state, parent, group, _, _, foreground_group, .., threads, _, started] = fields[..] else {
            return None;
        };
        Some(Self {
            id,
            parent: parent.parse().ok()?,
            group: group.parse().ok()?,
            foreground_group: foreground_group.parse().ok()?,
            started: started.to_owned(),
            // A process frees its ports only once its last thread has ended.
            is_running: !matches!(state, "Z" | "X") || !matches!(threads, "0" | "1"),
        })
    }

    fn from_ps(selection: &[&str]) -> Vec<Self> {
        let columns = ["pid=", "ppid=", "pgid=", "tpgid=", "state=", "lstart="]
            .into_iter()
            .flat_map(|name| ["-o", name]);
        let mut ps = std::process::Command::new("/bin/ps");
        // `ps` gets its own process group, so that Ctrl-C cannot cut the list short. It prints UTC, because a
        // change of a laptop's time zone would otherwise change the start times.
        ps.args(selection).args(columns).env_clear().env("TZ", "UTC").process_group(0);
        let table = ps.output().map(|output| output.stdout).unwrap_or_default();

        let parse = |line: &str| {
            let mut fields = line.split_whitespace();
            Some(Self {
                id: Pid::from_raw(fields.next()?.parse().ok()?)?,
                parent: fields.next()?.parse().ok()?,
                group: fields.next()?.parse().ok()?,
                foreground_group: fields.next()?.parse().ok()?,
                is_running: !fields.next()?.starts_with('Z'),
                started: fields.collect(),
            })
        };
        String::from_utf8_lossy(&table).lines().filter_map(parse).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::io::{AsyncBufReadExt as _, BufReader};

    use super::*;

    #[test]
    fn ps_describes_this_process() {
        let own = rustix::process::getpid();
        let expected = Process::read(own).unwrap();
        for selection in [&["-A"][..], &["-p", &own.as_raw_pid().to_string()]] {
            let found = Process::from_ps(selection).into_iter().find(|process| process.id == own).unwrap();
            assert_eq!((found.parent, found.group), (expected.parent, expected.group));
            assert!(found.is_running && found.started.contains(':'));
        }
    }

    #[tokio::test]
    async fn what_a_command_has_started_ends_with_it() {
        for is_own_group in [true, false] {
            let mut command = Command::new("sh");
            let ignores_term = "sh -c 'trap \"\" TERM; echo $$; exec sleep 100'; true";
            command.args(["-c", ignores_term]).stdout(Stdio::piped());
            let (mut child, mut group) = Group::start_as(&mut command, is_own_group).unwrap();
            let message = BufReader::new(child.stdout.take().unwrap()).lines().next_line().await.unwrap();
            let inner = Pid::from_raw(message.unwrap().parse().unwrap()).unwrap();
            group.signal(Signal::TERM);
            assert!(!child.wait().await.unwrap().success());
            assert_eq!(group.members().iter().map(|member| member.id).collect::<Vec<_>>(), [inner]);
            group.kill().await;
            assert!(
                Process::read(inner).is_none_or(|process| !process.is_running),
                "own group: {is_own_group}"
            );
        }
    }
}
