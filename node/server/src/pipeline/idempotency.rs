//! Stores the response to a write under its idempotency key, so that a repeated write is applied at most once
//! (I5).
//!
//! Three senders use it: a client with `X-Conclave-Idempotency-Key`, a node that forwards a write and may
//! lose the leader before the answer, and a wire API that refuses replays of a signed write. The record is
//! written in the change's own transaction, which requires that no such record exists yet.
//!
//! The record is an ordinary encrypted one of the kind `Dedup`, with a fingerprint of the request, and takes
//! about 300 bytes. So it is in snapshots and expires like any other. A node that loses the leader repeats a
//! forwarded write at the next leader under the same attempt ID. A write that is planned where it arrives has
//! no such record unless the client sends a key.

use std::time::Duration;

use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::{Kind, NONCE_BYTES, TAG_BYTES, cipher, decrypt_in_place, encrypt_in_place};
use conclave_kernel::plan::{RawBody, ReplyLease};
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::error_code::ErrorCode;
use conclave_system::cloud_api::signature::SKEW_MS_MAX;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use super::call::Call;
use crate::failure::Failure;

/// How long a client's key is remembered.
const KEY_TTL: Duration = Duration::from_secs(24 * 3600);
/// How long a forwarded attempt is remembered: longer than any node repeats it.
const ATTEMPT_TTL: Duration = Duration::from_secs(120);

/// How long a signature is remembered: longer than it is accepted.
const SIGNATURE_TTL: Duration = Duration::from_millis(3 * SKEW_MS_MAX);
/// Marks an idempotency key that was made from a signature. No header value can begin with a NUL, so a
/// client's key is never mistaken for one.
const SIGNATURE_PREFIX: &str = "\0signature:";
/// The error message for a second change with the same signature.
pub const REPLAYED: &str =
    "This signature has already made a change, and is not accepted twice: sign the request again.";

/// The paths whose replies contain new key shares. Such a reply is stored under a key that only the sender
/// can derive. Otherwise the old shares would open the new ones in a later backup or in the log, and through
/// them each new root key.
const NEW_SHARES_AT: [&str; 2] = ["sys/rekey", "sys/rotate/"];
/// Marks a stored reply that is encrypted for its sender. It stands where a plain reply has its status.
const ENCRYPTED: &[u8] = &[0xff, 0xff];

/// Makes the idempotency key for a signed change. Nodes can repeat this very call, but another call with the
/// same signature is refused.
pub fn single_use_key(signature: &[u8]) -> String {
    format!("{SIGNATURE_PREFIX}{}:{:032x}", hex::encode(signature), rand::random::<u128>())
}

/// Identifies one change: the key of the record that stores its reply, and a digest of the request.
pub struct Name {
    key: Vec<u8>,
    /// The digest of the request. A repeat under the same name must have the same digest.
    fingerprint: [u8; 32],
    ttl: Duration,
    is_signature: bool,
    /// The key that encrypts a reply with new key shares. See [`NEW_SHARES_AT`].
    reply_key: Option<Zeroizing<[u8; 32]>>,
}

/// What is stored under a [`Name`].
pub enum Recalled {
    Nothing,
    /// This very call has made its change, and got this reply.
    Reply(Box<Reply>),
    /// Another call with the same signature has made a change.
    SpentSignature,
}

impl Name {
    /// Returns the name of `call`, or `None` if it has neither an idempotency key nor an attempt ID.
    pub fn for_call(ctx: &Context<'_>, call: &Call) -> Option<Self> {
        // A key from `single_use_key` has two parts: the signature, and a nonce that identifies this very call.
        let idempotency_key = call.headers.idempotency_key.as_ref();
        let signed = idempotency_key.and_then(|key| key.strip_prefix(SIGNATURE_PREFIX)?.split_once(':'));

        let (label, name, ttl) = match (idempotency_key, call.attempt.get()) {
            (Some(_), _) if planted::is(Bug::IdempotencyIgnored) => return None,
            (Some(key), _) => {
                // The token is part of the digest, so the keys of different callers never collide.
                let token = call.headers.token.as_ref().map_or("", |token| token.expose());
                match signed {
                    Some((signature, _)) => {
                        ("signature", digest(&[token.as_bytes(), signature.as_bytes()]), SIGNATURE_TTL)
                    }
                    None => ("key", digest(&[token.as_bytes(), key.as_bytes()]), KEY_TTL),
                }
            }
            (None, Some(_)) if planted::is(Bug::AttemptIgnored) => return None,
            (None, Some(attempt)) => ("attempt", digest(&[attempt]), ATTEMPT_TTL),
            (None, None) => return None,
        };
        let key = ctx.barrier.key(Kind::Dedup, [label, &hex::encode(name)]);

        let operation = match call.headers.wrap_ttl_s {
            None => format!("{:?}", call.operation),
            Some(ttl_s) => format!("{:?} wrapped for {ttl_s} s", call.operation),
        };
        // The fingerprint includes the MFA codes and client certificates, so that a repeated login gets the stored
        // token only if it presents them again.
        let codes = call.headers.codes.to_headers();
        let mut parts = vec![operation.as_bytes(), call.uri.as_bytes(), &call.body];
        parts.extend(codes.iter().map(|code| code.as_bytes()));
        parts.extend(call.certificates.iter().filter_map(|shown| shown.first()).map(|own| &own[..]));
        parts.extend(signed.map(|(_, nonce)| nonce.as_bytes()));
        let fingerprint = digest(&parts);

        let has_shares = NEW_SHARES_AT.iter().any(|prefix| call.path.starts_with(prefix));
        let reply_key = has_shares.then(|| Zeroizing::new(digest(&[b"reply", &name])));
        Some(Self { key, fingerprint, ttl, is_signature: signed.is_some(), reply_key })
    }

