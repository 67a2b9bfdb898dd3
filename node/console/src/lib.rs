//! The files of the web console, for the server to send. Its source is in `app/`.

/// The console with its styles, compressed by gzip. Empty if it was not bundled before this build.
///
/// A `static`, so that the bytes stay in this crate, and the code of the server is the same for every bundle.
pub static SCRIPT_GZIP: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/console.js.gz"));

/// The page of every view. The word `SCRIPT` in it stands for the address of the script.
pub static PAGE: &str = include_str!("../page.html");

/// The security headers of every answer: a line `name: value` for each, with the name in lower case.
pub static HEADERS: &str = include_str!("../headers.txt");
