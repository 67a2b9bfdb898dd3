//! Serves and rotates the mount's CRLs, and signs CRLs that a client has put together.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_api::pki::KeyEncoding;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_keys::pem;
use conclave_schema::{Invalid, Object, Request, Response, Value, lenient};
use jiff::fmt::rfc2822::DateTimeParser;

use super::certificates::{raw, unrevoked};
use super::output::Output;
use super::request::{answer, as_invalid};
use crate::catalog::{Authority, Issuer, Usage};
use crate::crl::encoding::{self, Header, LABEL};
use crate::crl::{self, Extent};
use crate::records::{after_s, now_s};
use crate::x509::der;
use crate::x509::extension::{self, Extension};
use crate::x509::serial::Serial;
use crate::x509::signature::trimmed_pem;

pub const IF_MODIFIED_SINCE: &str = "if-modified-since";
const DER: &str = "application/pkix-crl";
const PEM: &str = "application/x-pem-file";
const NEXT_UPDATE_S: u64 = 72 * 3_600;

#[derive(Request)]
pub struct ResignRequest {
    /// CRLs that the issuer has signed, each in PEM.
    #[api(with = lenient::pems)]
    crls: Vec<String>,
    #[api(flatten)]
    header: HeaderFields,
}

#[derive(Request)]
pub struct SignListRequest<'a> {
    /// Entries with `serial_number`, `revocation_time` and perhaps `extensions`.
    #[api(with = objects, kind = Objects)]
    revoked_certs: Vec<&'a Object>,
    /// Extensions of the CRL, with `id`, `critical`, and `value` as DER in base64.
    #[api(with = objects, kind = Objects)]
    extensions: Vec<&'a Object>,
    #[api(flatten)]
    header: HeaderFields,
}

#[derive(Request)]
struct HeaderFields {
    /// The number of the new CRL.
    crl_number: u64,
    /// Makes it a delta of the CRL with this number.
    #[api(default = -1)]
    delta_crl_base_number: i64,
    /// Its lifetime. Default: 72h.
    #[api(duration, default = NEXT_UPDATE_S)]
    next_update: u64,
    /// Its encoding; `der` is in base64. Default: `pem`.
    #[api(choice = "pem der", with = output)]
    format: Output,
}

/// An item of `revoked_certs`.
#[derive(Request)]
struct EntryFields<'a> {
    serial_number: String,
    revocation_time: String,
    #[api(with = objects, kind = Objects)]
    extensions: Vec<&'a Object>,
}

/// An item of `extensions`.
#[derive(Request)]
struct ExtensionFields {
    id: String,
    critical: bool,
    value: String,
}

#[derive(Response)]
pub struct EncodedCrl {
    crl: String,
}

#[derive(Response)]
pub struct CrlRotation {
    success: bool,
}

/// Parses the output format. It accepts and refuses the same encodings as a request for a certificate.
fn output(body: &Object, _: &str) -> Result<Output, Invalid> {
    Output::with_key(&KeyEncoding::parse(body)?)
}

/// Handles all paths that serve a single CRL. Paths that name no issuer serve the default issuer's CRL, and
/// their PEM has no final line break.
pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let path = request.pattern;
    let is_of_issuer = path.starts_with("issuer/");
    let is_pem = path.ends_with("/pem");
    let is_json = if is_of_issuer {
        !is_pem && !path.ends_with("/der")
    } else {
        path.starts_with("cert/") && !path.contains("/raw")
    };
    let content_type = if is_pem { PEM } else { DER };

    let issuer = match authority.issuer(request.param("issuer_ref")) {
        Err(_) if !is_of_issuer && !is_json => return Ok(raw(content_type, None).into()),
        found => found?,
    };
    let (_, head) = crl::head(ctx, mount.uuid(), &issuer.scope)?;
    if !issuer.key_id.is_empty() && head.is_behind_restore(ctx)? {
        return Ok(try_later().into());
    }

    // Respond with 304 only if the client's time is strictly later, because two CRLs may be signed within one
    // second. The path must name the issuer by ID, because the default issuer may have changed to one with an
    // older CRL.
    let since =
        request.header(IF_MODIFIED_SINCE).and_then(|text| DateTimeParser::new().parse_timestamp(text).ok());
    if request.param("issuer_ref") == issuer.id
        && since.is_some_and(|since| since.as_second() > head.this_update_s)
    {
        return Ok(Reply { status: 304, ..Reply::raw(content_type, Vec::new()) }.into());
    }

    let der =
        head.der(ctx, mount.uuid(), if path.contains("delta") { Extent::Delta } else { Extent::Complete })?;
    // This must be an error, because `pki health-check` skips an issuer only after an error.
    if is_of_issuer && der.is_none() {
        return Err(Error::Unresolved("unable to find CRL for issuer: it has no key that signs CRLs".into()));
    }

    let text = || der.map(|der| if is_of_issuer { pem::write(LABEL, der) } else { trimmed_pem(LABEL, der) });
    Ok(match (is_json, is_of_issuer) {
        (true, true) => Reply::legacy(&EncodedCrl { crl: text().unwrap_or_default() }),
        (true, false) => Reply::legacy(&unrevoked(text().ok_or(Error::NotFound)?)),
        _ if is_pem => raw(PEM, text().map(String::into_bytes)),
        _ => raw(DER, der.map(<[u8]>::to_vec)),
    }
    .into())
}

