//! Writes keys and certificates as text (RFC 7468).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use zeroize::Zeroizing;

/// The number of base64 characters in one line.
const LINE: usize = 64;

/// Encodes `der` as one PEM block, with a final newline.
pub fn write(label: &str, der: &[u8]) -> String {
    let text = Zeroizing::new(BASE64.encode(der));
    let mut pem = format!("-----BEGIN {label}-----\n");
    // Reserve enough that the string never grows, because growing would leave a copy of a key in freed memory.
    pem.reserve(text.len() + text.len() / LINE + 64);
    for line in text.as_bytes().chunks(LINE) {
        pem.extend(line.iter().map(|byte| char::from(*byte)));
        pem.push('\n');
    }
    pem.push_str(&format!("-----END {label}-----\n"));
    pem
}
