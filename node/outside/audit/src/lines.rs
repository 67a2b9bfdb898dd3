//! Reads the lines of audit files, plain or gzip.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use jiff::Timestamp;
use rustix::fs::OFlags;
use serde::Deserialize;

const GZIP: [u8; 2] = [0x1f, 0x8b];
/// Maximum length of a line, in bytes: twice the limit of a record. A longer line is read in several pieces.
pub const LINE_BYTES_MAX: u64 = 8 * 1024 * 1024;
const BUFFER_BYTES: usize = 64 * 1024;
/// How many lines are searched for the first record of a file.
const FIRST_LINES: usize = 4;

pub struct Lines<'r> {
    reader: Box<dyn BufRead + 'r>,
    line: Vec<u8>,
}

impl<'r> Lines<'r> {
    pub fn new(file: impl Read + 'r) -> io::Result<Self> {
        let mut file = BufReader::with_capacity(BUFFER_BYTES, file);
        let is_gzip = file.fill_buf()?.starts_with(&GZIP);
        let reader: Box<dyn BufRead + 'r> = if is_gzip {
            Box::new(BufReader::with_capacity(BUFFER_BYTES, MultiGzDecoder::new(file)))
        } else {
            Box::new(file)
        };
        Ok(Self { reader, line: Vec::new() })
    }

    /// Returns the next line, including its newline if it has one, or `None` at the end of the file.
    pub fn read(&mut self) -> io::Result<Option<&[u8]>> {
        self.line.clear();
        self.reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line)?;
        Ok(Some(self.line.as_slice()).filter(|line| !line.is_empty()))
    }
}

/// When a line was written, and its place in its log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub time: Timestamp,
    /// The node and the device.
    pub log: (String, String),
    pub number: u64,
}

impl Stamp {
    /// Parses the stamp of a line. Returns `None` if the line is not an audit record.
    pub fn parse(line: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Line {
            time: String,
            chain: Link,
        }
        #[derive(Deserialize)]
        struct Link {
            node: String,
            device: String,
            number: u64,
        }

        let Line { time, chain } = serde_json::from_slice(line).ok()?;
        Some(Self { time: time.parse().ok()?, log: (chain.node, chain.device), number: chain.number })
    }

    /// Returns the stamp of the first record of a file, or `None` if the file is empty or not an audit log.
    pub fn first_in(file: impl Read) -> io::Result<Option<Self>> {
        let mut lines = Lines::new(file)?;
        for _ in 0..FIRST_LINES {
            if let Some(stamp) = lines.read()?.and_then(Self::parse) {
                return Ok(Some(stamp));
            }
        }
        Ok(None)
    }
}

/// Opens a file of the audit folder for reading. Does not follow a symbolic link, which may lead out of the
/// folder, and does not wait for the writer of a pipe.
pub fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32).open(path)
}
