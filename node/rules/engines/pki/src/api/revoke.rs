//! The handlers of `revoke`, `revoke-with-key` and `ocsp`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_schema::{Payload, Request, Response};
use zeroize::Zeroizing;

use super::keys::parse_private_key;
use super::request::{reply_with_warnings, warning_reply};
use crate::catalog::Authority;
use crate::records::confirmed_s;
use crate::revocation::{self, Publisher};
use crate::x509::certificate::Certificate;
use crate::x509::serial::Serial;
use crate::{inventory, ocsp, withdrawal};

#[derive(Request)]
pub struct RevokeRequest {
    /// The serial number in hex, with colons or hyphens.
    serial_number: String,
    /// The certificate in PEM, instead of `serial_number`. It need not be stored in the mount.
    certificate: String,
}

/// The additional field of `revoke-with-key`.
#[derive(Request)]
pub struct KeyProof {
    /// The certificate's key, in PEM.
    #[api(required)]
    private_key: Zeroizing<String>,
}

#[derive(Response)]
pub struct Revoked {
    state: String,
    /// When the certificate was revoked, in Unix seconds.
    revocation_time: u64,
    revocation_time_rfc3339: String,
}

pub fn revoke(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, RevokeRequest>,
) -> Result<Plan<Revoked>, Error> {
    revoke_certificate(ctx, mount, payload, None)
}

pub fn revoke_with_key(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, (RevokeRequest, KeyProof)>,
) -> Result<Plan<Revoked>, Error> {
    let (payload, proof) = payload.split();
    revoke_certificate(ctx, mount, payload, Some(proof))
}

/// Revokes the certificate that `payload` names. If there is a `proof`, it must have the certificate's key.
fn revoke_certificate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    payload: Payload<'_, RevokeRequest>,
    proof: Option<Payload<'_, KeyProof>>,
) -> Result<Plan<Revoked>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let mut txn = mount.guarded_txn(ctx);

    let given = payload.parse()?;
    let issued = match (given.serial_number.as_str(), given.certificate.as_str()) {
        ("", "") => {
            return Err(Error::invalid("The serial number or certificate to revoke must be provided."));
        }
        ("", given) => revocation::adopt(ctx, &mut txn, &authority, Certificate::first_of_chain(given)?)?,
        (given, "") => {
            let serial = Serial::parse(given)
                .ok_or_else(|| Error::invalid("serial_number must be hex, with colons or hyphens"))?;
            inventory::find(ctx, mount.uuid(), &serial)?.ok_or_else(|| {
                Error::unknown_item(format!("certificate with serial {} not found. If its role has no_store, send the certificate itself", serial.text()))
            })?
        }
        _ => {
            return Err(Error::invalid(
                "Must provide either the certificate or the serial to revoke; not both.",
            ));
        }
    };
    let certificate = &issued.certificate;

    if let Some(proof) = proof {
        let proof = proof.parse()?;
        let key = parse_private_key(ctx, &proof.private_key, "private_key")?;
        if key.public()?.der != certificate.public_key.der {
            return Err(Error::invalid("provided private key does not match certificate's public key"));
        }
    }

    if let Some(issuer) = authority.issuers.iter().find(|issuer| issuer.certificate.der == certificate.der) {
        return Err(Error::invalid(format!(
            "adding issuer (id: {0}) to its own CRL is not allowed: use issuer/{0}/revoke",
            issuer.id
        )));
    }

    let earlier = revocation::find(ctx, mount.uuid(), &certificate.serial)?;
    let has_expired = certificate.not_after_s < confirmed_s(ctx);
    if earlier.is_none() && has_expired && !authority.crl.allow_expired_cert_revocation {
        let serial = certificate.serial.text();
        let text = format!("certificate with serial {serial} already expired; refusing to add to CRL");
        return Ok(warning_reply(200, &text).into());
    }

    // An intermediate CA that this mount has signed must also stop issuing, in whichever mount it is.
    let mut warnings = Vec::new();
    let is_own_intermediate =
        certificate.is_authority() && issued.is_signed_at(&authority) && issued.scope != certificate.scope();
    if is_own_intermediate {
        warnings = withdrawal::revoke(ctx, &mut txn, mount, &issued, Publisher::Request)?.warnings;
    } else {
        revocation::revoke(ctx, &mut txn, &authority, &[issued], 0, Publisher::Request)?;
    }

    let revoked_ms = earlier.map_or(ctx.agreed_ms, |earlier| earlier.revoked_ms);
    let data = Revoked {
        state: "revoked".to_owned(),
        revocation_time: revoked_ms / 1_000,
        revocation_time_rfc3339: time_text(revoked_ms),
    };
    Ok(Plan { txn, reply: reply_with_warnings(&data, warnings) })
}

pub fn ocsp_by_post(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    ocsp::respond(ctx, &authority, request.raw_body)
}

/// Answers an OCSP request that is the rest of the path, in standard or URL-safe base64.
pub fn ocsp_by_get(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let given = request.param("path").trim_end_matches('=');
    // Do not decode an oversized request. An empty one gets the same response, `malformedRequest`.
    let given = if given.len() > 2 * ocsp::REQUEST_BYTES_MAX { "" } else { given };
    let der = STANDARD_NO_PAD.decode(given.replace('-', "+").replace('_', "/")).unwrap_or_default();
    ocsp::respond(ctx, &authority, &der)
}
