//! Reads all audit files in a node's audit folder, and says what they cover.
//!
//! Audit files are recognized by their content, so it does not matter which program rotated them, or whether
//! their device is still enabled.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use conclave_api::system::SearchedNode;
use conclave_runtime::clock::wall_clock_ns;
use conclave_system::audit::Retention;
use serde::{Deserialize, Serialize};

use super::pauses::Pauses;
use super::query::{nanoseconds, time_text};
use crate::lines::{self, Lines, Stamp};
use crate::settings::BUILT_IN;

/// How many lines are read between two checks of whether to stop.
const LINES_PER_CHECK: u64 = 1_024;
/// Maximum number of gaps that a node reports.
const GAPS_MAX: usize = 20;
/// Tolerance for a file's modification time, in seconds, because it is coarser than the times of the records.
const MODIFIED_SLACK_S: i64 = 2;

#[derive(Default)]
pub struct Folder {
    pub path: PathBuf,
    /// The names of the files that devices write to. A file in another folder is given by its full path, and
    /// that folder is searched too.
    pub current: Vec<String>,
    /// The names of the file devices that have a filter. Their files are searched, but do not count towards
    /// the period that the search covers.
    pub filtered: Vec<String>,
    /// When the built-in device last lost a record, in Unix nanoseconds. Requests go on without it.
    pub dropped_ns: Option<i64>,
}

/// The period and the amount of data that a node has searched.
#[derive(Default, Serialize, Deserialize)]
pub struct Coverage {
    from_ns: Option<i64>,
    to_ns: Option<i64>,
    files: u64,
    bytes: u64,
    /// Messages about what could not be searched.
    pub gaps: Vec<String>,
}

struct LogFile {
    name: String,
    first: Stamp,
    status: Metadata,
    /// A current file is held open, since it may be renamed at any moment.
    held: Option<File>,
}

impl Folder {
    /// Returns the folder whose disk the audit log fills: the folder of the first file device, or else the
    /// audit folder.
    pub fn in_use(&self) -> PathBuf {
        let extra_folder = self.current.first().and_then(|name| Path::new(name).parent());
        self.path.join(extra_folder.unwrap_or(Path::new("")))
    }

    /// Calls `visit` with each line and a number that identifies the line's log. Reads the newest file first,
    /// and stops when `must_stop` returns true. Skips the files that end before `since_ns`, unless they are
    /// needed to find a pause in the recording.
    pub fn scan(
        &self,
        since_ns: Option<i64>,
        must_stop: &dyn Fn() -> bool,
        mut visit: impl FnMut(usize, &[u8]),
    ) -> Coverage {
        let mut coverage = Coverage::default();
        if self.current.len() == self.filtered.len() {
            coverage.gap("no file records all its requests, since its built-in audit file cannot be opened");
        } else {
            coverage.to_ns = i64::try_from(wall_clock_ns()).ok();
        }

        // For each log: its number, and the stamp of the first record in the file that was visited last,
        // which is the next newer file.
        let mut logs = BTreeMap::<(String, String), (usize, Option<Stamp>)>::new();
        let mut pauses = Pauses::default();
        // For each log that was cut for lack of disk space: the number of the oldest line that was kept.
        let mut cut_at = BTreeMap::<usize, u64>::new();
        for file in self.files(&mut coverage) {
            // The built-in device records nothing while another file does. If that file has since lost its beginning,
            // the time between the two is not covered.
            let is_before_cut = file.first.log.1 == BUILT_IN
                && logs.iter().any(|((_, device), (_, oldest))| {
                    let is_cut = oldest.as_ref().is_some_and(|oldest| oldest.number > 1);
                    is_cut && device != BUILT_IN && !self.filtered.contains(device)
                });
            let unused_number = logs.len();
            let (log, next) = logs.entry(file.first.log.clone()).or_insert((unused_number, None));
            let next = next.replace(file.first.clone());

            let name = &file.name;
            let first_ns = nanoseconds(file.first.time);
            let modified_ns =
                file.status.mtime().saturating_add(MODIFIED_SLACK_S).saturating_mul(1_000_000_000);
            let device = &file.first.log.1;
            let is_unfiltered = !self.filtered.contains(device);
            if is_unfiltered {
                pauses.begin_file(device, first_ns);
            }

            // The last file before `since_ns` is read too. It may end with the request that disabled its
            // device, which begins a pause in the recording.
            let may_begin_pause = is_unfiltered && file.held.is_none() && coverage.from_ns != since_ns;
            if may_begin_pause || since_ns.is_none_or(|since_ns| since_ns <= modified_ns) {
                let mut visit = |line: &[u8]| {
                    if is_unfiltered {
                        pauses.add(device, line);
                    }
                    if let Some(Retention { first_kept, lacks_space: true }) = Retention::parse(line) {
                        let known = cut_at.entry(*log).or_default();
                        *known = first_kept.max(*known);
                    }
                    visit(*log, line);
                };
                match self.read(&file, must_stop, &mut visit) {
                    Ok(last) => coverage.add(&file, last, next),
                    Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                        coverage
                            .gaps
                            .push(format!("time ran out in {name}: ask for a shorter time with -since"));
                        // If no file was read completely, the search covers no period at all.
                        if coverage.from_ns.is_none() {
                            coverage.to_ns = None;
                        }
                        break;
                    }
                    // The file was the oldest, and a rotation has just deleted it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => coverage.gap(format!("{name} cannot be read: {error}")),
                }
            }

            if is_unfiltered && !is_before_cut {
                coverage.from_ns = Some(first_ns.max(since_ns.unwrap_or(first_ns)));
            }
        }

