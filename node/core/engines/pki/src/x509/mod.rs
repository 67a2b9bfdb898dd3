//! The formats of RFC 5280 and RFC 2986, without any rule of the engine.
//!
//! Names and keys are kept as the bytes that they came as. Verifiers compare an issuer's name byte for byte, and libraries that
//! decode and encode it again may change it.

pub mod certificate;
pub mod constraints;
pub mod csr;
pub mod der;
pub mod extension;
pub mod name;
pub mod serial;
pub mod signature;
pub mod template;