    /// Looks up whether a change has already been made under this name.
    pub fn recall(&self, ctx: &Context<'_>) -> Result<Recalled, Failure> {
        let Some(record) = ctx.view.get(&self.key)? else { return Ok(Recalled::Nothing) };
        if record.expires_at_ms <= ctx.now_ms {
            return Ok(Recalled::Nothing);
        }

        let opened = ctx.barrier.open(&self.key, &record.sealed)?;
        let (fingerprint, rest) = split(&opened.payload, 32)?;
        if fingerprint != self.fingerprint && self.is_signature {
            return Ok(Recalled::SpentSignature);
        }
        if fingerprint != self.fingerprint {
            return Err(Failure::coded(
                ErrorCode::IdempotencyKeyReused,
                "this X-Conclave-Idempotency-Key was used for another request: use a new key for each change",
            ));
        }

        let Some((key, encrypted)) = self.reply_key.as_ref().zip(rest.strip_prefix(ENCRYPTED)) else {
            return decode_reply(rest).map(Box::new).map(Recalled::Reply);
        };
        let (nonce, text) = encrypted.split_first_chunk::<NONCE_BYTES>().ok_or_else(corrupt_record)?;
        let mut text = Zeroizing::new(text.to_vec());
        decrypt_in_place(&cipher(key), nonce, b"", &mut text).map_err(|_| corrupt_record())?;
        decode_reply(&text).map(Box::new).map(Recalled::Reply)
    }

    /// Adds the record of `plan`'s reply to its transaction.
    pub fn remember(&self, ctx: &mut Context<'_>, plan: &mut Plan) -> Result<(), Failure> {
        let mut payload = Zeroizing::new(self.fingerprint.to_vec());
        encode_reply(&plan.reply, &mut payload);

        if let Some(key) = &self.reply_key {
            let nonce: [u8; NONCE_BYTES] = rand::random();
            let (fingerprint, reply) = payload.split_at(self.fingerprint.len());
            let mut encrypted = [fingerprint, ENCRYPTED, &nonce].concat();
            let start = encrypted.len();
            encrypted.reserve(reply.len() + TAG_BYTES);
            encrypted.extend_from_slice(reply);
            encrypt_in_place(&cipher(key), &nonce, b"", &mut encrypted, start);
            payload = encrypted.into();
        }

        // Of two concurrent attempts only one may be applied, so require that the record is still absent or expired.
        let sealed = ctx.barrier.seal(&self.key, "", &payload, ctx.rng)?;
        let revision = ctx.view.get(&self.key)?.map_or(0, |expired| expired.revision);
        plan.txn.require(self.key.clone(), revision);
        let expires_at_ms = ctx.now_ms + u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX);
        plan.txn.put_until(self.key.clone(), sealed, expires_at_ms);
        Ok(())
    }
}

/// Hashes `parts` together with their lengths, so that no bytes can be shifted from one part to the next.
fn digest(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// `ABSENT`, `PRESENT` and `WRAP_INFO` are the tags of the parts of a stored reply.
const ABSENT: u8 = 0;
const PRESENT: u8 = 1;
/// Tags the wrap info. It takes the place of `auth`, which a wrapped reply does not have.
const WRAP_INFO: u8 = 2;

/// The end of a stored reply. Releases without raw replies know only the first form.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Tail {
    Warnings(Vec<String>),
    Whole {
        warnings: Vec<String>,
        raw: Option<Box<RawBody>>,
        headers: Vec<(String, String)>,
        /// Releases before 0.6.0 do not write this field, and ignore it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease: Option<ReplyLease>,
    },
}

