//! The file format of backups, written and read as streams: only its small parts are ever held in memory.

use std::io::{self, BufReader, Read, Write};

use conclave_kernel::Barrier;
use conclave_proto::wire::RECORD_BYTES_MAX;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::version;

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";
const SUMS_SEALED: &str = "SHA256SUMS.sealed";
/// The version that this program writes and reads. Fields of [`Meta`] and kinds of records may be added: versions that do
/// not know them skip them.
const VERSION: u32 = 3;
/// The version in the snapshots of HashiCorp Vault and OpenBao, whose files have the same layout.
const VAULT_VERSION: u32 = 1;
/// The size limit for each part of the file except the state.
const SMALL_BYTES_MAX: u64 = 64 * 1024;
/// The size limit for the unpacked state. Sealed records hardly compress, so this limits the file as well.
const STATE_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;
/// The length limit for a record's key. No path produces a key this long.
const KEY_BYTES_MAX: usize = 4096;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The metadata of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    #[serde(rename = "Version")]
    pub version: u32,
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    /// The log index whose state this is.
    #[serde(rename = "Index")]
    pub index: u64,
    /// The epoch of the log entry at `index`. `None` in epoch 0, which a promotion or a recovery ends.
    #[serde(rename = "Epoch", default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Unix milliseconds of the cluster's time.
    #[serde(rename = "TimeMs")]
    pub time_ms: u64,
    #[serde(rename = "Records")]
    pub records: u64,
    /// Bytes of the state.
    #[serde(rename = "Size")]
    pub size: u64,
    /// The version of the program that made the backup.
    #[serde(rename = "MadeBy", default, skip_serializing_if = "String::is_empty")]
    pub made_by: String,
    /// A public key, in hexadecimal. Another cluster that restores this backup encrypts its own records to
    /// this key.
    #[serde(rename = "Recipient", default, skip_serializing_if = "String::is_empty")]
    pub recipient: String,
}

impl Meta {
    pub fn new(cluster_id: String, index: u64, time_ms: u64, records: u64, size: u64) -> Self {
        Self {
            version: VERSION,
            id: format!("conclave-{index}"),
            cluster_id,
            index,
            epoch: None,
            time_ms,
            records,
            size,
            made_by: version::current().to_owned(),
            recipient: String::new(),
        }
    }

    fn parse(text: &[u8]) -> Result<Self, FormatError> {
        /// The only field that files of all versions have in common.
        #[derive(Deserialize)]
        struct Versioned {
            #[serde(rename = "Version")]
            version: u32,
        }

        let unreadable = |_| malformed("meta.json cannot be read");
        match serde_json::from_slice::<Versioned>(text).map_err(unreadable)?.version {
            VERSION => serde_json::from_slice(text).map_err(unreadable),
            VAULT_VERSION => Err(FormatError::FromVault),
            other => Err(FormatError::Version(other)),
        }
    }
}

