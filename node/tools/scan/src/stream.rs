//! Searches streams of any size on all processors, in bounded memory, and gives each find its line.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::ops::Range;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use memchr::{memchr_iter, memmem};

use crate::decoding::line_at;
use crate::formats;
use crate::index::NEEDLE_BYTES_MAX;
use crate::matcher::{Encoding, Matcher, What};

pub(crate) const BLOCK_BYTES: usize = 512 * 1024;
/// The context that a window has before and after its own part. It is enough for the longest needle, encoded.
pub(crate) const MARGIN_BYTES: usize = 3 * NEEDLE_BYTES_MAX;
const THREADS_MAX: usize = 8;
const WINDOWS_WAITING_MAX: usize = 32;
/// Maximum number of finds. Further finds are dropped.
pub const FINDS_MAX: usize = 10_000;
/// Marks that suppress all finds in their line.
const MARKS: [&[u8]; 2] = [b"conclave:allow", b"gitleaks:allow"];
/// The first bytes of files whose content cannot be searched: a Git LFS pointer, zip, gzip, xz, zstd, bzip2
/// and 7z.
const PACKED: [&[u8]; 7] = [
    b"version https://git-lfs",
    b"PK\x03\x04",
    b"\x1f\x8b\x08",
    b"\xfd7zXZ",
    b"\x28\xb5\x2f\xfd",
    b"BZh91AY",
    b"7z\xbc\xaf",
];

pub struct Source {
    pub name: String,
    /// The commit, which tells sources with the same name apart. A value or credential is reported only in the
    /// first of these sources that contains it.
    pub commit: Option<String>,
}

pub struct Find {
    pub source: Arc<Source>,
    pub line: usize,
    pub what: What,
    pub encoding: Encoding,
}

pub struct Results {
    /// The finds, sorted by source and line.
    pub finds: Vec<Find>,
    pub is_truncated: bool,
    pub sources: u64,
    pub bytes: u64,
    /// The names of the sources whose content could not be searched: archives and Git LFS pointers.
    pub packed: BTreeSet<String>,
}

/// A piece of a source that one thread searches. Neighbouring windows overlap.
struct Window {
    source: Arc<Source>,
    /// The source's position in the feed.
    order: u64,
    text: Vec<u8>,
    first_line: usize,
    /// The part of `text` that this window reports on. Lines outside it are left to the neighbouring windows,
    /// which see more of their context.
    own: Range<usize>,
}

/// The finds of all threads.
#[derive(Default)]
struct Found {
    /// For each source name and `What`: the position of the earliest source that has it, and that source's
    /// finds by line.
    places: BTreeMap<(String, What), (u64, BTreeMap<usize, Find>)>,
    count: usize,
    is_truncated: bool,
}

/// Takes the sources of a search, and hands them to its threads.
pub struct Feed {
    windows: SyncSender<Window>,
    sources: u64,
    bytes: u64,
    packed: BTreeSet<String>,
}

/// Searches all sources that `produce` adds to the feed.
pub fn search(matcher: &Matcher, produce: &mut dyn FnMut(&mut Feed)) -> Results {
    let (windows, waiting) = sync_channel::<Window>(WINDOWS_WAITING_MAX);
    let found = Mutex::new(Found::default());
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);

    let (sources, bytes, packed) = std::thread::scope(|scope| {
        for waiting in std::iter::repeat_n(Arc::new(Mutex::new(waiting)), threads) {
            let found = &found;
            // The lock is held only while a thread waits for its next window.
            let next = move || waiting.lock().ok()?.recv().ok();
            scope.spawn(move || std::iter::from_fn(next).for_each(|window| window.search(matcher, found)));
        }

        // The threads end when the feed is dropped.
        let mut feed = Feed { windows, sources: 0, bytes: 0, packed: BTreeSet::new() };
        produce(&mut feed);
        (feed.sources, feed.bytes, feed.packed)
    });

    let Found { places, is_truncated, .. } = found.into_inner().unwrap_or_else(PoisonError::into_inner);
    let finds =
        places.into_values().flat_map(|(order, lines)| lines.into_values().map(move |find| (order, find)));
    let mut finds: Vec<_> = finds.collect();
    finds.sort_by_key(|(order, find)| (*order, find.line));
    Results { finds: finds.into_iter().map(|(_, find)| find).collect(), is_truncated, sources, bytes, packed }
}

