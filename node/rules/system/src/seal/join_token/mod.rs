//! Join tokens: single-use credentials with a short lifetime, by which a new node joins the cluster.
//!
//! ```text
//! cj1.<SHA-256 of the cluster's CA certificate, base64url>.<16 random bytes, base64url>
//! ```
//!
//! The CA's hash lets the node authenticate the cluster before it sends anything. The random bytes let the cluster
//! authenticate the node, which never sends them. It only proves that it knows them, and that proof is valid for
//! one request ([`JoinProof`]). So a server that answers in the cluster's name, such as a removed node that still
//! has its certificate, learns nothing with which it could join.
//!
//! The cluster stores the key that checks such proofs, under a keyed hash, until the token expires. A used
//! token admits the same node again and no other, so that a node that lost the response can repeat its
//! request.
//!
//! ```text
//! record: SHA-256 of the CA | key of proofs | once used: SHA-256 of who showed it | its node id, u64
//! ```

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error};
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// Default lifetime of a join token, in milliseconds.
pub const JOIN_TOKEN_TTL_MS_DEFAULT: u64 = 10 * 60 * 1000;
/// Longest lifetime of a join token, in milliseconds.
pub const JOIN_TOKEN_TTL_MS_MAX: u64 = 24 * 60 * 60 * 1000;

const PREFIX: &str = "cj1";
const PROOF_PREFIX: &str = "cjp1.";
const CREDENTIAL_BYTES: usize = 16;
/// Length of the text: prefix, 32 bytes and 16 bytes in base64url, two dots.
const TEXT_BYTES: usize = 3 + 1 + 43 + 1 + 22;

/// A join token, as its creator and the node know it. Secret.
#[derive(Clone)]
pub struct JoinToken {
    ca_sha256: [u8; 32],
    credential: Secret<[u8; CREDENTIAL_BYTES]>,
}

impl JoinToken {
    /// # Errors
    /// [`Error::Invalid`]: not a join token. The error message does not repeat the text.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let malformed = || Error::invalid("this is not a join token: it must have the form cj1.<...>.<...>");
        let text = text.trim();
        if text.len() != TEXT_BYTES {
            return Err(malformed());
        }

        let (prefix, rest) = text.split_once('.').ok_or_else(malformed)?;
        let (ca_sha256, credential) = rest.split_once('.').ok_or_else(malformed)?;
        if prefix != PREFIX {
            return Err(malformed());
        }
        let ca_sha256 = BASE64URL.decode(ca_sha256).map_err(|_| malformed())?;
        let credential = Zeroizing::new(BASE64URL.decode(credential).map_err(|_| malformed())?);
        Ok(Self {
            ca_sha256: ca_sha256.try_into().map_err(|_| malformed())?,
            credential: Secret::new(credential.as_slice().try_into().map_err(|_| malformed())?),
        })
    }

    pub fn to_text(&self) -> Secret<String> {
        let credential = Zeroizing::new(BASE64URL.encode(self.credential.expose()));
        let mut text = String::with_capacity(TEXT_BYTES);
        for part in [PREFIX, ".", &BASE64URL.encode(self.ca_sha256), ".", &credential] {
            text.push_str(part);
        }
        Secret::new(text)
    }

    /// Whether a certificate (DER) is the cluster's CA certificate. The node checks this before it sends its
    /// proof of the token.
    pub fn pins(&self, ca_certificate_der: &[u8]) -> bool {
        let actual: [u8; 32] = Sha256::digest(ca_certificate_der).into();
        actual.ct_eq(&self.ca_sha256).into()
    }

    /// The hash of the CA's certificate (DER).
    pub fn ca_sha256(&self) -> &[u8; 32] {
        &self.ca_sha256
    }

    /// Returns the proof that a node has this token, valid only for the request with this hash.
    pub fn show(&self, request_sha256: &[u8; 32]) -> JoinProof {
        let proof = hmac(&*self.derive(b"proof"), request_sha256);
        JoinProof { ca_sha256: self.ca_sha256, id: *self.derive(b"id"), proof }
    }

    /// Returns the id by which the cluster finds the token's record.
    pub fn id(&self) -> String {
        hex::encode(*self.derive(b"id"))
    }

    fn derive(&self, what: &[u8]) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(hmac(self.credential.expose(), what))
    }
}

/// The proof by which a node shows that it has a join token.
#[derive(Debug, Clone)]
pub struct JoinProof {
    ca_sha256: [u8; 32],
    id: [u8; 32],
    proof: [u8; 32],
}

impl JoinProof {
    /// # Errors
    /// [`Error::Invalid`]: the text is malformed.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let malformed = || Error::invalid("this is not a valid proof of a join token");
        let mut parts = text.strip_prefix(PROOF_PREFIX).ok_or_else(malformed)?.splitn(3, '.').map(|part| {
            let bytes = BASE64URL.decode(part).map_err(|_| malformed())?;
            bytes.try_into().map_err(|_| malformed())
        });
        let mut next = || parts.next().ok_or_else(malformed)?;
        Ok(Self { ca_sha256: next()?, id: next()?, proof: next()? })
    }

    pub fn to_text(&self) -> String {
        let parts = [self.ca_sha256, self.id, self.proof].map(|part| BASE64URL.encode(part));
        format!("{PROOF_PREFIX}{}", parts.join("."))
    }

    /// Returns the token's id, as [`JoinToken::id`] does.
    pub fn id(&self) -> String {
        hex::encode(self.id)
    }
}

