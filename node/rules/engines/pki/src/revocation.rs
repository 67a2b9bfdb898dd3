//! Revokes certificates. OCSP answers from the revocation's record, so a revocation takes effect on every
//! node as soon as it is committed.

use std::collections::BTreeMap;

use conclave_kernel::event::Announcement;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;

use crate::catalog::Authority;
use crate::crl::{self, Crl, Revocation};
use crate::inventory::{self, IssuedCertificate};
use crate::status;
use crate::x509::certificate::Certificate;
use crate::x509::serial::Serial;
use crate::{REVOCATION_RECORDS, records};

pub fn find(ctx: &Context<'_>, mount_uuid: &str, serial: &Serial) -> Result<Option<Revocation>, Error> {
    let key = records::serial_key(ctx, mount_uuid, &REVOCATION_RECORDS, serial);
    Ok(stored::load(ctx.view, ctx.barrier, &key, ctx.now_ms)?.map(|found| found.value))
}

/// Who signs the CRL that lists a new revocation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Publisher {
    /// The request's own transaction signs it if the CRL is small and `auto_rebuild` is off, because Vault's
    /// clients then expect to find the entry at once. Otherwise the revocation is queued.
    Request,
    /// The revocation is always queued for the leader.
    Leader,
}

/// Returns the record of a certificate that a client has sent. If there is none, as with `no_store`, one is
/// stored, provided that an issuer of the mount has signed the certificate.
pub fn adopt(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    authority: &Authority<'_>,
    certificate: Certificate,
) -> Result<IssuedCertificate, Error> {
    match inventory::find(ctx, authority.mount_uuid, &certificate.serial)? {
        Some(known) if known.certificate.der == certificate.der => return Ok(known),
        Some(_) => {
            return Err(Error::invalid(
                "another certificate with this serial number is stored in this mount",
            ));
        }
        None => {}
    }

    for issuer in &authority.issuers {
        if certificate.is_issued_by(ctx, &issuer.certificate)? {
            let issued = IssuedCertificate::new(certificate, &issuer.scope);
            issued.put(ctx, txn, authority)?;
            return Ok(issued);
        }
    }
    Err(Error::invalid("unable to verify signature on presented cert from any present issuer in this mount"))
}

/// Revokes certificates as of now, skipping those that are already revoked. `reason` is a `CRLReason` code,
/// or 0 for none.
pub fn revoke(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    authority: &Authority<'_>,
    certificates: &[IssuedCertificate],
    reason: u8,
    publisher: Publisher,
) -> Result<(), Error> {
    let mut by_scope = BTreeMap::<&str, Vec<Revocation>>::new();
    for issued in certificates {
        if let Some(revocation) = store_revocation(ctx, txn, authority, issued, reason, ctx.agreed_ms)? {
            by_scope.entry(&issued.scope).or_default().push(revocation);
        }
    }

    for (scope, added) in by_scope {
        let crl = Crl::load(ctx, authority, scope)?;
        if publisher == Publisher::Request && !authority.crl.auto_rebuild && crl.is_small() {
            crl.publish(ctx, txn, &added, false)?;
        } else {
            for revocation in &added {
                crl::enqueue(ctx, txn, authority.mount_uuid, revocation)?;
            }
        }
    }
    Ok(())
}

/// Records that another server revoked a certificate at `revoked_ms`.
pub fn import(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    authority: &Authority<'_>,
    issued: &IssuedCertificate,
    revoked_ms: u64,
) -> Result<(), Error> {
    // A root is on no CRL. An issuer whose parent is elsewhere is on no CRL of this mount.
    let is_listed = !issued.scope.is_empty() && issued.scope != issued.certificate.scope();
    match store_revocation(ctx, txn, authority, issued, 0, revoked_ms)? {
        Some(revocation) if is_listed => crl::enqueue(ctx, txn, authority.mount_uuid, &revocation),
        _ => Ok(()),
    }
}

/// Stores the revocation of one certificate and announces it. Returns `None` if it was already revoked.
fn store_revocation(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    authority: &Authority<'_>,
    issued: &IssuedCertificate,
    reason: u8,
    revoked_ms: u64,
) -> Result<Option<Revocation>, Error> {
    let Certificate { serial, not_after_s, .. } = &issued.certificate;
    let mount_uuid = authority.mount_uuid;
    match find(ctx, mount_uuid, serial)? {
        Some(earlier) if earlier.scope == issued.scope => return Ok(None),
        Some(_) => {
            return Err(Error::invalid(
                "a certificate of another issuer with this serial number is revoked in this mount",
            ));
        }
        None => {}
    }

    let revocation = Revocation {
        serial: serial.clone(),
        scope: issued.scope.clone(),
        revoked_ms,
        not_after_s: *not_after_s,
        reason,
    };
    let key = records::serial_key(ctx, mount_uuid, &REVOCATION_RECORDS, serial);
    let text = serial.text();
    txn.require(key.clone(), ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision));
    let expires_at_ms = records::expiry_ms(ctx, *not_after_s, authority.tidy.run.revoked_safety_buffer);
    stored::put(ctx, txn, &key, &text, &revocation, expires_at_ms)?;
    status::revoke(ctx, txn, authority, issued, revocation.revoked_ms)?;

    let event_type = "pki/revoke".to_owned();
    let path = "revoke".to_owned();
    let data_path = format!("cert/{text}");
    Announcement { event_type, path, data_path, versions: None, name: Some(text) }
        .put(ctx, txn, mount_uuid)?;
    Ok(Some(revocation))
}
