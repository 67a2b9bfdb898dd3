//! Finds the key to encrypt to in the output of `gpg --export` (RFC 9580, section 10.1).
//!
//! Only data that the primary key has signed is trusted. People compare the primary key's fingerprint, so a
//! subkey that somebody else has added to the file must not receive their share.

use super::packet::Reader;
use super::public_key::{self, Algorithm, PublicKey, hash_numbered};
use super::{DAMAGED, Recipient, Refusal};

pub const SEVERAL: Refusal = "it holds several keys: export each by itself";
const UNSUPPORTED: Refusal = "its type is not supported: use RSA with 2048 bits or more, Curve25519, or a NIST curve, in a key of version 4";

/// Maximum number of self-signatures that are verified.
const SIGNATURES_MAX: usize = 200;

// Types of packets.
const SIGNATURE: u8 = 2;
const SECRET_KEY: u8 = 5;
const PRIMARY_KEY: u8 = 6;
const USER_ID: u8 = 13;
const SUBKEY: u8 = 14;

// Types of signatures.
const SUBKEY_BINDING: u8 = 0x18;
const DIRECT: u8 = 0x1f;
const KEY_REVOCATION: u8 = 0x20;
const SUBKEY_REVOCATION: u8 = 0x28;

// Types of a signature's subpackets.
const CREATED: u8 = 2;
const KEY_LIFETIME: u8 = 9;
const ISSUER_ID: u8 = 16;
const KEY_FLAGS: u8 = 27;
const ISSUER_FINGERPRINT: u8 = 33;

/// The key flags that allow encrypting messages and encrypting storage.
const MAY_ENCRYPT: u8 = 0x0c;

struct Signature<'a> {
    signature_type: u8,
    hash: u8,
    /// The part of the packet that is signed.
    signed: &'a [u8],
    /// The subpackets that the signature covers.
    hashed: &'a [u8],
    /// The subpackets that the signature does not cover, so that anybody can change them.
    unhashed: &'a [u8],
    /// The cryptographic signature itself, as multiprecision integers.
    integers: &'a [u8],
}

/// A key or subkey, with the primary key's verified signatures about it.
struct CertifiedKey<'a> {
    key: PublicKey<'a>,
    signatures: Vec<Signature<'a>>,
    is_revoked: bool,
}

/// Chooses the key to encrypt to: the newest usable subkey, or else the primary key.
pub fn recipient(bytes: &[u8], now_s: u64) -> Result<Recipient, Refusal> {
    let (primary, subkeys) = read(bytes)?;
    if primary.is_revoked {
        return Err("it is revoked");
    }
    if primary.signatures.is_empty() {
        return Err("it has no valid self-signature: export it again, with a user id");
    }
    if primary.has_expired(now_s) {
        return Err("it has expired: extend it with `gpg --quick-set-expire`, and export it again");
    }

    let usable = |key: &&CertifiedKey<'_>| key.may_encrypt() && !key.has_expired(now_s);
    let newest = subkeys.iter().filter(usable).max_by_key(|subkey| subkey.key.created_s);
    let chosen = newest.or(Some(&primary).filter(usable)).ok_or(
        "it has no subkey for encryption that is valid and of a supported type: add one with `gpg --quick-add-key \
         FINGERPRINT cv25519 encr`",
    )?;
    Ok(Recipient { fingerprint: hex::encode(primary.key.fingerprint()), key: chosen.key.packet.to_vec() })
}

/// Parses an exported key into the primary key and its subkeys, and verifies the self-signatures.
fn read(bytes: &[u8]) -> Result<(CertifiedKey<'_>, Vec<CertifiedKey<'_>>), Refusal> {
    let mut reader = Reader(bytes);
    let mut primary = match reader.packet() {
        Some((PRIMARY_KEY, packet)) => CertifiedKey::new(PublicKey::read(packet).ok_or(UNSUPPORTED)?),
        Some((SECRET_KEY, _)) => return Err("it is a private key: give the output of `gpg --export NAME`"),
        _ => return Err(DAMAGED),
    };
    if matches!(primary.key.algorithm, Algorithm::Unsupported) {
        return Err(UNSUPPORTED);
    }

    let framed = primary.key.framed();
    let id = primary.key.id();
    let mut subkeys = Vec::<CertifiedKey<'_>>::new();
    let mut checked = 0;
    // Signatures follow the packet that they are about. `subject` holds that packet's type, and the bytes
    // that a signature about it covers in addition to the primary key.
    let mut subject = (PRIMARY_KEY, Vec::new());
    while !reader.0.is_empty() {
        match reader.packet().ok_or(DAMAGED)? {
            (PRIMARY_KEY | SECRET_KEY, _) => return Err(SEVERAL),
            (USER_ID, name) => {
                let length = u32::try_from(name.len()).map_err(|_| DAMAGED)?.to_be_bytes();
                subject = (USER_ID, [&[0xb4][..], &length, name].concat());
            }
            (SUBKEY, packet) => {
                if let Some(key) = PublicKey::read(packet) {
                    subject = (SUBKEY, key.framed());
                    subkeys.push(CertifiedKey::new(key));
                } else {
                    // No packet has type 0, so the signatures about this unreadable subkey are skipped.
                    subject = (0, Vec::new());
                }
            }
            (SIGNATURE, packet) => {
                let Some(signature) = Signature::read(packet).filter(|signature| signature.may_be_by(&id))
                else {
                    continue;
                };
                checked += 1;
                if checked > SIGNATURES_MAX {
                    return Err("it has too many signatures: export it with --export-options export-minimal");
                }

                // A signature covers the primary key, and with it a user ID or subkey. The types 0x10 to 0x13
                // certify a user ID.
                let about: &[u8] = match (signature.signature_type, subject.0) {
                    (DIRECT | KEY_REVOCATION, _) => &[],
                    (0x10..=0x13, USER_ID) | (SUBKEY_BINDING | SUBKEY_REVOCATION, SUBKEY) => &subject.1,
                    _ => continue,
                };
                if signature.is_by(&primary.key, &[&framed[..], about].concat()) {
                    let is_of_subkey = matches!(signature.signature_type, SUBKEY_BINDING | SUBKEY_REVOCATION);
                    if is_of_subkey && let Some(subkey) = subkeys.last_mut() {
                        subkey.add_verified(signature);
                    } else {
                        primary.add_verified(signature);
                    }
                }
            }
            // Skip photos, and anything else that gpg keeps with a key.
            _ => {}
        }
    }
    Ok((primary, subkeys))
}

