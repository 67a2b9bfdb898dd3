//! The formats of RFC 5280 and RFC 2986, without any rule of the engine.
//!
//! Names and keys are kept as their original bytes. Verifiers compare an issuer's name byte for byte, and a
//! library that decodes and re-encodes the name may change it.

pub mod certificate;
pub mod constraints;
pub mod csr;
pub mod der;
pub mod extension;
pub mod name;
pub mod serial;
pub mod signature;
pub mod template;