/// Why a file is not a usable backup.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("the file is empty")]
    Empty,
    #[error("the file is not a backup: it is not a gzipped tar file")]
    NotABackup,
    #[error("this is a backup of HashiCorp Vault or OpenBao, which only they can restore")]
    FromVault,
    #[error(
        "the backup has format {0}, and this version reads format {VERSION}: use the version that created it"
    )]
    Version(u32),
    #[error(
        "the backup is truncated or damaged: the file ends after {0} bytes, before the end of the backup"
    )]
    Cut(u64),
    #[error("the backup is damaged: {0}")]
    Malformed(String),
    #[error("the backup is damaged: the checksum of {0} does not match")]
    Checksum(&'static str),
    #[error("the disk failed: {0}")]
    Disk(#[from] io::Error),
}

fn malformed(what: &str) -> FormatError {
    FormatError::Malformed(what.to_owned())
}

/// Converts an error of gzip or tar. [`Input::explain`] replaces the result if the file itself ended early or
/// could not be read.
fn unreadable(_: io::Error) -> FormatError {
    malformed(UNREADABLE)
}

const UNREADABLE: &str = "it cannot be unpacked";

/// Writes one record of the state: `[key length u16][key][expires_at_ms u64][value length u32][sealed value]`.
pub fn write_record(out: &mut impl Write, key: &[u8], expires_at_ms: u64, sealed: &[u8]) -> io::Result<()> {
    let too_long = |_| io::Error::other("a record is too long for a backup");
    out.write_all(&u16::try_from(key.len()).map_err(too_long)?.to_be_bytes())?;
    out.write_all(key)?;
    out.write_all(&expires_at_ms.to_be_bytes())?;
    out.write_all(&u32::try_from(sealed.len()).map_err(too_long)?.to_be_bytes())?;
    out.write_all(sealed)
}

pub struct Record {
    pub key: Vec<u8>,
    pub expires_at_ms: u64,
    pub sealed: Vec<u8>,
}

/// Reads the next record; `None` at the end.
///
/// # Errors
/// [`FormatError::Malformed`]: the record is truncated or too long.
pub fn read_record(state: &mut impl Read) -> Result<Option<Record>, FormatError> {
    // The first byte is read alone, to tell the end of the state from a truncated record.
    let mut length = [0; 2];
    match state.read(&mut length[..1]).map_err(unreadable)? {
        0 => return Ok(None),
        _ => state.read_exact(&mut length[1..]).map_err(unreadable)?,
    }
    let key = read_bytes(state, usize::from(u16::from_be_bytes(length)), KEY_BYTES_MAX)?;

    let mut expires = [0; 8];
    state.read_exact(&mut expires).map_err(unreadable)?;

    let mut length = [0; 4];
    state.read_exact(&mut length).map_err(unreadable)?;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    let sealed = read_bytes(state, length, RECORD_BYTES_MAX)?;
    Ok(Some(Record { key, expires_at_ms: u64::from_be_bytes(expires), sealed }))
}

fn read_bytes(state: &mut impl Read, length: usize, max: usize) -> Result<Vec<u8>, FormatError> {
    if length > max {
        return Err(malformed("a record is too long"));
    }
    let mut bytes = vec![0; length];
    state.read_exact(&mut bytes).map_err(unreadable)?;
    Ok(bytes)
}

/// Writes the whole file, given the state as it lies on disk and its checksum.
pub fn write(
    out: impl Write,
    barrier: &Barrier,
    meta: &Meta,
    state: impl Read,
    state_sha256: &[u8; 32],
) -> io::Result<()> {
    let meta_text = serde_json::to_vec(meta)?;
    let sums = sums(&Sha256::digest(&meta_text).into(), state_sha256);

    let mut tar = tar::Builder::new(GzEncoder::new(out, Compression::fast()));
    append(&mut tar, META, meta_text.len() as u64, meta_text.as_slice())?;
    append(&mut tar, STATE, meta.size, state)?;
    append(&mut tar, SUMS, sums.len() as u64, sums.as_bytes())?;
    let mac = hex::encode(sums_mac(barrier, &sums));
    append(&mut tar, SUMS_SEALED, mac.len() as u64, mac.as_bytes())?;
    tar.into_inner()?.finish()?.flush()
}

fn append(tar: &mut tar::Builder<impl Write>, name: &str, size: u64, content: impl Read) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o600);
    header.set_cksum();
    tar.append_data(&mut header, name, content.take(size))
}

/// The checksums of a backup file, and a MAC over them by the cluster that made it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    sums: String,
    #[serde(with = "hex")]
    mac: Vec<u8>,
}

impl Signed {
    /// Whether the MAC was made with the keys of `barrier`.
    pub fn is_by(&self, barrier: &Barrier) -> bool {
        let mut expected = barrier.snapshot_mac();
        expected.update(self.sums.as_bytes());
        expected.verify(&self.mac).is_ok()
    }
}

