//! Messages that must not appear in a server's log.

use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::path::Path;

use conclave_faults::Checker;

/// A node's log message when its state hash differs from a peer's. The nodes compare their hashes themselves.
const STATE_DIFFERS: &str = "state differs from a peer's";
/// A node's log message when its history is not the cluster's.
pub const DIVERGED: &str = "has diverged";
/// Log messages of a faulty server, whatever its clients saw.
const ALARMS: &[&str] =
    &["panicked at", "a task panicked", STATE_DIFFERS, DIVERGED, "assertion", "RUST_BACKTRACE"];
/// Log messages that are right only after a fault has damaged the server's disk.
const COMPLAINTS: &[&str] = &["is damaged"];
/// Most lines of one log that are reported.
const REPORTED_MAX: usize = 5;

/// Returns the log's lines with alarms, and those with complaints outside the `excused` offsets.
pub fn search(log: &Path, excused: &[Range<u64>]) -> anyhow::Result<Vec<String>> {
    search_except(log, excused, &[])
}

/// Like [`search`], but ignores the `expected` alarms, which the run causes on purpose.
pub fn search_except(log: &Path, excused: &[Range<u64>], expected: &[&str]) -> anyhow::Result<Vec<String>> {
    let name = log.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut found = Vec::new();
    let mut at = 0;
    for line in BufReader::new(std::fs::File::open(log)?).split(b'\n') {
        let line = line?;
        let offset = at;
        let text = String::from_utf8_lossy(&line);
        at += line.len() as u64 + 1;

        let excused = excused.iter().any(|range| range.contains(&offset));
        let alarming = ALARMS.iter().any(|alarm| text.contains(alarm) && !expected.contains(alarm));
        let complains = !excused && COMPLAINTS.iter().any(|complaint| text.contains(complaint));
        if (alarming || complains) && found.len() < REPORTED_MAX {
            found.push(if text.contains(STATE_DIFFERS) {
                format!("{}: {name}: {text}", Checker::StateHash)
            } else {
                format!("{name}: {text}")
            });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_a_log_is_found_with_the_name_of_the_log() {
        let folder = std::env::temp_dir().join(format!("conclave-chaos-logs-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let log = folder.join("n1.log");
        std::fs::write(&log, "INFO fine\nERROR a task panicked: this is a bug\n").unwrap();
        assert_eq!(search(&log, &[]).unwrap().len(), 1, "in the server's own words");
        std::fs::write(&log, "INFO fine\nthread 'main' panicked at src/x.rs:1\n").unwrap();
        assert_eq!(search(&log, &[]).unwrap(), ["n1.log: thread 'main' panicked at src/x.rs:1"]);
        let everywhere = 0..u64::MAX;
        assert_eq!(search(&log, &[everywhere]).unwrap().len(), 1, "nothing excuses a panic");
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn a_complaint_of_damage_is_excused_where_the_disk_was_damaged_and_nowhere_else() {
        let folder = std::env::temp_dir().join(format!("conclave-chaos-complaints-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let log = folder.join("n1.log");
        let line = "the stored data is damaged: x\n";
        std::fs::write(&log, line.repeat(2)).unwrap();
        let length = line.len() as u64;
        let both = [0..length, length..2 * length];
        assert_eq!(search(&log, &[]).unwrap().len(), 2);
        assert_eq!(search(&log, &both[..1]).unwrap().len(), 1);
        assert_eq!(search(&log, &both).unwrap(), Vec::<String>::new());
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
