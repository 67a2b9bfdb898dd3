//! `certs/search`: every certificate that a mount stores, with what tells it from others of the same name.

use conclave_api::pki::PkiExpiringCertificate;
use conclave_api::review::PagePosition;
use conclave_kernel::sorted_page::{Rows, SortedPage, newest_first};
use conclave_kernel::time::time_text;
use conclave_kernel::word_search::WordSearch;
use conclave_kernel::{Context, Error, Mount, Reply, Request};
use conclave_schema::{Choice, OneOf, Request, Response};

use super::expiring::describe;
use crate::records::now_s;
use crate::x509::der;
use crate::{inventory, revocation};

#[derive(Request)]
pub struct StateFilter {
    /// Only the certificates in this state. Default: all.
    state: Option<OneOf<CertificateState>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
enum CertificateState {
    Valid,
    Expired,
    Revoked,
}

#[derive(Response)]
pub struct FoundCertificates {
    certificates: Vec<FoundCertificate>,
    #[api(flatten)]
    page: PagePosition,
}

#[derive(Response)]
struct FoundCertificate {
    #[api(flatten)]
    certificate: PkiExpiringCertificate,
    not_before: String,
    state: OneOf<CertificateState>,
    /// When the certificate was revoked. Null if it was not.
    revocation_time: Option<String>,
    /// Who has asked for the certificate. Empty if that is not recorded.
    requested_by: String,
}

/// Reads all certificates of the mount, because there is no index by name or time.
pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<FoundCertificates>, Error> {
    let ctx = &*ctx;
    let query = request.query.fields();
    let unknown_state = || Error::invalid("state must be valid, expired or revoked");
    let wanted =
        StateFilter::parse(&query)?.state.map(|state| state.known().ok_or_else(unknown_state)).transpose()?;
    let search = WordSearch::parse(&query)?;
    let mut page = SortedPage::parse(&query)?;

    inventory::each(ctx, mount.uuid(), |issued| {
        let shown = describe(&issued);
        // Other tools write a serial number with hyphens, or without separators.
        let serials = [":", "-", ""].map(|separator| shown.serial_number.replace(':', separator));
        let texts = [&shown.common_name, &shown.role, &issued.maker.name].into_iter();
        if !search.matches(texts.chain(&shown.alt_names).chain(&serials)) {
            return Ok(());
        }

        let certificate = &issued.certificate;
        let revocation = revocation::find(ctx, mount.uuid(), &certificate.serial)?;
        let state = match revocation {
            Some(_) => CertificateState::Revoked,
            None if certificate.not_after_s < now_s(ctx) => CertificateState::Expired,
            None => CertificateState::Valid,
        };
        if wanted.is_none_or(|wanted| wanted == state) {
            let key =
                newest_first(u64::try_from(certificate.not_before_s).unwrap_or(0), &shown.serial_number);
            page.add(key, || FoundCertificate {
                certificate: shown,
                not_before: der::time_text(certificate.not_before_s),
                state: state.into(),
                revocation_time: revocation.map(|revocation| time_text(revocation.revoked_ms)),
                requested_by: issued.maker.name.clone(),
            });
        }
        Ok(())
    })?;

    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply::of(&FoundCertificates { certificates: rows, page: PagePosition { total, next } }))
}
