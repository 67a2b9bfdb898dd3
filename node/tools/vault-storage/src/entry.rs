//! A decrypted entry, and the forms that its value can have.

use std::io::Read;

use serde_json::Value;

use crate::{Bytes, Error};

/// Maximum size of a stored value: twice the largest request that Vault accepts by default.
pub const VALUE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum length of a storage key. Vault's Raft storage accepts no longer one.
pub const KEY_BYTES_MAX: usize = 32 * 1024;
/// Maximum size of a decompressed value. It leaves room for a table of 40,000 mounts.
const DECOMPRESSED_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// A callback that receives the key and the stored value of each entry of an input, in key order.
pub type Sink<'a> = &'a mut dyn FnMut(&str, &[u8]) -> Result<(), Error>;

/// A decrypted entry. It does not implement `Debug`, because its value is secret.
#[derive(Clone)]
pub struct Entry {
    pub key: String,
    pub value: Bytes,
}

/// A timestamp inside a protobuf value.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl Entry {
    pub fn json(&self) -> Result<Value, Error> {
        // The parser's error message is dropped, because it may quote the value.
        serde_json::from_slice(&self.decompressed()?)
            .map_err(|_| Error::of_entry(&self.key, "is not valid JSON"))
    }

    /// Returns the value, decompressed if necessary. Use it only for JSON and protobuf: the first byte names
    /// the compression, and a raw key may begin with any byte.
    pub fn decompressed(&self) -> Result<Bytes, Error> {
        let reader: Box<dyn Read + '_> = match self.value.split_first() {
            Some((b'G', rest)) => Box::new(flate2::bufread::GzDecoder::new(rest)),
            Some((b'S', rest)) => Box::new(snap::read::FrameDecoder::new(rest)),
            _ => return Ok(self.value.clone()),
        };

        let mut bytes = Bytes::default();
        let why = match reader.take(DECOMPRESSED_BYTES_MAX + 1).read_to_end(&mut bytes) {
            Ok(length) if length as u64 <= DECOMPRESSED_BYTES_MAX => return Ok(bytes),
            Ok(_) => {
                format!("is too large: it decompresses to more than {} MiB", DECOMPRESSED_BYTES_MAX >> 20)
            }
            Err(_) => "is damaged: it cannot be decompressed".to_owned(),
        };
        Err(Error::of_entry(
            &self.key,
            &format!("{why}. Use another copy, or import from the running server"),
        ))
    }

    /// Checks that a compressed value can be decompressed, so that an import does not fail on it halfway.
    pub(crate) fn check_compression(&self) -> Result<(), Error> {
        let has_header =
            [&b"G\x1f\x8b\x08"[..], b"S\xff\x06\0\0"].iter().any(|one| self.value.starts_with(one));
        let is_identity = self.key.starts_with("logical/") && self.key.split('/').nth(2) == Some("packer");
        if has_header || is_identity { self.decompressed().map(drop) } else { Ok(()) }
    }
}
