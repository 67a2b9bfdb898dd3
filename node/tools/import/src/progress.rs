//! Shows the progress of long work on standard error.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(2);

pub struct Progress {
    shown: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    pub fn new() -> Self {
        Self { shown: Instant::now() }
    }

    pub fn show(&mut self, line: impl FnOnce() -> String) {
        if self.shown.elapsed() >= INTERVAL {
            self.shown = Instant::now();
            eprintln!("{}", line());
        }
    }
}
