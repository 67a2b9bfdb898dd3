//! Parses a policy's text, in HCL or JSON, into one tree. Its length is checked before anything is parsed.

pub use conclave_hcl::{Entry, Error as DocumentError, Node};

/// Longest document, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 256 * 1024;

pub fn parse(text: &str) -> Result<Vec<Entry>, DocumentError> {
    if text.len() > DOCUMENT_BYTES_MAX {
        return Err(DocumentError::whole(format!("the document is longer than {DOCUMENT_BYTES_MAX} bytes")));
    }
    conclave_hcl::policy::parse(text)
}