/// Responds with the complete CRLs of all issuers in one text, the form that nginx and OpenSSL read.
pub fn read_all(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let mut text = String::new();
    for scope in crl::scopes(ctx, &authority)? {
        let (_, head) = crl::head(ctx, mount.uuid(), &scope)?;
        if head.is_behind_restore(ctx)? {
            return Ok(try_later().into());
        }
        text.extend(head.der(ctx, mount.uuid(), Extent::Complete)?.map(|der| pem::write(LABEL, der)));
    }

    if text.is_empty() {
        return Err(Error::invalid("the mount has no issuer with a key that signs CRLs"));
    }
    Ok(if request.pattern == "cert/crls" {
        Reply::legacy(&EncodedCrl { crl: text })
    } else {
        Reply::raw(PEM, text.into_bytes())
    }
    .into())
}

/// Builds the response for a CRL that has not been signed again since a restore. Such a CRL may lack
/// revocations, so it is never served.
fn try_later() -> Reply {
    let body = r#"{"errors":["the CRL is being signed again after a restore: try again in a moment"]}"#;
    Reply { status: 503, ..Reply::raw("application/json", body.into()) }.with_header("retry-after", "1")
}

/// Signs all CRLs again. Delta CRLs already follow each revocation, so `crl/rotate-delta` only publishes the
/// queued revocations.
pub fn rotate(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let mut txn = mount.guarded_txn(ctx);
    let is_delta = request.pattern == "crl/rotate-delta";
    for scope in crl::scopes(ctx, &authority)? {
        crl::Crl::load(ctx, &authority, &scope)?.publish(ctx, &mut txn, &[], !is_delta)?;
    }
    Ok(Plan { txn, reply: Reply::legacy(&CrlRotation { success: true }) })
}

