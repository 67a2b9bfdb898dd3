//! Building the JSON text of replies, without leaving copies of secrets in freed memory.

use std::io;

use serde::Serialize;
use zeroize::Zeroizing;

use crate::plan::Reply;

/// First capacity of a buffer whose final size is not known, in bytes.
const CAPACITY_BYTES_INITIAL: usize = 512;

/// JSON text that may contain secrets. When the buffer grows, the old allocation is wiped.
pub struct JsonText(Zeroizing<Vec<u8>>);

impl JsonText {
    pub fn with_capacity(bytes: usize) -> Self {
        Self(Zeroizing::new(Vec::with_capacity(bytes)))
    }

    pub fn of(value: &impl Serialize) -> Self {
        let mut text = Self::with_capacity(CAPACITY_BYTES_INITIAL);
        text.push_json(value);
        text
    }

    /// Appends bytes that are already JSON, or a piece of JSON.
    pub fn push(&mut self, piece: &[u8]) {
        let needed = self.0.len() + piece.len();
        if needed > self.0.capacity() {
            let mut grown = Vec::with_capacity(needed.max(self.0.capacity() * 2));
            grown.extend_from_slice(&self.0);
            self.0 = Zeroizing::new(grown);
        }
        self.0.extend_from_slice(piece);
    }

    pub fn push_json(&mut self, value: &impl Serialize) {
        serde_json::to_writer(self, value)
            .expect("replies have string keys and the buffer takes every write");
    }

    pub fn into_bytes(self) -> Zeroizing<Vec<u8>> {
        self.0
    }

    pub fn reply(self, status: u16) -> Reply {
        Reply { data: Some(self.0), ..Reply::empty(status) }
    }
}

impl io::Write for &mut JsonText {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.push(piece);
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_grows_over_its_capacity() {
        let mut text = JsonText::with_capacity(1);
        text.push(b"[");
        text.push_json(&json!({"a": "b".repeat(100)}));
        text.push(b"]");
        assert_eq!(&**text.into_bytes(), format!("[{{\"a\":\"{}\"}}]", "b".repeat(100)).as_bytes());
    }
}
