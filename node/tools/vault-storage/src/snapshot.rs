//! Reads a Raft snapshot. It is a gzipped tar of four files: the metadata, the entries, their checksums, and
//! the same checksums encrypted by the seal.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Take};

use aws_lc_rs::digest::{Context, SHA256, digest};
use flate2::bufread::MultiGzDecoder;
use prost::Message;
use serde_json::Value;

use crate::Error;
use crate::entry::{KEY_BYTES_MAX, Sink, VALUE_BYTES_MAX};
use crate::seal::Seal;

pub const META: &str = "meta.json";
pub const STATE: &str = "state.bin";
pub const SUMS: &str = "SHA256SUMS";
pub const SEALED_SUMS: &str = "SHA256SUMS.sealed";
/// Maximum size of the data before the entries, and likewise of the data after them.
const REST_BYTES_MAX: u64 = 1024 * 1024;
/// Maximum ratio of unpacked to packed size, so that a small file cannot fill a disk. Ciphertext does not
/// compress, so real snapshots grow by less than a tenth of this factor.
const EXPANSION_MAX: u64 = 100;
const NO_SNAPSHOT: &str = "it is not a Raft snapshot of Vault or OpenBao: save one with `vault operator raft \
                           snapshot save FILE`, and do not unpack it";

#[derive(Clone, PartialEq, Message)]
pub struct StoredEntry {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

pub struct Snapshot {
    pub index: u64,
    pub taken: jiff::Timestamp,
    /// The checksum lines, as they were computed while reading.
    sums: BTreeSet<String>,
    sealed_sums: Vec<u8>,
}

fn damaged(why: &str) -> Error {
    Error(format!("the snapshot is damaged, cut short or altered ({why}): save or copy it again"))
}

fn unreadable(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("it ends too early"),
        io::ErrorKind::FileTooLarge => damaged("it unpacks to far more data than a real snapshot would"),
        _ if error.raw_os_error().is_some() => Error(error.to_string()),
        // The error's own message is dropped, because it may quote the input.
        _ => damaged("it cannot be unpacked"),
    }
}

/// A reader of the unpacked tar that enforces the size limits.
struct Unpacked<'a> {
    /// The `Take` only counts the packed bytes that have been read.
    gzip: MultiGzDecoder<Take<&'a mut dyn BufRead>>,
    bytes: u64,
    /// How many more bytes may be read. Without this limit, the tar library would read extended headers of
    /// any size into memory.
    allowed: &'a Cell<u64>,
}

impl Read for Unpacked<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.gzip.read(buffer)?;
        self.bytes += length as u64;

        let packed = u64::MAX - self.gzip.get_ref().limit();
        let expands_too_much = self.bytes.saturating_sub(REST_BYTES_MAX) / EXPANSION_MAX > packed;
        if expands_too_much {
            return Err(io::ErrorKind::FileTooLarge.into());
        }

        let allowed = self.allowed.get().checked_sub(length as u64);
        self.allowed.set(allowed.ok_or(io::ErrorKind::FileTooLarge)?);
        Ok(length)
    }
}

