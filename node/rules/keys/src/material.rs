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

/// The stored form of one key version.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Material {
    /// An asymmetric key. `secret` is the seed for Ed25519, the scalar for EC, and PKCS#8 for RSA. It is
    /// empty if only the public key was imported. `public` is 32 bytes for Ed25519, the point for EC, and
    /// `SubjectPublicKeyInfo` for RSA.
    Pair {
        #[serde(with = "encoded")]
        secret: Zeroizing<Vec<u8>>,
        #[serde(with = "encoded")]
        public: Zeroizing<Vec<u8>>,
    },
    /// A symmetric key.
    Shared {
        #[serde(with = "encoded")]
        secret: Zeroizing<Vec<u8>>,
    },
}

impl Material {
    /// Generates a key. `key_size` is the length in bytes of an HMAC key, and is ignored for other types.
    ///
    /// # Errors
    /// [`Error::View`]: generation takes too long for this thread, so the server repeats the decision on a
    /// separate one.
    pub fn generate(ctx: &mut Context<'_>, key_type: KeyType, key_size: usize) -> Result<Self, Error> {
        let random_secret = |ctx: &mut Context<'_>, bytes| {
            let mut secret = Zeroizing::new(vec![0; bytes]);
            ctx.rng.fill_bytes(&mut secret);
            secret
        };

        match key_type.family() {
            Family::Aead => Ok(Self::Shared { secret: random_secret(ctx, key_type.key_bytes()) }),
            Family::Hmac => Ok(Self::Shared { secret: random_secret(ctx, key_size) }),
            Family::Ed25519 => {
                let secret = random_secret(ctx, key_type.key_bytes());
                Self::of_secret(key_type, secret)
            }
            Family::Ec => {
                ctx.view.spend(key_type.steps())?;
                let (secret, public) = ec::generate(key_type, ctx.rng);
                Ok(Self::Pair { secret, public: public.into() })
            }
            Family::Rsa => {
                // Generating an RSA key takes about a hundred times as long as one operation with it.
                ctx.view.spend(key_type.steps() * 100)?;
                let RsaKey { secret, public, .. } = rsa::generate(key_type.key_bytes() * 8)?;
                Ok(Self::Pair { secret, public: public.into() })
            }
        }
    }

    /// Like [`Material::generate`], but takes an RSA key from the result of an effect. The inner `Err` is the
    /// effect that must run first.
    pub fn generate_apart(
        ctx: &mut Context<'_>,
        results: &EffectResults,
        key_type: KeyType,
    ) -> Result<Result<Self, Effect>, Error> {
        if key_type.family() != Family::Rsa {
            return Self::generate(ctx, key_type, 0).map(Ok);
        }

        let bits = key_type.key_bytes() * 8;
        Ok(match &results.rsa_key {
            Some(key) if key.bits == bits => {
                Ok(Self::Pair { secret: key.secret.clone(), public: key.public.clone().into() })
            }
            _ => Err(Effect::RsaKey { bits }),
        })
    }

    /// Builds material without a secret part, which can only verify or encrypt.
    pub fn of_public(public: &[u8]) -> Self {
        Self::Pair { secret: Zeroizing::default(), public: public.to_vec().into() }
    }

    /// Builds the material for a secret key. For an asymmetric type, this computes the public key.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: `secret` is not a key of this type.
    pub fn of_secret(key_type: KeyType, secret: Zeroizing<Vec<u8>>) -> Result<Self, Error> {
        let public = match key_type.family() {
            Family::Aead | Family::Hmac => return Ok(Self::Shared { secret }),
            Family::Ed25519 => KeyPair::from_seed(&secret)?.public_key().to_vec(),
            Family::Ec => ec::public(key_type, &secret)?,
            Family::Rsa => rsa::public_der(rsa::private(&secret)?.as_public_key())?,
        };
        Ok(Self::Pair { secret, public: public.into() })
    }

    /// Parses an imported secret key: raw bytes for a symmetric key, and otherwise PKCS#8, PKCS#1 or SEC 1.
    /// Returns `None` if the key is not of this type, or is weak.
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

    /// Returns the public key, which is empty for a symmetric key.
    pub fn public(&self) -> &[u8] {
        match self {
            Self::Pair { public, .. } => public,
            Self::Shared { .. } => &[],
        }
    }

    /// Whether the secret part is present. It is absent if only a public key was imported.
    pub fn has_secret(&self) -> bool {
        !self.secret().is_empty()
    }

    /// Returns the public key in its published form: base64 for Ed25519, and PEM for all other types.
    pub fn public_text(&self, key_type: KeyType) -> Result<String, Error> {
        if key_type.family() == Family::Ed25519 {
            return Ok(BASE64.encode(self.public()));
        }
        Ok(pem::write("PUBLIC KEY", &self.public_der(key_type)?))
    }

    /// Encodes the public key as `SubjectPublicKeyInfo`.
    pub fn public_der(&self, key_type: KeyType) -> Result<Vec<u8>, Error> {
        /// The DER prefix of an Ed25519 public key's 32 bytes (RFC 8410).
        const ED25519: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
        match key_type.family() {
            Family::Ed25519 => Ok([&ED25519[..], self.public()].concat()),
            Family::Ec => ec::public_der(key_type, self.public()),
            _ => Ok(self.public().to_vec()),
        }
    }

    /// Encodes the private key as PKCS#8.
    pub fn secret_der(&self, key_type: KeyType) -> Result<Zeroizing<Vec<u8>>, Error> {
        /// The DER prefix of an Ed25519 private key's seed (RFC 8410).
        const ED25519: [u8; 16] =
            [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
        match key_type.family() {
            Family::Ed25519 => Ok(Zeroizing::new([&ED25519[..], self.secret()].concat())),
            Family::Ec => ec::secret_der(key_type, self.secret(), false),
            _ => Ok(Zeroizing::new(self.secret().to_vec())),
        }
    }
}

/// Extracts the seed from an Ed25519 key in PKCS#8 (RFC 8410), which may also contain the public key.
fn seed_in(der: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    use ::rsa::pkcs8::PrivateKeyInfoRef;
    const ED25519: &str = "1.3.101.112";
    let info = PrivateKeyInfoRef::try_from(der).ok()?;
    if info.algorithm.oid.to_string() != ED25519 {
        return None;
    }

    // The private key's octet string contains another octet string, which holds the seed.
    let seed = info.private_key.as_bytes().strip_prefix(&[0x04, 0x20])?;
    if seed.len() != 32 {
        return None;
    }
    Some(Zeroizing::new(seed.to_vec()))
}
