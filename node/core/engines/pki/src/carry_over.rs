//! After a restore, takes over what verifiers and holders of certificates have seen since the backup.
//!
//! ```text
//! issuers -> revocations -> CRL numbers, and the mount answers again -> certificates
//! ```

use std::ops::ControlFlow;

use conclave_faults::{Bug, planted};
use conclave_kernel::catch_up::Pass;
use conclave_kernel::restore::PreRestoreState;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, catch_up, stored};
use conclave_proto::log::Txn;

use crate::catalog::{self, Authority, Catalog, Usage};
use crate::crl::{self, Head};
use crate::records::{self, CERTIFICATES, REVOKED};

/// Records that one batch looks at.
const BATCH: usize = if cfg!(test) { 4 } else { 1_024 };

pub fn next_batch(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    earlier: PreRestoreState<'_>,
    mount_uuid: &str,
    pass: Pass,
    from: Option<&[u8]>,
) -> Result<Option<Vec<u8>>, Error> {
    let [revoked, certificates] =
        [REVOKED, CERTIFICATES].map(|folder| records::key(ctx, mount_uuid, &[folder]));
    if pass == Pass::Certificates {
        let from = from.unwrap_or(&certificates);
        return catch_up::copy(ctx, txn, earlier, (&certificates, from), BATCH, |_, _, _| Ok(()));
    }
    let Some(from) = from else {
        issuers(ctx, txn, earlier, mount_uuid)?;
        return Ok(Some(revoked));
    };
    let next = match planted::is(Bug::RevocationsNotCarried) {
        true => None,
        false => catch_up::copy(ctx, txn, earlier, (&revoked, from), BATCH, |ctx, txn, payload| {
            crl::enqueue(
                ctx,
                txn,
                mount_uuid,
                &serde_json::from_slice(payload).map_err(|_| stored::unknown())?,
            )
        })?,
    };
    if next.is_none() {
        scan(earlier.view, &records::key(ctx, mount_uuid, &[crl::HEADS]), None, |key, _| {
            if let Some(head) = earlier.load::<Head>(ctx.barrier, key)? {
                crl::raise_number(ctx, txn, mount_uuid, &head.scope, head.number)?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    if catch_up::is_pending(ctx, mount_uuid)? {
        catch_up::note(ctx, txn, mount_uuid, next.is_none())?;
    }
    Ok(next)
}

/// Revoked issuers stay revoked. Those that the backup lacks come back to sign their CRLs and OCSP responses, but not to issue:
/// the restore may have been made to be rid of them.
fn issuers(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    earlier: PreRestoreState<'_>,
    mount_uuid: &str,
) -> Result<(), Error> {
    let Some(before) = earlier.load::<Catalog>(ctx.barrier, &catalog::record_key(ctx, mount_uuid))? else {
        return Ok(());
    };
    let authority = Authority::load(ctx, mount_uuid)?;
    let (mut catalog, mut is_changed) = (authority.edit(), false);
    for issuer in &mut catalog.issuers {
        let known = before.issuers.iter().find(|known| known.certificate.der == issuer.certificate.der);
        if let Some(revoked) = known.filter(|known| known.revoked_ms != 0 && issuer.revoked_ms == 0) {
            issuer.revoked_ms = revoked.revoked_ms;
            issuer.usage.retain(|usage| *usage != Usage::IssuingCertificates);
            is_changed = true;
        }
    }
    let without_new = catalog.clone();
    for lost in &before.issuers {
        let Some(key) = before.keys.iter().find(|key| key.id == lost.key_id) else { continue };
        if catalog
            .issuers
            .iter()
            .any(|issuer| issuer.id == lost.id || issuer.certificate.der == lost.certificate.der)
        {
            continue;
        }
        // A full catalog must not keep the revocations from being carried over.
        let mut larger = catalog.clone();
        if larger.add_key(ctx, key.private.clone(), "").is_ok()
            && larger.add_issuer(ctx, lost.id.clone(), lost.certificate.clone(), "").is_ok()
        {
            let issuer = larger.issuer_mut(&lost.id)?;
            issuer.usage =
                lost.usage.iter().copied().filter(|usage| *usage != Usage::IssuingCertificates).collect();
            (issuer.revoked_ms, issuer.urls) = (lost.revoked_ms, lost.urls.clone());
            issuer.revocation_algorithm.clone_from(&lost.revocation_algorithm);
            larger.default_issuer.clone_from(&catalog.default_issuer);
            (catalog, is_changed) = (larger, true);
        }
    }
    if !is_changed {
        return Ok(());
    }
    let is_new = authority.issuers.is_empty();
    match authority.replace(ctx, txn, catalog) {
        Err(Error::TooLarge(_)) => drop(authority.replace(ctx, txn, without_new)?),
        other => drop(other?),
    }
    // A first catalog counts as caught up.
    if is_new { catch_up::note(ctx, txn, mount_uuid, false) } else { Ok(()) }
}