/// Signs a CRL with `entries`, under the number that the request gives. The mount's own CRL is not changed.
fn sign(
    ctx: &mut Context<'_>,
    given: &HeaderFields,
    (authority, issuer): (&Authority<'_>, &Issuer),
    entries: &[u8],
    extensions: Vec<Extension>,
) -> Result<EncodedCrl, Error> {
    let key = authority.key_for(issuer, Usage::CrlSigning)?;
    let lifetime_s = given.next_update;
    let base_number = given.delta_crl_base_number;
    if lifetime_s == 0 || base_number < -1 {
        return Err(Error::invalid(
            "next_update must be greater than 0, and delta_crl_base_number -1 or greater",
        ));
    }

    let header = Header {
        issuer: &issuer.certificate,
        key,
        algorithm: issuer.revocation_algorithm(key),
        number: given.crl_number,
        base_number: u64::try_from(base_number).ok(),
        this_update_s: now_s(ctx),
        next_update_s: after_s(now_s(ctx), lifetime_s),
        extensions,
    };
    let der = header.sign(ctx, entries)?.around(entries);
    let crl = if given.format.is_der() { BASE64.encode(der) } else { pem::write(LABEL, &der) };
    Ok(EncodedCrl { crl })
}

/// Joins CRLs of the issuer into one.
pub fn resign(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(request.param("issuer_ref")).map_err(as_invalid)?;
    let given = ResignRequest::parse(request.body)?;

    let mut entries = BTreeMap::<Serial, (i64, Vec<u8>)>::new();
    let mut warnings = Vec::new();
    for text in given.crls {
        let malformed = || Error::invalid("crls must have CRLs in PEM");
        let der = pem::crl(&text).ok_or_else(malformed)?;
        let (signed, listed) = encoding::parse(&der).ok_or_else(malformed)?;
        if !signed.is_by(ctx, &issuer.certificate.public_key)? {
            return Err(Error::invalid("a CRL in crls was not signed by requested issuer"));
        }
        for entry in listed {
            let known = entries.entry(entry.serial).or_insert_with(|| (entry.revoked_s, entry.der.to_vec()));
            if known.0 != entry.revoked_s && warnings.is_empty() {
                warnings
                    .push("A serial number has different revocation times: the oldest is used.".to_owned());
            }
            if entry.revoked_s < known.0 {
                *known = (entry.revoked_s, entry.der.to_vec());
            }
        }
    }

    let entries: Vec<u8> = entries.into_values().flat_map(|(_, der)| der).collect();
    Ok(answer(&sign(ctx, &given.header, (&authority, issuer), &entries, Vec::new())?, warnings).into())
}

fn objects<'b>(body: &'b Object, field: &str) -> Result<Vec<&'b Object>, Invalid> {
    match body.get(field) {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(value) => value.as_array().and_then(|items| items.iter().map(Value::as_object).collect()),
    }
    .ok_or_else(|| Invalid::new(format!("{field} must be a list of objects")))
}

fn extensions_in(objects: &[&Object]) -> Result<Vec<Extension>, Error> {
    const EXTENSIONS_MAX: usize = 32;
    let mut extensions = Vec::new();
    for object in objects {
        let given = ExtensionFields::parse(object)?;
        let oid = der::oid_of_field("the id of an extension", &given.id)?;
        let is_reserved =
            [extension::AUTHORITY_KEY_ID, extension::CRL_NUMBER, extension::DELTA_CRL].contains(&&oid[..]);
        if is_reserved || extension::find(&extensions, &oid).is_some() || extensions.len() == EXTENSIONS_MAX {
            return Err(Error::invalid(
                "extensions has too many, or one twice, or one that is reserved: the key identifier and the numbers",
            ));
        }
        let value = BASE64.decode(given.value).ok().filter(|value| !value.is_empty());
        let value = value.ok_or_else(|| Error::invalid("the value of an extension must be DER in base64"))?;
        extensions.push(Extension { oid, is_critical: given.critical, value });
    }
    Ok(extensions)
}

/// Parses a serial number in `revoked_certs`. Unlike in other requests it is decimal, unless it has colons,
/// hyphens or the prefix `0x`.
fn serial_in(text: &str) -> Option<Serial> {
    if text.contains([':', '-']) || text.starts_with("0x") {
        return Serial::parse(text.trim_start_matches("0x")).filter(|_| !text.starts_with('-'));
    }
    Serial::parse_decimal(text)
}

pub fn sign_list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(request.param("issuer_ref")).map_err(as_invalid)?;
    let given = SignListRequest::parse(request.body)?;

    let mut entries = BTreeMap::new();
    ctx.view.spend(given.revoked_certs.len())?;
    for object in given.revoked_certs {
        let revoked = EntryFields::parse(object)?;
        let serial = serial_in(&revoked.serial_number);
        let revoked_s = der::time_of_field("revocation_time", &revoked.revocation_time)?;
        let (serial, revoked_s) = serial.zip(revoked_s).ok_or_else(|| {
            Error::invalid("each of revoked_certs needs a serial_number and a revocation_time")
        })?;
        let entry = encoding::entry(&serial, revoked_s, &extensions_in(&revoked.extensions)?)?;
        if entries.insert(serial, entry).is_some() {
            return Err(Error::invalid("revoked_certs has a duplicate serial number"));
        }
    }

    let entries: Vec<u8> = entries.into_values().flatten().collect();
    let extensions = extensions_in(&given.extensions)?;
    Ok(Reply::legacy(&sign(ctx, &given.header, (&authority, issuer), &entries, extensions)?).into())
}
