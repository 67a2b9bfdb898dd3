//! Renews a token of a certificate login: the client must prove again that it has the key of the login, and the
//! token's role must still accept the certificate (CVE-2026-39388 was that any other certificate of the same
//! authority was accepted).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use conclave_access::token::{LoginOrigin, TokenEntry};
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::{Context, Error};
use conclave_proto::log::{Precondition, Txn};
use serde_json::{Map, Value};
use x509_parser::num_bigint::BigUint;

use super::login::colon_hex;
use super::parsed::Certificate;
use super::trust::PeerChain;
use super::{config, role_search, status};

/// Stands in for the key's fingerprint in an imported token whose certificate the other server did not keep.
const UNKNOWN_KEY: &str = "unknown";
const SERIAL_DIGITS_MAX: usize = 128;

/// Adds the data that renewals need to an imported token. OpenBao keeps the login's certificate, but Vault
/// keeps only its serial number and key identifiers.
pub fn adopt(internal: &Map<String, Value>, entry: &mut TokenEntry) {
    let serial = entry.meta.get("serial_number").filter(|digits| digits.len() <= SERIAL_DIGITS_MAX);
    // As at a login, the token's chain of makers names the certificate by its serial number.
    if let Some(serial) = serial.and_then(|digits| digits.parse::<BigUint>().ok()) {
        entry.maker = entry.maker.through(&colon_hex(&serial.to_bytes_be()));
    }

    let der = internal.get("certificate").and_then(Value::as_str).and_then(|text| BASE64.decode(text).ok());
    if let Some(leaf) = der.and_then(|der| Certificate::parse(&der)) {
        entry.certificate_status = status::names(&leaf, None);
        entry.certificate_key = leaf.key_fingerprint;
    } else {
        entry.certificate_status = Vec::new();
        entry.certificate_key = UNKNOWN_KEY.to_owned();
    }
}

/// Whether `leaf` has the key with which the token's login was made.
fn has_login_key(leaf: &Certificate, entry: &TokenEntry) -> bool {
    if entry.certificate_key != UNKNOWN_KEY {
        return leaf.key_fingerprint == entry.certificate_key;
    }

    // Without the key's fingerprint, compare the identifiers in the token's metadata.
    let has = |name: &str, value: &str| entry.meta.get(name).is_some_and(|kept| kept == value);
    has("authority_key_id", &colon_hex(&leaf.authority_key_id))
        && has("subject_key_id", &colon_hex(&leaf.subject_key_id))
        && (!leaf.subject_key_id.is_empty() || has("serial_number", &leaf.serial))
}

/// Checks that the client may renew the token, and returns the preconditions of that decision.
///
/// # Errors
/// [`Error::Invalid`]: the token cannot be renewed with these certificates. [`Halt::Blocked`]: an OCSP
/// responder must be asked first.
pub fn check(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
    entry: &TokenEntry,
    certificates: Option<&[Bytes]>,
    responses: &ExternalResponses,
) -> Result<Vec<Precondition>, Halt> {
    let settings = config::load(ctx, &origin.mount_uuid)?;
    let mut guard = Txn::default();
    status::check(ctx, &mut guard, &entry.certificate_status)?;

    if !settings.disable_binding {
        let chain = PeerChain::read(certificates, ctx.agreed_ms)?;
        let name = Some(origin.subject.as_str());
        let matched = role_search::find_role(ctx, &origin.mount_uuid, &chain, &settings, name, responses)?;
        let leaf = &chain.leaf;
        if !has_login_key(leaf, entry) || leaf.common_name != origin.alias {
            let message = "client identity during renewal not matching client identity used during login";
            return Err(Error::invalid(message).into());
        }
        guard.append(matched.into_guard()?);
    }

    settings.require(ctx, &mut guard, &origin.mount_uuid);
    Ok(guard.preconditions)
}