/// Reads a whole file and checks everything that needs no keys. Records are passed to `visit` as they are
/// read, before the checks are complete. [`Signed`] tells which cluster made the file.
///
/// # Errors
/// A [`FormatError`]. An error of `visit` is reported as a disk error.
pub fn read(
    file: impl Read,
    visit: &mut dyn FnMut(Record) -> io::Result<()>,
) -> Result<(Meta, Signed), FormatError> {
    let mut input = Input { file, head: [0; 2], bytes: 0, ended: false, failure: None };
    read_parts(&mut input, visit).map_err(|error| input.explain(error))
}

fn read_parts(
    input: &mut impl Read,
    visit: &mut dyn FnMut(Record) -> io::Result<()>,
) -> Result<(Meta, Signed), FormatError> {
    let mut tar = tar::Archive::new(GzDecoder::new(input));
    // Raw, because the tar crate reads extensions (long names, attributes, sparse files) without a size
    // limit, and backups have none.
    let mut entries = tar.entries().map_err(unreadable)?.raw(true);

    let meta_text = read_small_part(next_part(&mut entries, META)?)?;
    let meta = Meta::parse(&meta_text)?;
    let state_sha256 = read_state(next_part(&mut entries, STATE)?, &meta, visit)?;
    let sums_text = read_small_part(next_part(&mut entries, SUMS)?)?;
    let mac = read_small_part(next_part(&mut entries, SUMS_SEALED)?)?;
    if let Some(more) = entries.next() {
        more.map_err(unreadable)?;
        return Err(malformed(UNEXPECTED_PART));
    }

    // Read up to gzip's own checksum at the very end, so that a file truncated there is noticed.
    io::copy(&mut tar.into_inner().take(SMALL_BYTES_MAX), &mut io::sink()).map_err(unreadable)?;

    if sums_text != sums(&Sha256::digest(&meta_text).into(), &state_sha256).as_bytes() {
        return Err(FormatError::Checksum(STATE));
    }
    let mac = hex::decode(mac).map_err(|_| malformed("its authentication code cannot be read"))?;
    let sums = String::from_utf8(sums_text).map_err(|_| FormatError::Checksum(STATE))?;
    Ok((meta, Signed { sums, mac }))
}

const UNEXPECTED_PART: &str = "it contains an unexpected part";

/// Returns the next part of the archive, which must be a regular file called `name`.
fn next_part<'a, R: Read>(
    entries: &mut tar::Entries<'a, R>,
    name: &str,
) -> Result<tar::Entry<'a, R>, FormatError> {
    let entry = entries.next().ok_or_else(|| malformed("a part is missing"))?.map_err(unreadable)?;
    let is_expected = entry.header().entry_type().is_file() && *entry.path_bytes() == *name.as_bytes();
    if is_expected { Ok(entry) } else { Err(malformed(UNEXPECTED_PART)) }
}

/// Reads a small part of the archive into memory.
fn read_small_part(entry: tar::Entry<'_, impl Read>) -> Result<Vec<u8>, FormatError> {
    if entry.size() > SMALL_BYTES_MAX {
        return Err(malformed("a part is too large"));
    }
    let mut content = Vec::new();
    entry.take(SMALL_BYTES_MAX).read_to_end(&mut content).map_err(unreadable)?;
    Ok(content)
}

/// Passes each record of the state to `visit`, and returns the state's checksum.
fn read_state(
    entry: tar::Entry<'_, impl Read>,
    meta: &Meta,
    visit: &mut dyn FnMut(Record) -> io::Result<()>,
) -> Result<[u8; 32], FormatError> {
    if entry.size() > STATE_BYTES_MAX {
        return Err(malformed("its state is too large"));
    }

    let mut state = BufReader::with_capacity(256 * 1024, HashingReader { inner: entry, hash: Sha256::new() });
    let mut records = 0;
    while let Some(record) = read_record(&mut state)? {
        records += 1;
        visit(record)?;
    }

    if records != meta.records {
        return Err(malformed("the number of records does not match its metadata"));
    }
    Ok(state.into_inner().hash.finalize().into())
}

