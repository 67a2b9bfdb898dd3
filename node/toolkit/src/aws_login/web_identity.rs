//! Exchanges a pod's token for the credentials of a role, by `AssumeRoleWithWebIdentity` of AWS's STS. The variables are those of
//! AWS's own libraries.

use std::time::Duration;

use conclave_client::Secret;
use reqwest::{Certificate, Client};
use url::{Host, Url};

use super::{Signer, checked, host, region_of};
use crate::failure::Failure;

const SESSION_NAME: &str = "conclave";
const TIMEOUT: Duration = Duration::from_secs(15);

/// `file` is read each time: Kubernetes replaces it. Failures that may pass count as refusals, so that an agent tries again.
pub async fn assume(
    role: &str,
    file: &str,
    variable: &impl Fn(&str) -> Option<String>,
) -> Result<Signer, Failure> {
    let url = endpoint(variable)?;
    let token = std::fs::read_to_string(file).map_err(|error| {
        Failure::refused(format!("cannot read AWS_WEB_IDENTITY_TOKEN_FILE {file}: {error}"))
    })?;
    let session = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| SESSION_NAME.to_owned());
    let form = [
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleArn", role),
        ("RoleSessionName", &session),
        ("WebIdentityToken", token.trim()),
    ];
    let fault = |error: reqwest::Error| Failure::refused(format!("AWS's STS does not respond: {error}"));
    let response = client(&url).map_err(fault)?.post(url).form(&form).send().await.map_err(fault)?;
    let status = response.status();
    let answer = response.text().await.map_err(fault)?;
    let document = roxmltree::Document::parse(&answer).ok();
    let text = |name: &str| {
        let element = document.as_ref()?.descendants().find(|node| node.tag_name().name() == name)?;
        Some(element.text()?.trim().to_owned())
    };
    match (text("AccessKeyId"), text("SecretAccessKey"), text("SessionToken")) {
        (Some(key_id), Some(secret_key), session @ Some(_)) if status.is_success() => {
            Ok(Signer { key_id, secret_key: Secret::new(secret_key), session })
        }
        // Without its message, which may repeat the token.
        _ => Err(Failure::refused(format!(
            "AWS's STS gives no credentials for {role}: {} (status {})",
            text("Code").unwrap_or_else(|| "it names no reason".to_owned()),
            status.as_u16()
        ))),
    }
}

fn endpoint(variable: &impl Fn(&str) -> Option<String>) -> Result<Url, Failure> {
    let text = match variable("AWS_ENDPOINT_URL_STS").or_else(|| variable("AWS_ENDPOINT_URL")) {
        Some(text) => text,
        None => format!("https://{}/", host(&checked(region_of(variable))?)),
    };
    let url = Url::parse(&text).ok().filter(|url| url.scheme() == "https" || is_local(url));
    url.ok_or_else(|| {
        Failure::usage("AWS_ENDPOINT_URL_STS must begin with https://, unless it is on this machine")
    })
}

fn is_local(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

fn client(url: &Url) -> reqwest::Result<Client> {
    let _installed_before = rustls::crypto::ring::default_provider().install_default();
    let mut builder = Client::builder().timeout(TIMEOUT).redirect(reqwest::redirect::Policy::none());
    if is_local(url) {
        builder = builder.no_proxy();
    }
    let mut usable = rustls::RootCertStore::empty();
    for authority in rustls_native_certs::load_native_certs().certs {
        // A single one that is malformed would fail them all.
        if usable.add(authority.clone()).is_ok() {
            builder = builder.add_root_certificate(Certificate::from_der(&authority)?);
        }
    }
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_goes_to_the_regions_sts_and_never_in_clear_to_another_machine() {
        for (name, value, expected) in [
            ("OTHER", "", Some("https://sts.amazonaws.com/")),
            ("AWS_REGION", "eu-central-1", Some("https://sts.eu-central-1.amazonaws.com/")),
            ("AWS_REGION", "other.example/", None),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:4566", Some("http://127.0.0.1:4566/")),
            ("AWS_ENDPOINT_URL_STS", "http://sts.example", None),
        ] {
            let found = endpoint(&|wanted: &str| (wanted == name).then(|| value.to_owned()));
            assert_eq!(found.ok().map(String::from).as_deref(), expected, "{name}={value}");
        }
    }
}
