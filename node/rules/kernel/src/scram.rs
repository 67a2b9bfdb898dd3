//! The form in which PostgreSQL stores passwords (SCRAM-SHA-256, RFC 5802 and 7677). The hash is computed here, so the
//! password never reaches the server or its logs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use pbkdf2::pbkdf2;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::error::Error;

/// PostgreSQL's own iteration count. Fewer would be enough for random passwords, but its JDBC driver refuses
/// fewer.
const ITERATIONS: u32 = 4_096;
const SALT_BYTES: usize = 16;
const KEY_BYTES: usize = 32;

/// A password that is hashed only when it is sent to the database, so that a repeated decision does not hash
/// it again.
#[derive(Clone)]
pub struct ScramPassword {
    password: Zeroizing<String>,
    salt: [u8; SALT_BYTES],
}

impl ScramPassword {
    /// Picks a salt for `password`. Only printable ASCII is accepted, because that needs no normalization
    /// (SASLprep).
    ///
    /// # Errors
    /// [`Error::Invalid`]: the password has other characters.
    pub fn new(ctx: &mut Context<'_>, password: &str) -> Result<Self, Error> {
        if !password.bytes().all(|byte| (0x20..0x7f).contains(&byte)) {
            return Err(Error::invalid(
                "with password_authentication=scram-sha-256, passwords have ASCII characters",
            ));
        }
        let mut salt = [0; SALT_BYTES];
        ctx.rng.fill_bytes(&mut salt);
        Ok(Self { password: Zeroizing::new(password.to_owned()), salt })
    }

    /// Returns the prefix of the hash, which is the hash's placeholder in statements until the hash is
    /// computed.
    pub fn beginning(&self) -> Zeroizing<String> {
        Zeroizing::new(format!("SCRAM-SHA-256${ITERATIONS}:{}$", STANDARD.encode(self.salt)))
    }

    /// Computes the whole hash. This takes up to a few milliseconds, depending on whether the processor has
    /// SHA-256 instructions.
    pub fn hash(&self) -> Zeroizing<String> {
        let mut salted = Zeroizing::new([0; KEY_BYTES]);
        pbkdf2::<Hmac<Sha256>>(self.password.as_bytes(), &self.salt, ITERATIONS, &mut *salted)
            .expect("a key of any length is valid");

        let client_key = hmac(&*salted).chain_update(b"Client Key").finalize().into_bytes();
        let stored = Sha256::digest(client_key);
        let server = hmac(&*salted).chain_update(b"Server Key").finalize().into_bytes();
        let [stored, server] = [stored, server].map(|key| STANDARD.encode(key));
        Zeroizing::new(format!("{}{stored}:{server}", self.beginning().as_str()))
    }
}

fn hmac(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("a key of any length is valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The user, password, salt and proofs of RFC 7677, section 3.
    #[test]
    fn the_example_of_the_rfc_is_verified() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap().try_into().unwrap();
        let password = ScramPassword { password: Zeroizing::new("pencil".to_owned()), salt };
        let hash = password.hash();
        let keys = hash.strip_prefix(password.beginning().as_str());
        let (stored, server) = keys.unwrap().split_once(':').unwrap();
        let message = b"n=user,r=rOprNGfwEbeRWgbNEkqO,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
            s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let signed =
            |key: &str| hmac(&STANDARD.decode(key).unwrap()).chain_update(message).finalize().into_bytes();
        assert_eq!(STANDARD.encode(signed(server)), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        let proof = STANDARD.decode("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").unwrap();
        let client_key: Vec<u8> =
            proof.iter().zip(&signed(stored)).map(|(proof, signed)| proof ^ signed).collect();
        assert_eq!(STANDARD.encode(Sha256::digest(&client_key)), stored);
    }
}
