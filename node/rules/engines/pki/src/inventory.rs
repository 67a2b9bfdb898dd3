//! The certificates that a mount stores, which excludes those issued with `no_store`. Each is one record, which expires
//! by itself.

use std::ops::ControlFlow;

use conclave_kernel::credential::Maker;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::catalog::Authority;
use crate::x509::certificate::Certificate;
use crate::x509::serial::Serial;
use crate::{CERTIFICATE_RECORDS, records};

/// The stored record of a certificate.
#[derive(Serialize, Deserialize)]
pub struct IssuedCertificate {
    pub certificate: Certificate,
    /// The scope of the certificate's issuer.
    pub scope: String,
    /// The role under which the certificate was issued, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub role: String,
    /// For a CA certificate that was signed with `auto_renew`: the lineage of the issuer that has agreed to
    /// renew it. Otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub renewed_by: String,
    #[serde(default, skip_serializing_if = "Maker::is_unknown")]
    pub maker: Maker,
    /// Whether the certificate is its maker's personal one, and so is revoked when they are offboarded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
}

impl IssuedCertificate {
    pub fn new(certificate: Certificate, scope: &str) -> Self {
        Self {
            certificate,
            scope: scope.to_owned(),
            role: String::new(),
            renewed_by: String::new(),
            maker: Maker::default(),
            is_held: false,
        }
    }

    /// Whether this mount has signed the certificate or has its issuer's key, and so is authoritative for it.
    /// A mount can also revoke certificates of an issuer whose key it lacks, and is not authoritative for
    /// those.
    pub fn is_signed_at(&self, authority: &Authority<'_>) -> bool {
        // The issuer may have been deleted since. But `role`, `renewed_by` and `maker` are set only by
        // signing, so any of them proves that this mount has signed.
        let has_signed = !self.role.is_empty() || !self.renewed_by.is_empty() || !self.maker.is_unknown();
        authority.has_key_for_scope(&self.scope) || has_signed
    }

    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, authority: &Authority<'_>) -> Result<(), Error> {
        let Certificate { serial, not_after_s, .. } = &self.certificate;
        let key = records::serial_key(ctx, authority.mount_uuid, &CERTIFICATE_RECORDS, serial);
        let expires_at_ms = records::expiry_ms(ctx, *not_after_s, authority.tidy.run.safety_buffer);
        stored::put(ctx, txn, &key, &serial.text(), self, expires_at_ms)
    }
}

pub fn find(
    ctx: &Context<'_>,
    mount_uuid: &str,
    serial: &Serial,
) -> Result<Option<IssuedCertificate>, Error> {
    let key = records::serial_key(ctx, mount_uuid, &CERTIFICATE_RECORDS, serial);
    Ok(stored::load(ctx.view, ctx.barrier, &key, ctx.now_ms)?.map(|found| found.value))
}

/// Whether a stored certificate that has not expired has `text` in one of its extensions.
pub fn any_names(ctx: &Context<'_>, mount_uuid: &str, text: &str) -> Result<bool, Error> {
    let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let mut is_found = false;
    each(ctx, mount_uuid, |IssuedCertificate { certificate, .. }| {
        is_found |= certificate.not_after_s >= records::now_s(ctx)
            && certificate.extensions.iter().any(|extension| has_text(&extension.value));
        Ok(())
    })?;
    Ok(is_found)
}

/// Calls `visit` with each stored certificate, in arbitrary order.
pub fn each(
    ctx: &Context<'_>,
    mount_uuid: &str,
    mut visit: impl FnMut(IssuedCertificate) -> Result<(), Error>,
) -> Result<(), Error> {
    scan(ctx.view, &CERTIFICATE_RECORDS.key(ctx.barrier, mount_uuid, &[]), None, |key, record| {
        if !stored::has_expired(record.expires_at_ms, ctx.now_ms) {
            ctx.view.spend(5)?;
            let payload = ctx.barrier.open(key, &record.sealed)?.payload;
            visit(serde_json::from_slice(&payload).map_err(|_| stored::unknown())?)?;
        }
        Ok(ControlFlow::Continue(()))
    })
    .map(drop)
}