/// Hashes the bytes that are read.
struct HashingReader<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

/// The compressed file, and the errors met while it was read.
struct Input<R> {
    file: R,
    head: [u8; 2],
    bytes: u64,
    ended: bool,
    failure: Option<io::Error>,
}

impl<R> Input<R> {
    /// Returns the original cause of `error`, which tar or gzip may have obscured.
    fn explain(self, error: FormatError) -> FormatError {
        if let Some(failure) = self.failure {
            return FormatError::Disk(failure);
        }
        if self.bytes == 0 {
            return FormatError::Empty;
        }
        if self.head != GZIP_MAGIC {
            return FormatError::NotABackup;
        }

        match error {
            FormatError::Malformed(what) if what == UNREADABLE && self.ended => FormatError::Cut(self.bytes),
            error => error,
        }
    }
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = match self.file.read(buffer) {
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Err(error),
            Err(error) => {
                let copy = io::Error::from(error.kind());
                self.failure = Some(error);
                return Err(copy);
            }
        };

        // Keep the file's first two bytes, so that `explain` can tell whether it is gzip at all.
        let missing = usize::try_from(2_u64.saturating_sub(self.bytes)).unwrap_or_default();
        for (place, byte) in self.head.iter_mut().skip(2 - missing).zip(&buffer[..read]) {
            *place = *byte;
        }

        self.bytes += read as u64;
        self.ended |= read == 0 && !buffer.is_empty();
        Ok(read)
    }
}

/// Returns the text of `SHA256SUMS`.
fn sums(meta: &[u8; 32], state: &[u8; 32]) -> String {
    format!("{}  {META}\n{}  {STATE}\n", hex::encode(meta), hex::encode(state))
}

fn sums_mac(barrier: &Barrier, sums: &str) -> Vec<u8> {
    let mut mac = barrier.snapshot_mac();
    mac.update(sums.as_bytes());
    mac.finish().to_vec()
}

#[cfg(test)]
mod tests {
    use conclave_kernel::crypto::Keyring;

    use super::*;

    fn barrier() -> Barrier {
        Barrier::new([7; 16], Keyring::generate(&mut rand::rng(), 1))
    }

    fn backup(barrier: &Barrier) -> (Meta, Vec<u8>) {
        let mut state = Vec::new();
        for (key, expires_at_ms, sealed) in [(b"k1", 0, b"one".as_slice()), (b"k2", 9, b"")] {
            write_record(&mut state, key, expires_at_ms, sealed).unwrap();
        }
        let meta = Meta::new("c".to_owned(), 42, 1000, 2, state.len() as u64);
        let mut file = Vec::new();
        write(&mut file, barrier, &meta, state.as_slice(), &Sha256::digest(&state).into()).unwrap();
        (meta, file)
    }

    fn refusal(file: &[u8]) -> String {
        read(file, &mut |_| Ok(())).unwrap_err().to_string()
    }