        for (log, oldest) in logs.into_values() {
            if let Some((oldest, first_kept)) = oldest.zip(cut_at.get(&log)) {
                coverage.add_cut(&oldest, *first_kept);
            }
        }
        if let Some(dropped_ns) = self.dropped_ns.filter(|dropped_ns| Some(*dropped_ns) > since_ns) {
            let until = jiff::Timestamp::from_nanosecond(dropped_ns.into()).unwrap_or_default();
            coverage.gap(format!("its built-in file has lost records, the last at {until:.0}"));
        }
        for message in pauses.messages(since_ns) {
            coverage.gap(message);
        }
        coverage
    }

    /// Lists the audit files, newest first. Each file is listed once, although a rotation or a compression
    /// may briefly show it under two names.
    fn files(&self, coverage: &mut Coverage) -> Vec<LogFile> {
        let mut files = Vec::new();
        let mut add_file = |name: String, is_current: bool| {
            let is_ours =
                self.current.iter().any(|current| name.starts_with(current)) && !name.ends_with(".head");
            match self.peek(&name, is_current) {
                Ok(file) => files.extend(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound && !is_current => {}
                Err(error) if is_ours => coverage.gap(format!("{name} cannot be read: {error}")),
                Err(_) => {}
            }
        };

        // Open the current files before listing the folder, so that no rotation can hide a file.
        for name in &self.current {
            add_file(name.clone(), true);
        }

        let folders = self.current.iter().filter_map(|name| Path::new(name).parent()).chain([Path::new("")]);
        let mut errors = Vec::new();
        for folder in folders.collect::<BTreeSet<_>>() {
            let entries =
                fs::read_dir(self.path.join(folder)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
            match entries {
                Ok(entries) => {
                    let paths = entries.iter().map(|entry| folder.join(entry.file_name()));
                    for name in paths.filter_map(|path| path.into_os_string().into_string().ok()) {
                        // A node keeps a hidden file of its own here.
                        if !self.current.contains(&name) && !name.starts_with(".conclave-") {
                            add_file(name, false);
                        }
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => errors.push(error),
            }
        }
        for error in errors {
            coverage.gap(format!("its audit folder cannot be read: {error}"));
        }

        // Of two files with the same first record, keep the one that is held open, or else the larger one.
        files.sort_by_key(|file| Reverse((file.first.clone(), file.held.is_some(), file.status.len())));
        files.dedup_by(|one, other| one.first == other.first);
        files
    }

    /// Opens a file and reads the stamp of its first record. Returns `None` if the file is empty or not a
    /// regular file.
    fn peek(&self, name: &str, is_current: bool) -> io::Result<Option<LogFile>> {
        let file = lines::open(&self.path.join(name))?;
        let status = file.metadata()?;
        if !status.is_file() || status.len() == 0 {
            return Ok(None);
        }
        let first = Stamp::first_in(&file)?
            .ok_or_else(|| io::Error::other("it is not an audit log, plain or gzip"))?;
        Ok(Some(LogFile { name: name.to_owned(), first, status, held: is_current.then_some(file) }))
    }

    /// Calls `visit` with each line of a file, and returns the stamp of the last line. Fails with `TimedOut`
    /// when `must_stop` returns true.
    fn read(
        &self,
        file: &LogFile,
        must_stop: &dyn Fn() -> bool,
        visit: &mut dyn FnMut(&[u8]),
    ) -> io::Result<Option<Stamp>> {
        let mut opened = match &file.held {
            Some(held) => held.try_clone()?,
            None => lines::open(&self.path.join(&file.name))?,
        };
        opened.rewind()?;

        // Read only up to the length that the file had when it was listed, because a busy log keeps growing.
        let mut lines = Lines::new(opened.take(file.status.len()))?;
        let mut count = 0;
        let mut last = Vec::new();
        while let Some(line) = lines.read()? {
            if count % LINES_PER_CHECK == 0 && must_stop() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            count += 1;
            // In a current file, a line without a newline is still being written.
            if line.ends_with(b"\n") || file.held.is_none() {
                visit(line);
                line.clone_into(&mut last);
            }
        }
        Ok(Stamp::parse(&last))
    }
}

impl Coverage {
    /// Adds a file that was read up to the record `last`. `next` is the first record of the next file of the
    /// same log. Reports a gap if records are missing between the two.
    fn add(&mut self, file: &LogFile, last: Option<Stamp>, next: Option<Stamp>) {
        self.files += 1;
        self.bytes += file.status.len();

        let Some(last) = last else { return };
        self.to_ns = self.to_ns.max(Some(nanoseconds(last.time)));
        if let Some(next) = next.filter(|next| next.number.saturating_sub(last.number) > 1) {
            self.gap(format!(
                "the records between {:.0} and {:.0} are not in its audit folder",
                last.time, next.time
            ));
        }
    }

    /// Reports a gap if the searched period begins with the record `oldest` only because the lines before
    /// `first_kept` were deleted for lack of disk space.
    fn add_cut(&mut self, oldest: &Stamp, first_kept: u64) {
        let is_cut = (2..=first_kept).contains(&oldest.number);
        if is_cut && self.from_ns == Some(nanoseconds(oldest.time)) {
            self.gap(format!("the records before {:.0} were deleted for lack of disk space", oldest.time));
        }
    }

    pub fn gap(&mut self, message: impl Into<String>) {
        if self.gaps.len() < GAPS_MAX {
            self.gaps.push(message.into());
        }
    }

    /// Returns the entry for the node `name` in the response's `nodes`, or `None` if the search covered no
    /// period.
    pub fn shown(&self, name: &str) -> Option<SearchedNode> {
        Some(SearchedNode {
            name: name.to_owned(),
            from: self.from_ns.map(time_text),
            to: time_text(self.to_ns?),
            files: self.files,
            bytes: self.bytes,
        })
    }
}
