//! Finds known values, and credentials in Conclave's formats, in streams of bytes: the search of `conclave scan`.
//!
//! ```text
//! a field -> needles (what in it is secret) -> index --.
//! a file  -> stream (windows, threads) -> decoding -> matcher -> finds
//!                                            formats --'
//! ```
//!
//! This is a crate of its own because it is optimised in every build. It opens no file and no connection, and
//! no find contains a secret value. [`mask`] hides the same values in a command's output.

mod decoding;
pub mod file_name;
mod fingerprint;
mod formats;
mod index;
mod key_names;
pub mod mask;
mod matcher;
mod needles;
mod ordinary;
pub mod quoting;
pub mod secrecy;
mod stream;
#[cfg(test)]
mod tests;

pub use self::fingerprint::Fingerprint;
pub use self::matcher::{Encoding, Matcher, What};
pub use self::stream::{FINDS_MAX, Feed, Find, Results, Source, search};
