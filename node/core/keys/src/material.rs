//! The secret and public parts of one version of a key, as they are stored.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::effect::{Effect, EffectResults, RsaKey};
use conclave_kernel::{Context, Error};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::ed25519::KeyPair;
use crate::key_type::{Family, KeyType};
use crate::{ec, encoded, pem, rsa};

/// The stored form of one version.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Material {
    /// Of an asymmetric key. The secret is the seed for Ed25519, the number for EC, and PKCS#8 for
    /// RSA; it is empty if only the public key was imported. The public key is 32 bytes for
    /// Ed25519, the point for EC, and `SubjectPublicKeyInfo` for RSA.
    Pair {
        #[serde(with = "encoded")]
        secret: Zeroizing<Vec<u8>>,
        #[serde(with = "encoded")]
        public: Zeroizing<Vec<u8>>,
    },
    Shared {
        #[serde(with = "encoded")]
        secret: Zeroizing<Vec<u8>>,
    },
}

impl Material {
    /// # Errors
    /// [`Error::View`]: this takes too long here, and is done again on a separate thread.
    pub fn generate(ctx: &mut Context<'_>, key_type: KeyType, key_size: usize) -> Result<Self, Error> {
        let shared = |ctx: &mut Context<'_>, bytes| {
            let mut secret = Zeroizing::new(vec![0; bytes]);
            ctx.rng.fill_bytes(&mut secret);
            secret
        };
        match key_type.family() {
            Family::Aead => Ok(Self::Shared { secret: shared(ctx, key_type.key_bytes()) }),
            Family::Hmac => Ok(Self::Shared { secret: shared(ctx, key_size) }),
            Family::Ed25519 => {
                let secret = shared(ctx, key_type.key_bytes());
                Self::of_secret(key_type, secret)
            }
            Family::Ec => {
                ctx.view.spend(key_type.steps())?;
                let (secret, public) = ec::generate(key_type, ctx.rng);
                Ok(Self::Pair { secret, public: public.into() })
            }
            Family::Rsa => {
                // Finding primes takes a hundred times as long as using them.
                ctx.view.spend(key_type.steps() * 100)?;
                let RsaKey { secret, public, .. } = rsa::generate(key_type.key_bytes() * 8)?;
                Ok(Self::Pair { secret, public: public.into() })
            }
        }
    }

    /// As [`Material::generate`], but an RSA key is the result of an effect. The inner `Err`: that effect must be run first.
    pub fn generate_apart(
        ctx: &mut Context<'_>,
        results: &EffectResults,
        key_type: KeyType,
    ) -> Result<Result<Self, Effect>, Error> {
        let bits = key_type.key_bytes() * 8;
        Ok(match &results.rsa_key {
            _ if key_type.family() != Family::Rsa => Ok(Self::generate(ctx, key_type, 0)?),
            Some(key) if key.bits == bits => {
                Ok(Self::Pair { secret: key.secret.clone(), public: key.public.clone().into() })
            }
            _ => Err(Effect::RsaKey { bits }),
        })
    }

    /// A key that only verifies or encrypts.
    pub fn of_public(public: &[u8]) -> Self {
        Self::Pair { secret: Zeroizing::default(), public: public.to_vec().into() }
    }

    /// With the public key that belongs to a secret one.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: it is not a key of this type.
    pub fn of_secret(key_type: KeyType, secret: Zeroizing<Vec<u8>>) -> Result<Self, Error> {
        let public = match key_type.family() {
            Family::Aead | Family::Hmac => return Ok(Self::Shared { secret }),
            Family::Ed25519 => KeyPair::from_seed(&secret)?.public_key().to_vec(),
            Family::Ec => ec::public(key_type, &secret)?,
            Family::Rsa => rsa::public_der(rsa::private(&secret)?.as_public_key())?,
        };
        Ok(Self::Pair { secret, public: public.into() })
    }

    /// Reads a secret key from elsewhere: raw bytes if it is symmetric, else PKCS#8 or an older form. `None`: it is not of this
    /// type, or weak.
    pub fn imported(key_type: KeyType, secret: &[u8]) -> Option<Self> {
        let secret = match key_type.family() {
            Family::Aead if secret.len() == key_type.key_bytes() => Zeroizing::new(secret.to_vec()),
            Family::Hmac if (32..=512).contains(&secret.len()) => Zeroizing::new(secret.to_vec()),
            Family::Aead | Family::Hmac => return None,
            Family::Ed25519 => seed_in(secret)?,
            Family::Ec => ec::secret_in(key_type, secret)?,
            Family::Rsa => rsa::secret_der(&rsa::private_in(key_type, secret)?).ok()?,
        };
        Self::of_secret(key_type, secret).ok()
    }

    pub fn secret(&self) -> &[u8] {
        match self {
            Self::Pair { secret, .. } | Self::Shared { secret } => secret,
        }
    }

    /// Empty: it has none.
    pub fn public(&self) -> &[u8] {
        match self {
            Self::Pair { public, .. } => public,
            Self::Shared { .. } => &[],
        }
    }

    /// Whether there is more than a public key.
    pub fn has_secret(&self) -> bool {
        !self.secret().is_empty()
    }

    /// The public key as it is published: base64 for Ed25519, PEM for all others.
    pub fn public_text(&self, key_type: KeyType) -> Result<String, Error> {
        if key_type.family() == Family::Ed25519 {
            return Ok(BASE64.encode(self.public()));
        }
        Ok(pem::write("PUBLIC KEY", &self.public_der(key_type)?))
    }

    /// `SubjectPublicKeyInfo`.
    pub fn public_der(&self, key_type: KeyType) -> Result<Vec<u8>, Error> {
        /// What stands before the 32 bytes of an Ed25519 key (RFC 8410).
        const ED25519: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
        match key_type.family() {
            Family::Ed25519 => Ok([&ED25519[..], self.public()].concat()),
            Family::Ec => ec::public_der(key_type, self.public()),
            _ => Ok(self.public().to_vec()),
        }
    }

    /// PKCS#8.
    pub fn secret_der(&self, key_type: KeyType) -> Result<Zeroizing<Vec<u8>>, Error> {
        /// What stands before the seed of an Ed25519 key (RFC 8410).
        const ED25519: [u8; 16] =
            [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
        match key_type.family() {
            Family::Ed25519 => Ok(Zeroizing::new([&ED25519[..], self.secret()].concat())),
            Family::Ec => ec::secret_der(key_type, self.secret(), false),
            _ => Ok(Zeroizing::new(self.secret().to_vec())),
        }
    }
}

/// The seed in an Ed25519 key in PKCS#8 (RFC 8410), with or without the public key behind it.
fn seed_in(der: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    use ::rsa::pkcs8::PrivateKeyInfoRef;
    const ED25519: &str = "1.3.101.112";
    let info = PrivateKeyInfoRef::try_from(der).ok()?;
    if info.algorithm.oid.to_string() != ED25519 {
        return None;
    }
    // An octet string in the octet string.
    let seed = info.private_key.as_bytes().strip_prefix(&[0x04, 0x20])?;
    (seed.len() == 32).then(|| Zeroizing::new(seed.to_vec()))
}
