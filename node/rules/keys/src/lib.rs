//! Cryptographic keys that Conclave keeps for its users: types, encodings and operations. The `transit`
//! engine and the signers of identity tokens share this crate. They manage the keys and the access to them.

pub mod aead;
pub mod ec;
pub mod ed25519;
pub mod encoded;
pub mod expiry;
pub mod hash;
pub mod jose;
pub mod key_type;
pub mod material;
pub mod pem;
pub mod pgp;
pub mod prepared;
pub mod rsa;
pub mod scheme;
mod signature;
pub mod tools;
pub mod totp;
pub mod x509;

use conclave_kernel::Error;

/// Strips leading zero bytes from a number. AWS-LC accepts numbers only in their shortest form, and some
/// programs pad them.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

fn malformed() -> Error {
    Error::Corrupt("a key is malformed".to_owned())
}
