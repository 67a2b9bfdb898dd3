//! New key shares as they leave the cluster: in clear, or each encrypted to its holder's PGP key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::Error;
use conclave_keys::pgp::Recipient;
use rand::CryptoRng;

use super::shamir::Share;

/// The same shares in the two encodings of Vault's answers.
pub struct Handout {
    pub hex: Vec<String>,
    pub base64: Vec<String>,
}

impl Handout {
    /// Encodes the shares. `holders` is either empty, or has the PGP key for each share. As in Vault, a
    /// holder who decrypts their message gets the share in hex.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: a PGP key is damaged, or there are not as many keys as shares.
    pub fn new(shares: &[Share], holders: &[Recipient], rng: &mut dyn CryptoRng) -> Result<Self, Error> {
        if holders.is_empty() {
            return Ok(Self {
                hex: shares.iter().map(|share| share.to_hex().expose().clone()).collect(),
                base64: shares.iter().map(|share| share.to_base64().expose().clone()).collect(),
            });
        }

        if holders.len() != shares.len() {
            return Err(Error::Corrupt("there are not as many PGP keys as key shares".to_owned()));
        }
        let encrypt =
            |(share, holder): (&Share, &Recipient)| holder.encrypt(share.to_hex().expose().as_bytes(), rng);
        let messages = shares.iter().zip(holders).map(encrypt).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            hex: messages.iter().map(hex::encode).collect(),
            base64: messages.iter().map(|message| BASE64.encode(message)).collect(),
        })
    }
}
