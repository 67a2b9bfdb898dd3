//! Windows has no guard. A job ends the child of a killed process, and the next run removes its files.

use std::path::Path;

pub enum Guard {}

impl Guard {
    pub fn removing(_folder: &Path) -> Option<Self> {
        None
    }
}
