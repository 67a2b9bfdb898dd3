//! Verifies tokens with the keys of one issuer: configured keys, or a published JSON Web Key Set
//! (RFC 7517).

use std::borrow::Cow;

use conclave_kernel::strict_json as json;
use serde_json::{Map, Value};

use super::algorithm::Algorithm;
use super::compact::Compact;
use super::key::Key;

/// Maximum number of keys in a set: each one that could match is tried.
pub const KEYS_MAX: usize = 256;

/// Why a token could not be verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unverified {
    /// The token is malformed or not supported. Holds the error message.
    Malformed(&'static str),
    /// No key of the set verifies the signature.
    Signature,
}

/// The algorithm and the claims of a verified token.
pub type Verified = (Algorithm, Map<String, Value>);

/// Verifies a token with keys that may be out of date. If none verifies it, `keys` is called once more, with `true`,
/// for a newer set: an issuer may give a new key the same ID, or none.
///
/// # Errors
/// The errors of `keys`.
pub fn verify_by<E>(
    token: &str,
    keys: impl Fn(bool) -> Result<KeySet, E>,
) -> Result<Result<Verified, Unverified>, E> {
    match keys(false)?.verify(token) {
        Err(Unverified::Signature) => Ok(keys(true)?.verify(token)),
        verified => Ok(verified),
    }
}

pub struct KeySet {
    keys: Vec<ListedKey>,
    /// Whether the keys have IDs, to which tokens refer. If not, a token's key ID is ignored.
    has_ids: bool,
}

struct ListedKey {
    id: Option<String>,
    /// The only algorithm that the key may be used with; `None`: any that fits its type.
    algorithm: Option<Algorithm>,
    key: Source,
}

enum Source {
    Given(Key),
    /// A published key. It is converted only when a token may need it, because each login parses the whole
    /// set.
    Jwk(Value),
}

impl Source {
    fn usable(&self) -> Option<Cow<'_, Key>> {
        match self {
            Self::Given(key) => Some(Cow::Borrowed(key)),
            Self::Jwk(jwk) => Key::from_jwk(jwk).map(Cow::Owned),
        }
    }
}

impl KeySet {
    /// Builds a set of configured keys, which have no IDs.
    pub fn given(keys: Vec<Key>) -> Self {
        let keys = keys
            .into_iter()
            .map(|key| ListedKey { id: None, algorithm: None, key: Source::Given(key) })
            .collect();
        Self { keys, has_ids: false }
    }

    /// Parses a JSON Web Key Set. Skips keys that are not for signatures, or of an unsupported
    /// type.
    ///
    /// # Errors
    /// An error message, if the bytes are not a valid key set.
    pub fn published(bytes: &[u8]) -> Result<Self, &'static str> {
        let mut set = json::object(bytes).ok_or("the set of keys is malformed")?;
        let Some(Value::Array(listed)) = set.remove("keys") else {
            return Err("the set of keys is malformed");
        };
        if listed.len() > KEYS_MAX {
            return Err("the set has too many keys");
        }
        let keys = listed.into_iter().filter_map(ListedKey::published).collect();
        Ok(Self { keys, has_ids: true })
    }

    /// Joins two published sets.
    #[must_use]
    pub fn union(mut self, other: Self) -> Self {
        self.keys.extend(other.keys);
        self
    }

    /// Verifies a token with the keys of the set, and returns its claims.
    pub fn verify(&self, token: &str) -> Result<Verified, Unverified> {
        let compact = Compact::parse(token).map_err(Unverified::Malformed)?;
        let wanted_id = if self.has_ids { compact.key_id.clone() } else { None };
        let is_candidate = |key: &&ListedKey| wanted_id.is_none() || key.id == wanted_id;

        for ListedKey { algorithm, key, .. } in self.keys.iter().filter(is_candidate) {
            let Some(key) = key.usable() else { continue };
            let fits = algorithm.is_none_or(|algorithm| algorithm == compact.algorithm);
            if fits && key.verifies(compact.algorithm, compact.signed, &compact.signature) {
                return Ok((compact.algorithm, compact.unproven_claims()));
            }
        }

        Err(Unverified::Signature)
    }
}

impl ListedKey {
    fn published(jwk: Value) -> Option<Self> {
        let is_for_signatures = jwk.get("use").is_none_or(|purpose| purpose == "sig");
        let may_verify = jwk.get("key_ops").is_none_or(|named| {
            named.as_array().is_some_and(|named| named.iter().any(|operation| operation == "verify"))
        });
        if !is_for_signatures || !may_verify {
            return None;
        }

        let algorithm = match jwk.get("alg") {
            None => None,
            Some(named) => Some(Algorithm::named(named.as_str()?)?),
        };
        Some(Self { id: jwk["kid"].as_str().map(str::to_owned), algorithm, key: Source::Jwk(jwk) })
    }
}
