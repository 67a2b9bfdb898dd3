//! Reads and lists certificates. Reading a single certificate needs no token.

use std::collections::BTreeMap;

use conclave_api::pki::PkiCertificate;
use conclave_kernel::paging::Page;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_schema::Response;
use conclave_schema::list::{Keys, KeysWithInfo};
use x509_parser::prelude::{FromDer as _, X509Name};

use super::request::as_invalid;
use crate::catalog::{Authority, DEFAULT};
use crate::records::{self, now_s};
use crate::role::Role;
use crate::x509::certificate::Certificate;
use crate::x509::der;
use crate::x509::name::GeneralName;
use crate::x509::serial::Serial;
use crate::x509::signature::family_name;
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
    /// The first five; null: it has none.
    dns_names: Option<Vec<String>>,
    issuer: String,
    key_type: String,
    key_bits: u64,
    not_before: String,
    not_after: String,
}

/// Builds a raw response, with status 204 if there is no content. Consul relies on that status to tell a
/// mount without a CA from a missing mount.
pub fn raw(content_type: &str, bytes: Option<Vec<u8>>) -> Reply {
    Reply {
        status: if bytes.is_some() { 200 } else { 204 },
        ..Reply::raw(content_type, bytes.unwrap_or_default())
    }
}

/// Builds the response of a `cert/` path, without a revocation time.
pub fn unrevoked(certificate: String) -> PkiCertificate {
    PkiCertificate { certificate, ..PkiCertificate::default() }
}

/// Responds with the default issuer's certificate or with its chain, depending on the path.
pub fn read_authority(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(DEFAULT).map_err(as_invalid);
    let own = issuer.clone().map(|issuer| &issuer.certificate);
    let chain = issuer.map(|issuer| {
        authority
            .ca_chain(issuer, now_s(ctx))
            .iter()
            .map(|link| link.certificate.pem())
            .collect::<Vec<_>>()
            .join("\n")
    });

    Ok(match request.pattern {
        "ca" | "cert/ca/raw" => raw(DER, own.ok().map(|own| own.der.clone())),
        "ca/pem" | "cert/ca/raw/pem" => raw(PEM, own.ok().map(|own| own.pem().into())),
        "ca_chain" => raw(DER, chain.ok().map(String::into_bytes)),
        "cert/ca" => Reply::legacy(&unrevoked(own?.pem())),
        _ => {
            let chain = chain?;
            Reply::legacy(&PkiCertificate { ca_chain: Some(chain.clone()), ..unrevoked(chain) })
        }
    }
    .into())
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let serial = Serial::parse(request.param("serial")).ok_or(Error::NotFound)?;
    let found = inventory::find(ctx, mount.uuid(), &serial)?;
    Ok(match request.pattern.rsplit('/').next() {
        Some("raw") => raw(DER, found.map(|issued| issued.certificate.der)),
        Some("pem") => raw(PEM, found.map(|issued| issued.certificate.pem().into())),
        _ => {
            let issued = found.ok_or(Error::NotFound)?;
            let mut data = unrevoked(issued.certificate.pem());
            if !issued.role.is_empty() {
                let role = Role::load(ctx, mount.uuid(), &issued.role)?;
                data.leased = role.is_some_and(|role| role.value.generate_lease);
            }
            if let Some(revocation) = revocation::find(ctx, mount.uuid(), &serial)? {
                data.revocation_time = revocation.revoked_s();
                data.revocation_time_rfc3339 = time_text(revocation.revoked_ms);
                let authority = Authority::load(ctx, mount.uuid())?;
                let issuer = authority.issuers.iter().find(|issuer| issuer.scope == revocation.scope);
                data.issuer_id = issuer.map(|issuer| issuer.id.clone());
            }
            Reply::legacy(&data)
        }
    }
    .into())
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let row = if request.pattern == "certs/revoked" { &REVOCATION_RECORDS } else { &CERTIFICATE_RECORDS };
    let keys = records::serials(ctx, mount.uuid(), row, &Page::of(request.query)?)?;
    Ok(Reply::legacy(&Keys { keys }).into())
}

pub fn list_detailed(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let page = Page::of(request.query)?;
    let page = Page { limit: Some(page.limit.unwrap_or(usize::MAX).min(DETAILED_MAX + 1)), ..page };
    let serials = records::serials(ctx, mount.uuid(), &CERTIFICATE_RECORDS, &page)?;
    let mut info = BTreeMap::new();
    if serials.len() > DETAILED_MAX {
        return Err(Error::TooLarge(format!(
            "there are more than {DETAILED_MAX} certificates: list them with limit and after"
        )));
    }

    for (text, serial) in serials.iter().filter_map(|text| Some((text, Serial::parse(text)?))) {
        info.extend(
            inventory::find(ctx, mount.uuid(), &serial)?
                .map(|issued| (text.clone(), detailed(&issued.certificate))),
        );
    }
    Ok(Reply::legacy(&KeysWithInfo { keys: serials, key_info: info }).into())
}

fn detailed(certificate: &Certificate) -> CertificateInfo {
    let hosts = certificate.names().into_iter().filter(|name| matches!(name, GeneralName::Dns(_)));
    let hosts: Vec<String> = hosts.filter_map(|name| name.text()).take(LISTED_NAMES_MAX).collect();
    let issuer =
        X509Name::from_der(&certificate.issuer).map(|(_, name)| name.to_string()).unwrap_or_default();
    CertificateInfo {
        common_name: certificate.common_name(),
        dns_names: Some(hosts).filter(|hosts| !hosts.is_empty()),
        // RFC 4514 lists the attributes in reverse order.
        issuer: issuer.rsplit(", ").collect::<Vec<_>>().join(","),
        key_type: family_name(certificate.public_key.family()).to_owned(),
        key_bits: certificate.public_key.bits,
        not_before: der::time_text(certificate.not_before_s),
        not_after: der::time_text(certificate.not_after_s),
    }
}
