//! The audit records of one request that are handed to a device together.

use conclave_system::audit::{Memory, shortened};

/// One record, or a request's record followed by its response's.
#[derive(Default)]
pub struct Records {
    bytes: Memory,
    first_end: usize,
}

impl Records {
    /// Creates `Records` with the one record that `write` appends.
    pub fn of(write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut records = Self::default();
        records.add(write);
        records
    }

    /// Adds the record that `write` appends. There can be two records at most.
    pub fn add(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.bytes);
        if self.first_end == 0 {
            self.first_end = self.bytes.len();
        }
    }

    /// The total size of the records, in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The concatenated records. [`each_record`] splits them again.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The offset at which the first record ends.
    pub(super) fn first_end(&self) -> usize {
        self.first_end
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        each_record(&self.bytes, self.first_end)
    }

    /// Shortens each record that is longer than `bytes_max`.
    pub fn shorten(self, bytes_max: usize) -> Self {
        if self.iter().all(|record| record.len() <= bytes_max) {
            return self;
        }

        let mut short = Self::default();
        for record in self.iter() {
            if record.len() > bytes_max {
                short.add(|out| out.extend(shortened(record)));
            } else {
                short.add(|out| out.extend_from_slice(record));
            }
        }
        short
    }
}

/// The one or two records in `bytes`, of which the first ends at `first_end`.
pub(super) fn each_record(bytes: &[u8], first_end: usize) -> impl Iterator<Item = &[u8]> {
    let (first, second) = bytes.split_at(first_end);
    [first, second].into_iter().filter(|record| !record.is_empty())
}

impl From<Vec<u8>> for Records {
    fn from(record: Vec<u8>) -> Self {
        Self { first_end: record.len(), bytes: record.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_record_that_is_too_long_is_shortened() {
        let long = format!(r#"{{"type":"response","x":"{}"}}"#, "x".repeat(10_000));
        let mut records = Records::from(br#"{"type":"request"}"#.to_vec());
        records.add(|out| out.extend_from_slice(long.as_bytes()));
        assert_eq!(records.iter().map(<[u8]>::len).sum::<usize>(), records.size());
        let short = records.shorten(5_000);
        let short: Vec<_> = short.iter().collect();
        assert_eq!(short[0], br#"{"type":"request"}"#);
        assert!(short[1].starts_with(br#"{"type":"response","x":"xxx"#) && short[1].len() < 1_000);
        assert_eq!(short.len(), 2);
    }
}
