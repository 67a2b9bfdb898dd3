//! Compares keys that no server reveals, by the results of using them.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_api::pki::{PkiIssuer, SshIssuer};
use conclave_client::{ErrorCode, Request};
use conclave_schema::Response;
use serde_json::{Value, json};
use x509_parser::extensions::ParsedExtension;
use x509_parser::parse_x509_crl;
use x509_parser::pem::parse_x509_pem;
use x509_parser::time::ASN1Time;

use super::findings::{Finding, Verdict, expect};
use super::members;
use super::servers::{Servers, expect_both};
use crate::json::{is_empty, lenient, text};
use crate::responses::TransitKey;

const TRANSIT: &str = "type derived convergent_encryption exportable allow_plaintext_backup deletion_allowed \
                       latest_version min_decryption_version min_encryption_version auto_rotate_period soft_deleted";
/// Vault's default `not_before_duration`.
const BACKDATED_S: i64 = 30;
/// The text that keys are tried on. Its signature means nothing to anybody.
const SAMPLE: &str = "conclave import vault -verify";

/// The response to an operation with a transit key. Each operation has one of these members.
#[derive(Response)]
struct TransitOutput {
    hmac: Option<String>,
    ciphertext: Option<String>,
    plaintext: String,
    signature: Option<String>,
    valid: bool,
}

#[derive(Response)]
struct Certificate {
    certificate: String,
}

#[derive(Response)]
struct Crl {
    crl: Value,
}

#[derive(Response)]
struct TotpCode {
    code: Option<String>,
}

#[derive(Response)]
struct KeySet {
    keys: Vec<Value>,
}

/// Compares a transit key: its settings, and each version that can be used.
pub async fn transit(servers: &Servers, mount: &str, name: &str) -> Verdict {
    let (source, target) = servers.same(Request::get(format!("{mount}keys/{name}")), TRANSIT).await?;
    let [key, key_here] = [&source, &target].map(lenient::<TransitKey>);
    if key.soft_deleted {
        return Err(Finding::Note("it is deleted on both servers, so it was not tried".to_owned()));
    }

    let oldest = key.min_decryption_version.unwrap_or_default().max(1);
    let mut untried = 0;
    for version in oldest..=key.latest_version.unwrap_or_default() {
        let listed = version.to_string();
        members::compare(&key.keys[&listed], &key_here.keys[&listed], "public_key")?;
        if version < key.min_encryption_version {
            untried += 1;
        } else if !is_public_only(servers, (mount, name), &key, version).await {
            transit_version(servers, (mount, name), &key, version).await.map_err(Finding::required)?;
        }
    }

    match untried {
        0 => Ok(()),
        _ => Err(Finding::Note(format!(
            "versions below min_encryption_version cannot be tried ({untried}): decrypt one of their ciphertexts here"
        ))),
    }
}

/// Whether a key version was imported into the source without its private key. Only a refusal to sign shows
/// that.
async fn is_public_only(
    servers: &Servers,
    (mount, name): (&str, &str),
    key: &TransitKey,
    version: u64,
) -> bool {
    let sign = Request::post(
        format!("{mount}sign/{name}"),
        json!({ "input": BASE64.encode(SAMPLE), "key_version": version }),
    );
    key.imported_key && key.supports_signing && servers.source_refuses(sign, ErrorCode::PublicKeyOnly).await
}

/// Compares one version of a transit key, by giving each server the other's output.
async fn transit_version(
    servers: &Servers,
    (mount, name): (&str, &str),
    key: &TransitKey,
    version: u64,
) -> Verdict {
    let sample = BASE64.encode(SAMPLE);
    let request = |operation: &str, mut body: Value| {
        if key.derived && operation != "hmac" {
            body["context"] = sample.as_str().into();
        }
        Request::post(format!("{mount}{operation}/{name}"), body)
    };

    let input = json!({ "input": sample, "key_version": version });
    let [there, here] = servers.both_as::<TransitOutput>(request("hmac", input.clone())).await?;
    expect(there.hmac == here.hmac, &format!("version {version} is another key here"))?;

    if key.supports_encryption {
        let plaintext = json!({ "plaintext": sample, "key_version": version });
        let [there, here] = servers.both_as::<TransitOutput>(request("encrypt", plaintext)).await?;
        let decrypt =
            |encrypted: &TransitOutput| request("decrypt", json!({ "ciphertext": encrypted.ciphertext }));
        let opened = [servers.target(decrypt(&there)).await?, servers.source(decrypt(&here)).await?];
        let converges = !key.convergent_encryption || there.ciphertext == here.ciphertext;
        expect(
            converges && opened.iter().all(|opened| lenient::<TransitOutput>(opened).plaintext == sample),
            &format!("the ciphertexts of version {version} differ"),
        )?;
    }

    if key.supports_signing {
        let signed: TransitOutput = servers.target_as(request("sign", input)).await?;
        let verify = request("verify", json!({ "input": sample, "signature": signed.signature }));
        let verified: TransitOutput = servers.source_as(verify).await?;
        expect(verified.valid, &format!("the other server refuses what version {version} signs here"))?;
    }
    Ok(())
}

