//! A command with all processes that it starts, so that they can be signalled and ended together.
//!
//! They are a process group of their own, unless there is a terminal: only one group can read that, and gets its Ctrl-C and Ctrl-Z.
//! Then they stay in this process's group, and are known by their descent.

use std::io;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpgrp, kill_process, kill_process_group, waitpid};
use tokio::process::{Child, Command};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A process that waits for a broken disk does not even end when it is killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Group {
    leader: Pid,
    is_own: bool,
    /// Where they are no group of their own: those that were seen, whose parents may have ended since.
    seen: Vec<Process>,
}

impl Group {
    pub fn start(command: &mut Command) -> io::Result<(Child, Self)> {
        Self::start_as(command, std::fs::File::open("/dev/tty").is_err())
    }

    fn start_as(command: &mut Command, is_own: bool) -> io::Result<(Child, Self)> {
        if is_own {
            command.process_group(0);
        }
        let child = command.spawn()?;
        let leader = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let leader = leader.ok_or_else(|| io::Error::other("it has no process id"))?;
        let seen = Process::read(leader).into_iter().collect();
        Ok((child, Self { leader, is_own, seen }))
    }

    /// Whether they get what is typed at this process's terminal, such as Ctrl-C.
    pub fn shares_terminal(&self) -> bool {
        !self.is_own
    }

    /// Sending a signal fails only where the process has just ended, here and below.
    pub fn signal(&mut self, signal: Signal) {
        if self.is_own {
            let _ended = kill_process_group(self.leader, signal);
            return;
        }
        for member in self.members() {
            let _ended = kill_process(member.id, signal);
        }
    }

    /// For the command alone, which must not have been waited for.
    pub fn signal_leader(&mut self, signal: Signal) {
        // It may end of it, and leave the others without their descent.
        self.members();
        let _ended = kill_process(self.leader, signal);
    }

    /// Resolves when none of them runs.
    pub async fn ended(&mut self) {
        while !self.members().is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn kill(&mut self) {
        self.signal(Signal::KILL);
        let _stuck = tokio::time::timeout(KILL_TIMEOUT, self.ended()).await;
    }

    /// Those that run.
    fn members(&mut self) -> Vec<Process> {
        let mut all = Process::all();
        if self.is_own {
            all.retain(|process| process.group == self.leader.as_raw_pid());
        } else {
            let was_seen = |process: &Process| {
                self.seen.iter().any(|seen| (seen.id, seen.started) == (process.id, process.started))
            };
            let (mut found, mut others): (Vec<_>, Vec<_>) = all.into_iter().partition(was_seen);
            // One that has left the group means to stay.
            others.retain(|other| other.group == getpgrp().as_raw_pid());
            let mut next = 0;
            while let Some(parent) = found.get(next).map(|parent| parent.id.as_raw_pid()) {
                found.extend(others.extract_if(.., |other| other.parent == parent));
                next += 1;
            }
            self.seen.clone_from(&found);
            all = found;
        }
        for orphan in all.iter().filter(|process| !process.runs && process.id != self.leader) {
            // The first process of a container inherits them.
            let _of_another = waitpid(Some(orphan.id), WaitOptions::NOHANG);
        }
        all.retain(|process| process.runs);
        all
    }
}

#[derive(Clone)]
struct Process {
    id: Pid,
    parent: i32,
    group: i32,
    /// Tells it from a later one with the same id.
    started: u64,
    runs: bool,
}

impl Process {
    fn all() -> Vec<Self> {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Self::read(Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?))
            .collect()
    }

    /// The fields are those of `proc_pid_stat(5)`, from the third on.
    fn read(id: Pid) -> Option<Self> {
        let line = std::fs::read(format!("/proc/{}/stat", id.as_raw_pid())).ok()?;
        let line = String::from_utf8_lossy(&line);
        let fields: Vec<&str> = line.rsplit_once(')')?.1.split_whitespace().take(20).collect();
        let [state, parent, group, .., threads, _, started] = fields[..] else { return None };
        Some(Self {
            id,
            parent: parent.parse().ok()?,
            group: group.parse().ok()?,
            started: started.parse().ok()?,
            // Its ports are free only once its last thread has ended.
            runs: !matches!(state, "Z" | "X") || !matches!(threads, "0" | "1"),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::io::{AsyncBufReadExt as _, BufReader};

    use super::*;

    #[tokio::test]
    async fn what_a_command_has_started_ends_with_it() {
        for is_own in [true, false] {
            let mut command = Command::new("sh");
            let deaf = "sh -c 'trap \"\" TERM; echo $$; exec sleep 100'; true";
            command.args(["-c", deaf]).stdout(Stdio::piped());
            let (mut child, mut group) = Group::start_as(&mut command, is_own).unwrap();
            let said = BufReader::new(child.stdout.take().unwrap()).lines().next_line().await.unwrap();
            let inner = Pid::from_raw(said.unwrap().parse().unwrap()).unwrap();
            group.signal(Signal::TERM);
            assert!(!child.wait().await.unwrap().success());
            assert_eq!(group.members().iter().map(|member| member.id).collect::<Vec<_>>(), [inner]);
            group.kill().await;
            assert!(Process::read(inner).is_none_or(|process| !process.runs), "own group: {is_own}");
        }
    }
}