impl<'a> CertifiedKey<'a> {
    fn new(key: PublicKey<'a>) -> Self {
        Self { key, signatures: Vec::new(), is_revoked: false }
    }

    fn add_verified(&mut self, signature: Signature<'a>) {
        match signature.signature_type {
            KEY_REVOCATION | SUBKEY_REVOCATION => self.is_revoked = true,
            _ => self.signatures.push(signature),
        }
    }

    /// Returns the signature that currently applies. Other signatures take precedence over a direct signature
    /// on the key, which may say only who can revoke the key.
    fn newest(&self) -> Option<&Signature<'a>> {
        self.signatures
            .iter()
            .max_by_key(|signature| (signature.signature_type != DIRECT, signature.seconds(CREATED)))
    }

    fn has_expired(&self, now_s: u64) -> bool {
        let lifetime_s = self.newest().map_or(0, |signature| signature.seconds(KEY_LIFETIME));
        lifetime_s > 0 && self.key.created_s + lifetime_s <= now_s
    }

    fn may_encrypt(&self) -> bool {
        // A key that predates key flags may do everything that its algorithm can.
        let allows = |signature: &Signature<'_>| {
            subpacket(signature.hashed, KEY_FLAGS)
                .is_none_or(|flags| flags.first().is_some_and(|flags| flags & MAY_ENCRYPT != 0))
        };
        self.key.encrypts() && !self.is_revoked && self.newest().is_some_and(allows)
    }
}

impl<'a> Signature<'a> {
    fn read(packet: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(packet);
        let &[public_key::VERSION, signature_type, _, hash] = reader.take(4)? else { return None };
        let hashed = reader.counted(2)?;
        let signed = &packet[..packet.len() - reader.0.len()];
        let unhashed = reader.counted(2)?;
        // Skip the first two bytes of the signed hash.
        reader.take(2)?;
        Some(Self { signature_type, hash, signed, hashed, unhashed, integers: reader.0 })
    }

    /// Whether the signature names the key `id` as its issuer, or names no issuer. This avoids verifying
    /// other people's signatures, of which a key may have thousands.
    fn may_be_by(&self, id: &[u8]) -> bool {
        let named = |area| subpacket(area, ISSUER_FINGERPRINT).or_else(|| subpacket(area, ISSUER_ID));
        named(self.hashed).or_else(|| named(self.unhashed)).is_none_or(|issuer| issuer.ends_with(id))
    }

    /// Whether this is a valid signature by `key` over the bytes in `about`.
    fn is_by(&self, key: &PublicKey<'_>, about: &[u8]) -> bool {
        let (Some(hash), Ok(length)) = (hash_numbered(self.hash), u32::try_from(self.signed.len())) else {
            return false;
        };
        let text = [about, self.signed, &[public_key::VERSION, 0xff], &length.to_be_bytes()].concat();
        key.has_signed(hash, &hash.digest(&text), self.integers)
    }

    /// Reads a time or duration from a signed subpacket. Returns 0 if there is none.
    fn seconds(&self, subpacket_type: u8) -> u64 {
        let seconds = subpacket(self.hashed, subpacket_type).and_then(|value| Reader(value).number(4));
        seconds.unwrap_or_default() as u64
    }
}

/// Returns the value of the last subpacket of a type.
fn subpacket(area: &[u8], wanted: u8) -> Option<&[u8]> {
    let mut reader = Reader(area);
    let all = std::iter::from_fn(|| reader.sized()?.split_first());
    // The highest bit marks a subpacket as critical.
    all.filter(|(found, _)| **found & 0x7f == wanted).map(|(_, value)| value).last()
}