/// Compares a PKI issuer. Its key needs no comparison, because a server links an issuer only to the key of
/// its certificate.
pub async fn issuer(servers: &Servers, mount: &str, path: &str) -> Verdict {
    let (source, target) =
        match servers.same(Request::get(path), "certificate ca_chain issuer_name revoked").await {
            Err(Finding::OnlyHere) => return issuer_only_here(servers, mount, path).await,
            compared => compared?,
        };
    let [there, here] = [&source, &target].map(lenient::<PkiIssuer>);
    expect(there.key_id.is_empty() || !here.key_id.is_empty(), "its key is missing here")?;

    let usage = |issuer: &PkiIssuer| json!({ "usage": issuer.usage.split(',').collect::<Vec<_>>() });
    members::compare(&usage(&there), &usage(&here), "")?;

    if there.key_id.is_empty() || !there.usage.contains("crl-signing") {
        return Ok(());
    }
    revocations(servers, mount, path, &there.public.certificate).await
}

/// Compares an issuer that only the target lists. If it has a key, that is a difference: an issuer that the
/// source has deleted would go on signing at the target.
async fn issuer_only_here(servers: &Servers, mount: &str, path: &str) -> Verdict {
    let target: PkiIssuer = servers.target_as(Request::get(path)).await?;
    // Before version 1.11, Vault lists no issuers.
    for name in ["ca", "ca_chain"] {
        let source: Certificate = servers.source_as(Request::get(format!("{mount}cert/{name}"))).await?;
        if source.certificate.contains(target.public.certificate.trim()) {
            return Err(Finding::Absent);
        }
    }
    Err(if target.key_id.is_empty() { Finding::OnlyHere.or_own() } else { Finding::OnlyHere })
}

/// Compares the key of an SSH mount's default issuer.
pub async fn ssh_key(servers: &Servers, path: &str) -> Verdict {
    let (source, target) = servers.both(Request::get(path)).await?;
    same_ssh_key(&source, &target)
}

/// Compares the public keys of two SSH issuers, without their comments. The base64 part has the type too.
fn same_ssh_key(source: &Value, target: &Value) -> Verdict {
    let issuers = [source, target].map(lenient::<SshIssuer>);
    let [there, here] = issuers.each_ref().map(|issuer| issuer.public_key.split_whitespace().take(2).last());
    expect(there == here, "it differs in public_key")
}

/// Compares an SSH issuer. Its name counts too, because roles choose an issuer by name.
pub async fn ssh_issuer(servers: &Servers, mount: &str, path: &str) -> Verdict {
    let (source, target) = servers.each(Request::get(path)).await?;
    if source.is_null() && !target.is_null() {
        // Vault lists no issuers. Its only key is compared as `config/ca`.
        let default = servers.source(Request::get(format!("{mount}config/ca"))).await?;
        if same_ssh_key(&default, &target).is_ok() {
            return Err(Finding::Absent);
        }
    }
    expect_both(&source, &target)?;
    same_ssh_key(&source, &target)?;
    members::compare(&source, &target, "issuer_name")
}

/// Checks that the target's CRL of an issuer revokes all that the source's does, and has no lower number.
async fn revocations(servers: &Servers, mount: &str, path: &str, issuer_pem: &str) -> Verdict {
    let (source, target) = servers.each(Request::get(format!("{path}/crl"))).await?;
    let (number_there, there) = parse_crl(&source)?;
    let (number_here, here) = parse_crl(&target)?;

    for serial in there.difference(&here) {
        let revoked_path = format!("{mount}cert/{serial}");
        let revoked: Certificate = servers.source_as(Request::get(&revoked_path)).await?;
        // Vault lists the certificates of deleted issuers on the default issuer's CRL, where they mean nothing.
        if has_other_issuer(&revoked.certificate, issuer_pem) == Some(true) {
            continue;
        }
        match certificate(servers, &revoked_path).await {
            Err(Finding::Absent | Finding::Note(_)) => {}
            Err(finding @ (Finding::Unknown(_) | Finding::Fatal(_))) => return Err(finding),
            _ => return expect(false, &format!("its CRL lacks {serial} here")),
        }
    }
    expect(number_here >= number_there, "its CRL has a lower number here")
}

