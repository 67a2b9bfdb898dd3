//! Checks and builds the URLs of requests.

use url::{Host, Position, Url};

use crate::Error;

/// Parses an HTTP or HTTPS URL. The error does not repeat the text, which may hold a password.
pub fn parse_url(text: &str) -> Result<Url, Error> {
    plain_url("the server's URL", text)
}

pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Returns the host, with its port if that is not the default.
pub fn authority(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

/// Returns `base` with further path segments, each of them percent-encoded.
pub fn below<'s>(base: &Url, segments: impl IntoIterator<Item = &'s str>) -> Url {
    let mut url = base.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    url
}

/// Parses the URL in `setting`, to which credentials are sent. It must use HTTPS unless it is a loopback
/// address.
pub(crate) fn secure_url(setting: &str, text: &str) -> Result<Url, Error> {
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" || is_loopback(url));
    url.ok_or_else(|| {
        Error::invalid(format!("{setting} must begin with https://, unless it is on this machine"))
    })
}

/// Parses the URL in `setting`. Plain HTTP is allowed, because metadata services have no TLS.
pub(crate) fn plain_url(setting: &str, text: &str) -> Result<Url, Error> {
    let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    url.ok_or_else(|| Error::invalid(format!("{setting} is not a valid address")))
}
