//! Removes the namespaces of a run: at its end, and those of runs that ended without doing so.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};

use super::{PREFIX, ip, names};

/// Each run holds a lock in here for as long as it lives.
const LOCKS: &str = "/run/conclave-chaos";
/// Names that are tried until one is free.
const NAMES_MAX: usize = 64;
/// How long killed processes get to exit before their namespace loses its name.
const GONE: Duration = Duration::from_millis(200);

/// Takes the first of these names whose lock, with `suffix` after it, is free; returns both. A lock
/// is held by a living run, or for a moment by a run that removes a dead one's remains.
pub fn take(names: impl Iterator<Item = String>, suffix: &str) -> anyhow::Result<(String, File)> {
    take_in(Path::new(LOCKS), names, suffix)
}

fn take_in(
    folder: &Path,
    names: impl Iterator<Item = String>,
    suffix: &str,
) -> anyhow::Result<(String, File)> {
    for name in names.take(NAMES_MAX) {
        if let Some(lock) = lock_in(folder, &format!("{name}{suffix}"))? {
            return Ok((name, lock));
        }
    }
    anyhow::bail!("other runs hold all names that this one could have")
}

/// Takes the lock of this name, or returns `None` if a living run holds it.
pub fn lock(run: &str) -> anyhow::Result<Option<File>> {
    lock_in(Path::new(LOCKS), run)
}

fn lock_in(folder: &Path, name: &str) -> anyhow::Result<Option<File>> {
    std::fs::create_dir_all(folder).context("cannot keep locks: the run needs root")?;
    let path = folder.join(name);
    let file = File::create(&path)?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        return Ok(None);
    }

    // The previous holder may have removed the file: then the next run makes a new one, and locks that.
    let ours = file.metadata()?;
    let is_there = std::fs::metadata(path).is_ok_and(|there| there.ino() == ours.ino());
    Ok(is_there.then_some(file))
}

/// Removes the remains of dead runs; returns their ids.
pub fn remove_leftovers() -> anyhow::Result<Vec<String>> {
    let mut runs: Vec<String> = names().iter().filter_map(|name| run_of(name)).collect();
    runs.sort();
    runs.dedup();
    let mut removed = Vec::new();
    for run in runs {
        if let Some(_ours_now) = lock(&run)? {
            remove(&run);
            removed.push(run);
        }
    }
    Ok(removed)
}

/// Ends what runs in the run's namespaces, and removes them. Fails silently: there is nobody left to tell.
pub fn remove(run: &str) {
    let spaces: Vec<String> =
        names().into_iter().filter(|name| run_of(name).as_deref() == Some(run)).collect();
    let own = Pid::as_raw(Some(rustix::process::getpid()));
    for space in &spaces {
        for pid in pids(space).into_iter().filter(|pid| *pid != own) {
            if let Some(pid) = Pid::from_raw(pid) {
                let _gone = kill_process(pid, Signal::KILL);
                crate::clocks::forget_clock(pid.as_raw_nonzero().get().unsigned_abs());
            }
        }
    }

    std::thread::sleep(GONE);
    for space in &spaces {
        drop(ip(&["netns", "delete", space]));
    }
    unlock(run);
}

/// Removes the lock of a run that has left nothing else.
pub fn unlock(run: &str) {
    drop(std::fs::remove_file(path(run)));
}

/// Returns the processes in one of the run's namespaces. The run has started all of them.
fn pids(space: &str) -> Vec<i32> {
    let Ok(output) = Command::new("ip").args(["netns", "pids", space]).output() else { return Vec::new() };
    String::from_utf8_lossy(&output.stdout).lines().filter_map(|line| line.trim().parse().ok()).collect()
}

fn run_of(name: &str) -> Option<String> {
    let rest = name.strip_prefix(PREFIX)?.strip_prefix('-')?;
    let (run, _place) = rest.split_once('-')?;
    run.bytes().all(|byte| byte.is_ascii_digit()).then(|| run.to_owned())
}

fn path(run: &str) -> PathBuf {
    Path::new(LOCKS).join(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_runs_that_begin_at_once_the_second_takes_another_name() {
        let folder = std::env::temp_dir().join(format!("conclave-chaos-locks-{}", std::process::id()));
        let take = || take_in(&folder, (7..).map(|number: u32| number.to_string()), "-it").unwrap();
        let ((first, held), (second, _also_held)) = (take(), take());
        assert_eq!((first.as_str(), second.as_str()), ("7", "8"));
        drop(held);
        assert_eq!(take().0, "7");
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn only_names_of_ours_belong_to_a_run() {
        assert_eq!(run_of("chaos-12-n1").as_deref(), Some("12"));
        assert_eq!(run_of("chaos-12-hub").as_deref(), Some("12"));
        assert_eq!(run_of("chaosmonkey-12-n1"), None);
        assert_eq!(run_of("chaos-own-n1"), None);
        assert_eq!(run_of("chaos-probe-12"), None);
    }
}
