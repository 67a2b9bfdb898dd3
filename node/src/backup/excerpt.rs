//! Some records of a backup as a view. They stay sealed, in a file without a name; memory holds only their offsets.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;

use conclave_kernel::View;
use conclave_kernel::view::{Cursor, Record, ViewError};

use super::file::{self, FormatError};

/// Bytes of a record in a backup beside its key and its value.
const FRAME_BYTES: usize = 14;

pub struct Excerpt {
    file: File,
    /// In the order of the keys.
    offsets: Vec<u64>,
}

impl Excerpt {
    /// Keeps in `scratch` the records that `fill` passes to its argument, in the order of their keys. Blocks.
    pub fn collect(
        scratch: File,
        fill: impl FnOnce(&mut dyn FnMut(file::Record) -> io::Result<()>) -> Result<(), FormatError>,
    ) -> Result<Self, FormatError> {
        let (mut out, mut offsets, mut end, mut last_key) =
            (BufWriter::new(&scratch), Vec::new(), 0, Vec::new());
        fill(&mut |record| {
            if record.key <= last_key {
                return Err(io::Error::other("the backup's records are not in order"));
            }
            offsets.push(end);
            end += (FRAME_BYTES + record.key.len() + record.sealed.len()) as u64;
            file::write_record(&mut out, &record.key, record.expires_at_ms, &record.sealed)?;
            last_key = record.key;
            Ok(())
        })?;
        out.flush()?;
        drop(out);
        Ok(Self { file: scratch, offsets })
    }

    fn key_at(&self, offset: u64) -> io::Result<Vec<u8>> {
        let mut length = [0; 2];
        self.file.read_exact_at(&mut length, offset)?;
        let mut key = vec![0; usize::from(u16::from_be_bytes(length))];
        self.file.read_exact_at(&mut key, offset + length.len() as u64)?;
        Ok(key)
    }

    fn first_from(&self, from: &[u8]) -> Result<Option<file::Record>, FormatError> {
        let (mut low, mut high) = (0, self.offsets.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.key_at(self.offsets[middle])?.as_slice() < from {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let Some(&offset) = self.offsets.get(low) else { return Ok(None) };
        file::read_record(&mut ReadAt { file: &self.file, offset })
    }
}

/// Reads without moving the file's own position, which threads would share.
struct ReadAt<'a> {
    file: &'a File,
    offset: u64,
}

impl io::Read for ReadAt<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl View for Excerpt {
    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        Ok(self.cursor().seek(key)?.filter(|(found, _)| found == key).map(|(_, record)| record))
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        Box::new(self)
    }
}

impl Cursor for &Excerpt {
    fn seek(&mut self, from: &[u8]) -> Result<Option<(Vec<u8>, Record)>, ViewError> {
        let found = self.first_from(from).map_err(|error| ViewError(error.to_string()))?;
        // A backup keeps no revisions, and 0 would mean that there is no record.
        Ok(found.map(|file::Record { key, expires_at_ms, sealed }| {
            (key, Record { revision: 1, expires_at_ms, sealed: sealed.into() })
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excerpt(keys: &[&str]) -> Result<Excerpt, FormatError> {
        let record = |key: &&str| file::Record {
            key: key.as_bytes().to_vec(),
            expires_at_ms: 7,
            sealed: key.repeat(3).into(),
        };
        Excerpt::collect(tempfile::tempfile().unwrap(), |keep| {
            Ok(keys.iter().map(record).try_for_each(keep)?)
        })
    }

    #[test]
    fn records_are_found_by_their_keys_and_in_order() {
        let view = excerpt(&["b", "bb", "d"]).unwrap();
        for (from, first) in
            [("", Some("b")), ("b", Some("b")), ("ba", Some("bb")), ("c", Some("d")), ("e", None)]
        {
            let found = view.cursor().seek(from.as_bytes()).unwrap();
            let found = found.map(|(key, record)| (key, record.expires_at_ms, record.sealed.to_vec()));
            assert_eq!(found, first.map(|key| (key.into(), 7, key.repeat(3).into())), "{from}");
        }
        assert!(view.get(b"bb").unwrap().is_some() && view.get(b"c").unwrap().is_none());
        assert!(excerpt(&[]).unwrap().get(b"a").unwrap().is_none());
        assert!(excerpt(&["b", "a"]).is_err());
    }
}
