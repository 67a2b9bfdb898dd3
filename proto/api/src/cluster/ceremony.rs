//! The operations that a quorum of key shares authorizes: generating a root token, and making new key shares.
//!
//! Responses at Vault's paths have empty members where those at OpenBao's paths leave them out. They also
//! have no envelope, so their warnings are ordinary members.

use std::collections::BTreeMap;

use conclave_schema::{Deferred, Invalid, Object, Request, Response, lenient};
use zeroize::Zeroizing;

#[derive(Request)]
#[api(client)]
pub struct KeyShareCredential {
    /// A current key share, from a caller that has no token.
    pub key: Deferred<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct KeyShareRequest {
    /// One key share.
    #[api(required)]
    pub key: Zeroizing<String>,
    /// The nonce of the running attempt.
    #[api(required)]
    pub nonce: String,
}

#[derive(Request)]
#[api(client)]
pub struct RootGenerationRequest {
    /// The one-time password that masks the token. Default: the server makes one.
    #[api(secret)]
    pub otp: Option<String>,
    /// A public PGP key to encrypt the token with, instead of a password.
    pub pgp_key: Deferred<String>,
    #[api(flatten)]
    pub credential: KeyShareCredential,
}

#[derive(Response)]
pub struct RootGenerationStatus {
    pub started: bool,
    /// How many key shares were submitted.
    pub progress: u8,
    pub required: u8,
    pub complete: bool,
    #[api(omit_empty)]
    pub nonce: Option<String>,
    #[api(omit_empty)]
    pub pgp_fingerprint: Option<String>,
    #[api(omit_empty)]
    pub encoded_token: Option<String>,
    /// The same as `encoded_token`.
    #[api(omit_empty)]
    pub encoded_root_token: Option<String>,
    /// The password that the server has made. It is returned only at the start.
    #[api(omit_empty)]
    pub otp: Option<String>,
    #[api(omit_empty)]
    pub otp_length: Option<usize>,
}

#[derive(Request)]
#[api(client)]
pub struct RekeyRequest {
    /// The number of new shares.
    #[api(required)]
    pub secret_shares: i64,
    /// How many of the new shares are a quorum.
    #[api(required)]
    pub secret_threshold: i64,
    /// One public PGP key for each share, to encrypt it with.
    pub pgp_keys: Deferred<Vec<String>>,
    /// Keep a copy of the PGP-encrypted shares in the cluster.
    #[api(with = backup)]
    pub backup: bool,
    /// Keep the old shares valid until a quorum of the new ones is submitted.
    pub require_verification: bool,
    #[api(hidden)]
    pub stored_shares: i64,
    #[api(flatten)]
    pub credential: KeyShareCredential,
}

/// Reads the field `backup`, also under the name `Backup`, which the Go clients of Vault and OpenBao send.
fn backup(body: &Object, name: &str) -> Result<bool, Invalid> {
    Ok(lenient::boolean(body, name)? == Some(true) || lenient::boolean(body, "Backup")? == Some(true))
}

#[derive(Default, Response)]
pub struct RekeyStatus {
    pub started: bool,
    /// How many of the new shares are a quorum.
    #[api(rename = "t")]
    pub threshold: u8,
    /// The number of new shares.
    #[api(rename = "n")]
    pub shares: u8,
    /// How many of the old shares are needed.
    pub required: u8,
    #[api(flatten)]
    pub attempt: Option<RekeyAttempt>,
    #[api(flatten)]
    pub encryption: Option<KeyShareEncryption>,
    #[api(omit_empty)]
    pub verification_nonce: Option<String>,
    #[api(omit_empty)]
    pub warnings: Vec<String>,
}

#[derive(Default, Response)]
pub struct RekeyAttempt {
    pub nonce: String,
    /// How many of the old shares were submitted.
    pub progress: u8,
    pub verification_required: bool,
}

#[derive(Default, Response)]
pub struct KeyShareEncryption {
    /// The fingerprints of the PGP keys that encrypt the shares. Null if the shares are not encrypted.
    pub pgp_fingerprints: Option<Vec<String>>,
    /// Whether the cluster keeps a copy of the encrypted shares.
    pub backup: bool,
}

#[derive(Response)]
pub struct NewKeyShares {
    pub nonce: String,
    pub complete: bool,
    /// The new key shares, in hex.
    pub keys: Vec<String>,
    pub keys_base64: Vec<String>,
    #[api(flatten)]
    pub encryption: KeyShareEncryption,
    pub verification_required: bool,
    #[api(omit_empty)]
    pub verification_nonce: Option<String>,
    #[api(omit_empty)]
    pub warnings: Vec<String>,
}

#[derive(Request)]
pub struct RekeyVerificationRequest {
    /// One of the new key shares.
    #[api(required)]
    pub key: Zeroizing<String>,
    /// The nonce of the verification.
    ///
    /// It is looked at only once the share has authenticated a caller without a token.
    #[api(required)]
    pub nonce: Deferred<String>,
}

#[derive(Response)]
pub struct RekeyVerificationStatus {
    pub nonce: String,
    pub started: bool,
    /// How many of the new shares are a quorum.
    #[api(rename = "t")]
    pub threshold: u8,
    /// The number of new shares.
    #[api(rename = "n")]
    pub shares: u8,
    /// How many of the new shares were submitted.
    pub progress: u8,
    #[api(omit_empty)]
    pub warnings: Vec<String>,
}

#[derive(Response)]
pub struct RekeyResult {
    pub nonce: String,
    pub complete: bool,
    #[api(omit_empty)]
    pub warnings: Vec<String>,
}

#[derive(Response)]
pub struct KeyShareBackup {
    pub nonce: String,
    /// The encrypted shares in hex, by the fingerprints of their holders' PGP keys.
    pub keys: BTreeMap<String, Vec<String>>,
    pub keys_base64: BTreeMap<String, Vec<String>>,
}
