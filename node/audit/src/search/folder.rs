//! Reads all audit files in a node's audit folder, and says what they cover.
//!
//! Files are known by their content, so it does not matter what has rotated them, or whether their device is still enabled.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use conclave_api::system::SearchedNode;
use conclave_runtime::clock::wall_clock_ns;
use serde::{Deserialize, Serialize};

use super::pauses::Pauses;
use super::query::{nanoseconds, time_text};
use crate::lines::{self, Lines, Stamp};

/// Lines between two looks at whether to stop.
const LINES_PER_CHECK: u64 = 1_024;
/// Gaps that a node names at most.
const GAPS_MAX: usize = 20;
/// A file's time of modification is coarser than that of its records, in seconds.
const MODIFIED_SLACK_S: i64 = 2;

#[derive(Default)]
pub struct Folder {
    pub path: PathBuf,
    /// The names of the files that devices write to. Those in other folders have their whole paths, and these folders are read too.
    pub current: Vec<String>,
    /// The names of those devices that have a filter. Their files are searched, but cover no time.
    pub filtered: Vec<String>,
}

/// What a node has searched.
#[derive(Default, Serialize, Deserialize)]
pub struct Coverage {
    from_ns: Option<i64>,
    to_ns: Option<i64>,
    files: u64,
    bytes: u64,
    /// What was not searched, as messages.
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
    /// The folder whose disk the audit log fills: that of the first file.
    pub fn in_use(&self) -> PathBuf {
        self.path
            .join(self.current.first().and_then(|name| Path::new(name).parent()).unwrap_or(Path::new("")))
    }

