//! Imports key pairs from another server. Both servers go on rotating, so a later import merges their keys.
//! The merge never brings back a key that a rotation here has withdrawn, and it withdraws the keys that the
//! other server has withdrawn.

use std::collections::BTreeSet;

use conclave_kernel::{Context, Error, Plan};
use conclave_keys::jose::{Algorithm, Key};
use conclave_schema::{Deferred, Payload, Request, lenient};
use serde_json::{Map, Value};

use super::key::{self, KeyRequest, NamedKey, Retired, SigningKey};
use super::public_key::PublicKey;
use super::{OidcCall, algorithm};

const MS_PER_S: u64 = 1_000;
const RETIRED_MAX: usize = 256;

#[derive(Request)]
pub struct ImportedPairs<'a> {
    /// The key pair that signs, as a private JWK.
    #[api(required)]
    signing_key: Option<&'a Value>,
    /// The key pair that signs after the next rotation. Default: a new one.
    next_signing_key: Option<&'a Value>,
    /// Former keys, each with a public JWK as `key`, and `expire_at`.
    #[api(kind = Objects)]
    retired_keys: Option<&'a Value>,
    /// When the key is rotated. Default: after `rotation_period`.
    #[api(time)]
    next_rotation: Deferred<Option<u64>>,
}

pub fn import(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, (ImportedPairs<'static>, KeyRequest)>,
) -> Result<Plan, Error> {
    let (_, settings) = payload.split();
    key::write_with(ctx, asked, settings, merge_imported_pairs)
}

/// Merges the imported key pairs and retired keys in `body` into `key`.
fn merge_imported_pairs(
    ctx: &mut Context<'_>,
    key: &mut NamedKey,
    body: &Map<String, Value>,
) -> Result<(), Error> {
    let imported = ImportedPairs::parse(body)?;
    let ahead_ms = ctx.now_ms.saturating_sub(ctx.agreed_ms);
    let until_ms = ctx.now_ms.saturating_add(key.verification_ttl_s.saturating_mul(MS_PER_S));
    ctx.view.spend(key.algorithm.key_type().steps() * 100)?;

    let signing = pair(imported.signing_key.ok_or_else(malformed)?, key.algorithm)?;
    let next = imported.next_signing_key.map(|jwk| pair(jwk, key.algorithm)).transpose()?;
    let mut given: Vec<Retired> =
        next.iter().chain([&signing]).map(|pair| Retired { key: key.public_half(pair), until_ms }).collect();
    let former = imported.retired_keys.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    if former.len() > RETIRED_MAX {
        return Err(Error::invalid(format!("retired_keys has at most {RETIRED_MAX} keys")));
    }
    for retired in former {
        let ends_ms = lenient::moment_ms(retired.as_object().ok_or_else(malformed)?, "expire_at")?;
        given.push(Retired {
            key: public(&retired["key"])?,
            until_ms: ends_ms.map_or(until_ms, |ms| ms + ahead_ms),
        });
    }

    // Take over the other server's key pairs, unless one of them was imported before and has been rotated out
    // here.
    let known = std::mem::replace(
        &mut key.imported_ids,
        given.iter().map(|retired| retired.key.id.clone()).collect(),
    );
    let own: Vec<Retired> = key
        .signing
        .iter()
        .chain(&key.next)
        .map(|pair| Retired { key: key.public_half(pair), until_ms })
        .collect();
    let is_rotated_out =
        |pair: &SigningKey| known.contains(&pair.id) && own.iter().all(|own| own.key.id != pair.id);
    if !next.iter().chain([&signing]).any(is_rotated_out) {
        // Vault before 1.9 has no next key.
        key.next = Some(next.map_or_else(|| key.generate(ctx), Ok)?);
        key.signing = Some(signing);
        key.next_rotation_ms = imported.next_rotation.get()?.map_or(u64::MAX, |ms| ms + ahead_ms);
        key.retired.extend(own);
    }

    // Drop the keys that the other server has withdrawn, and add its new ones.
    key.retired
        .retain(|retired| !known.contains(&retired.key.id) || key.imported_ids.contains(&retired.key.id));
    for retired in given {
        match key.retired.iter_mut().find(|own| own.key.id == retired.key.id) {
            Some(own) => own.until_ms = own.until_ms.min(retired.until_ms),
            None if known.contains(&retired.key.id) => {}
            None => key.retired.push(retired),
        }
    }

    let current: BTreeSet<&String> = key.signing.iter().chain(&key.next).map(|pair| &pair.id).collect();
    key.retired.retain(|retired| retired.until_ms > ctx.now_ms && !current.contains(&retired.key.id));
    Ok(())
}

fn malformed() -> Error {
    Error::invalid(
        "each key must be a JWK with kid and alg, and a signing key a private one of the key's algorithm",
    )
}

fn public(jwk: &Value) -> Result<PublicKey, Error> {
    let algorithm = algorithm::parse(jwk["alg"].as_str().ok_or_else(malformed)?)?;
    let key =
        Key::from_jwk(jwk).filter(|key| key.key_type() == algorithm.key_type()).ok_or_else(malformed)?;
    let id = lenient::required_id(jwk.as_object().ok_or_else(malformed)?, "kid")?;
    Ok(PublicKey { id, algorithm, bytes: key.bytes().to_vec().into() })
}

fn pair(jwk: &Value, algorithm: Algorithm) -> Result<SigningKey, Error> {
    let public = public(jwk)?;
    if public.algorithm != algorithm {
        return Err(malformed());
    }
    let material = public.key().pair_from_jwk(jwk);
    Ok(SigningKey { id: public.id, material: material.ok_or_else(malformed)? })
}
