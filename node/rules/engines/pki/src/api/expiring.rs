//! `expiring`: reports the certificates that expire soon and have not been replaced, the issuers that expire
//! soon, and the roles that will fail.

use std::collections::HashMap;

use conclave_api::pki::{
    ExpiringRequest, PkiExpiring, PkiExpiringCertificate, PkiExpiringIssuer, PkiFailingRole,
};
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::{Context, Error, Mount, MountTable, Reply, Request};
use conclave_keys::hash::HashAlgorithm;

use crate::catalog::{Authority, Stage};
use crate::inventory::{self, IssuedCertificate};
use crate::records::{DAY_S, after_s, now_s};
use crate::x509::certificate::Certificate;
use crate::x509::der::time_text;
use crate::x509::name::GeneralName;
use crate::{outlook, revocation};

const WITHIN_S: u64 = 30 * DAY_S.cast_unsigned();
/// Maximum number of holders whose latest expiry is remembered. The certificates of any further holders count
/// as not replaced.
const HOLDERS_MAX: usize = 1_000_000;

/// Returns a hash of the certificate's names. Certificates with the same names are assumed to have the same
/// holder.
fn holder_hash(certificate: &Certificate) -> [u8; 16] {
    let mut names: Vec<Vec<u8>> = certificate.names().iter().map(GeneralName::der).collect();
    names.sort_unstable();
    let hash = HashAlgorithm::Sha2_256.digest(&[certificate.subject.clone(), names.concat()].concat());
    hash.first_chunk().copied().unwrap_or_default()
}

pub(super) fn describe(issued: &IssuedCertificate) -> PkiExpiringCertificate {
    let IssuedCertificate { certificate, role, .. } = issued;
    PkiExpiringCertificate {
        serial_number: certificate.serial.text(),
        common_name: certificate.common_name(),
        alt_names: certificate.names().iter().filter_map(GeneralName::text).collect(),
        role: role.clone(),
        is_ca: certificate.is_authority(),
        not_after: time_text(certificate.not_after_s),
    }
}

/// Builds the report. There is no index by expiry, so this reads all certificates of the mount, on a thread
/// apart from those that answer requests.
pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<PkiExpiring>, Error> {
    let ctx = &*ctx;
    let query = request.query.fields();
    let given = ExpiringRequest::parse(&query)?;
    let now_s = now_s(ctx);
    let uuid = mount.uuid();
    let horizon_s = after_s(now_s, given.within.get()?.unwrap_or(WITHIN_S));
    let is_valid = |certificate: &Certificate| -> Result<bool, Error> {
        Ok(certificate.not_after_s >= now_s && revocation::find(ctx, uuid, &certificate.serial)?.is_none())
    };
    let mut page = SortedPage::parse(&query)?;

    // The first pass finds each holder's latest expiry. A certificate that expires earlier counts as
    // replaced.
    let mut latest = HashMap::new();
    if given.include_replaced != Some(true) {
        inventory::each(ctx, uuid, |IssuedCertificate { certificate, .. }| {
            if latest.len() < HOLDERS_MAX && is_valid(&certificate)? {
                let end_s = latest.entry(holder_hash(&certificate)).or_insert(0);
                *end_s = certificate.not_after_s.max(*end_s);
            }
            Ok(())
        })?;
    }

    // The second pass collects the valid certificates that expire soon.
    inventory::each(ctx, uuid, |issued| {
        let certificate = &issued.certificate;
        let end_s = certificate.not_after_s;
        let is_replaced = || latest.get(&holder_hash(certificate)).is_some_and(|latest_s| *latest_s > end_s);
        if end_s <= horizon_s && !is_replaced() && is_valid(certificate)? {
            page.add(format!("{}/{}", time_text(end_s), certificate.serial.text()), || describe(&issued));
        }
        Ok(())
    })?;

    let authority = Authority::load(ctx, uuid)?;
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mut issuers = Vec::new();
    for issuer in &authority.issuers {
        let is_in_use = issuer.stage == Stage::Current && issuer.revoked_ms == 0;
        if is_in_use && issuer.certificate.not_after_s <= horizon_s {
            issuers.push(PkiExpiringIssuer {
                issuer_id: issuer.id.clone(),
                issuer_name: issuer.name.clone(),
                common_name: issuer.certificate.common_name(),
                not_after: time_text(issuer.certificate.not_after_s),
                replaced_at: outlook::takeover_s(ctx, &table, &authority, issuer)?.ok().map(time_text),
            });
        }
    }

    let failures = outlook::failures(ctx, &table, mount, &authority)?
        .into_iter()
        .filter(|failure| failure.from_s <= horizon_s);
    let roles = failures.map(|failure| PkiFailingRole {
        name: failure.role,
        issuer_id: failure.issuer.id.clone(),
        fails_from: time_text(failure.from_s),
        reason: failure.reason,
    });

    let Rows { rows: certificates, total, next } = page.into_rows();
    Ok(Reply::of(&PkiExpiring { certificates, total, next, issuers, roles: roles.collect() }))
}