    /// Gives `visit` each line with a number for its log, the newest file first, until `must_stop` says so. Leaves out the files that
    /// end before `since_ns`.
    pub fn scan(
        &self,
        since_ns: Option<i64>,
        must_stop: &dyn Fn() -> bool,
        mut visit: impl FnMut(usize, &[u8]),
    ) -> Coverage {
        let mut coverage = Coverage::default();
        if self.current.len() == self.filtered.len() {
            coverage.gap(
                "no file records all its requests: run `conclave audit enable file file_path=audit.log`",
            );
        } else {
            coverage.to_ns = i64::try_from(wall_clock_ns()).ok();
        }
        // For each log: its number, and the first record of the file that follows the one at hand.
        let mut logs = BTreeMap::<_, (usize, Option<Stamp>)>::new();
        let mut pauses = Pauses::default();
        for file in self.files(&mut coverage) {
            let unused = logs.len();
            let (log, next) = logs.entry(file.first.log.clone()).or_insert((unused, None));
            let next = next.replace(file.first.clone());
            let name = &file.name;
            let first_ns = nanoseconds(file.first.time);
            let modified_ns =
                file.status.mtime().saturating_add(MODIFIED_SLACK_S).saturating_mul(1_000_000_000);
            let device = &file.first.log.1;
            let is_unfiltered = !self.filtered.contains(device);
            if is_unfiltered {
                pauses.begin_file(first_ns);
            }
            // The last file before `since_ns` may end with its device being disabled.
            let may_begin_pause = is_unfiltered && file.held.is_none() && coverage.from_ns != since_ns;
            if may_begin_pause || since_ns.is_none_or(|since_ns| since_ns <= modified_ns) {
                let mut visit = |line: &[u8]| {
                    if is_unfiltered {
                        pauses.add(device, line);
                    }
                    visit(*log, line);
                };
                match self.read(&file, must_stop, &mut visit) {
                    Ok(last) => coverage.add(&file, last, next),
                    Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                        coverage
                            .gaps
                            .push(format!("time ran out in {name}: ask for a shorter time with -since"));
                        coverage.to_ns = coverage.from_ns.and(coverage.to_ns);
                        break;
                    }
                    // It was the oldest, and has just been deleted.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => coverage.gap(format!("{name} cannot be read: {error}")),
                }
            }
            if is_unfiltered {
                coverage.from_ns = Some(first_ns.max(since_ns.unwrap_or(first_ns)));
            }
        }
        pauses.messages(since_ns).into_iter().for_each(|message| coverage.gap(message));
        coverage
    }

    /// The audit files, the newest first, and each once: a rotation or a compression may show one under two names.
    fn files(&self, coverage: &mut Coverage) -> Vec<LogFile> {
        let mut files = Vec::new();
        let mut look_at = |name: String, is_current: bool| {
            let is_ours =
                self.current.iter().any(|current| name.starts_with(current)) && !name.ends_with(".head");
            match self.peek(&name, is_current) {
                Ok(file) => files.extend(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound && !is_current => {}
                Err(error) if is_ours => coverage.gap(format!("{name} cannot be read: {error}")),
                Err(_) => {}
            }
        };
        // Before the folder is listed: then no rotation can hide a file.
        self.current.iter().for_each(|name| look_at(name.clone(), true));
        let folders = self.current.iter().filter_map(|name| Path::new(name).parent()).chain([Path::new("")]);
        let mut errors = Vec::new();
        for folder in folders.collect::<BTreeSet<_>>() {
            let listed =
                fs::read_dir(self.path.join(folder)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
            let paths = listed.iter().flatten().map(|entry| folder.join(entry.file_name()));
            let names = paths.filter_map(|path| path.into_os_string().into_string().ok());
            names.filter(|name| !self.current.contains(name)).for_each(|name| look_at(name, false));
            errors.extend(listed.err().filter(|error| error.kind() != io::ErrorKind::NotFound));
        }
        for error in errors {
            coverage.gap(format!("its audit folder cannot be read: {error}"));
        }
        files.sort_by_key(|file| Reverse((file.first.clone(), file.held.is_some(), file.status.len())));
        files.dedup_by(|one, other| one.first == other.first);
        files
    }

    /// `None`: it has nothing to search.
    fn peek(&self, name: &str, is_current: bool) -> io::Result<Option<LogFile>> {
        let file = lines::open(&self.path.join(name))?;
        let status = file.metadata()?;
        if !status.is_file() || status.len() == 0 {
            return Ok(None);
        }
        let first =
            Stamp::first_in(&file)?.ok_or_else(|| io::Error::other("it is no audit log, plain or gzip"))?;
        Ok(Some(LogFile { name: name.to_owned(), first, status, held: is_current.then_some(file) }))
    }

    /// Returns the stamp of the last line.
    fn read(
        &self,
        file: &LogFile,
        must_stop: &dyn Fn() -> bool,
        visit: &mut dyn FnMut(&[u8]),
    ) -> io::Result<Option<Stamp>> {
        let mut opened =
            file.held.as_ref().map_or_else(|| lines::open(&self.path.join(&file.name)), File::try_clone)?;
        opened.rewind()?;
        // Not beyond the length that it had: a busy log has no end.
        let mut lines = Lines::new(opened.take(file.status.len()))?;
        let mut count = 0;
        let mut last = Vec::new();
        while let Some(line) = lines.read()? {
            if count % LINES_PER_CHECK == 0 && must_stop() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            count += 1;
            // Else it was being written.
            if line.ends_with(b"\n") || file.held.is_none() {
                visit(line);
                line.clone_into(&mut last);
            }
        }
        Ok(Stamp::of(&last))
    }
}

impl Coverage {
    /// Notes a file that was read up to `last`. `next`: the first record of the next file of its log.
    fn add(&mut self, file: &LogFile, last: Option<Stamp>, next: Option<Stamp>) {
        (self.files, self.bytes) = (self.files + 1, self.bytes + file.status.len());
        let Some(last) = last else { return };
        self.to_ns = self.to_ns.max(Some(nanoseconds(last.time)));
        if let Some(next) = next.filter(|next| next.number.saturating_sub(last.number) > 1) {
            self.gap(format!(
                "the records between {:.0} and {:.0} are not in its audit folder",
                last.time, next.time
            ));
        }
    }

    pub fn gap(&mut self, message: impl Into<String>) {
        if self.gaps.len() < GAPS_MAX {
            self.gaps.push(message.into());
        }
    }

    /// An entry of the answer's `nodes`; `None`: nothing is covered.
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