impl Feed {
    /// Reads `content` to its end, and queues it for the search threads in overlapping windows.
    pub fn add(&mut self, source: Source, content: &mut dyn Read) -> io::Result<()> {
        self.sources += 1;
        let source = Arc::new(source);
        let order = self.sources;

        // These describe the next window. `start` is where its own part begins.
        let mut text = Vec::with_capacity(8 * 1024);
        let mut first_line = 1;
        let mut start = 0;
        // The first block decides whether the source is UTF-16.
        let mut utf16 = None;
        loop {
            let kept = text.len();
            let count = Read::take(&mut *content, BLOCK_BYTES as u64).read_to_end(&mut text)?;
            self.bytes += count as u64;

            if kept == 0 && PACKED.iter().any(|start| text.starts_with(start)) {
                self.packed.insert(source.name.clone());
            }
            if let Some(unit) = *utf16.get_or_insert_with(|| byte_order(&text)) {
                let units: Vec<u16> = text.split_off(kept).as_chunks().0.iter().copied().map(unit).collect();
                text.extend_from_slice(String::from_utf16_lossy(&units).as_bytes());
            }

            let own = start..text.len();
            let mut window = Window { source: Arc::clone(&source), order, text, first_line, own };
            if count < BLOCK_BYTES {
                return self.send(window);
            }

            // More may follow. The next window begins with the last two margins of this one.
            window.own.end -= MARGIN_BYTES;
            let (done, shared) = window.text.split_at(window.own.end - MARGIN_BYTES);
            first_line += memchr_iter(b'\n', done).count();
            start = MARGIN_BYTES;
            text = Vec::with_capacity(shared.len() + BLOCK_BYTES);
            text.extend_from_slice(shared);
            self.send(window)?;
        }
    }

    fn send(&self, window: Window) -> io::Result<()> {
        self.windows.send(window).map_err(|_| io::Error::other("the search has stopped"))
    }
}

/// Returns the decoder for the byte order, if `text` begins like UTF-16: with a byte order mark, or with
/// eight ASCII characters.
fn byte_order(text: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    let pairs = text.get(..16)?.as_chunks::<2>().0;
    let orders: [fn([u8; 2]) -> u16; 2] = [u16::from_le_bytes, u16::from_be_bytes];
    orders.into_iter().find(|unit| {
        unit(pairs[0]) == 0xfeff || pairs.iter().all(|pair| matches!(unit(*pair), 9..=13 | 32..=126))
    })
}

impl Window {
    fn search(&self, matcher: &Matcher, found: &Mutex<Found>) {
        let mut hits = BTreeSet::new();
        let mut is_truncated = false;
        matcher.search(&self.text, &mut |at, what, encoding| {
            if hits.len() < BLOCK_BYTES {
                hits.insert((at, what, encoding));
            } else {
                is_truncated = true;
            }
        });
        matcher.key_names.search(&self.source.name, &self.text, |at, number| {
            hits.insert((at, What::KeyName(number), Encoding::Plain));
        });
        if formats::is_file_of_secret_id(&self.source.name, &self.text) {
            hits.insert((0, What::Credential(formats::SECRET_ID), Encoding::Plain));
        }

        let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
        found.is_truncated |= is_truncated;

        // The hits are sorted by offset, so each line is counted and checked only once.
        let mut range = 0..0;
        let mut line = self.first_line;
        let mut is_reported = false;
        for (at, what, encoding) in hits {
            if !range.contains(&at) {
                line += memchr_iter(b'\n', &self.text[range.start..at]).count();
                range = line_at(&self.text, at);
                let is_own = range.start < self.own.end && range.end > self.own.start;
                is_reported = is_own
                    && MARKS.iter().all(|mark| memmem::find(&self.text[range.clone()], mark).is_none());
            }
            if is_reported {
                found.add(self.order, Find { source: Arc::clone(&self.source), line, what, encoding });
            }
        }
    }
}

impl Found {
    fn add(&mut self, order: u64, find: Find) {
        if self.count >= FINDS_MAX {
            self.is_truncated = true;
            return;
        }

        // Windows finish in any order, so an earlier source replaces the finds of a later one.
        let place = self.places.entry((find.source.name.clone(), find.what));
        let (first, lines) = place.or_insert((order, BTreeMap::new()));
        if order < *first {
            *first = order;
            self.count -= std::mem::take(lines).len();
        }

        let is_best_in_line = lines.get(&find.line).is_none_or(|known| find.encoding < known.encoding);
        if order == *first && is_best_in_line {
            let replaced = lines.insert(find.line, find);
            if replaced.is_none() {
                self.count += 1;
            }
        }
    }
}
