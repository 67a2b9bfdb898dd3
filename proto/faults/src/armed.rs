//! Fail points in builds that include them: armed by the environment, or by a file that is polled.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};

use crate::points::{POINTS, Point};
use crate::setting::{BadSetting, FILE, SETTING, check, parts};

/// How often the file is read.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Points are armed until this is dropped.
pub struct Armed {
    _scenario: fail::FailScenario<'static>,
    over: Arc<AtomicBool>,
}

impl Drop for Armed {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
    }
}

/// Arms the points that the environment configures, until the returned guard is dropped.
/// Returns no guard, and arms nothing, in a program that has disabled the faults.
pub fn arm() -> Result<Option<Armed>, BadSetting> {
    if crate::is_disabled() {
        return Ok(None);
    }

    check(&std::env::var(SETTING).unwrap_or_default())?;
    let armed = Armed { _scenario: fail::FailScenario::setup(), over: Arc::default() };
    if let Some(path) = std::env::var_os(FILE).map(PathBuf::from) {
        // Read the file before returning, so that points in the start of the process are armed.
        let seen = follow(&path, "")?;
        let over = armed.over.clone();
        std::thread::spawn(move || {
            let mut seen = seen;
            while !over.load(Ordering::Relaxed) {
                std::thread::sleep(POLL_INTERVAL);
                match follow(&path, &seen) {
                    Ok(now) => seen = now,
                    Err(bad) => {
                        eprintln!("{bad}");
                        die(None)
                    }
                }
            }
        });
    }
    Ok(Some(armed))
}

/// Arms the points in the file if its text differs from `seen`. Returns the text.
fn follow(path: &Path, seen: &str) -> Result<String, BadSetting> {
    let now = std::fs::read_to_string(path).unwrap_or_default();
    if now == seen {
        return Ok(now);
    }
    check(&now)?;
    parts(seen).filter_map(|part| part.split_once('=')).for_each(|(name, _)| fail::remove(name));
    for (name, actions) in parts(&now).filter_map(|part| part.split_once('=')) {
        fail::cfg(name, actions).map_err(|_| BadSetting::new("the file contains an unknown action"))?;
    }
    Ok(now)
}

/// Calls `callback` whenever the point is passed, while points are armed.
pub fn watch(point: Point, callback: impl Fn(Point) + Send + Sync + 'static) {
    fail::cfg_callback(name(point), move || callback(point)).expect("a callback needs no parsing");
}

fn name(point: Point) -> &'static str {
    POINTS.iter().find(|row| row.point == point).expect("every point has its row").name
}

/// Passes a point.
pub fn hit(point: Point) {
    if let Some(how) = fail::eval(name(point), |argument| argument) {
        die(how.as_deref());
    }
}

#[allow(clippy::disallowed_methods, reason = "a crash runs no destructors either")]
fn die(how: Option<&str>) -> ! {
    let signal = match how {
        Some("kill") => Signal::KILL,
        Some("stop") => Signal::STOP,
        _ => std::process::abort(),
    };
    let _sent = kill_process(getpid(), signal);
    // The signal may reach other threads first, and this one must not continue.
    loop {
        std::thread::park();
    }
}