impl Snapshot {
    /// Passes each entry to `sink`, and verifies the checksums that are in clear.
    pub fn read(input: &mut dyn BufRead, sink: Sink<'_>) -> Result<Self, Error> {
        if input.fill_buf().map_err(unreadable)?.first() != Some(&0x1f) {
            return Err(Error(NO_SNAPSHOT.to_owned()));
        }

        let allowed = Cell::new(REST_BYTES_MAX);
        let input: &mut dyn BufRead = input;
        let gzip = MultiGzDecoder::new(Read::take(input, u64::MAX));
        let mut archive = tar::Archive::new(Unpacked { gzip, bytes: 0, allowed: &allowed });

        // `members` maps each file's name to its content. For `state.bin`, it holds only the content's hash.
        let mut members = BTreeMap::new();
        let mut taken = None;
        for member in archive.entries().map_err(unreadable)? {
            let mut member = member.map_err(unreadable)?;
            let name = [META, STATE, SUMS, SEALED_SUMS]
                .into_iter()
                .find(|name| *member.path_bytes() == *name.as_bytes());
            let name =
                name.filter(|name| member.header().entry_type().is_file() && !members.contains_key(name));
            let name = name.ok_or_else(|| Error(NO_SNAPSHOT.to_owned()))?;

            let mut bytes = Vec::new();
            if name == STATE {
                let seconds = member.header().mtime().ok().and_then(|time| time.try_into().ok());
                taken = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
                allowed.set(u64::MAX);
                bytes = read_entries(&mut BufReader::with_capacity(64 * 1024, member), sink)?;
                allowed.set(REST_BYTES_MAX);
            } else {
                member.read_to_end(&mut bytes).map_err(unreadable)?;
            }
            members.insert(name, bytes);
        }

        // Read to the end, because gzip's own checksum comes last.
        io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(unreadable)?;

        let mut take = |name: &str| members.remove(name).ok_or_else(|| damaged(&format!("it has no {name}")));
        let meta = take(META)?;
        let sums = [sum_line(digest(&SHA256, &meta).as_ref(), META), sum_line(&take(STATE)?, STATE)].into();
        if lines(&take(SUMS)?) != sums {
            return Err(damaged("its checksums do not match"));
        }

        let index = serde_json::from_slice::<Value>(&meta).ok().and_then(|meta| meta["Index"].as_u64());
        let (index, taken) = index.zip(taken).ok_or_else(|| damaged("it has no index or no time"))?;
        Ok(Self { index, taken, sums, sealed_sums: take(SEALED_SUMS)? })
    }

    /// Verifies the checksums that the seal has encrypted. The unencrypted checksums prove nothing, because
    /// anybody can remove an entry, or put an older one back, and then recompute them.
    pub fn authenticate(&self, seal: &Seal) -> Result<(), Error> {
        match seal.open(&self.sealed_sums) {
            Ok(sums) if lines(&sums) == self.sums => Ok(()),
            Ok(_) => Err(damaged("its sealed checksums do not match")),
            Err(why) => Err(damaged(&format!("its sealed checksums: {why}"))),
        }
    }
}

pub fn sum_line(hash: &[u8], name: &str) -> String {
    format!("{}  {name}", hex::encode(hash))
}

/// Returns the lines as a set, because their order differs from copy to copy.
fn lines(text: &[u8]) -> BTreeSet<String> {
    String::from_utf8_lossy(text).lines().map(str::to_owned).collect()
}

/// Passes each length-prefixed entry to `sink`. Returns the SHA-256 hash of the whole input.
fn read_entries(input: &mut dyn BufRead, sink: Sink<'_>) -> Result<Vec<u8>, Error> {
    let mut hash = Context::new(&SHA256);
    let mut bytes = Vec::new();
    while !input.fill_buf().map_err(unreadable)?.is_empty() {
        // The length is a varint of at most 10 bytes.
        bytes.clear();
        while bytes.len() < 10 && bytes.last().is_none_or(|byte| *byte >= 0x80) {
            let mut byte = [0];
            input.read_exact(&mut byte).map_err(unreadable)?;
            bytes.extend(byte);
        }
        let length = prost::decode_length_delimiter(&bytes[..]).map_or(u64::MAX, |length| length as u64);
        if length > VALUE_BYTES_MAX {
            return Err(damaged(&format!("an entry is larger than {} MiB", VALUE_BYTES_MAX >> 20)));
        }

        Read::take(&mut *input, length).read_to_end(&mut bytes).map_err(unreadable)?;
        hash.update(&bytes);
        let entry = StoredEntry::decode_length_delimited(&bytes[..]).ok();
        let entry = entry.filter(|entry| (1..=KEY_BYTES_MAX).contains(&entry.key.len()));
        let entry = entry.ok_or_else(|| damaged("an entry is not in Vault's format"))?;
        sink(&entry.key, &entry.value)?;
    }
    Ok(hash.finish().as_ref().to_vec())
}