/// Appends a reply in its stored form: `status u16`, then two parts (the data, and the auth or wrap info) as
/// `kind u8, length u32, JSON`, then the [`Tail`] as JSON.
fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
    // Every field is named here, so that a new field cannot be left out of stored replies by mistake. The
    // ignored fields are not sent to the client of a finished write.
    let Reply {
        status,
        data,
        auth,
        wrap_info,
        warnings,
        raw,
        headers,
        lease,
        harms: _,
        strict_harms: _,
        trial: _,
        writes_references: _,
        needs_newest_format: _,
        known_fields: _,
        granted: _,
        access_ttl_ms: _,
        renamed_paths: _,
        has_more_steps: _,
        consent: _,
        data_type: _,
    } = reply;
    out.extend_from_slice(&status.to_be_bytes());

    let second = if wrap_info.is_some() { (wrap_info, WRAP_INFO) } else { (auth, PRESENT) };
    for (part, tag) in [(data, PRESENT), second] {
        let text = part.as_deref().map(Vec::as_slice);
        out.push(if text.is_some() { tag } else { ABSENT });
        let text = text.unwrap_or_default();
        out.extend_from_slice(&u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes());
        out.extend_from_slice(text);
    }

    let keeps_lease = *lease != ReplyLease::default();
    let tail = if raw.is_none() && headers.is_empty() && !keeps_lease {
        Tail::Warnings(warnings.clone())
    } else {
        let lease = keeps_lease.then(|| lease.clone());
        Tail::Whole { warnings: warnings.clone(), raw: raw.clone(), headers: headers.clone(), lease }
    };
    out.extend_from_slice(&serde_json::to_vec(&tail).unwrap_or_default());
}

fn decode_reply(bytes: &[u8]) -> Result<Reply, Failure> {
    let (status, rest) = split(bytes, 2)?;
    let status = u16::from_be_bytes(status.try_into().map_err(|_| corrupt_record())?);

    let (_, data, rest) = decode_part(rest)?;
    let (tag, second, tail) = decode_part(rest)?;
    let (auth, wrap_info) = if tag == WRAP_INFO { (None, second) } else { (second, None) };

    let reply = Reply { data, auth, wrap_info, ..Reply::empty(status) };
    Ok(match serde_json::from_slice(tail).map_err(|_| corrupt_record())? {
        Tail::Warnings(warnings) => Reply { warnings, ..reply },
        Tail::Whole { warnings, raw, headers, lease } => {
            Reply { warnings, raw, headers, lease: lease.unwrap_or_default(), ..reply }
        }
    })
}

type Part = Option<Zeroizing<Vec<u8>>>;

/// Decodes one part of a stored reply, and returns its tag, its JSON and the remaining bytes.
fn decode_part(bytes: &[u8]) -> Result<(u8, Part, &[u8]), Failure> {
    let (tag, rest) = split(bytes, 1)?;
    let (length, rest) = split(rest, 4)?;
    let length = u32::from_be_bytes(length.try_into().map_err(|_| corrupt_record())?);
    let (text, rest) = split(rest, usize::try_from(length).map_err(|_| corrupt_record())?)?;
    Ok((tag[0], (tag != [ABSENT]).then(|| Zeroizing::new(text.to_vec())), rest))
}

fn split(bytes: &[u8], at: usize) -> Result<(&[u8], &[u8]), Failure> {
    bytes.split_at_checked(at).ok_or_else(corrupt_record)
}

fn corrupt_record() -> Failure {
    Failure::Rule(Error::Corrupt("the record of an earlier answer".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_comes_back_as_it_was() {
        let reply = Reply {
            data: Some(Zeroizing::new(br#"{"version":3}"#.to_vec())),
            auth: Some(Zeroizing::new(br#"{"accessor":"a"}"#.to_vec())),
            warnings: vec!["careful".to_owned()],
            ..Reply::empty(200)
        };
        let mut bytes = Vec::new();
        encode_reply(&reply, &mut bytes);
        let back = decode_reply(&bytes).unwrap();
        assert_eq!((back.status, back.data, back.warnings), (reply.status, reply.data, reply.warnings));
        assert_eq!(back.auth, reply.auth);
        for cut in 0..bytes.len() {
            assert!(decode_reply(&bytes[..cut]).is_err(), "{cut}");
        }
        let wrapped =
            Reply { wrap_info: Some(Zeroizing::new(br#"{"ttl":60}"#.to_vec())), ..Reply::empty(200) };
        let mut bytes = Vec::new();
        encode_reply(&wrapped, &mut bytes);
        let back = decode_reply(&bytes).unwrap();
        assert_eq!((back.data, back.auth, back.wrap_info), (None, None, wrapped.wrap_info));
    }

    #[test]
    fn parts_of_a_name_cannot_run_into_each_other() {
        assert_ne!(digest(&[b"ab", b"c"]), digest(&[b"a", b"bc"]));
    }
}
