//! Small requests to the services of a cloud: bounded in time and bytes, and never redirected.
//!
//! They are rare, so each has a connection of its own, and reads its certificates anew.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::HeaderValue;
use reqwest::{Certificate, Client, ClientBuilder, Identity, Method};
use serde_json::Value;
use url::{Host, Position, Url};
use zeroize::Zeroizing;

use crate::{Error, read_file};

const LIMIT: Duration = Duration::from_secs(8);
/// Where no metadata service is, nothing answers.
const METADATA_CONNECT_LIMIT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// The parser recurses, so this also bounds its stack.
const XML_NODES_MAX: u32 = 200;
const CODE_BYTES_MAX: usize = 64;

/// The system's authorities, without those that cannot be parsed: one of them would fail the whole client.
static SYSTEM: LazyLock<Vec<Certificate>> = LazyLock::new(|| {
    let system = rustls_native_certs::load_native_certs().certs;
    let usable = system.iter().filter(|der| rustls::RootCertStore::empty().add((*der).clone()).is_ok());
    usable.filter_map(|der| Certificate::from_der(der).ok()).collect()
});

/// How a server is verified, and what it is shown.
#[derive(Clone, Default)]
pub struct Tls {
    /// Trusted instead of the system's authorities: the name of a setting, and its PEM file or folder of such files.
    pub authorities: Option<(&'static str, PathBuf)>,
    /// The files of the client's certificate and of its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Expected in the certificate instead of the URL's host.
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

impl Tls {
    /// A client with these certificates, which follows no redirects.
    pub async fn client_for(&self, url: &Url) -> Result<ClientBuilder, Error> {
        conclave_tls::install();
        let mut builder = Client::builder().redirect(reqwest::redirect::Policy::none());
        if url.scheme() != "https" {
            return Ok(builder);
        }
        for authority in self.roots().await? {
            builder = builder.add_root_certificate(authority);
        }
        if let Some((certificate, key)) = &self.identity {
            let certificate = read_file("the client certificate", certificate).await?;
            let key = read_file("the client's key", key).await?;
            let pem = Zeroizing::new(format!("{}\n{}\n", certificate.expose(), key.expose()));
            let unusable = |_| Error::invalid("the client certificate or its key is not valid PEM");
            builder = builder.identity(Identity::from_pem(pem.as_bytes()).map_err(unusable)?);
        }
        Ok(builder.danger_accept_invalid_certs(self.skip_verify))
    }

    async fn roots(&self) -> Result<Vec<Certificate>, Error> {
        let Some((setting, path)) = &self.authorities else {
            return Ok(tokio::task::spawn_blocking(|| SYSTEM.clone()).await.unwrap_or_default());
        };
        let mut files = Vec::new();
        match tokio::fs::read_dir(path).await {
            Ok(mut folder) => {
                while let Ok(Some(entry)) = folder.next_entry().await {
                    if tokio::fs::metadata(entry.path()).await.is_ok_and(|found| found.is_file()) {
                        files.push(entry.path());
                    }
                }
            }
            Err(_) => files.push(path.clone()),
        }
        let mut roots = Vec::new();
        for file in files {
            let pem = read_file(setting, file).await?;
            roots.extend(Certificate::from_pem_bundle(pem.expose().as_bytes()).unwrap_or_default());
        }
        if roots.is_empty() {
            return Err(Error::invalid(format!("the file of {setting} has no certificates in PEM")));
        }
        Ok(roots)
    }
}

/// Looks this host up, whichever name is asked for.
struct Instead(String);

impl Resolve for Instead {
    fn resolve(&self, _: Name) -> Resolving {
        let host = format!("{}:0", self.0);
        Box::pin(async move { Ok(Box::new(tokio::net::lookup_host(host).await?) as Addrs) })
    }
}

/// It has no `Debug`: headers and body are secret.
pub struct Request {
    /// The server, as errors name it.
    server: &'static str,
    method: Method,
    pub(crate) url: Url,
    pub(crate) headers: Vec<(String, Zeroizing<String>)>,
    pub(crate) body: Zeroizing<String>,
    tls: Tls,
    is_for_metadata: bool,
    limit: Duration,
    answer_bytes_max: usize,
}

impl Request {
    pub fn get(server: &'static str, url: Url) -> Self {
        let (headers, body, tls) = Default::default();
        let (method, limit, answer_bytes_max) = (Method::GET, LIMIT, ANSWER_BYTES_MAX);
        Self { server, method, url, headers, body, tls, is_for_metadata: false, limit, answer_bytes_max }
    }

    pub fn post(server: &'static str, url: Url, content_type: &str, body: String) -> Self {
        let request = Self { method: Method::POST, body: body.into(), ..Self::get(server, url) };
        request.header("content-type", content_type)
    }

    pub fn json(server: &'static str, url: Url, body: &Value) -> Self {
        Self::post(server, url, "application/json", body.to_string())
    }

    pub fn form(server: &'static str, url: Url, fields: &[(&str, &str)]) -> Self {
        let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        Self::post(server, url, "application/x-www-form-urlencoded", body)
    }

    /// `name` is in lower case.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned().into()));
        self
    }

    #[must_use]
    pub fn bearer(self, token: &str) -> Self {
        self.header("authorization", &Zeroizing::new(format!("Bearer {token}")))
    }

    #[must_use]
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls, ..self }
    }

    /// For an answer that may be larger than a token or a key.
    #[must_use]
    pub fn answer_bytes_max(self, answer_bytes_max: usize) -> Self {
        Self { answer_bytes_max, ..self }
    }

    /// For a service of this machine's host, which no proxy reaches.
    pub(crate) fn for_metadata(self) -> Self {
        Self { is_for_metadata: true, ..self }
    }

    /// The PUT that opens a session with AWS's metadata service. Its answer is lost if it has too many hops to go.
    pub(crate) fn for_metadata_session(self) -> Self {
        Self { method: Method::PUT, limit: METADATA_CONNECT_LIMIT, ..self.for_metadata() }
    }

    /// Asks once. An answer of any status is an answer.
    pub async fn send(mut self) -> Result<Answer, Error> {
        let (server, address) = (self.server, self.url.origin().ascii_serialization());
        let silent =
            |error| Error::failed(format!("{server} does not respond at {address}: {}", reason(error)));
        let mut builder = self.tls.client_for(&self.url).await?.timeout(self.limit).http1_only();
        if self.is_for_metadata {
            builder = builder.connect_timeout(METADATA_CONNECT_LIMIT);
        }
        if self.is_for_metadata || is_loopback(&self.url) {
            builder = builder.no_proxy();
        }
        if let Some(name) = self.tls.server_name.take().filter(|_| self.url.scheme() == "https") {
            // TLS takes its name from the URL, so the URL gets that name, and the connection goes to the real host.
            builder = builder
                .no_proxy()
                .dns_resolver(Arc::new(Instead(self.url.host_str().unwrap_or_default().into())));
            self.headers.push(("host".to_owned(), authority(&self.url).to_owned().into()));
            if self.url.set_host(Some(&name)).is_err() || self.url.domain().is_none() {
                return Err(Error::invalid(format!("the TLS server name of {server} is not a host name")));
            }
        }
        let mut request = builder.build().map_err(silent)?.request(self.method.clone(), self.url);
        for (name, value) in &self.headers {
            let mut value = HeaderValue::from_str(value).map_err(|_| {
                Error::failed(format!("the header {name} for {server} has characters that cannot be sent"))
            })?;
            value.set_sensitive(true);
            request = request.header(name, value);
        }
        if self.method != Method::GET {
            request = request.header("content-length", self.body.len()).body(self.body.to_string());
        }
        let mut response = request.send().await.map_err(silent)?;
        let mut body = Zeroizing::new(Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(silent)? {
            if body.len() + chunk.len() > self.answer_bytes_max {
                return Err(Error::failed(format!(
                    "{server} answered with more than {} bytes",
                    self.answer_bytes_max
                )));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Answer { server, status: response.status().as_u16(), body })
    }
}

/// It has no `Debug`: the body is secret.
pub struct Answer {
    server: &'static str,
    pub status: u16,
    body: Zeroizing<Vec<u8>>,
}

impl Answer {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub fn json(&self) -> Option<Value> {
        serde_json::from_slice(&self.body).ok()
    }

    /// The text, number or boolean at this JSON pointer, unless it is empty.
    pub fn text(&self, pointer: &str) -> Option<String> {
        match self.json()?.pointer_mut(pointer)?.take() {
            Value::String(text) => Some(text).filter(|text| !text.is_empty()),
            value @ (Value::Number(_) | Value::Bool(_)) => Some(value.to_string()),
            _ => None,
        }
    }

    /// The text of the first XML element of this name.
    pub(crate) fn element(&self, name: &str) -> Option<String> {
        let options = roxmltree::ParsingOptions { nodes_limit: XML_NODES_MAX, ..Default::default() };
        let document = roxmltree::Document::parse_with_options(self.plain()?, options).ok()?;
        let element = document.descendants().find(|node| node.tag_name().name() == name)?;
        Some(element.text()?.trim().to_owned())
    }

    /// The whole body, if it is text.
    pub(crate) fn plain(&self) -> Option<&str> {
        std::str::from_utf8(&self.body).ok().map(str::trim).filter(|text| !text.is_empty())
    }

    /// The error for an answer that lacks `what`. Of the server's reason only the code is shown: a message may repeat the request.
    pub(crate) fn without(&self, what: &str, reason: Option<String>) -> Error {
        let reason = code(reason).unwrap_or_else(|| "it names no reason".to_owned());
        Error::failed(format!("{} gives no {what}: {reason} (status {})", self.server, self.status))
    }
}

/// `text`, if it is a short word that is safe to repeat in an error or to put into a URL.
pub fn code(text: Option<String>) -> Option<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    text.filter(|text| (1..=CODE_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain))
}

pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// The host, with its port if that is not the usual one.
pub fn authority(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

/// `base` with more segments, each of them encoded.
pub fn below<'s>(base: &Url, segments: impl IntoIterator<Item = &'s str>) -> Url {
    let mut url = base.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    url
}

/// The URL in `setting`, to which credentials are sent.
pub(crate) fn secure_url(setting: &str, text: &str) -> Result<Url, Error> {
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" || is_loopback(url));
    url.ok_or_else(|| {
        Error::invalid(format!("{setting} must begin with https://, unless it is on this machine"))
    })
}

/// The URL of a metadata service in `setting`. These have no TLS.
pub(crate) fn plain_url(setting: &str, text: &str) -> Result<Url, Error> {
    let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    url.ok_or_else(|| Error::invalid(format!("{setting} is not a valid address")))
}

/// The innermost error says what happened ("connection refused"); the outer ones only where.
pub fn reason(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return "it took too long".to_owned();
    }
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    // The names in a stranger's certificate are part of it.
    cause.to_string().chars().filter(|sign| !sign.is_control()).take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(body: String) -> Answer {
        Answer { server: "it", status: 400, body: body.into_bytes().into() }
    }

    #[test]
    fn deeply_nested_answers_are_no_answers() {
        assert_eq!(answer("<a>".repeat(ANSWER_BYTES_MAX / 3)).element("a"), None);
        assert_eq!(answer("[".repeat(ANSWER_BYTES_MAX)).text("/0"), None);
    }

    proptest::proptest! {
        #[test]
        fn an_error_repeats_at_most_a_short_word(reason in "\\PC{0,80}|[a-z\n]{0,80}") {
            let answer = answer(serde_json::json!({ "error": reason }).to_string());
            let message = answer.without("token", answer.text("/error")).to_string();
            assert!(message.len() < 2 * CODE_BYTES_MAX && message.bytes().all(|byte| (32..127).contains(&byte)), "{message}");
        }
    }
}
