//! Reads and lists certificates. Reading a single certificate needs no token.

use std::collections::BTreeMap;

use conclave_api::pki::{KeyAlgorithm, PkiCertificate};
use conclave_kernel::paging::Page;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Reply, Request};
use conclave_schema::list::{Keys, KeysWithInfo};
use conclave_schema::{OneOf, Response};
use x509_parser::prelude::{FromDer as _, X509Name};

use super::request::as_invalid;
use crate::catalog::{Authority, DEFAULT};
use crate::inventory::IssuedCertificate;
use crate::records::{self, now_s};
use crate::role::Role;
use crate::x509::certificate::Certificate;
use crate::x509::der;
use crate::x509::name::GeneralName;
use crate::x509::serial::Serial;
use crate::x509::signature::key_algorithm;
use crate::{CERTIFICATE_RECORDS, REVOCATION_RECORDS, inventory, revocation};

const DER: &str = "application/pkix-cert";
const PEM: &str = "application/pem-certificate-chain";
/// Maximum number of DNS names per certificate in a detailed list.
const LISTED_NAMES_MAX: usize = 5;
/// Maximum number of certificates in a detailed list.
const DETAILED_MAX: usize = 10_000;

#[derive(Response)]
pub struct CertificateInfo {
    common_name: String,
    /// The certificate's first five DNS names. Null if it has none.
    dns_names: Option<Vec<String>>,
    issuer: String,
    key_type: OneOf<KeyAlgorithm>,
    key_bits: u64,
    not_before: String,
    not_after: String,
}

/// Builds a raw response, with status 204 if there is no content. Consul relies on that status to tell a
/// mount without a CA from a missing mount.
pub fn file_reply(content_type: &str, bytes: Option<Vec<u8>>) -> Reply {
    Reply {
        status: if bytes.is_some() { 200 } else { 204 },
        ..Reply::raw(content_type, bytes.unwrap_or_default())
    }
}

/// Builds the response of a `cert/` path, without a revocation time.
pub fn pem_response(certificate: String) -> PkiCertificate {
    PkiCertificate { certificate, ..PkiCertificate::default() }
}

/// Responds with the default issuer's certificate.
pub fn read_ca(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
) -> Result<Reply<PkiCertificate>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(DEFAULT).map_err(as_invalid)?;
    Ok(Reply::of(&pem_response(issuer.certificate.pem())))
}

pub fn read_ca_der(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(DEFAULT).ok();
    Ok(file_reply(DER, issuer.map(|issuer| issuer.certificate.der.clone())))
}

pub fn read_ca_pem(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(DEFAULT).ok();
    Ok(file_reply(PEM, issuer.map(|issuer| issuer.certificate.pem().into())))
}

/// Returns the default issuer's chain in PEM, or an error if the mount has no default issuer.
fn default_chain(ctx: &Context<'_>, authority: &Authority<'_>) -> Result<String, Error> {
    let issuer = authority.issuer(DEFAULT).map_err(as_invalid)?;
    let chain = authority.ca_chain(issuer, now_s(ctx));
    let blocks: Vec<String> = chain.iter().map(|link| link.certificate.pem()).collect();
    Ok(blocks.join("\n"))
}

pub fn read_ca_chain(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
) -> Result<Reply<PkiCertificate>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let chain = default_chain(ctx, &authority)?;
    Ok(Reply::of(&PkiCertificate { ca_chain: Some(chain.clone()), ..pem_response(chain) }))
}

/// Responds with the default issuer's chain in PEM. The content type is nevertheless the one for DER.
pub fn read_ca_chain_pem(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let chain = default_chain(ctx, &authority).ok();
    Ok(file_reply(DER, chain.map(String::into_bytes)))
}

/// Loads the certificate whose serial number the path names. A malformed number is an error.
fn find(ctx: &Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Option<IssuedCertificate>, Error> {
    let serial = Serial::parse(request.param("serial")).ok_or(Error::NotFound)?;
    inventory::find(ctx, mount.uuid(), &serial)
}

pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<PkiCertificate>, Error> {
    let issued = find(ctx, mount, request)?.ok_or(Error::NotFound)?;
    let mut data = pem_response(issued.certificate.pem());
    if !issued.role.is_empty() {
        let role = Role::load(ctx, mount.uuid(), &issued.role)?;
        data.leased = role.is_some_and(|role| role.value.generate_lease);
    }

    if let Some(revocation) = revocation::find(ctx, mount.uuid(), &issued.certificate.serial)? {
        data.revocation_time = revocation.revoked_s();
        data.revocation_time_rfc3339 = time_text(revocation.revoked_ms);
        let authority = Authority::load(ctx, mount.uuid())?;
        let issuer = authority.issuers.iter().find(|issuer| issuer.scope == revocation.scope);
        data.issuer_id = issuer.map(|issuer| issuer.id.clone());
    }
    Ok(Reply::of(&data))
}

pub fn read_der(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let issued = find(ctx, mount, request)?;
    Ok(file_reply(DER, issued.map(|issued| issued.certificate.der)))
}

pub fn read_pem(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let issued = find(ctx, mount, request)?;
    Ok(file_reply(PEM, issued.map(|issued| issued.certificate.pem().into())))
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Keys>, Error> {
    let keys = records::serials(ctx, mount.uuid(), &CERTIFICATE_RECORDS, &Page::of(request.query)?)?;
    Ok(Reply::of(&Keys { keys }))
}

pub fn list_revoked(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<Keys>, Error> {
    let keys = records::serials(ctx, mount.uuid(), &REVOCATION_RECORDS, &Page::of(request.query)?)?;
    Ok(Reply::of(&Keys { keys }))
}

pub fn list_detailed(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<KeysWithInfo<CertificateInfo>>, Error> {
    let page = Page::of(request.query)?;
    // Ask for one more than the maximum, to find out whether there are too many.
    let page = Page { limit: Some(page.limit.unwrap_or(usize::MAX).min(DETAILED_MAX + 1)), ..page };
    let serials = records::serials(ctx, mount.uuid(), &CERTIFICATE_RECORDS, &page)?;
    if serials.len() > DETAILED_MAX {
        return Err(Error::TooLarge(format!(
            "there are more than {DETAILED_MAX} certificates: list them with limit and after"
        )));
    }

    let mut info = BTreeMap::new();
    for text in &serials {
        if let Some(serial) = Serial::parse(text)
            && let Some(issued) = inventory::find(ctx, mount.uuid(), &serial)?
        {
            info.insert(text.clone(), describe(&issued.certificate));
        }
    }
    Ok(Reply::of(&KeysWithInfo { keys: serials, key_info: info }))
}

fn describe(certificate: &Certificate) -> CertificateInfo {
    let hosts = certificate.names().into_iter().filter(|name| matches!(name, GeneralName::Dns(_)));
    let hosts: Vec<String> = hosts.filter_map(|name| name.text()).take(LISTED_NAMES_MAX).collect();
    let issuer =
        X509Name::from_der(&certificate.issuer).map(|(_, name)| name.to_string()).unwrap_or_default();
    CertificateInfo {
        common_name: certificate.common_name(),
        dns_names: Some(hosts).filter(|hosts| !hosts.is_empty()),
        // RFC 4514 lists the attributes in reverse order.
        issuer: issuer.rsplit(", ").collect::<Vec<_>>().join(","),
        key_type: key_algorithm(certificate.public_key.family()).into(),
        key_bits: certificate.public_key.bits,
        not_before: der::time_text(certificate.not_before_s),
        not_after: der::time_text(certificate.not_after_s),
    }
}
