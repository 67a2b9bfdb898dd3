//! Fail points, at which a test can stop a server: before and after every durable step.
//!
//! The actions are those of the crate `fail`, with three meanings of `return`:
//! `log-synced=2*off->1*return(abort)` aborts the process at the third hit, like a crash; `return(kill)`
//! ends it with SIGKILL; `return(stop)` stops all its threads permanently, so that a test can cut the power
//! at exactly this point. `pause` and `sleep(ms)` block only the current thread.
//!
//! The points and their actions are read from the variable [`SETTING`] when the server starts. They are also
//! read from the file that the variable [`FILE`] names, whenever that file changes.
//! So points can be armed without restarting a node.

pub use crate::points::{Leaves, POINTS, Point, PointRow};
pub use crate::setting::{BadSetting, FILE, SETTING, check};

/// Whether this build includes fail points.
pub const BUILT_IN: bool = cfg!(feature = "fail-points");

/// Marks a fail point in the code. Does nothing in builds without fail points.
#[cfg(not(feature = "fail-points"))]
#[inline(always)]
pub const fn hit(_point: Point) {}

/// The guard of builds without fail points.
#[cfg(not(feature = "fail-points"))]
pub struct Unarmed;

/// Does nothing in builds without fail points.
#[cfg(not(feature = "fail-points"))]
pub const fn arm() -> Result<Unarmed, BadSetting> {
    Ok(Unarmed)
}

#[cfg(feature = "fail-points")]
pub use crate::armed::{Armed, arm, hit, watch};

#[cfg(test)]
#[cfg(feature = "fail-points")]
mod tests {
    use super::*;

    /// Runs one test of this program in a process of its own, to pass points there.
    fn this_program_passing(test: &str) -> std::process::Command {
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", &format!("failpoint::tests::{test}")]);
        command
    }

    /// Helper of the tests below, which run it in another process with points armed.
    #[test]
    fn a_point_is_passed_three_times() {
        let _armed = arm().unwrap();
        (0..3).for_each(|_| hit(Point::LogSynced));
    }

    #[test]
    fn a_process_ends_at_exactly_the_configured_hit() {
        use std::os::unix::process::ExitStatusExt as _;
        const ABORTED: i32 = 6;
        const KILLED: i32 = 9;
        for (setting, signal) in [
            ("log-synced=2*off->1*return(abort)", Some(ABORTED)),
            ("log-synced=2*off->1*return(kill)", Some(KILLED)),
            ("log-synced=3*off->1*return(abort)", None),
            ("vote-synced=return(abort)", None),
        ] {
            let ended = this_program_passing("a_point_is_passed_three_times").env(SETTING, setting).output();
            let ended = ended.unwrap();
            assert_eq!(ended.status.signal(), signal, "{setting}");
            assert_eq!(ended.status.success(), signal.is_none(), "{setting}");
        }
    }

    /// Waits for the process to be stopped by a signal, or to end.
    fn stopped(child: &std::process::Child) -> bool {
        use rustix::process::{Pid, Signal, WaitOptions, waitpid};
        let (_, status) = waitpid(Some(Pid::from_child(child)), WaitOptions::UNTRACED).unwrap().unwrap();
        status.stopping_signal() == Some(Signal::STOP.as_raw())
    }

    #[test]
    fn a_process_that_is_stopped_at_a_point_does_not_continue_after_sigcont() {
        use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
        let mut command = this_program_passing("a_point_is_passed_three_times");
        let mut child = command.env(SETTING, "log-synced=return(stop)").spawn().unwrap();
        assert!(stopped(&child));
        kill_process(Pid::from_child(&child), Signal::CONT).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(300));
        let ended = waitpid(Some(Pid::from_child(&child)), WaitOptions::NOHANG).unwrap();
        assert!(ended.is_none(), "it has not ended");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Helper of the test below, which runs it with a file. Without one it returns at once.
    #[test]
    fn a_point_is_passed_until_the_process_ends_there() {
        let _armed = arm().unwrap();
        while std::env::var_os(FILE).is_some() {
            hit(Point::LogSynced);
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }

    #[test]
    fn a_running_process_follows_changes_of_its_file() {
        use std::os::unix::process::ExitStatusExt as _;
        let file = std::env::temp_dir().join(format!("conclave-fail-points-{}", std::process::id()));
        // The first content applies from the start of the process; the second replaces it.
        for (first, then, signal) in [
            ("", "log-synced=return(kill)", 9),
            ("vote-synced=return(abort)", "log-synced=return(abort)", 6),
            ("log-synced=return(kill)", "", 9),
            ("", "log-synced=nonsense", 6),
        ] {
            std::fs::write(&file, first).unwrap();
            let mut command = this_program_passing("a_point_is_passed_until_the_process_ends_there");
            let mut child = command.env(FILE, &file).stderr(std::process::Stdio::null()).spawn().unwrap();
            if !then.is_empty() {
                std::thread::sleep(std::time::Duration::from_millis(200));
                assert!(child.try_wait().unwrap().is_none(), "{first} ends nothing");
                std::fs::write(&file, then).unwrap();
            }
            assert_eq!(child.wait().unwrap().signal(), Some(signal), "{first}, then {then}");
        }
        std::fs::remove_file(file).unwrap();
    }
}