/// Returns the key of a token's record, and the hash that the record is sealed with in place of a path.
fn record_key_and_hash(barrier: &Barrier, id: &[u8; 32]) -> (Vec<u8>, String) {
    // The prefix keeps these hashes apart from those of API tokens.
    let hash = barrier.token_hash(&[b"join-token/", id.as_slice()].concat());
    (barrier.key(Kind::JoinToken, [hash.as_str()]), hash)
}

fn hmac(key: &[u8], text: &[u8]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key of any length is taken");
    mac.update(text);
    mac.finalize().into_bytes().into()
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken")
    }
}

/// Makes a join token that lives for `ttl_ms` milliseconds.
///
/// # Errors
/// [`Error::Invalid`]: the lifetime is 0 or longer than [`JOIN_TOKEN_TTL_MS_MAX`].
pub fn plan_create(
    ctx: &mut Context<'_>,
    ca_certificate_der: &[u8],
    ttl_ms: u64,
) -> Result<(JoinToken, Txn), Error> {
    if ttl_ms == 0 || ttl_ms > JOIN_TOKEN_TTL_MS_MAX {
        return Err(Error::invalid("a join token's lifetime must be more than zero and at most 24 hours"));
    }

    let mut credential = Zeroizing::new([0; CREDENTIAL_BYTES]);
    ctx.rng.fill_bytes(credential.as_mut_slice());
    let ca_sha256: [u8; 32] = Sha256::digest(ca_certificate_der).into();
    let token = JoinToken { ca_sha256, credential: Secret::new(*credential) };

    let (key, hash) = record_key_and_hash(ctx.barrier, &token.derive(b"id"));
    let record = Zeroizing::new([ca_sha256, *token.derive(b"proof")].concat());
    let sealed = ctx.barrier.seal(&key, &hash, &record, ctx.rng)?;
    let mut txn = Txn::default();
    txn.require(key.clone(), 0);
    txn.put_until(key, sealed, ctx.now_ms.saturating_add(ttl_ms));
    Ok((token, txn))
}

/// Identifies the node that shows a join token: a hash that no other node has.
pub type Holder = [u8; 32];

/// Whether a join token was already used.
pub enum Redemption {
    /// The token was not used before.
    First(Unused),
    /// The same node has joined with the token before, and presents it again.
    Again { node_id: u64 },
}

/// A join token that was not used, as of one revision.
pub struct Unused {
    key: Vec<u8>,
    hash: String,
    /// The start of the token's record: the hash of the CA, and the key that proofs are checked with.
    checked_with: Zeroizing<Vec<u8>>,
    holder: Holder,
    revision: u64,
    expires_at_ms: u64,
}

/// Looks up a join token and verifies its proof, which the node `holder` has sent. The proof must be for the
/// request whose hash is given.
///
/// # Errors
/// [`Error::Denied`]: the token is not known, is shown with another request than it was meant for,
/// was used by another node, has expired, or is of another cluster. These are not told apart.
/// [`Error::Corrupt`], [`Error::View`]: its record cannot be read.
pub fn redeem(
    ctx: &Context<'_>,
    shown: &JoinProof,
    request_sha256: &[u8; 32],
    holder: Holder,
) -> Result<Redemption, Error> {
    let (key, hash) = record_key_and_hash(ctx.barrier, &shown.id);
    let record = ctx.view.get(&key)?.ok_or(Error::Denied)?;
    if record.expires_at_ms <= ctx.view.clock_jump().time_for_record(record.revision, ctx.now_ms) {
        return Err(Error::Denied);
    }

    let opened = ctx.barrier.open(&key, &record.sealed)?;
    let malformed = || Error::Corrupt("the record of a join token".to_owned());
    let (checked_with, redemption) = opened.payload.split_first_chunk::<64>().ok_or_else(malformed)?;
    let (ca_sha256, proof_key) = checked_with.split_at(32);
    let proof = hmac(proof_key, request_sha256);
    if !bool::from(ca_sha256.ct_eq(&shown.ca_sha256) & proof.ct_eq(&shown.proof)) {
        return Err(Error::Denied);
    }

    // The record of an unused token ends here. That of a used token also names the node that used it.
    if redemption.is_empty() {
        return Ok(Redemption::First(Unused {
            key,
            hash,
            checked_with: Zeroizing::new(checked_with.to_vec()),
            holder,
            revision: record.revision,
            expires_at_ms: record.expires_at_ms,
        }));
    }

    let (used_by, node_id) = redemption.split_first_chunk::<32>().ok_or_else(malformed)?;
    if *used_by != holder {
        return Err(Error::Denied);
    }
    Ok(Redemption::Again { node_id: u64::from_be_bytes(node_id.try_into().map_err(|_| malformed())?) })
}

impl Unused {
    /// Returns the cluster's time at which the token expires, used or not.
    pub fn expires_at_ms(&self) -> u64 {
        self.expires_at_ms
    }

    /// Adds to `txn`, which admits the node, the write that marks the token as used by `node_id`. Of two
    /// transactions for the same token, only the first applies.
    ///
    /// # Errors
    /// The record cannot be sealed.
    pub fn use_up(&self, ctx: &mut Context<'_>, node_id: u64, txn: &mut Txn) -> Result<(), Error> {
        let record = [&self.checked_with[..], &self.holder, &node_id.to_be_bytes()].concat();
        let record = Zeroizing::new(record);
        let sealed = ctx.barrier.seal(&self.key, &self.hash, &record, ctx.rng)?;
        txn.require(self.key.clone(), self.revision);
        txn.put_until(self.key.clone(), sealed, self.expires_at_ms);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
