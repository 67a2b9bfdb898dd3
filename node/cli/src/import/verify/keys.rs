//! Compares keys that no server shows, by what they compute.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_client::Request;
use serde_json::{Value, json};
use x509_parser::pem::parse_x509_pem;
use x509_parser::time::ASN1Time;

use super::findings::{Finding, Verdict, expect};
use super::members;
use super::servers::{Servers, expect_both};
use crate::import::importer::{is_empty, text};

const TRANSIT: &str = "type derived convergent_encryption exportable allow_plaintext_backup deletion_allowed \
                       latest_version min_decryption_version min_encryption_version auto_rotate_period soft_deleted";
/// Its signature means nothing to anybody.
const SAMPLE: &str = "conclave import vault -verify";

pub async fn transit(servers: &Servers, mount: &str, name: &str) -> Verdict {
    let (key, target) = servers.same(Request::get(format!("{mount}keys/{name}")), TRANSIT).await?;
    if key["soft_deleted"] == true {
        return Err(Finding::Note("it is deleted on both servers, so it was not tried".to_owned()));
    }
    let number = |member: &str| key[member].as_u64().unwrap_or_default();
    let mut untried = 0;
    for version in number("min_decryption_version").max(1)..=number("latest_version") {
        let listed = version.to_string();
        members::compare(&key["keys"][&listed], &target["keys"][&listed], "public_key")?;
        if version < number("min_encryption_version") {
            untried += 1;
        } else {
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

async fn transit_version(
    servers: &Servers,
    (mount, name): (&str, &str),
    key: &Value,
    version: u64,
) -> Verdict {
    let sample = BASE64.encode(SAMPLE);
    let request = |operation: &str, mut body: Value| {
        if key["derived"] == true && operation != "hmac" {
            body["context"] = sample.as_str().into();
        }
        Request::post(format!("{mount}{operation}/{name}"), body)
    };
    let input = json!({ "input": sample, "key_version": version });
    let (there, here) = servers.both(request("hmac", input.clone())).await?;
    expect(there["hmac"] == here["hmac"], &format!("version {version} is another key here"))?;
    if key["supports_encryption"] == true {
        let plaintext = json!({ "plaintext": sample, "key_version": version });
        let (there, here) = servers.both(request("encrypt", plaintext)).await?;
        let decrypt =
            |encrypted: &Value| request("decrypt", json!({ "ciphertext": encrypted["ciphertext"] }));
        let opened = [servers.target(decrypt(&there)).await?, servers.source(decrypt(&here)).await?];
        let converges = key["convergent_encryption"] != true || there["ciphertext"] == here["ciphertext"];
        expect(
            converges && opened.iter().all(|opened| opened["plaintext"] == sample),
            &format!("the ciphertexts of version {version} differ"),
        )?;
    }
    if key["supports_signing"] == true {
        let signed = servers.target(request("sign", input)).await?;
        let verified = request("verify", json!({ "input": sample, "signature": signed["signature"] }));
        expect(
            servers.source(verified).await?["valid"] == true,
            &format!("the other server refuses what version {version} signs here"),
        )?;
    }
    Ok(())
}

/// A server links an issuer only to the key of its certificate.
pub async fn issuer(servers: &Servers, path: &str) -> Verdict {
    let (source, target) =
        servers.same(Request::get(path), "certificate ca_chain issuer_name revoked").await?;
    expect(is_empty(&source["key_id"]) || !is_empty(&target["key_id"]), "its key is missing here")?;
    let usage = |issuer: &Value| json!({ "usage": text(&issuer["usage"]).split(',').collect::<Vec<_>>() });
    members::compare(&usage(&source), &usage(&target), "")
}

/// Vault keeps expired certificates until it is told to tidy, and an import leaves them out.
pub async fn certificate(servers: &Servers, path: &str) -> Verdict {
    let (source, target) = servers.each(Request::get(path)).await?;
    if let Ok((_, pem)) = parse_x509_pem(text(&source["certificate"]).as_bytes())
        && pem.parse_x509().is_ok_and(|parsed| parsed.validity().not_after < ASN1Time::now())
    {
        return Err(Finding::Absent);
    }
    expect_both(&source, &target)?;
    members::compare(&source, &target, "certificate revocation_time")
}

/// A period may end between two requests, so the target is asked before and after the source.
pub async fn code(servers: &Servers, path: &str) -> Verdict {
    let (_, before) = servers.both(Request::get(path)).await?;
    let (source, after) =
        (servers.source(Request::get(path)).await?, servers.target(Request::get(path)).await?);
    expect([before, after].iter().any(|target| target["code"] == source["code"]), "its codes differ")
}

pub async fn key_set(servers: &Servers, path: &str) -> Verdict {
    let (source, target) = servers.each(Request::get(path)).await?;
    let keys = source["keys"].as_array().filter(|keys| !keys.is_empty()).ok_or(Finding::Absent)?;
    let is_published = |key: &Value| {
        let mut published = target["keys"].as_array().into_iter().flatten();
        published.any(|other| members::compare(key, other, "kid kty crv n e x y").is_ok())
    };
    expect(keys.iter().all(is_published), "a key that verifies its ID tokens is missing here")
}