/// Whether another issuer has issued the certificate. It goes by names and key IDs, as verifiers do to find a
/// certificate's CRL. Returns `None` if these do not tell.
fn has_other_issuer(certificate_pem: &str, issuer_pem: &str) -> Option<bool> {
    let (_, certificate) = parse_x509_pem(certificate_pem.as_bytes()).ok()?;
    let (_, issuer) = parse_x509_pem(issuer_pem.as_bytes()).ok()?;
    let certificate = certificate.parse_x509().ok()?;
    let issuer = issuer.parse_x509().ok()?;
    if certificate.issuer().to_string() != issuer.subject().to_string() {
        return Some(true);
    }

    let named_key =
        certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
            _ => None,
        })?;
    let own_key = issuer.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id),
        _ => None,
    })?;
    Some(named_key.0 != own_key.0)
}

/// Returns the CRL number and the revoked serial numbers of the CRL in a response.
fn parse_crl(response: &Value) -> Result<(u64, BTreeSet<String>), Finding> {
    let response: Crl = lenient(response);
    if is_empty(&response.crl) {
        return Ok((0, BTreeSet::new()));
    }
    let unreadable = || Finding::Unknown("its CRL cannot be parsed".to_owned());
    let (_, pem) = parse_x509_pem(text(&response.crl).as_bytes()).map_err(|_| unreadable())?;
    let (_, crl) = parse_x509_crl(&pem.contents).map_err(|_| unreadable())?;
    let number = crl.crl_number().map_or(Ok(0), u64::try_from).map_err(|_| unreadable())?;
    let serials = crl
        .iter_revoked_certificates()
        .map(|revoked| revoked.raw_serial_as_string().trim_start_matches("00:").to_owned());
    Ok((number, serials.collect()))
}

/// Compares a certificate, unless it has expired. Vault keeps expired certificates until it is told to tidy,
/// and an import leaves them out.
pub async fn certificate(servers: &Servers, path: &str) -> Verdict {
    let (source, target) = servers.each(Request::get(path)).await?;

    if let Ok((_, pem)) = parse_x509_pem(lenient::<Certificate>(&source).certificate.as_bytes())
        && let Ok(parsed) = pem.parse_x509()
    {
        if parsed.validity().not_after < ASN1Time::now() {
            return Err(Finding::Absent);
        }
        let issued_ms = (parsed.validity().not_before.timestamp() + BACKDATED_S) * 1_000;
        if target.is_null() && servers.is_after_snapshot(Some(issued_ms)) {
            return Err(Finding::changed_since());
        }
    }

    expect_both(&source, &target)?;
    servers.unless_changed(&source, members::compare(&source, &target, "certificate revocation_time"))
}

/// Compares a TOTP code. A period may end between two requests, so the target is asked before and after the
/// source.
pub async fn code(servers: &Servers, path: &str) -> Verdict {
    let [_, before] = servers.both_as::<TotpCode>(Request::get(path)).await?;
    let source: TotpCode = servers.source_as(Request::get(path)).await?;
    let after: TotpCode = servers.target_as(Request::get(path)).await?;
    expect(source.code == before.code || source.code == after.code, "its codes differ")
}

/// Checks that the target publishes every key that verifies the source's ID tokens.
pub async fn key_set(servers: &Servers, path: &str) -> Verdict {
    let (source, target) = servers.each(Request::get(path)).await?;
    let [there, here] = [&source, &target].map(|set| lenient::<KeySet>(set).keys);
    if there.is_empty() {
        return Err(Finding::Absent);
    }

    let contains = |all: &[Value], some: &[Value]| {
        some.iter()
            .all(|key| all.iter().any(|other| members::compare(key, other, "kid kty crv n e x y").is_ok()))
    };
    if there.len() > here.len() && contains(&there, &here) && !path.contains("/provider/") {
        let note = "the other server lists more keys: Vault also lists those of `default` if no role uses it";
        return Err(Finding::Note(note.to_owned()));
    }
    expect(contains(&here, &there), "a key that verifies its ID tokens is missing here")
}