    #[test]
    fn a_backup_comes_back_as_it_was_written() {
        let barrier = barrier();
        let (meta, file) = backup(&barrier);
        let mut records = Vec::new();
        let (read_meta, signed) = read(file.as_slice(), &mut |record| {
            records.push((record.key, record.expires_at_ms, record.sealed));
            Ok(())
        })
        .unwrap();
        assert_eq!(read_meta, meta);
        assert_eq!(records, [(b"k1".to_vec(), 0, b"one".to_vec()), (b"k2".to_vec(), 9, Vec::new())]);
        assert!(signed.is_by(&barrier) && !signed.is_by(&self::barrier()));
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_refused_as_a_backup(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..300)) {
            proptest::prop_assert!(read(bytes.as_slice(), &mut |_| Ok(())).is_err());
            // The records' own parser never panics and never allocates what the file only claims.
            let mut state = bytes.as_slice();
            while let Ok(Some(_)) = read_record(&mut state) {}
        }
    }

    /// A file with these entries, whose content is zeros.
    fn file_with(entries: &[(&str, tar::EntryType, u64, u64)]) -> Vec<u8> {
        let mut out = GzEncoder::new(Vec::new(), Compression::fast());
        for (name, kind, size, content) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_path(name).unwrap();
            header.set_entry_type(*kind);
            header.set_size(*size);
            if let Some(gnu) = header.as_gnu_mut().filter(|_| kind.is_gnu_sparse()) {
                // A hole as large as the file.
                gnu.realsize = *b"77777777777\0";
                gnu.sparse[0].offset = *b"77777777777\0";
                gnu.sparse[0].numbytes = *b"00000000000\0";
            }
            header.set_cksum();
            out.write_all(header.as_bytes()).unwrap();
            io::copy(&mut io::repeat(0).take(*content), &mut out).unwrap();
        }
        out.finish().unwrap()
    }

    #[test]
    fn what_else_a_tar_file_can_say_is_refused_before_it_is_read() {
        let long = 4 * 1024 * 1024;
        for (kind, size, content, why) in [
            (tar::EntryType::GNUSparse, 0, 0, "unexpected part"),
            (tar::EntryType::GNULongName, long, long, "unexpected part"),
            (tar::EntryType::XHeader, long, long, "unexpected part"),
            (tar::EntryType::Symlink, 0, 0, "unexpected part"),
            (tar::EntryType::Regular, long, long, "too large"),
        ] {
            let refusal = refusal(&file_with(&[(META, kind, size, content)]));
            assert!(refusal.contains(why), "{refusal}");
        }
        assert!(refusal(&file_with(&[(STATE, tar::EntryType::Regular, 0, 0)])).contains("unexpected part"));
    }

    #[test]
    fn each_refusal_names_its_cause() {
        let (_, file) = backup(&barrier());
        assert_eq!(refusal(b""), "the file is empty");
        assert!(refusal(b"#!/bin/sh").contains("not a gzipped tar file"));
        assert!(refusal(&file[..file.len() / 2]).contains(&format!("ends after {} bytes", file.len() / 2)));
        let of = |meta: &str| {
            let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            append(&mut tar, META, meta.len() as u64, meta.as_bytes()).unwrap();
            tar.into_inner().unwrap().finish().unwrap()
        };
        let peers = r#"{"Version":1,"ID":"bolt-snapshot","Index":7,"Term":2,"Size":0}"#;
        assert!(refusal(&of(peers)).contains("HashiCorp Vault or OpenBao"));
        assert!(refusal(&of(r#"{"Version":9}"#)).contains("format 9"));
        /// A disk that fails is told as such, and not as damage.
        struct Failing;
        impl Read for Failing {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other("gone"))
            }
        }
        let failed = read(Failing, &mut |_| Ok(())).unwrap_err();
        assert!(matches!(&failed, FormatError::Disk(error) if error.to_string() == "gone"), "{failed}");
    }

    #[test]
    fn no_damage_goes_unnoticed() {
        let barrier = barrier();
        let (_, file) = backup(&barrier);
        for cut in 0..file.len() {
            assert!(read(&file[..cut], &mut |_| Ok(())).is_err(), "cut at {cut}");
        }
        // Damage inside the compressed part; the last eight bytes are gzip's own trailer.
        for at in 10..file.len() - 8 {
            let mut damaged = file.clone();
            damaged[at] ^= 0x10;
            if let Ok((meta, signed)) = read(damaged.as_slice(), &mut |_| Ok(())) {
                assert!(
                    meta.index == 42 && signed.is_by(&barrier),
                    "a flip at {at} changed what is restored"
                );
            }
        }
    }
}
