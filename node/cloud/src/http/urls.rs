//! Checks and builds the URLs of requests.

use url::{Host, Position, Url};

use crate::Error;

/// The error does not repeat the text, which may hold a password.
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
