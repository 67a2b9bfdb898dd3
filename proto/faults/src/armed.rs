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
    /// Tells the thread that polls the file to end.
    is_dropped: Arc<AtomicBool>,
}

impl Drop for Armed {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
    }
}

/// Arms the points that the environment configures, until the returned guard is dropped.
/// Returns no guard, and arms nothing, in a program that has disabled the faults.
pub fn arm() -> Result<Option<Armed>, BadSetting> {
    if crate::is_disabled() {
        return Ok(None);
    }

    check(&std::env::var(SETTING).unwrap_or_default())?;
    let armed = Armed { _scenario: fail::FailScenario::setup(), is_dropped: Arc::default() };
    if let Some(path) = std::env::var_os(FILE).map(PathBuf::from) {
        // Read the file before returning, so that points in the start of the process are armed.
        let setting = apply_file(&path, "")?;
        let is_dropped = armed.is_dropped.clone();
        std::thread::spawn(move || poll_file(&path, setting, &is_dropped));
    }
    Ok(Some(armed))
}

/// Applies each change of the file until `is_dropped` is set. `setting` is the text that is in effect. An invalid
/// setting aborts the process.
fn poll_file(path: &Path, mut setting: String, is_dropped: &AtomicBool) {
    while !is_dropped.load(Ordering::Relaxed) {
        std::thread::sleep(POLL_INTERVAL);
        match apply_file(path, &setting) {
            Ok(current) => setting = current,
            Err(error) => {
                eprintln!("{error}");
                die(None)
            }
        }
    }
}

/// Replaces the points of the `previous` setting by those in the file, if the two differ. Returns the file's text.
fn apply_file(path: &Path, previous: &str) -> Result<String, BadSetting> {
    let current = std::fs::read_to_string(path).unwrap_or_default();
    if current == previous {
        return Ok(current);
    }
    check(&current)?;

    for (name, _) in parts(previous).filter_map(|part| part.split_once('=')) {
        fail::remove(name);
    }
    for (name, actions) in parts(&current).filter_map(|part| part.split_once('=')) {
        fail::cfg(name, actions).map_err(|_| BadSetting::new("the file contains an unknown action"))?;
    }
    Ok(current)
}

/// Calls `callback` whenever the point is passed, while points are armed.
pub fn watch(point: Point, callback: impl Fn(Point) + Send + Sync + 'static) {
    fail::cfg_callback(name(point), move || callback(point)).expect("a callback needs no parsing");
}

fn name(point: Point) -> &'static str {
    POINTS.iter().find(|row| row.point == point).expect("every point has its row").name
}

/// Marks a fail point in the code. If the point is armed, its action runs, which may end the process.
pub fn hit(point: Point) {
    if let Some(how) = fail::eval(name(point), |argument| argument) {
        die(how.as_deref());
    }
}

/// Ends or stops the process. `how` is the argument of the action `return`: `kill`, `stop`, or anything else to abort.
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
